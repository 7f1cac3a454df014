//! What a node may do in each configuration class (rule: configuration class). `config_sequences` enumerates the
//! combinations for two load balancers.

use vipward_core::*;

use crate::fixture::*;
use crate::handover::switchover;
use crate::network::Net;
use crate::notices::announced;
use crate::oracle::Files;
use crate::takeover::verdict;

/// A file has been edited without a reload.
const EDITED: Files = Files { disk: 1, loaded: 0 };
/// A change has been made and loaded.
const RELEASED: Files = Files { disk: 1, loaded: 1 };

/// As with the real scanner, the digest shows that files are not loaded, but not what is loaded instead.
pub(crate) fn scan_of(files: Files) -> ConfigScan {
    let contents = Digest([0x40 | files.disk; 32]);
    let (digest, unapplied) = match files.is_applied() {
        true => (contents, Vec::new()),
        false => (Digest([0x80 | files.disk; 32]), vec!["/etc/nginx/htpasswd".into()]),
    };
    let reload_id = Some(Digest([files.loaded; 32]));
    let (loadable, problems) = (Digest([0x20 | files.disk; 32]), Vec::new());
    ConfigScan {
        digest,
        contents,
        loadable,
        shared: Digest::UNKNOWN,
        unapplied,
        stopped: false,
        reload_id,
        at_load: None,
        problems,
    }
}

/// A cluster with `lb-a` as master, a fatal check and a weighted check. Equal priorities prevent failback.
pub(crate) fn cluster(base: fn(NodeId) -> Config) -> Net {
    let check = |name: &str, effect| CheckConfig {
        name: name.into(),
        rise: 1,
        fall: 1,
        effect,
        groups: Vec::new(),
    };
    let mut net = Net::new([A, B, W].map(|me| {
        with(base(me), |it| {
            it.checks =
                vec![check("process", CheckEffect::Fatal), check("http", CheckEffect::Weight(190))];
            it.groups[0].priorities[1] = it.groups[0].priorities[0];
            it.groups[0].preempt = true;
            (it.scanned, it.probation, it.moves_per_hour) = (true, H * 2, 1_000);
        })
    }));

    write(&mut net, &[A, B, W], Files::default());
    net.run(H * 20);
    assert_eq!(net.masters(), [A]);
    net.clear_history();
    net
}

pub(crate) fn fail_weighted_check(net: &mut Net, node: NodeId) {
    net.input(node, Input::CheckResult { check: CheckId(1), passed: false });
    net.run(H);
}

pub(crate) fn write(net: &mut Net, nodes: &[NodeId], files: Files) {
    for node in nodes {
        net.input(*node, Input::Manifest(scan_of(files)));
    }
    net.run(H);
}

pub(crate) fn switch_over(net: &mut Net, to: NodeId, force: bool) -> OperatorResult {
    net.input(W, switchover(Some(to), force));
    net.run(H * 2);
    net.command_results.pop().unwrap()
}

fn has_warned(net: &Net) -> bool {
    net.journal.iter().any(|(_, _, event)| event.kind == EventKind::SuccessorDiffers { node: B })
}

#[test]
fn standby_that_lacks_unloaded_edit_takes_planned_move_only_when_forced() {
    let mut net = cluster(config);
    write(&mut net, &[A], EDITED);

    assert_eq!(switch_over(&mut net, B, false), Err(Refusal::Drift(B)));
    assert_eq!(switch_over(&mut net, B, true), Ok(Done::Leads(B)));
    assert!(has_warned(&net));
}

#[test]
fn write_just_after_reload_leaves_standby_in_sync_only_if_it_has_reloaded_too() {
    for loaded in [0, 1] {
        let mut net = cluster(config);
        write(&mut net, &[B], Files { disk: 1, loaded });
        write(&mut net, &[B], Files { disk: 2, loaded });

        // In the first case, the master's scans have missed version 1 entirely.
        let at_load = Some(scan_of(Files::applied(loaded)).loadable);
        let scan = ConfigScan { at_load, ..scan_of(Files { disk: 2, loaded: 1 }) };
        net.input(A, Input::Manifest(scan));
        net.run(H * 2);

        assert_eq!(net.node_status(B).consistent, Some(loaded == 1));
    }
}

