//! The consistency check for one group: which candidates a voter accepts, and when a node may become a candidate.
//! Both use the same conditions, to avoid futile elections.
//!
//! rule: digest check

use vipward_faults::fault;

use crate::cluster::consistency::ConfigClass;
use crate::cluster::peer::Peer;
use crate::cluster::shared::Shared;
use crate::election::candidate_order::CandidateDelay;
use crate::election::group::{Group, Role};
use crate::protocol::message::{DenialReason, Heartbeat, Rank, VoteRequest};
use crate::protocol::reference::{Exception, Reference};
use crate::protocol::types::{Cause, Digest, NodeId, Standing, Timestamp};

/// The smallest nonzero duration.
const MIN_DURATION: std::time::Duration = std::time::Duration::from_nanos(1);

/// Why the consistency check rejects a candidate.
pub(crate) struct ConsistencyRejection {
    pub(crate) reason: DenialReason,
    /// When the candidate may pass the consistency check: the expiry of the last heartbeat from an in-sync peer.
    pub(crate) until: Option<Timestamp>,
}

impl Group {
    /// Checks whether a candidate's configuration and eligibility state allow it to become master. If it is accepted
    /// with a configuration that differs from the reference, returns the reason, such as an operator's override.
    #[fault(QuarantinedPreempts if request.cause == crate::protocol::types::Cause::Preempt = Ok(None))]
    #[fault(VoterForgetsDigest if request.rank.standing.is_eligible() = Ok(None))]
    pub(crate) fn check_candidate(
        &self,
        shared: &Shared,
        from: NodeId,
        request: &VoteRequest,
    ) -> Result<Option<Exception>, ConsistencyRejection> {
        let standing = request.rank.standing;
        let reject = |reason| Err(ConsistencyRejection { reason, until: None });
        let reference = shared.consistency.highest(request.reference);

        match standing {
            Standing::Joining | Standing::Maintenance => {
                return reject(DenialReason::Standing(standing));
            }
            Standing::Quarantined | Standing::Probation | Standing::Ready => {}
        }

        let Some(reference) = reference else {
            return if standing.is_eligible() {
                Ok(None)
            } else {
                reject(DenialReason::Standing(standing))
            };
        };

        let beat = shared.live_beat(from).filter(|beat| beat.digest == request.digest);
        let is_in_sync = beat.is_some_and(|beat| shared.reports_in_sync(beat));
        let class = ConfigClass::reported(is_in_sync, request.digest, Some(reference));
        if standing.is_eligible() && class.is_current() {
            return Ok(None);
        }

        let without_condition = match request.exception {
            None => {
                let differs = DenialReason::Digest;
                let reason =
                    if standing.is_eligible() { differs } else { DenialReason::Standing(standing) };
                return reject(reason);
            }
            Some(it @ Exception::Admitted) => {
                Some(it).filter(|_| shared.is_admitted(from, request.digest, Some(reference)))
            }
            Some(it @ Exception::ColdStart) => {
                Some(it).filter(|_| self.is_cold_start(shared, from, request.digest))
            }
            Some(Exception::Drift | Exception::LastResort) => None,
        };
        if without_condition.is_some() {
            return Ok(without_condition);
        }

        // The candidate's configuration differs from the reference configuration. This voter decides from its own
        // observations whether an exception applies, regardless of which one the candidate requested.
        let exception = match standing {
            Standing::Ready | Standing::Probation => Exception::Drift,
            Standing::Quarantined if shared.is_last_resort() => Exception::LastResort,
            Standing::Quarantined | Standing::Joining | Standing::Maintenance => {
                return reject(DenialReason::Standing(standing));
            }
        };

        if self.is_named_successor(shared, from) && is_emergency(request.cause) {
            return Ok(Some(exception));
        }
        match self.find_in_sync_node(shared, Some(reference), from, Some(request.rank)) {
            Some((node, until)) => {
                Err(ConsistencyRejection { reason: DenialReason::ReferenceHeard(node), until })
            }
            None => Ok(Some(exception)),
        }
    }

