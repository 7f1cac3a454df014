//! When a node without stored membership may adopt the membership of a running cluster
//! (rule: joining).
//!
//! One peer's report is not enough: that peer may have been removed without learning of it, and together with
//! the joining node it would form a quorum of an obsolete membership.
//!
//! Without an arbiter, a joining node accepts the membership that its peers report in any of these cases:
//!
//! - A majority of every active voter list reports the membership, not counting the joining node. A membership change
//!   leaves at most half of a list's voters unaware of the change, so any majority includes a voter that would know of
//!   a newer membership.
//! - Every other node reports that its `vipward.toml` has the same node list, and at least one has stored that list as
//!   its membership. If a membership change that adds the joining node is in progress, reports from half of the voters
//!   are enough. In both cases, there must be no sign of a different cluster:
//!   - No joining node has received a heartbeat from an unlisted machine in the last 10 s, or the last ten leases if
//!     that is longer. Heartbeats from the voter that the change removes are ignored, because that voter cannot form a
//!     quorum alone.
//!   - No node has been rejected as a non-member by a peer that has since lost its state. The rejection shows that the
//!     peer may have belonged to a different cluster, which the peer itself no longer knows. Nodes store such
//!     rejections on disk, so that this evidence survives a restart.
//!   - The cloud shows no VIP on an unlisted machine.
//! - The peer that reports the membership has just bootstrapped the cluster. Until the next election, the joining node
//!   needs no confirmation from other peers. However, a node that has restarted since the bootstrap does need
//!   confirmation, because it may have taken part in a later membership change and then lost its state.
//!
//! With an arbiter, a joining node accepts a membership only if all of these conditions hold:
//!
//! - The node has read every group's arbiter record, and no record's voter list differs from the node's `vipward.toml`.
//!   While a peer reports a membership, a record with a list that is not part of that membership is ignored as
//!   obsolete, unless it is the first group's.
//! - Each arbiter record that lists the joining node has been rewritten since the node first read it, if necessary by
//!   the node itself. Rewriting changes the record's version, so the storage refuses any delayed write from an earlier
//!   run of the node's daemon.
//! - The node receives no heartbeats from machines outside its `vipward.toml`. This condition is waived if both the
//!   first group's arbiter record and a peer confirm the node's voter list.
//!
//! While the arbiter's storage is unreachable, a node can join only if an operator runs `vipward bootstrap`.

use vipward_faults::fault;

use crate::cluster::electorate::Electorate;
use crate::cluster::shared::Shared;
use crate::protocol::types::{BootId, GroupId, NodeId, Timestamp};
use crate::protocol::voters::{Membership, Voters};

impl Shared {
    /// The membership that this node may adopt now. `unserved` is whether the cloud shows that no machine outside the
    /// configured node list owns a VIP.
    pub(crate) fn membership_to_join(&self, unserved: bool) -> Option<Membership> {
        if self.members.wanted.have_arbiter() {
            let settled = || Membership::settled(self.members.wanted.clone());
            return self.arbiter_confirms().then(settled);
        }
        self.reported_membership().filter(|it| self.peers_confirm(it, unserved)).cloned()
    }

    /// Reachable peers whose stored membership is the node list of this node's configuration file.
    pub(crate) fn reporting_peers(&self) -> impl Iterator<Item = NodeId> + '_ {
        let is_member = |peer: NodeId| self.peer(peer).is_some_and(|it| it.agreed);
        self.config.peers().filter(move |peer| is_member(*peer) && self.has_same_list(*peer))
    }

    /// The membership reported by the peers that have this node's voter list. Their reports can differ during a
    /// membership change. The strictest is then returned: the one that still counts the most former voter lists.
    pub(crate) fn reported_membership(&self) -> Option<&Membership> {
        let reports = self.reporting_peers().filter_map(|peer| self.report_of(peer));
        reports.max_by_key(|it| it.former.len())
    }

    #[fault(JoinsOnOneReport = true)]
    fn peers_confirm(&self, membership: &Membership, unserved: bool) -> bool {
        let (reports, voters) = (self.reporting_peers().count(), membership.voters.len());
        // Trust a membership that a majority reports. A change removes at most half of the voters, so any majority
        // includes a voter that would know of a newer membership. Require a majority of each former voter list too,
        // because a removed node starts its own membership change if it is given an older configuration.
        let has_reported = |voter| self.reporting_peers().any(|peer| peer == voter);
        if Electorate::new(&self.config, membership).is_majority(has_reported, false)
            || self.is_invited()
        {
            return true;
        }
        let unanimous = self.config.peers().all(|peer| self.has_same_list(peer));
        let being_added = membership.former.iter().any(|it| !self.config.is_in(self.config.me, it));
        // Half of the voters already count a node that is being added. It must join even if the VIPs' owner has died.
        (unanimous && unserved || being_added && reports * 2 == voters)
            && !self.other_cluster().is_suspected()
            && self.other_cluster().suspecting_peer().is_none()
    }

    fn is_invited(&self) -> bool {
        self.reporting_peers().any(|peer| self.peer(peer).is_some_and(|it| it.invites))
    }

    fn arbiter_confirms(&self) -> bool {
        let reported = self.reported_membership();
        let settled = reported.is_some_and(Membership::is_settled);
        if self.records_read_at().is_none() {
            return settled && self.is_invited() && !self.has_arbiter();
        }
        let recorded = self.first_record_voters() == Some(&self.members.wanted)
            && self.other_cluster().foreign_peers().next().is_none();
        // If a different cluster may exist, require both the arbiter's record and a peer to confirm the membership.
        // Either source alone may be outdated, because a witness may have replaced the arbiter.
        let confirmed = recorded && reported.is_some()
            || (recorded || settled) && !self.other_cluster().is_suspected();
        confirmed && !self.may_arbiter_object() && self.records_fenced.values().all(|it| *it)
    }

    /// Whether an arbiter record has not been read yet, or lists different voters than this node's configuration.
    ///
    /// An obsolete record does not count, because the members can rewrite it only after this node has joined. A record
    /// is obsolete if it is not the first group's, and its list is not part of the membership that a peer reports.
    pub(crate) fn may_arbiter_object(&self) -> bool {
        let (wanted, reported) = (&self.members.wanted, self.reported_membership());
        let is_obsolete = |group: GroupId, listed: &Voters| {
            group != GroupId(0) && reported.is_some_and(|it| !it.former.contains(listed))
        };
        let differs = self.record_voters.iter().any(|(group, listed)| {
            listed.as_ref().is_some_and(|listed| listed != wanted && !is_obsolete(*group, listed))
        });

        wanted.have_arbiter() && (self.records_read_at().is_none() || differs)
    }

    /// The end of the startup wait for heartbeats. If an existing cluster counts this node as a voter, it will have
    /// sent a heartbeat by then.
    pub(crate) fn listens_until(&self) -> Timestamp {
        self.started + self.interval() * 2
    }

    /// Whether the process `boot` of `peer` may adopt this node's membership without asking other voters, because this
    /// node has just bootstrapped the cluster. Only a peer's first process is invited: a later one may have forgotten a
    /// membership change.
    pub(crate) fn invite(&mut self, peer: NodeId, boot: BootId) -> bool {
        let invited = self.members.invited.as_mut();
        invited.is_some_and(|invited| *invited.entry(peer).or_insert(boot) == boot)
    }
}