#[test]
fn alarm_names_the_files_that_are_currently_unloaded() {
    let mut net = cluster(config);
    for file in ["first.conf", "second.conf"] {
        net.input(
            A,
            Input::Manifest(ConfigScan { unapplied: vec![file.into()], ..scan_of(EDITED) }),
        );
        net.run(H * 30);

        let alarms = net.node_status(A).alarms;
        assert!(alarms.iter().any(|(.., message)| message.contains(file)), "{alarms:?}");
    }
}

#[test]
fn standby_with_same_edit_goes_before_higher_priority_standby_without_it() {
    let failures: [fn(&mut Net, NodeId); 3] = [Net::kill, Net::isolate, fail_weighted_check];
    for fail in failures {
        let mut net = cluster(three_balancers);
        write(&mut net, &[A, W], EDITED);

        fail(&mut net, A);
        net.run(H * 100);
        assert_eq!(net.moves, [W]);
    }
}

#[test]
fn standby_that_reloaded_between_two_shared_edits_stays_in_sync() {
    let mut net = cluster(config);
    write(&mut net, &[A, B], EDITED);
    write(&mut net, &[B], RELEASED);
    write(&mut net, &[A], Files { disk: 2, loaded: 0 });
    write(&mut net, &[B], Files { disk: 2, loaded: 1 });

    assert_eq!(switch_over(&mut net, B, false), Ok(Done::Leads(B)));
    assert_eq!(switch_over(&mut net, A, false), Err(Refusal::Drift(A)), "lb-a runs older files");
}

#[test]
fn standby_is_in_sync_although_it_had_different_vipward_settings_before_a_shared_edit() {
    let mut net = cluster(config);
    let digest = Digest([0x7f; 32]);
    let with_other_settings = ConfigScan { digest, contents: digest, ..scan_of(Files::default()) };
    net.input(B, Input::Manifest(with_other_settings));
    net.run(H);

    write(&mut net, &[A, B], EDITED);
    assert_eq!(switch_over(&mut net, B, false), Ok(Done::Leads(B)));
}

#[test]
fn standby_is_not_in_sync_if_no_scan_saw_what_it_reloaded() {
    // Between two scans, the standby loads a change, which is then reverted on disk only.
    let reverted = Files { disk: 0, loaded: 1 };
    for is_daemon_down in [false, true] {
        let mut net = cluster(config);
        if is_daemon_down {
            net.kill(B);
            net.start(B);
        }
        write(&mut net, &[B], reverted);
        net.run(H * 20);
        assert!(switch_over(&mut net, B, false).is_err(), "daemon down: {is_daemon_down}");

        write(&mut net, &[B], Files::default());
        net.run(H * 20);
        assert_eq!(switch_over(&mut net, B, false), Ok(Done::Leads(B)));
    }
}

#[test]
fn files_that_neither_node_can_read_permit_planned_moves() {
    let mut net = cluster(config);
    for node in [A, B] {
        let (digest, problems) = (Digest([1 + node.0; 32]), vec!["permission denied".into()]);
        net.input(node, Input::Manifest(ConfigScan { digest, problems, ..scan_of(RELEASED) }));
    }
    net.run(H * 10);

    for node in [B, A] {
        assert_eq!(net.alarms(node), [AlarmName::ConfigUnreadable]);
        assert_eq!(switch_over(&mut net, node, false), Ok(Done::Leads(node)));
    }
    assert_eq!(net.exceptions(), []);
}

#[test]
fn last_master_is_quarantined_for_its_own_change_only_after_reboot() {
    for has_rebooted in [false, true] {
        let mut net = cluster(config);
        net.kill(B);
        net.kill(A);

        if has_rebooted {
            net.reboot(A)
        } else {
            net.start(A)
        }
        write(&mut net, &[A], RELEASED);
        net.run(H * 10);
        assert_eq!(net.masters().is_empty(), has_rebooted);
    }
}

