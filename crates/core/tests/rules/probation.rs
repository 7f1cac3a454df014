//! When probation, during which a rejoined node is the last choice for master, starts and ends (rule: probation).

use vipward_core::*;

use crate::fixture::*;
use crate::handover::switchover;
use crate::network::Net;
use crate::outputs::*;
use crate::rejoin_fixture::*;
use crate::starting_states::*;

#[test]
fn node_that_restarts_within_grace_period_is_immediately_eligible_for_master_role() {
    for (away, expected) in [
        (Some(millis(15_000)), Standing::Ready),
        (Some(millis(15_001)), Standing::Probation),
        (None, Standing::Probation),
    ] {
        let mut rig = rejoining(config(B), OURS);
        rig.away = away;
        beat_from_peers(&mut rig, OURS);
        assert_eq!(standing(&rig), expected, "{away:?}");
    }
}

#[test]
fn restarted_node_leaves_probation_when_peer_reports_its_downtime_was_short() {
    let mut rig = rejoining(config(B), OURS);
    rig.beat(W, Beat::idle());
    assert_eq!(standing(&rig), Standing::Probation);
    rig.away = Some(H);
    let beat = next_beat(&mut rig, A);
    let answer = rig.answering_beat(A, &beat, Renewal::None, None);
    rig.input(answer);
    assert_eq!(standing(&rig), Standing::Ready);
}

#[test]
fn peer_tells_restarted_node_how_long_it_was_absent() {
    // The witness receives nothing from lb-b for 7 s.
    let mut rig = witness();
    rig.run_to(at(17_000));
    // lb-b restarts, and its new process sends a heartbeat and a reply.
    rig.incarnations[B.index()] = 2;
    let reported = |out: &[Output]| beat_answers(out)[0].away;
    assert_eq!(reported(&rig.beat(B, Beat::idle())), None, "not known to be a new incarnation");
    rig.new_incarnation_answers(B, 2, LINK);
    // The witness tells the restarted lb-b how long it was absent.
    let away = reported(&rig.beat(B, Beat::idle())).expect("the length of the absence");
    assert!((millis(7_000)..=millis(8_000)).contains(&away), "{away:?}");
    assert_eq!(reported(&rig.beat(A, Beat::master(TERM))), None, "lb-a has not restarted");
}

#[test]
fn failed_check_or_lost_quorum_restarts_probation() {
    let config = with(config(B), |config| {
        let (name, effect) = ("nginx".into(), CheckEffect::Fatal);
        config.checks.push(CheckConfig { name, rise: 1, fall: 1, effect, groups: Vec::new() });
    });
    let mut rig = rejoined(config, OURS);
    let hour = rig.now + millis(20_000);
    beat_from_peers_until(&mut rig, hour, OURS);
    let check = CheckId(0);
    rig.input(Input::CheckResult { check, passed: false });
    rig.input(Input::CheckResult { check, passed: true });
    let well_since = rig.now;
    beat_from_peers_until(&mut rig, well_since + millis(26_000), OURS);
    // The quorum is lost briefly.
    rig.pass(LEASE + millis(100));
    assert_eq!(standing(&rig), Standing::Probation);
    beat_from_peers(&mut rig, OURS);
    let well_since = rig.now;
    beat_from_peers_until(&mut rig, well_since + millis(29_000), OURS);
    assert_eq!(standing(&rig), Standing::Probation);
    beat_from_peers_until(&mut rig, well_since + millis(31_000), OURS);
    assert_eq!(standing(&rig), Standing::Ready);
}

#[test]
fn config_drift_restarts_probation() {
    // While the node is on probation, either its own configuration or the master's changes.
    for own in [true, false] {
        let mut rig = rejoined(config(B), OURS);
        let soon = rig.now + millis(10_000);
        beat_from_peers_until(&mut rig, soon, OURS);
        let leaders = if own { OURS } else { OTHER };
        if own {
            reload(&mut rig, OTHER);
        } else {
            rig.reference = Some(reference(REFERENCE_TERM, 1, OTHER));
        }
        // The node stays on probation while its configuration differs from the master's, and its status explains why.
        let later = rig.now + millis(90_000);
        beat_from_peers_until(&mut rig, later, leaders);
        assert_eq!(standing(&rig), Standing::Probation);
        assert!(reason(&rig).contains("vipward diff"), "{}", reason(&rig));
        assert!(reason(&rig).contains("vipward admit lb-b"), "{}", reason(&rig));
        // The node becomes ready after its configuration has matched the master's for a full probation period.
        reload(&mut rig, leaders);
        let equal_since = rig.now;
        beat_from_peers_until(&mut rig, equal_since + millis(29_000), leaders);
        assert_eq!(standing(&rig), Standing::Probation);
        beat_from_peers_until(&mut rig, equal_since + millis(31_000), leaders);
        assert_eq!(standing(&rig), Standing::Ready);
    }
}