    /// Checks whether this node's configuration and eligibility state allow it to become master. Returns the earliest
    /// time at which it may start an election, and the exception that it needs if it lacks the reference configuration.
    #[fault(QuarantinedPreempts if self.wait.cause == crate::protocol::types::Cause::Preempt = Some((Timestamp::default(), None)))]
    pub(crate) fn eligible_from(&self, shared: &Shared) -> Option<(Timestamp, Option<Exception>)> {
        let now = Timestamp::default();
        let digest = shared.digest();
        let eligible = shared.standing.is_eligible();
        let Some(reference) = shared.consistency.reference() else {
            return eligible.then_some((now, None));
        };

        let (me, assessment) = (shared.config.me, shared.assessment());
        let is_in_sync = assessment.class == ConfigClass::Same;
        let after_better_nodes = |reference| match self.find_in_sync_node(
            shared,
            reference,
            me,
            self.own_rank(shared),
        ) {
            Some((_, until)) => until,
            None => Some(now),
        };
        if eligible && assessment.has_reference {
            // Voters accept the reference configuration, so a node that lacks the master's later edits must itself let
            // a node in sync go first.
            let goes_first = is_in_sync || self.is_named_successor(shared, me);
            return Some((if goes_first { now } else { after_better_nodes(None)? }, None));
        }

        let quarantined = shared.standing == Standing::Quarantined;
        if eligible && assessment.is_admitted {
            return Some((now, Some(Exception::Admitted)));
        }
        if eligible && self.is_cold_start(shared, shared.config.me, digest) {
            return Some((now, Some(Exception::ColdStart)));
        }
        let exception = if eligible {
            Exception::Drift
        } else if quarantined && shared.is_last_resort() {
            Exception::LastResort
        } else {
            return None;
        };

        // Only for 0.6.0 peers: a node in sync names an exception too, because their voters may require one.
        let goes_first = eligible && is_in_sync
            || self.is_named_successor(shared, me) && is_emergency(self.wait.cause);
        Some((if goes_first { now } else { after_better_nodes(Some(reference))? }, Some(exception)))
    }

    /// Whether the master has just resigned in favour of `node`.
    #[fault(ResignedMasterBlocksSuccessor = false)]
    pub(crate) fn is_named_successor(&self, shared: &Shared, node: NodeId) -> bool {
        if node == shared.config.me {
            return self.wait.order == CandidateDelay::First
                && shared.now < self.wait.from + shared.lease();
        }
        self.voter.reserved.is_some_and(|it| it.successor == node && shared.now < it.until)
    }

    /// Finds a reachable, electable load balancer other than `except` that is in sync, or has the configuration
    /// `reference`. `rank` is the rank of `except`.
    ///
    /// Returns this node if it qualifies. Otherwise returns the peer with the latest heartbeat, and when that heartbeat
    /// expires.
    #[fault(DriftIgnoresBetter = None)]
    fn find_in_sync_node(
        &self,
        shared: &Shared,
        reference: Option<Reference>,
        except: NodeId,
        rank: Option<Rank>,
    ) -> Option<(NodeId, Option<Timestamp>)> {
        let me = shared.config.me;
        // A node with a differing configuration that can claim the VIPs is preferred to an in-sync node that cannot.
        let can_claim = rank.is_some_and(|it| it.standing.is_eligible() && it.preflight_ok);
        let goes_first = |preflight_ok| !can_claim || self.expects_claims(preflight_ok);
        let is_current =
            |is_in_sync, digest| ConfigClass::reported(is_in_sync, digest, reference).is_current();

        let able = shared.standing.is_eligible()
            && goes_first(shared.preflight_ok())
            && is_current(shared.is_in_sync(), shared.digest())
            && self.is_fit_to_serve(shared)
            && shared.stopping.is_none()
            && shared.can_be_elected(me, &shared.reported_peers)
            && shared.config.priority(self.id, me).is_some();
        if me != except && able {
            return Some((me, None));
        }

        let able = |beat: &Heartbeat| {
            let mut groups = beat.groups.iter().filter(|of_group| of_group.group == self.id);
            beat.standing.is_eligible()
                && goes_first(beat.preflight_ok)
                && is_current(shared.reports_in_sync(beat), beat.digest)
                && groups.any(|of_group| of_group.healthy && of_group.priority.is_some())
        };
        let others = shared.config.peers().filter(|node| *node != except);
        let beats = others.flat_map(|node| shared.live_beats(node).map(move |claim| (node, claim)));
        let reachable = beats
            .filter(|(node, (beat, _))| able(beat) && shared.can_be_elected(*node, &beat.hears));
        let reachable =
            reachable.map(|(node, (_, at))| (node, Some(at + shared.lease() + MIN_DURATION)));
        reachable.max_by_key(|(_, until)| *until)
    }