#[test]
fn master_hands_over_to_drifted_standby_and_warns_at_shutdown() {
    let mut net = cluster(config);
    write(&mut net, &[A], RELEASED);

    net.input(A, Input::ShutsDown);
    net.input(A, Input::Stop);
    net.run(H);
    assert_eq!(net.masters(), [B]);
    assert!(has_warned(&net));
}

#[test]
fn master_hands_over_to_drifted_standby_only_if_interruption_is_near() {
    for (within, master) in [(H * 120, B), (H * 7_200, A)] {
        let mut net = cluster(config);
        write(&mut net, &[A], RELEASED);

        net.input(A, announced(&net, NoticeKind::Ends, within));
        net.run(H * 2);
        assert_eq!((net.masters(), has_warned(&net)), (vec![master], master == B));
    }
}

#[test]
fn drifted_standby_takes_over_if_stopped_master_does_not_return() {
    let mut net = cluster(config);
    write(&mut net, &[A], RELEASED);

    net.input(A, Input::Stop);
    net.run(H * 14);
    assert_eq!(net.holder(), Some(A));
    net.run(H * 6);
    assert_eq!(net.holder(), Some(B));
}

#[test]
fn drifted_standby_that_returns_first_from_overlapping_restarts_does_not_take_over() {
    let mut net = cluster(config);
    write(&mut net, &[A], RELEASED);
    for node in [B, A] {
        net.input(node, Input::Stop);
        net.run(H);
    }

    for (node, files) in [(B, Files::default()), (A, RELEASED)] {
        net.start(node);
        write(&mut net, &[node], files);
        net.run(H * 8);
    }
    assert_eq!((net.masters(), net.holder()), (vec![A], Some(A)));
}

#[test]
fn outdated_standby_takes_over_by_weight_as_last_resort() {
    let mut net = cluster(|me| with(config(me), |it| it.last_resort = true));
    net.reboot(B);
    write(&mut net, &[B], RELEASED);
    net.run(H * 10);
    assert_eq!(net.standing(B), Standing::Quarantined);

    fail_weighted_check(&mut net, A);
    assert_eq!(net.holder(), Some(B));
}

#[test]
fn blocked_weighted_failover_is_at_risk_on_every_node() {
    let mut net = cluster(config);
    net.input(B, announced(&net, NoticeKind::Ends, H * 86_400));
    net.run(H);
    fail_weighted_check(&mut net, A);

    for node in [A, B, W] {
        let verdict = verdict(&net, node);
        assert!(matches!(
            verdict.finding,
            Finding::AtRisk { risk: Risk::FailoverDue { to: B }, .. }
        ));
        assert!(verdict.why.iter().any(|it| it.contains("interruption")), "{verdict:?}");
    }
    assert!(net.node_status(B).peers[0].is_weakened);
    assert!(!net.node_status(A).peers[0].is_weakened);
}

#[test]
fn suspected_hang_diverts_clients_only_to_a_standby_that_serves_equally_well() {
    let substitutes = |net: &Net| {
        let diversion = net.status(A).unwrap().bridge.diversion;
        let stall = diversion.filter(|diversion| diversion.reason == DiversionReason::Stall);
        stall.map(|diversion| diversion.substitutes).unwrap_or_default()
    };
    let report = |net: &mut Net, check, is_suspected: bool| {
        let suspicion = is_suspected.then_some(Suspicion::AllWorkers);
        net.input(A, Input::CheckSuspicion { check: CheckId(check), suspicion });
        substitutes(net)
    };

    let mut net = cluster(config);
    assert_eq!(report(&mut net, 1, true), [], "the check is not fatal");
    assert_eq!(report(&mut net, 0, true), [B]);
    assert_eq!(report(&mut net, 0, false), []);

    report(&mut net, 0, true);
    net.run(std::time::Duration::from_secs(3));
    assert_eq!(substitutes(&net), [], "the suspicion was not renewed");
    assert_eq!(net.masters(), [A]);

    fail_weighted_check(&mut net, B);
    assert_eq!(report(&mut net, 0, true), [], "the standby is weaker");

    let mut net = cluster(config);
    write(&mut net, &[A], RELEASED);
    assert_eq!(report(&mut net, 0, true), [], "the standby lacks the release");
}