#[test]
fn config_change_on_master_can_quarantine_node_on_probation() {
    // `later` is the time between this node's rejoin and the change of the master's configuration.
    for (repair, later, expected) in [
        (Repair::Off, H, Standing::Quarantined),
        (Repair::Off, H * 9, Standing::Probation),
        (Repair::Pull, H * 9, Standing::Quarantined),
    ] {
        let mut rig = rejoined(with(config(B), |config| config.repair = repair), OURS);
        let later = rig.now + later;
        beat_from_peers_until(&mut rig, later, OURS);
        // The node learns of the master's new configuration.
        rig.reference = Some(reference(REFERENCE_TERM, 1, OTHER));
        let mut out = beat_from_peers(&mut rig, OTHER);
        out.extend(beat_from_peers(&mut rig, OTHER));
        // The node is quarantined if it has only just rejoined, or if it can pull the master's files. Otherwise it
        // stays on probation, because a configuration rollout may be in progress.
        assert_eq!(standing(&rig), expected, "{repair:?}");
        let pulls = out.iter().filter(|it| matches!(it, Output::Pull { .. })).count();
        assert_eq!(pulls, usize::from(repair == Repair::Pull));
    }
}

#[test]
fn node_completes_probation_if_operator_accepts_its_config_drift() {
    let mut rig = rejoined(config(B), OURS);
    reload(&mut rig, OTHER);
    rig.input(Input::Admit { id: OperatorId(1), node: B });
    let since = rig.now;
    beat_from_peers_until(&mut rig, since + millis(31_000), OURS);
    assert_eq!(standing(&rig), Standing::Ready);
}

#[test]
fn node_on_probation_starts_election_last() {
    let mut rig = rejoined(config(B), OURS);
    let heard_at = rig.now;
    let request = run_until_election(&mut rig);
    assert_eq!(request.rank.standing, Standing::Probation);
    let waited = rig.now.since(heard_at);
    assert_eq!(waited, LEASE + millis(1_000) * 255 / 256);
}

#[test]
fn node_on_probation_is_not_target_of_preemption_or_switchover() {
    // The master has the lower priority, and the preferred node lb-a has returned on probation.
    let config = with(config(B), |config| {
        config.groups[0].preempt = true;
        config.groups[0].preempt_delay = H * 4;
    });
    let mut rig = Rig::new(config);
    rig.held = held_by("assoc-a", A);
    rig.beat(W, Beat::idle());
    let request = run_until_election(&mut rig);
    rig.answering = vec![A, W];
    let out = rig.vote(W, &request, Vote::Granted);
    claim(&mut rig, &out);
    let probation = Beat { standing: Standing::Probation, ..Beat::idle() };
    let mut out = Vec::new();
    for _ in 0..30 {
        out.extend(rig.pass(H));
        out.extend(rig.beat_without_reply(W, Beat::idle()));
        out.extend(rig.beat_without_reply(A, probation.clone()));
    }
    assert_eq!(commands(&out), []);
    let refused = Err(Refusal::Standing(A, Standing::Probation));
    assert_eq!(outcomes(&rig.input(switchover(Some(A), true))), [refused]);
    // `preempt_delay` starts only when lb-a's probation ends.
    rig.beat_without_reply(A, Beat::idle());
    let ready_at = rig.now;
    let out = loop {
        let out = rig.pass(millis(100));
        rig.beat_without_reply(A, Beat::idle());
        if !commands(&out).is_empty() {
            break out;
        }
        assert!(rig.now.since(ready_at) < H * 6, "lb-a did not preempt the master");
    };
    assert!(rig.now.since(ready_at) >= H * 4);
    assert_eq!(commands(&out)[0].0, A);
}

#[test]
fn node_on_probation_refuses_to_take_over_in_switchover() {
    let mut rig = rejoined(config(B), OURS);
    let command = PeerCommand::Offer { group: WEB, term: Term(REFERENCE_TERM), force: true };
    let request = OperatorRequest { send: SendNumber(9_000), to_boot: None, command };
    let out = rig.request(A, Request::Operator(request));
    assert_eq!(operator_answers(&out), [Err(Refusal::Standing(B, Standing::Probation))]);
}

#[test]
fn restart_of_all_nodes_skips_probation() {
    let mut net = Net::settled();
    for id in [A, B, W] {
        net.kill(id);
    }
    net.run(H * 60);
    for id in [A, B, W] {
        net.start(id);
    }
    net.run(H);
    assert_eq!((net.standing(A), net.standing(B)), (Standing::Ready, Standing::Ready));
    net.run(LEASE * 2);
    assert_eq!(net.masters(), [A]);
    assert_eq!(net.exceptions(), []);
}

#[test]
fn node_that_was_down_for_long_rejoins_on_probation() {
    let mut net = Net::settled();
    net.kill(B);
    net.run(H * 60);
    net.start(B);
    net.run(H * 3);
    assert_eq!(net.standing(B), Standing::Probation);
    net.run(H * 30);
    assert_eq!(net.standing(B), Standing::Ready);
    assert_eq!(net.masters(), [A]);
}

#[test]
fn quick_restart_skips_probation() {
    let mut net = Net::settled();
    net.kill(B);
    net.run(H * 5);
    net.start(B);
    net.run(H * 3);
    assert_eq!(net.standing(B), Standing::Ready);
}

