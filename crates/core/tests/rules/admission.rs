//! Manual overrides of the consistency check (rule: admission).

use vipward_core::*;

use crate::fixture::*;
use crate::handover::switchover;
use crate::network::Net;
use crate::outputs::*;
use crate::rejoin_fixture::*;
use crate::starting_states::*;

const THIRD: Digest = Digest([9; 32]);

fn admit(node: NodeId) -> Input {
    Input::Admit { id: OperatorId(1), node }
}

fn admitted(out: &[Output]) -> usize {
    events(out).iter().filter(|it| matches!(it.kind, EventKind::Admitted { .. })).count()
}

#[test]
fn consistency_check_override_is_broadcast_and_succeeds_once_quorum_stores_it() {
    // This node rejoins with a different configuration than the master's, so it is quarantined.
    let mut rig = rejoined(config(B), OTHER);
    let out = rig.input(admit(B));
    // The `vipward admit` override is logged, saved and sent to the peers, and the node goes on probation.
    assert_eq!(admitted(&out), 1);
    let reported = beats(&out, W)[0].admissions.clone();
    assert_eq!((reported[0].node, reported[0].digest, reported[0].over), (B, OURS, OTHER));
    assert!(reported[0].version > reference(REFERENCE_TERM, 0, OTHER).version);
    assert!(persists(&out).iter().any(|durable| durable.admissions == reported));
    assert_eq!(standing(&rig), Standing::Probation);
    assert_eq!(outcomes(&out), []);
    // The admit command completes when a quorum has stored the override of the consistency check.
    let beat = next_beat(&mut rig, W);
    let answer = rig.answering_beat(W, &beat, Renewal::None, None);
    assert_eq!(outcomes(&rig.input(answer)), [Ok(Done::Admitted(B))]);
}

#[test]
fn consistency_check_override_times_out_unless_quorum_stores_it() {
    let mut rig = rejoined(config(B), OTHER);
    rig.stores_admissions = false;
    rig.input(admit(B));
    let out = beat_from_peers_until(&mut rig, at(100_000) + LEASE * 2 - millis(1), OTHER);
    assert_eq!(outcomes(&out), []);
    let out = rig.pass(millis(2));
    assert_eq!(outcomes(&out), [Err(Refusal::NoMajority)]);
}

#[test]
fn refused_consistency_check_override_reports_reason() {
    let mut rig = rejoined(config(B), OTHER);
    assert_eq!(outcomes(&rig.input(admit(W))), [Err(Refusal::NotABalancer(W))]);
    let nobody = NodeId(9);
    assert_eq!(outcomes(&rig.input(admit(nobody))), [Err(Refusal::NotABalancer(nobody))]);
    rig.pass(LEASE + TICK);
    assert_eq!(outcomes(&rig.input(admit(A))), [Err(Refusal::Silent(A))]);
    let mut rig = rejoined(scanned(B), OTHER);
    assert_eq!(outcomes(&rig.input(admit(B))), [Err(Refusal::NotScanned(B))]);
}

#[test]
fn consistency_check_override_is_unnecessary_for_node_with_reference_config() {
    let mut rig = rejoined(config(B), OURS);
    let out = rig.input(admit(B));
    assert_eq!(
        (outcomes(&out), admitted(&out)),
        (vec![Ok(Done::NothingToAdmit(B, Standing::Probation))], 0)
    );
}

#[test]
fn consistency_check_override_ends_when_node_config_changes() {
    let mut rig = rejoined(config(B), OTHER);
    rig.input(admit(B));
    assert_eq!(standing(&rig), Standing::Probation);
    reload(&mut rig, THIRD);
    assert_eq!(standing(&rig), Standing::Quarantined);
    assert_eq!(next_beat(&mut rig, W).admissions, []);
    // The `vipward admit` override stays void even if the node returns to the configuration that was admitted.
    reload(&mut rig, OURS);
    assert_eq!(standing(&rig), Standing::Quarantined);
}

#[test]
fn consistency_check_override_ends_when_reference_config_changes() {
    let mut rig = rejoined(config(B), OTHER);
    rig.input(admit(B));
    // The `vipward admit` override stays valid if the reference configuration gets a new term but keeps its content.
    rig.reference = Some(reference(REFERENCE_TERM + 1, 0, OTHER));
    rig.beat(A, master_beat(OTHER));
    assert_eq!(standing(&rig), Standing::Probation);
    // The `vipward admit` override ends when the content of the reference configuration changes.
    rig.reference = Some(reference(REFERENCE_TERM + 1, 1, THIRD));
    rig.beat(A, master_beat(THIRD));
    assert_eq!(standing(&rig), Standing::Quarantined);
}

