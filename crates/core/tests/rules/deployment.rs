//! Trying a change with real clients (rule: weaker standby), and what follows if the change is faulty
//! (rule: comparative check).

use vipward_core::RunOutcome::{Failed, Inconclusive, Passed, Unavailable};
use vipward_core::*;

use crate::advice::all_advice;
use crate::comparison::{Site, defective_standbys, fails_if};
use crate::fixture::*;
use crate::handover::switchover;
use crate::rejoin_fixture::OTHER;
use crate::site_evidence::status;
use crate::takeover::verdict;

fn accept_drift() -> Input {
    let switchover = Switchover { group: WEB, to: None, waiver: Waiver::Drift };
    Input::Switchover { id: OperatorId(1), switchover }
}

fn accept_drift_of(node: NodeId) -> Input {
    let switchover = Switchover { group: WEB, to: Some(node), waiver: Waiver::Drift };
    Input::Switchover { id: OperatorId(1), switchover }
}

/// The standby has loaded a change, with which its check has this outcome.
pub(crate) fn changed_standby(outcome: RunOutcome) -> Site {
    let mut site = Site::new();
    site.net.reload(B, OTHER);
    site.steady(10, [Passed, outcome]);
    site
}

/// A move by the comparative check has made `lb-b` master, so the pause has begun.
pub(crate) fn paused() -> Site {
    let mut site = Site::new();
    site.steady(5, [Failed, Passed]);
    site.steady(40, [Passed, Passed]);
    assert_eq!(site.net.moves, [B]);
    site
}

#[test]
fn accepting_drift_moves_to_a_working_standby_and_back() {
    let mut site = changed_standby(Passed);
    assert_eq!(site.command(switchover(Some(B), false)), Err(Refusal::Drift(B)));
    assert_eq!(site.command(accept_drift()), Ok(Done::Leads(B)));

    site.steady(10, [Passed, Passed]);
    assert_eq!(site.command(accept_drift()), Ok(Done::Leads(A)));
}

#[test]
fn accepting_drift_refuses_a_change_that_fails_or_answers_503() {
    for outcome in [Failed, Unavailable, Inconclusive] {
        let mut site = changed_standby(outcome);
        assert_eq!(site.command(accept_drift_of(B)), Err(Refusal::Unhealthy(B)), "{outcome:?}");
        assert_eq!(site.command(accept_drift()), Err(Refusal::NoSuccessor), "{outcome:?}");

        let defect = Objection::Defect("is not passing check site".into());
        for node in [A, B, W] {
            assert!(verdict(&site.net, node).able[0].objections.contains(&defect), "{outcome:?}");
        }
    }
}

#[test]
fn a_change_that_gets_4xx_is_neither_tried_nor_copied() {
    for (changed, outcomes) in [(B, [status(200), status(403)]), (A, [status(404), status(200)])] {
        let mut site = Site::new();
        site.net.reload(changed, OTHER);
        site.steady(10, outcomes);

        let advice = all_advice(&site.net);
        assert!(
            advice.contains("undo the change") && advice.contains("is not passing check site"),
            "{advice}"
        );
        assert!(!advice.contains("finish the"), "{advice}");
        let remedy = verdict(&site.net, W).remedy.concat();
        assert!(!remedy.contains("vipward sync"), "{remedy}");

        let expected = if changed == B { Err(Refusal::Unhealthy(B)) } else { Ok(Done::Leads(B)) };
        assert_eq!(site.command(accept_drift_of(B)), expected);
    }
}

#[test]
fn accepting_drift_refuses_a_change_that_fails_a_reporting_check() {
    let mut site = Site::with(|config| {
        let (name, effect) = ("certificate".into(), CheckEffect::Weight(1));
        config.checks.push(CheckConfig { name, rise: 1, fall: 1, effect, groups: Vec::new() });
    });
    site.net.reload(B, OTHER);

    for (passes_on_standby, expected) in
        [(false, Err(Refusal::Unhealthy(B))), (true, Ok(Done::Leads(B)))]
    {
        for (node, passed) in [(A, true), (B, passes_on_standby)] {
            site.net.input(node, Input::CheckResult { check: CheckId(1), passed });
        }
        site.steady(5, [Passed, Passed]);
        assert_eq!(site.command(accept_drift_of(B)), expected);
    }
}

#[test]
fn accepting_drift_refuses_a_change_that_has_not_been_checked_yet() {
    let mut site = Site::new();
    site.net.reload(B, OTHER);
    site.net.run(millis(400));
    assert_eq!(site.command(accept_drift_of(B)), Err(Refusal::Unhealthy(B)));
}

#[test]
fn accepting_drift_keeps_every_other_protection() {
    for mut site in defective_standbys() {
        site.net.reload(B, OTHER);
        site.net.run(millis(400));
        assert_eq!(site.command(accept_drift_of(B)), Err(Refusal::Unhealthy(B)));
    }

    let mut site = changed_standby(Passed);
    site.net.input(B, Input::Preflight { problems: vec!["denied".into()] });
    site.steady(1, [Passed, Passed]);
    assert_eq!(site.command(accept_drift_of(B)), Err(Refusal::Preflight(B)));

    let mut site = Site::with(|config| config.moves_per_hour = 1);
    assert_eq!(site.command(switchover(Some(B), true)), Ok(Done::Leads(B)));
    site.steady(10, [Passed, Passed]);
    assert_eq!(site.command(accept_drift_of(A)), Err(Refusal::MovesExhausted));
}

#[test]
fn successor_that_resigns_immediately_is_reported_as_that_and_starts_no_pause() {
    let mut site = changed_standby(Failed);
    site.net.input(A, switchover(Some(B), true));
    site.steady(10, [Passed, Failed]);

    assert_eq!(site.net.command_results, [Err(Refusal::RolledBack(B))]);
    assert_eq!(site.net.masters(), [A]);
    let causes: Vec<_> = site.net.journal.iter().filter_map(|(.., event)| event.cause).collect();
    assert!(
        causes.iter().all(|cause| [Cause::Switchover, Cause::CheckFailed].contains(cause)),
        "{causes:?}"
    );

    site.net.reload(B, site.net.node_status(A).digest);
    site.steady(40, [Passed, Passed]);
    site.steady(5, [Failed, Passed]);
    assert_eq!(site.net.masters(), [B]);
}

#[test]
fn pause_does_not_apply_to_a_change_that_only_the_master_has() {
    let mut site = paused();
    site.net.reload(B, OTHER);
    site.steady(10, [Passed, Failed]);
    assert_eq!(site.net.moves, [B, A]);
}

#[test]
fn pause_applies_unless_only_the_master_has_changed() {
    for changed in [&[][..], &[A], &[A, B]] {
        let mut site = paused();
        for node in changed {
            site.net.reload(*node, Digest([40 + node.0; 32]));
        }
        site.steady(60, [Passed, Failed]);
        assert_eq!(site.net.moves, [B], "{changed:?}");
    }
}

#[test]
fn overload_after_a_change_of_the_master_moves_the_group_only_once_more() {
    let mut site = paused();
    site.net.reload(B, OTHER);
    site.run(600, |net, node, _| fails_if(net.holder() == Some(node)));
    assert_eq!(site.net.moves, [B, A]);
}
