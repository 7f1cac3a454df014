//! Maintenance, clean stops and full disks (rule: planned absence). `config_sequences` enumerates the short sequences.

use std::time::Duration;

use vipward_core::*;

use crate::config_class::{cluster, scan_of, write};
use crate::fixture::*;
use crate::network::Net;
use crate::oracle::Files;
use crate::rejoin_fixture::OTHER;
use crate::storage::pair;
use crate::takeover::verdict;

fn deploy(net: &mut Net, node: NodeId, version: u8) {
    write(net, &[node], Files::applied(version));
    net.run(H * 12);
}

fn set_maintenance(net: &mut Net, node: NodeId, on: bool) {
    net.input(node, Input::Maintenance { id: OperatorId(1), node, on });
    net.run(H * 12);
}

fn shut_down(net: &mut Net, node: NodeId) {
    net.input(node, Input::ShutsDown);
    net.stop(node);
    net.run(H * 12);
}

fn boot_with(net: &mut Net, node: NodeId, version: u8) {
    net.reboot(node);
    deploy(net, node, version);
}

fn pulling(node: NodeId) -> Config {
    with(config(node), |config| (config.repair, config.restart_grace) = (Repair::Pull, H * 5))
}

fn has_pulled(net: &Net) -> bool {
    net.repair_outputs.iter().any(|(_, output)| matches!(output, Output::Pull { .. }))
}

#[test]
fn node_patched_in_long_maintenance_becomes_ready_and_every_node_advises_finishing_the_rollout() {
    let mut net = cluster(pulling);
    set_maintenance(&mut net, B, true);
    shut_down(&mut net, B);
    boot_with(&mut net, B, 1);
    set_maintenance(&mut net, B, false);

    assert_eq!((net.standing(B), has_pulled(&net)), (Standing::Ready, false));
    for node in [A, B, W] {
        let remedy = verdict(&net, node).remedy.join("; ");
        assert!(
            remedy.contains("finish the rollout on lb-a") && !remedy.contains("sync"),
            "{remedy}"
        );
    }
}

#[test]
fn restart_may_load_only_the_edit_that_was_on_disk_at_the_stop() {
    for (loaded, standing) in [(OTHER, Standing::Ready), (Digest([99; 32]), Standing::Quarantined)]
    {
        let mut net = Net::settled();
        net.input(B, Input::NextContents(OTHER));
        net.stop(B);

        net.restart_with(B, loaded);
        net.run(H * 12);
        assert_eq!(net.standing(B), standing);
    }
}

#[test]
fn alarms_do_not_repeat_the_action_for_a_quarantined_standby() {
    let mut net = Net::settled();
    net.restart_with(B, OTHER);
    net.run(H * 120);

    assert!(net.node_status(A).explained.contains(&AlarmName::ConfigDrift(B)));
    assert!(net.node_status(B).explained.contains(&AlarmName::Quarantined));
}

#[test]
fn maintenance_may_end_before_the_first_scan_after_a_reboot() {
    let mut net = cluster(config);
    set_maintenance(&mut net, B, true);
    net.reboot(B);
    set_maintenance(&mut net, B, false);

    deploy(&mut net, B, 1);
    assert_eq!(net.standing(B), Standing::Ready);
}

#[test]
fn patched_master_keeps_its_patch_when_it_reboots_before_the_standby_is_patched() {
    let mut net = cluster(pulling);
    deploy(&mut net, A, 1);
    shut_down(&mut net, A);
    boot_with(&mut net, A, 1);

    assert_eq!(
        (net.masters(), net.standing(A), has_pulled(&net)),
        (vec![B], Standing::Ready, false)
    );
}

