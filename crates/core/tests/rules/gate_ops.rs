//! Random inputs of the gate for one node, and what holds of it whatever they are.

use std::sync::Arc;

use proptest::prelude::*;
use vipward_core::*;

use crate::fixture::*;
use crate::judge::Judge;
use crate::reading::{role_changes, standings};
use crate::rejoin::{OTHER, OURS, found, reference};

/// One thing that happens to the gate of the node, or to what its peers say.
#[derive(Clone, Debug)]
pub(crate) enum GateOp {
    /// This node's configuration is the usual one or another; loaded or not; readable or not.
    Scan {
        usual: bool,
        applied: bool,
        readable: bool,
    },
    /// From now on a peer has that standing and that configuration, and asks with that exception.
    Peer {
        second: bool,
        standing: u8,
        usual: bool,
        exception: u8,
    },
    /// A master elsewhere set another reference.
    Reference {
        usual: bool,
    },
    /// For how long this node was away, as its peers tell.
    Away(Option<u64>),
    /// Peers tell that an operator admitted a node with that configuration.
    Told {
        node: u8,
        usual: bool,
    },
    Compared {
        second: bool,
    },
    Pulled(bool),
    Admit(u8),
    Maintenance {
        node: u8,
        on: bool,
    },
    /// A peer passes on an operator's word about this node.
    Ordered {
        second: bool,
        on: bool,
    },
}

pub(crate) fn gate_op() -> impl Strategy<Value = GateOp> {
    let mostly = || prop::bool::weighted(0.7);
    let scan = (mostly(), prop::bool::weighted(0.9), prop::bool::weighted(0.9))
        .prop_map(|(usual, applied, readable)| GateOp::Scan { usual, applied, readable });
    let peer = (any::<bool>(), 0..10_u8, mostly(), 0..8_u8).prop_map(
        |(second, standing, usual, exception)| GateOp::Peer { second, standing, usual, exception },
    );
    let told = (0..3_u8, any::<bool>()).prop_map(|(node, usual)| GateOp::Told { node, usual });
    let maintenance = (0..4_u8, prop::bool::weighted(0.3))
        .prop_map(|(node, on)| GateOp::Maintenance { node, on });
    let ordered = (any::<bool>(), prop::bool::weighted(0.3))
        .prop_map(|(second, on)| GateOp::Ordered { second, on });
    prop_oneof![
        6 => scan,
        6 => peer,
        3 => mostly().prop_map(|usual| GateOp::Reference { usual }),
        2 => prop::option::of(0..20_000_u64).prop_map(GateOp::Away),
        1 => told,
        2 => any::<bool>().prop_map(|second| GateOp::Compared { second }),
        2 => any::<bool>().prop_map(GateOp::Pulled),
        2 => (0..4_u8).prop_map(GateOp::Admit),
        2 => maintenance,
        1 => ordered,
    ]
}

/// What a peer says of itself.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Says {
    standing: Standing,
    digest: Digest,
    exception: Option<Exception>,
}

/// What the judge remembers for the gate's sake.
pub(crate) struct Passed {
    /// By node.
    says: [Says; 3],
    admissions: Vec<Admission>,
    /// By the node's journal.
    standing: Standing,
    reference: Option<Reference>,
    /// How many references the world has set.
    set: u64,
}

impl Passed {
    pub(crate) fn new() -> Self {
        let says = Says { standing: Standing::Ready, digest: OURS, exception: None };
        let (standing, reference) = (Standing::Joining, None);
        Self { says: [says; 3], admissions: Vec::new(), standing, reference, set: 0 }
    }

    /// What a peer says in a heartbeat, beside what it says of its groups.
    pub(crate) fn dress(&self, node: NodeId, beat: Beat) -> Beat {
        let Says { standing, digest, .. } = self.says[node.index()];
        Beat { standing, digest, admissions: self.admissions.clone(), ..beat }
    }

    /// What it says when it asks for a vote.
    pub(crate) fn dress_request(&self, node: NodeId, request: &mut VoteRequest) {
        let Says { standing, digest, exception } = self.says[node.index()];
        (request.rank.standing, request.digest, request.exception) = (standing, digest, exception);
    }
}

fn digest(usual: bool) -> Digest {
    if usual { OURS } else { OTHER }
}