    /// Whether there is no master, and every load balancer is reachable and has the configuration `digest`
    /// (rule: cold start).
    #[fault(PreviousProcessCounts: introduced = true)]
    #[fault(ColdStartUnheard: reachable = true)]
    #[fault(GhostsWordCounts: equal = shared.live_beats(node).all(same))]
    pub(crate) fn is_cold_start(&self, shared: &Shared, candidate: NodeId, digest: Digest) -> bool {
        let me = shared.config.me;
        let mut others = shared.possible_balancers().filter(|node| *node != candidate);
        self.current_master(shared, shared.now).is_none()
            && (me == candidate || shared.is_witness() || shared.digest() == digest)
            && others.all(|node| {
                let introduced = shared.peer(node).is_some_and(Peer::has_current_heartbeat);
                let reachable = introduced && shared.live_beat(node).is_some();
                // After a peer's restart, check both processes' heartbeats: the latest may be from the dead one.
                let mut beats = shared.peer(node).into_iter().flat_map(Peer::heartbeats);
                let same = |(beat, _): (&Heartbeat, Timestamp)| beat.digest == digest;
                let equal = beats.all(same);
                reachable && equal
            })
    }

    /// The elected master, if a voter has renewed its lease after the last heartbeat that reached this node.
    #[fault(UnreachableMasterIsDown = None)]
    pub(crate) fn master_of_other_voters(&self, shared: &Shared) -> Option<NodeId> {
        let elected = self.elected.filter(|elected| {
            elected.node != shared.config.me
                && elected.term == self.term()
                && elected.term > self.voter.resigned
        })?;
        let known = self.master.filter(|master| master.term == elected.term);
        let known_until =
            known.map(|master| master.last_seen_at + master.lease + shared.interval());

        let is_renewed = self.answers.iter().flatten().any(|(answered_at, promised)| {
            shared.now.since(*answered_at) <= shared.lease()
                && promised.is_some_and(|promised| {
                    (promised.node, promised.term) == (elected.node, elected.term)
                        && Some(*answered_at + promised.left) > known_until
                })
        });
        is_renewed.then_some(elected.node)
    }

    /// The current master, if known: this node, or a peer that recently reported a valid lease.
    pub(crate) fn current_master(&self, shared: &Shared, now: Timestamp) -> Option<NodeId> {
        if let Role::Master(_) = self.role {
            return (!self.lease_left(shared, now).is_zero()).then_some(shared.config.me);
        }
        let master = self.master.filter(|master| {
            let timeout = master.lease + shared.interval();
            master.term == self.term()
                && master.term > self.voter.resigned
                && now.since(master.last_seen_at) <= timeout
                && !shared.is_dead(master.node, master.boot)
        });
        master.map(|master| master.node)
    }
}

/// Whether a master that resigns for this cause may name a drifted successor without an operator's override. The master
/// does so only if no healthy node is in sync (rule: drift in service).
fn is_emergency(cause: Cause) -> bool {
    matches!(cause, Cause::CheckFailed | Cause::Preventive)
}

impl Shared {
    /// Whether a node that reaches the voters in `hears` could get a quorum of votes.
    fn can_be_elected(&self, node: NodeId, hears: &[NodeId]) -> bool {
        let votes = |voter| voter == node || hears.contains(&voter);
        self.electorate.has(node) && self.electorate_of(node).is_majority(votes, true)
    }
}