#[test]
fn node_that_missed_a_rollback_is_quarantined_with_and_without_a_master() {
    for (rolls_back, master_dies) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut net = cluster(config);
        deploy(&mut net, B, 1);
        shut_down(&mut net, B);

        if rolls_back {
            deploy(&mut net, A, 1);
            deploy(&mut net, A, 0);
        }
        if master_dies {
            net.kill(A);
        }

        boot_with(&mut net, B, 1);
        assert_eq!(
            net.standing(B) == Standing::Quarantined,
            rolls_back,
            "master dies: {master_dies}"
        );
    }
}

#[test]
fn maintenance_before_the_consistency_check_avoids_no_quarantine() {
    let cases = [
        (true, 1, Standing::Ready),
        (true, 2, Standing::Quarantined),
        (false, 1, Standing::Quarantined),
    ];
    for (is_clean, version, expected) in cases {
        let mut net = cluster(config);
        deploy(&mut net, B, 1);
        if is_clean {
            shut_down(&mut net, B);
        }

        net.reboot(B);
        set_maintenance(&mut net, B, true);
        deploy(&mut net, B, version);
        deploy(&mut net, B, 3);
        set_maintenance(&mut net, B, false);
        assert_eq!(net.standing(B), expected, "clean: {is_clean}, version {version}");
    }
}

#[test]
fn node_without_a_base_has_an_unknown_history() {
    let mut net = cluster(config);
    deploy(&mut net, B, 1);
    shut_down(&mut net, B);

    // State from before the change history has no base.
    let mut disk = net.disk(B).unwrap();
    disk.history.bases.clear();
    net.set_disk(B, disk);

    boot_with(&mut net, B, 1);
    assert_eq!((net.standing(B), net.node_status(B).changed), (Standing::Quarantined, None));
}

#[test]
fn record_of_a_clean_stop_does_not_count_if_it_cannot_be_cleared() {
    let mut net = cluster(config);
    deploy(&mut net, B, 1);
    shut_down(&mut net, B);

    net.unwritable.insert(B);
    boot_with(&mut net, B, 1);
    assert_eq!(net.standing(B), Standing::Quarantined);
}

#[test]
fn standby_exits_only_when_its_clean_stop_is_on_disk() {
    let mut net = cluster(config);
    net.input(B, Input::Stop);
    assert_eq!(net.stopped, []);

    net.run(millis(2));
    assert_eq!(net.stopped, [B]);
}

#[test]
fn repair_fails_instead_of_overwriting_a_change_made_in_maintenance() {
    for is_undone in [false, true] {
        let mut net = cluster(pulling);
        set_maintenance(&mut net, B, true);
        deploy(&mut net, B, 1);
        deploy(&mut net, A, 2);
        boot_with(&mut net, B, if is_undone { 0 } else { 1 });
        set_maintenance(&mut net, B, false);

        assert_eq!((net.standing(B), has_pulled(&net)), (Standing::Quarantined, is_undone));
        assert_eq!(net.alarms(B).contains(&AlarmName::PullFailed), !is_undone);
    }
}

#[test]
fn status_says_that_the_repair_waits_for_a_reload_of_the_master() {
    let is_waiting = |net: &Net| {
        let alarms = net.node_status(B).alarms;
        alarms.iter().any(|(.., message)| message.contains("reload the load balancer on lb-a"))
    };

    let mut net = cluster(pulling);
    net.kill(B);
    write(&mut net, &[A], Files { disk: 2, loaded: 1 });
    boot_with(&mut net, B, 0);
    net.input(B, Input::Compared { with: A, differences: Differences::default() });
    net.run(H);
    assert!(is_waiting(&net) && !has_pulled(&net));
    for node in [A, B] {
        let standby = verdict(&net, node).able.into_iter().find(|able| able.node == B).unwrap();
        assert!(standby.remedy.unwrap().starts_with("reload the load balancer on lb-a"));
    }

    deploy(&mut net, A, 2);
    net.input(B, Input::Compared { with: A, differences: Differences::default() });
    net.run(H);
    assert!(!is_waiting(&net) && has_pulled(&net));
}