impl Judge {
    pub(crate) fn apply_gate(&mut self, op: &GateOp) {
        let id = OperatorId(self.next_id());
        match *op {
            GateOp::Scan { usual, applied, readable } => {
                if !self.rig.config.scanned {
                    let mut config = (*self.rig.config).clone();
                    config.shared = digest(usual);
                    return self.step(Input::Reload(Arc::new(config)));
                }
                let Input::Manifest(mut inventory) = found(digest(usual)) else { return };
                if !applied {
                    inventory.unapplied.push("/etc/nginx/nginx.conf".into());
                    inventory.digest = Digest([9; 32]);
                }
                if !readable {
                    inventory.problems.push("cannot read /etc/nginx/a".into());
                }
                self.step(Input::Manifest(inventory));
            }
            GateOp::Peer { second, standing, usual, exception } => {
                let standing = match standing {
                    0..=5 => Standing::Ready,
                    6 => Standing::Probation,
                    7 => Standing::Quarantined,
                    8 => Standing::Joining,
                    _ => Standing::Maintenance,
                };
                let exceptions = [
                    Exception::Drift,
                    Exception::LastResort,
                    Exception::Admitted,
                    Exception::ColdStart,
                ];
                let exception = exceptions.get(usize::from(exception)).copied();
                let says = Says { standing, digest: digest(usual), exception };
                let node = self.other(second);
                self.passed.says[node.index()] = says;
            }
            GateOp::Reference { usual } => {
                // While this node leads, nobody else does.
                if self.rig.role() != RoleName::Master {
                    self.passed.set += 1;
                    let (term, count) = (self.rig.group().term.0, 1_000 + self.passed.set);
                    self.rig.reference = Some(reference(term, count, digest(usual)));
                }
            }
            GateOp::Away(away) => self.rig.away = away.map(millis),
            GateOp::Told { node, usual } => {
                let Some(over) = self.rig.reference else { return };
                self.passed.set += 1;
                let version = ReferenceVersion { count: 1_000 + self.passed.set, ..over.version };
                let (node, digest) = (NodeId(node), digest(usual));
                let admission = Admission { version, node, digest, over: over.digest };
                self.passed.admissions = vec![admission];
            }
            GateOp::Compared { second } => {
                let differences = Differences { named: vec!["/etc/nginx/a".into()], total: 2 };
                self.step(Input::Compared { with: self.other(second), differences });
            }
            GateOp::Pulled(applied) => self.step(Input::PullFinished(if applied {
                PullOutcome::Applied { files: 1 }
            } else {
                PullOutcome::Failed { what: "nginx -t failed".into() }
            })),
            GateOp::Admit(node) => self.step(Input::Admit { id, node: NodeId(node) }),
            GateOp::Maintenance { node, on } => {
                self.step(Input::Maintenance { id, node: NodeId(node), on });
            }
            GateOp::Ordered { second, on } => {
                self.order(self.other(second), PeerCommand::Maintenance { on });
            }
        }
    }

    /// Of one step of the node: its standing changes as journaled, and whoever may not lead neither
    /// stands nor is elected; the reference known never becomes an older one; only one that is out because it
    /// differs compares and repairs itself.
    pub(crate) fn judge_gate(&mut self, out: &[Output]) {
        let status = self.rig.node.status(self.rig.now);
        for (from, to, _) in standings(out) {
            assert_eq!(from, std::mem::replace(&mut self.passed.standing, to));
        }
        assert_eq!(status.standing, self.passed.standing);
        let stands = |role: RoleName| matches!(role, RoleName::Candidate | RoleName::Master);
        for (_, to, cause) in role_changes(out) {
            assert!(!stands(to) || status.standing.may_lead(), "{to:?} for {cause:?}");
        }
        assert!(status.reference >= self.passed.reference);
        self.passed.reference = status.reference;
        let repairs = |it: &Output| matches!(it, Output::Pull { .. });
        assert!(!out.iter().any(repairs) || status.standing == Standing::Quarantined);
        for (_, request) in crate::reading::requests(out) {
            assert_eq!((request.rank.standing, request.digest), (status.standing, status.digest));
        }
    }

    /// A vote: for nobody who may never lead, and for none that differs without naming why.
    pub(crate) fn judge_grant(&self, request: &VoteRequest) {
        let standing = request.rank.standing;
        assert!(!matches!(standing, Standing::Joining | Standing::Maintenance), "{request:?}");
        let reference = self.rig.node.status(self.rig.now).reference.max(request.reference);
        let equal = reference.is_none_or(|reference| reference.digest == request.digest);
        let fits = equal && standing.may_lead();
        assert!(fits || request.exception.is_some(), "{request:?} under {reference:?}");
    }
}
