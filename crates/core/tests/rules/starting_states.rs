//! Starting states for tests: a node in each role, well after its start.

use vipward_core::*;

use crate::fixture::*;
use crate::outputs::{beats, candidacy, mutating, mutation};

/// The election term of the scripted master `lb-a` in the standby's and the witness's starting states.
pub(crate) const TERM: u64 = 5;

/// `lb-b` at 10 s, having just received heartbeats from the witness and from `lb-a`, the master of term 5.
pub(crate) fn standby_node() -> Rig {
    standby_of(config(B))
}

pub(crate) fn standby_of(config: Config) -> Rig {
    let mut rig = Rig::new(config);
    rig.held = held_by("assoc-a", A);
    follow_master_until(&mut rig, at(10_000));
    assert_eq!(rig.role(), RoleName::Backup);
    rig
}

/// Delivers a heartbeat from the master `lb-a` and the third node every second, the last ones at `until`.
pub(crate) fn follow_master_until(rig: &mut Rig, until: Timestamp) {
    while rig.now < until {
        rig.run_to((rig.now + H).min(until));
        rig.beat(W, Beat::idle());
        rig.beat(A, Beat { holds: true, ..Beat::master(TERM) });
    }
}

/// The witness at 10 s, having just received heartbeats from `lb-b` and from `lb-a`, the master of term 5.
pub(crate) fn witness() -> Rig {
    witness_of(config(W))
}

pub(crate) fn witness_of(config: Config) -> Rig {
    let mut rig = Rig::new(config);
    for second in 1..=10 {
        rig.run_to(at(second * 1_000));
        rig.beat(B, Beat::idle());
        rig.beat(A, Beat::master(TERM));
    }
    assert_eq!(rig.role(), RoleName::None);
    rig
}

/// A witness that is free to vote, because the lease it granted to the master has expired. Only `lb-b` is reachable.
pub(crate) fn free_witness() -> Rig {
    let mut rig = witness();
    rig.pass(LEASE);
    rig.beat(B, Beat::idle());
    rig
}

/// `lb-b`, which has just started an election because `lb-a` stopped responding at 10 s.
pub(crate) fn candidate() -> (Rig, VoteRequest) {
    let mut rig = standby_node();
    let out = run_until_election(&mut rig);
    (rig, out)
}

/// Runs until this node requests votes. The third node keeps sending heartbeats.
pub(crate) fn run_until_election(rig: &mut Rig) -> VoteRequest {
    rig.pass_fatal_checks();
    let third = if rig.config.me == W { B } else { W };
    for _ in 0..200 {
        let next = rig.node.next_deadline().min(rig.now + H);
        let out = rig.run_to(next);
        if !crate::outputs::requests(&out).is_empty() {
            return candidacy(&out);
        }
        let out = rig.beat(third, Beat::idle());
        if !crate::outputs::requests(&out).is_empty() {
            return candidacy(&out);
        }
    }
    panic!("the node started no election");
}

/// `lb-a` immediately after its election, and the outputs of that step.
pub(crate) fn elected() -> (Rig, Vec<Output>) {
    elected_of(config(A))
}

pub(crate) fn elected_of(config: Config) -> (Rig, Vec<Output>) {
    let id = match config.groups[0].addresses.first() {
        Some(
            AddressKind::SecondaryIp
            | AddressKind::Route { .. }
            | AddressKind::SecondaryIpv6
            | AddressKind::Command { .. }
            | AddressKind::Declared { .. }
            | AddressKind::Announced,
        ) => "eni-b",
        Some(AddressKind::ElasticIp) | None => "assoc-b",
    };
    elected_over(config, held_by(id, B))
}

/// Elects the node while the cloud API shows `held` as the VIP's owner.
pub(crate) fn elected_over(config: Config, held: Option<Association>) -> (Rig, Vec<Output>) {
    let mut rig = Rig::new(config);
    rig.held = held;
    let request = until_first_candidacy(&mut rig);
    let out = rig.vote(W, &request, Vote::Granted);
    assert_eq!(rig.role(), RoleName::Master);
    (rig, out)
}

/// Runs a new node until it requests votes. Both peers answer from then on.
pub(crate) fn until_first_candidacy(rig: &mut Rig) -> VoteRequest {
    rig.beat(B, Beat::idle());
    rig.beat(W, Beat::idle());
    rig.run_to(at(3_000));
    let holds = rig.held.as_ref().is_some_and(|held| held.holder == Holder::Node(B));
    rig.beat(B, Beat { holds, ..Beat::idle() });
    rig.beat(W, Beat::idle());
    let request = run_until_election(rig);
    rig.answering = rig.config.peers().collect();
    request
}

/// `lb-a` after 20 s as master, with its VIP claimed and verified. Both peers answer.
pub(crate) fn master() -> Rig {
    master_of(config(A))
}

pub(crate) fn master_of(config: Config) -> Rig {
    let (mut rig, out) = elected_of(config);
    if !rig.config.groups[0].addresses.is_empty() {
        claim(&mut rig, &out);
    }
    while rig.now < at(25_000) {
        rig.run_to((rig.now + H).min(at(25_000)));
        beat_all(&mut rig);
    }
    assert_eq!(rig.role(), RoleName::Master);
    rig
}

/// Completes the VIP claim in `out` successfully, including any call that first releases the VIP from its old owner.
pub(crate) fn claim(rig: &mut Rig, out: &[Output]) {
    let mut call = mutation(out);
    while let Operation::Release { .. } = call.operation {
        rig.held = None;
        let mut out = rig.finish(&call, CallOutcome::Ok(CallReply::Disassociated));
        while mutating(&out).is_empty() {
            out.extend(rig.pass(millis(100)));
        }
        call = mutation(&out);
    }
    let id = match call.operation {
        Operation::Claim { kind: AddressKind::ElasticIp, .. } => "assoc-mine",
        Operation::Claim { .. } => "eni-a", // The ENI's ID, the same for every claim.
        Operation::Observe { .. } | Operation::Release { .. } => {
            panic!("expected a claim, not {call:?}")
        }
    };
    rig.held = held_by(id, rig.config.me);
    rig.finish(&call, associated(id));
}

/// Delivers a heartbeat from every peer, each reporting that the peer is ready and not master.
pub(crate) fn beat_all(rig: &mut Rig) {
    let peers: Vec<NodeId> = rig.config.peers().collect();
    for peer in peers {
        rig.beat(peer, Beat::idle());
    }
}

/// `lb-a`, whose lease has just expired because its peers stopped responding.
pub(crate) fn holding() -> Rig {
    let mut rig = master();
    rig.answering.clear();
    for _ in 0..40 {
        if rig.role() == RoleName::Holding {
            rig.input(Input::DeadlineReached);
            return rig;
        }
        rig.pass(millis(100));
    }
    panic!("the lease did not expire");
}

/// The next heartbeat that this node sends to `peer`.
pub(crate) fn next_beat(rig: &mut Rig, peer: NodeId) -> std::sync::Arc<Heartbeat> {
    for _ in 0..30 {
        let out = rig.pass(millis(50));
        if let Some(beat) = beats(&out, peer).pop() {
            return beat;
        }
    }
    panic!("the node sent no heartbeat");
}
