//! Printed advice is accepted by the daemon, and never spreads a change that fails.

use vipward_core::RunOutcome::{Failed, Passed, Unavailable};
use vipward_core::*;

use crate::comparison::Site;
use crate::deployment::{changed_standby, paused};
use crate::fixture::*;
use crate::network::Net;
use crate::rejoin_fixture::OTHER;
use crate::takeover::verdict;

fn actions(net: &Net, node: NodeId) -> Vec<Action> {
    verdict(net, node).commands.iter().map(|command| command.action).collect()
}

fn switchovers(net: &Net, node: NodeId) -> Vec<Switchover> {
    let switchover =
        |action| if let Action::Switchover(switchover) = action { Some(switchover) } else { None };
    actions(net, node).into_iter().filter_map(switchover).collect()
}

/// Every text in the status of every node.
pub(crate) fn all_advice(net: &Net) -> String {
    format!("{:?}", [A, B, W].map(|node| net.node_status(node)))
}

#[test]
fn advised_switchover_has_the_narrowest_waiver_and_is_accepted_from_any_node() {
    for (has_drifted, waiver, text) in [
        (false, Waiver::Nothing, "`sudo vipward switchover web`"),
        (true, Waiver::Drift, "`sudo vipward switchover web --accept-drift`"),
    ] {
        for adviser in [A, B, W] {
            let mut site = paused();
            if has_drifted {
                site.net.reload(A, OTHER);
            }
            site.steady(20, [Passed, Failed]);

            let [switchover] = switchovers(&site.net, adviser)[..] else { panic!("{adviser:?}") };
            assert_eq!(switchover.waiver, waiver);
            assert!(verdict(&site.net, adviser).remedy.concat().contains(text));

            site.net.input(adviser, Input::Switchover { id: OperatorId(1), switchover });
            site.steady(2, [Passed, Failed]);
            assert_eq!(site.net.command_results, [Ok(Done::Leads(A))]);
        }
    }
}

#[test]
fn no_switchover_is_advised_to_a_standby_that_could_not_claim_the_vips() {
    let mut site = paused();
    site.net.input(A, Input::Preflight { problems: vec!["denied".into()] });
    site.steady(20, [Passed, Failed]);

    for node in [A, B, W] {
        assert_eq!(verdict(&site.net, node).finding.level(), Level::Down);
        assert_eq!(switchovers(&site.net, node), []);
    }
}

#[test]
fn sync_is_advised_from_a_working_master() {
    let mut site = Site::new();
    site.net.reload(A, OTHER);
    site.steady(5, [Passed, Passed]);

    let verdict = verdict(&site.net, W);
    let sync =
        verdict.commands.iter().find(|command| command.action == Action::Sync(None)).unwrap();
    assert_eq!((&sync.nodes[..], &sync.arguments[..]), (&[B][..], &["sync".to_owned()][..]));
    assert!(verdict.remedy[sync.remedy].starts_with("on lb-b: `sudo vipward sync`"), "{verdict:?}");
    assert_eq!(site.net.node_status(B).peers[0].own_failure, None);
}

#[test]
fn a_change_that_fails_only_on_the_master_is_undone_and_not_copied() {
    // A 503 with different files moves nothing.
    let mut site = Site::new();
    site.net.reload(A, OTHER);
    site.steady(20, [Unavailable, Passed]);
    assert_eq!(site.net.masters(), [A]);

    let advice = all_advice(&site.net);
    assert!(
        advice.contains("undo the change on lb-a") && !advice.contains("sync` on lb-"),
        "{advice}"
    );
    let of_master = &site.net.node_status(B).peers[0];
    assert_eq!(of_master.own_failure.as_deref(), Some("is not passing check site"));
}

#[test]
fn a_change_that_fails_only_on_the_standby_is_undone_and_not_rolled_out() {
    for outcome in [Failed, Unavailable] {
        let site = changed_standby(outcome);
        let advice = all_advice(&site.net);
        assert!(
            advice.contains("undo the change on lb-b") && !advice.contains("finish the"),
            "{advice}"
        );
        assert!(site.net.node_status(B).drift_advice.unwrap().starts_with("correct or undo"));
    }
    assert!(all_advice(&changed_standby(Passed).net).contains("finish the rollout on lb-a"));
}

#[test]
fn a_lower_priority_in_a_peers_file_is_drift_and_no_failing_check() {
    for changed in [A, B] {
        let mut site = Site::with(|config| config.groups[0].preempt = true);
        let lowered = with(site.net.config(changed), |config| {
            config.groups[0].priorities[changed.index()] = Priority::try_from(1).ok();
            config.shared = OTHER;
        });
        assert_eq!(site.net.try_reload(changed, lowered), Vec::<String>::new());
        site.steady(5, [Passed, Passed]);

        let advice = all_advice(&site.net);
        for text in ["weighted check", "undo the change on", "FailoverDue", "weakened: true"] {
            assert!(!advice.contains(text), "{changed:?}, {text}: {advice}");
        }
    }
}

#[test]
fn a_failing_master_is_no_source_even_if_both_sides_have_changed() {
    let mut site = paused();
    site.net.reload(A, Digest([41; 32]));
    site.net.reload(B, OTHER);
    site.steady(20, [Passed, Failed]);

    let advice = all_advice(&site.net);
    assert!(
        advice.contains("undo the change on lb-b") && !advice.contains("sync` on lb-"),
        "{advice}"
    );
}

#[test]
fn the_advice_for_a_stopped_load_balancer_names_its_unit() {
    let mut site = Site::with(|config| config.checks[0].effect = CheckEffect::Fatal);
    let stopped_unit = Some("openresty.service".into());
    site.net.input(B, Input::HostFacts(HostFacts { stopped_unit, ..HostFacts::default() }));
    site.steady(5, [Passed, Failed]);

    for node in [A, B, W] {
        let remedy = verdict(&site.net, node).remedy.concat();
        assert!(remedy.contains("on lb-b: `sudo systemctl start openresty.service`"), "{remedy}");
    }
}