#[test]
fn repair_never_overwrites_a_change_that_a_standby_loaded_in_service() {
    for is_clean in [false, true] {
        let mut net = cluster(pulling);
        deploy(&mut net, B, 1);
        deploy(&mut net, A, 2);
        if is_clean {
            shut_down(&mut net, B);
        }

        boot_with(&mut net, B, 1);
        assert_eq!((net.standing(B), has_pulled(&net)), (Standing::Quarantined, false));
    }
}

#[test]
fn repair_never_overwrites_the_edit_of_a_failed_master() {
    // Some files, such as a password file, take effect without being loaded.
    for (disk, loaded) in [(1, 1), (2, 1), (1, 0)] {
        let mut net = cluster(pulling);
        write(&mut net, &[A], Files { disk, loaded });
        net.kill(A);
        net.run(H * 12);

        boot_with(&mut net, A, disk);
        assert_eq!((net.standing(A), has_pulled(&net)), (Standing::Quarantined, false));
    }
}

#[test]
fn repair_overwrites_an_edit_that_a_failed_standby_never_loaded() {
    let mut net = cluster(pulling);
    write(&mut net, &[B], Files { disk: 1, loaded: 0 });
    net.kill(B);
    net.run(H * 12);

    boot_with(&mut net, B, 1);
    assert_eq!((net.standing(B), has_pulled(&net)), (Standing::Quarantined, true));
}

#[test]
fn repair_covers_a_missed_rollback_and_a_new_instance() {
    for is_new_instance in [false, true] {
        let mut net = cluster(pulling);
        deploy(&mut net, B, 1);
        deploy(&mut net, A, 1);
        net.kill(B);
        deploy(&mut net, A, 0);
        if is_new_instance {
            net.lose_disk(B);
        }

        boot_with(&mut net, B, 1);
        assert!(has_pulled(&net), "new instance: {is_new_instance}");
    }
}

#[test]
fn master_returns_from_a_clean_stop_unless_its_successor_has_changed_since() {
    for (successor_version, expected) in [(1, Standing::Ready), (2, Standing::Quarantined)] {
        let mut net = cluster(pulling);
        deploy(&mut net, B, 1);
        shut_down(&mut net, A);
        deploy(&mut net, B, successor_version);

        boot_with(&mut net, A, 0);
        assert_eq!((net.standing(A), has_pulled(&net)), (expected, expected != Standing::Ready));
    }
}

#[test]
fn write_just_after_a_reload_does_not_let_an_old_release_rejoin() {
    let with_arbiter = || {
        let mut net = Net::new([A, B].map(|node| with(pair(node), |config| config.scanned = true)));
        write(&mut net, &[A, B], Files::default());
        net.run(H * 30);
        net
    };

    for mut net in [cluster(config), with_arbiter()] {
        net.kill(B);
        write(&mut net, &[A], Files { disk: 2, loaded: 1 });
        net.run(H * 30);

        for (master_dies, version) in [(false, 0), (true, 0), (false, 2), (true, 2)] {
            let mut net = net.clone();
            if master_dies {
                net.kill(A);
            }
            boot_with(&mut net, B, version);
            net.run(H * 60);

            let expected = if version == 2 { Standing::Ready } else { Standing::Quarantined };
            assert_eq!(net.standing(B), expected, "master dies: {master_dies}");
            assert_eq!(net.node_status(B).consistent, Some(version == 2));
        }
    }
}

#[test]
fn pending_write_does_not_let_old_settings_rejoin() {
    let mut net = cluster(config);
    let edited = Files { disk: 1, loaded: 0 };
    write(&mut net, &[A], edited);
    net.kill(B);

    let (digest, contents) = (Digest([1; 32]), Digest([2; 32]));
    net.input(
        A,
        Input::Manifest(ConfigScan { digest, contents, shared: OTHER, ..scan_of(edited) }),
    );
    net.run(H * 12);

    boot_with(&mut net, B, 0);
    assert_eq!(net.standing(B), Standing::Quarantined);
}