#[test]
fn consistency_check_override_survives_restart() {
    let mut rig = rejoined(config(B), OTHER);
    rig.input(admit(B));
    rig.restart();
    rig.input(Input::DeadlineReached);
    beat_from_peers(&mut rig, OTHER);
    assert_eq!(standing(&rig), Standing::Probation);
}

#[test]
fn consistency_check_override_received_twice_is_logged_once() {
    let mut rig = witness();
    rig.reference = Some(reference(REFERENCE_TERM, 0, OTHER));
    rig.beat(A, master_beat(OTHER));
    rig.beat(B, Beat::idle());
    let version = ReferenceVersion { term: Term(REFERENCE_TERM), count: 1 };
    let admission = Admission { version, node: B, digest: OURS, over: OTHER };
    let beat = Beat { admissions: vec![admission], ..master_beat(OTHER) };
    assert_eq!(admitted(&rig.beat(A, beat.clone())), 1);
    assert_eq!(admitted(&rig.beat(A, beat)), 0);
    // The witness forwards the `vipward admit` override in its own heartbeats.
    assert_eq!(next_beat(&mut rig, B).admissions, [admission]);
}

#[test]
fn admit_command_run_on_peer_lets_quarantined_node_take_over() {
    let mut net = Net::settled();
    net.kill(B);
    net.run(H * 30);
    net.reconfigure(B, OTHER);
    net.start(B);
    net.run(H * 5);
    assert_eq!(net.standing(B), Standing::Quarantined);
    net.input(A, admit(B));
    net.run(H);
    assert_eq!(net.command_results, [Ok(Done::Admitted(B))]);
    assert_eq!(net.standing(B), Standing::Probation);
    net.kill(A);
    net.run(LEASE * 2);
    assert_eq!(net.masters(), [B]);
    assert_eq!(net.exceptions(), [Exception::Admitted]);
}

#[test]
fn forced_switchover_makes_standbys_new_config_the_reference_config() {
    // The standby and the witness load a new configuration, while the master keeps the old one.
    let mut net = Net::settled();
    net.reload(B, OTHER);
    net.reload(W, OTHER);
    net.run(H * 2);
    assert_eq!(net.standing(B), Standing::Ready, "drift must not cause quarantine");
    net.input(A, switchover(Some(B), false));
    net.run(H);
    assert_eq!(net.command_results, [Err(Refusal::Drift(B))]);
    // The operator repeats the refused switchover with `--force`.
    net.command_results.clear();
    net.clear_history();
    net.input(A, switchover(Some(B), true));
    net.run(H * 2);
    // The standby becomes master immediately, and its configuration becomes the reference configuration.
    assert_eq!(net.command_results, [Ok(Done::Leads(B))]);
    assert_eq!((net.masters(), &net.moves), (vec![B], &vec![B]));
    assert!(net.exceptions().iter().all(|it| *it == Exception::Admitted));
    assert_eq!(net.node_status(A).reference.map(|it| it.digest), Some(OTHER));
    // The former master reports configuration drift until it also loads the new configuration.
    net.run(H * 10);
    assert_eq!(
        (net.standing(A), net.alarms(A)),
        (Standing::Ready, vec![AlarmName::ConfigDrift(A)])
    );
    net.reload(A, OTHER);
    net.run(H * 2);
    assert_eq!((net.alarms(A), net.alarms(B)), (vec![], vec![]));
    assert!(!net.journal.iter().any(|it| matches!(it.2.kind, EventKind::StandingChanged { .. })));
}

#[test]
fn forced_switchover_fails_unless_quorum_stores_consistency_check_override() {
    let mut rig = master();
    rig.stores_admissions = false;
    rig.beat_without_reply(B, Beat { digest: OTHER, ..Beat::idle() });
    let mut out = rig.input(switchover(Some(B), true));
    for _ in 0..7 {
        out.extend(rig.pass(H));
        out.extend(rig.beat_without_reply(B, Beat { digest: OTHER, ..Beat::idle() }));
    }
    assert_eq!(outcomes(&out), [Err(Refusal::NoMajority)]);
    assert_eq!((commands(&out), rig.role()), (vec![], RoleName::Master));
}
