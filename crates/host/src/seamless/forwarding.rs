//! Tells a peer whether this node forwards its connections, so that the peer can close those that are no longer forwarded.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use vipward_core::bridge::Bridge;
use vipward_core::{GroupId, Timestamp};

use super::layout::{NameKey, Settings};

/// The forwarding state of one group. Peers are identified by their [`NameKey`].
#[derive(Clone, Debug, Default)]
pub(super) struct Forwarding {
    to: BTreeSet<String>,
    ended_at: BTreeMap<String, Timestamp>,
}

/// [`Forwarding`] in a report. It has ages, because the nodes' clocks differ.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub(super) struct ForwardingReport {
    to: BTreeSet<String>,
    ended_ms_ago: BTreeMap<String, u32>,
}

impl Forwarding {
    pub(super) fn of_groups(bridge: &Bridge, settings: &Settings) -> BTreeMap<GroupId, Self> {
        let key = |node| settings.peer(node).map(|peer| peer.key.to_string());
        let of_group = |group| Self {
            to: bridge.drains(group).filter_map(|(node, _)| key(node)).collect(),
            ended_at: bridge.ended(group).filter_map(|(node, at)| Some((key(node)?, at))).collect(),
        };
        settings.groups.iter().map(|group| (group.id, of_group(group.id))).collect()
    }

    pub(super) fn report(&self, now: Timestamp) -> ForwardingReport {
        let age = |at: Timestamp| u32::try_from(now.since(at).as_millis()).unwrap_or(u32::MAX);
        let ages = self.ended_at.iter().map(|(peer, at)| (peer.clone(), age(*at)));
        ForwardingReport { to: self.to.clone(), ended_ms_ago: ages.collect() }
    }
}

impl ForwardingReport {
    pub(super) fn includes(&self, node: NameKey) -> bool {
        self.to.contains(&node.to_string())
    }

    /// How long ago the forwarding to `node` ended, if connections may have been open.
    pub(super) fn ended_ago(&self, node: NameKey) -> Option<Duration> {
        self.ended_ms_ago.get(&node.to_string()).map(|it| Duration::from_millis((*it).into()))
    }
}