#[test]
fn node_in_maintenance_that_gets_the_same_reload_and_write_is_in_sync() {
    let mut net = cluster(config);
    set_maintenance(&mut net, B, true);
    for node in [A, B] {
        write(&mut net, &[node], Files { disk: 2, loaded: 1 });
        net.run(H * 12);
    }

    set_maintenance(&mut net, B, false);
    assert_eq!((net.standing(B), net.node_status(B).consistent), (Standing::Ready, Some(true)));
}

#[test]
fn patched_node_waits_for_the_heartbeat_of_a_master_that_was_elected_in_its_absence() {
    // The heartbeat timeout in intervals, when the network comes up, and how much later the master is reachable.
    let cases = [(3, Duration::ZERO, H * 2), (3, H * 20, H * 2), (10, Duration::ZERO, H * 8)];

    for (misses, network_delay, master_delay) in cases {
        let timing = Timing::new(H, misses, Duration::from_secs(30), true).unwrap();
        let file = |node| with(three_balancers(node), |config| config.timing = timing);
        let mut net = Net::new([A, B, W].map(file));
        net.run(H * 100);
        net.reload(W, OTHER);
        net.run(H * 2);
        shut_down(&mut net, W);
        net.input(A, crate::handover::switchover(Some(B), false));
        net.run(H * 12);
        assert_eq!(net.masters(), [B]);

        net.isolate(W);
        net.reboot(W);
        net.run(network_delay);

        net.heal();
        net.cut(B, W);
        net.run(master_delay);
        assert_eq!(net.standing(W), Standing::Joining, "{misses} misses, {network_delay:?}");

        net.heal();
        net.run(H * 12);
        assert!(net.standing(W).is_eligible(), "{misses} misses, {network_delay:?}");
    }
}

#[test]
fn repair_spares_a_node_that_was_upgraded_from_a_release_without_a_history_in_maintenance() {
    let mut net = cluster(pulling);
    set_maintenance(&mut net, B, true);
    shut_down(&mut net, B);
    net.set_disk(B, PersistentState { history: ChangeHistory::default(), ..net.disk(B).unwrap() });

    boot_with(&mut net, B, 1);
    set_maintenance(&mut net, B, false);
    assert_eq!((net.standing(B), has_pulled(&net)), (Standing::Quarantined, false));
    assert!(verdict(&net, A).remedy[0].contains("unknown which side"));
}

#[test]
fn unnecessary_admission_succeeds_and_its_end_quarantines_no_node() {
    let mut net = cluster(config);
    set_maintenance(&mut net, B, true);
    deploy(&mut net, B, 1);
    net.input(B, Input::Admit { id: OperatorId(2), node: B });
    set_maintenance(&mut net, B, false);
    assert!(net.command_results.contains(&Ok(Done::Admitted(B))));

    deploy(&mut net, B, 2);
    assert_eq!(net.standing(B), Standing::Ready);
}

#[test]
fn status_is_at_risk_while_a_full_disk_would_block_a_failover() {
    let slower = |node| with(config(node), |config| config.timing = timing(H, 10));
    let mut net = Net::settled();
    net.unwritable.insert(W);

    assert!(net.try_reload(B, slower(B)).is_empty());
    net.run(H * 3);
    for node in [A, B, W] {
        let verdict = verdict(&net, node);
        assert_eq!(verdict.finding.level(), Level::AtRisk);
        assert!(verdict.remedy[0].contains("free disk space"), "{verdict:?}");
    }

    assert!(net.try_reload(W, slower(W)).is_empty());
    net.run(H * 3);
    assert_eq!(verdict(&net, A).finding.level(), Level::Ok);

    net.kill(A);
    net.run(H * 20);
    assert_eq!(net.masters(), [B]);
}