#[test]
fn former_master_is_reelected_without_probation_after_all_nodes_were_isolated() {
    let mut net = Net::settled();
    for (a, b) in [(A, B), (A, W), (B, W)] {
        net.cut(a, b);
    }
    net.run(H * 60);
    assert_eq!((net.standing(A), net.standing(B)), (Standing::Joining, Standing::Joining));
    net.clear_history();
    net.heal();
    let healed = net.now;
    net.run(H * 5);
    let (node, elected_at) = net.elected_at().expect("a master");
    assert_eq!(node, A);
    assert!(elected_at.since(healed) <= H + millis(20), "{:?}", elected_at.since(healed));
    assert_eq!((net.standing(A), net.standing(B)), (Standing::Ready, Standing::Probation));
    assert_eq!(net.moves, []);
}

fn fail_check_once(rig: &mut Rig) {
    for passed in [false, true] {
        rig.input(Input::CheckResult { check: CheckId(0), passed });
    }
}

/// A standby with a fatal check, which has just entered maintenance mode.
fn in_maintenance() -> Rig {
    let config = with(config(B), |config| {
        let (name, effect) = ("nginx".into(), CheckEffect::Fatal);
        config.checks.push(CheckConfig { name, rise: 1, fall: 1, effect, groups: Vec::new() });
    });
    let mut rig = rejoined(config, OURS);
    rig.input(Input::CheckResult { check: CheckId(0), passed: true });
    seconds_until_ready(&mut rig);
    set_maintenance(&mut rig, true);
    rig
}

fn set_maintenance(rig: &mut Rig, on: bool) {
    rig.input(Input::Maintenance { id: OperatorId(1), node: B, on });
}

fn run_for(rig: &mut Rig, seconds: u64) {
    let until = rig.now + millis(seconds * 1_000);
    beat_from_peers_until(rig, until, OURS);
}

#[track_caller]
fn assert_ready_after(rig: &mut Rig, seconds: u64, case: &str) {
    let waited = seconds_until_ready(rig);
    assert!(waited.abs_diff(seconds) <= 2, "{case}: ready after {waited} s, not {seconds} s");
}

fn seconds_until_ready(rig: &mut Rig) -> u64 {
    let began = rig.now;
    while standing(rig) != Standing::Ready {
        assert!(rig.now.since(began) < millis(100_000), "{}", reason(rig));
        run_for(rig, 1);
    }
    rig.now.since(began).as_secs()
}

#[test]
fn healthy_time_in_maintenance_counts_towards_probation() {
    for (healthy, left) in [(20, 10), (35, 0), (600, 0)] {
        let mut rig = in_maintenance();
        run_for(&mut rig, healthy);
        set_maintenance(&mut rig, false);
        assert_ready_after(&mut rig, left, &format!("{healthy} s in maintenance"));
    }
}

#[test]
fn only_the_time_in_maintenance_since_the_last_incident_counts_towards_probation() {
    fn freeze(rig: &mut Rig) {
        rig.sleep(LEASE * 2);
        beat_from_peers(rig, OURS);
    }
    for (case, incident) in [("check", fail_check_once as fn(&mut Rig)), ("freeze", freeze)] {
        let mut rig = in_maintenance();
        run_for(&mut rig, 60);
        incident(&mut rig);
        run_for(&mut rig, 10);
        set_maintenance(&mut rig, false);
        assert_ready_after(&mut rig, 20, case);
    }
}

#[test]
fn failed_check_during_probation_cancels_the_time_in_maintenance() {
    let mut rig = in_maintenance();
    run_for(&mut rig, 20);
    set_maintenance(&mut rig, false);
    run_for(&mut rig, 3);
    fail_check_once(&mut rig);
    assert_ready_after(&mut rig, 30, "after the failure");
}

#[test]
fn time_in_maintenance_counts_only_since_the_files_changed() {
    let maintenance = |on| Input::Maintenance { id: OperatorId(1), node: B, on };
    for changes_in_maintenance in [true, false] {
        let mut net = Net::settled();
        net.input(B, maintenance(true));
        net.run(H * 20);

        // Only this node gets the change, so it stays up to date. Either way, 10 s count afterwards.
        if changes_in_maintenance {
            net.reload(B, OTHER);
            net.run(H * 10);
            net.input(B, maintenance(false));
        } else {
            net.input(B, maintenance(false));
            net.run(H * 7);
            net.reload(B, OTHER);
            net.run(H * 3);
        }

        net.run(H * 17);
        assert_eq!(net.standing(B), Standing::Probation, "{changes_in_maintenance}");
        net.run(H * 7);
        assert_eq!(net.standing(B), Standing::Ready, "{changes_in_maintenance}");
    }
}

#[test]
fn time_in_maintenance_does_not_shorten_a_later_probation() {
    let mut rig = in_maintenance();
    run_for(&mut rig, 60);
    set_maintenance(&mut rig, false);
    seconds_until_ready(&mut rig);

    rig.pass(millis(20_000));
    assert_ready_after(&mut rig, 30, "after a partition");
}
