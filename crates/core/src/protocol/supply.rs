//! What the daemon must know about the cluster to supply a group's GET (rule: supplied check).

use std::sync::Arc;

/// The beginning of every supplied check's name. A name in `vipward.toml` cannot contain a colon.
pub const SUPPLIED_PREFIX: &str = "supplied:";

/// The state of one group.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct SupplyView {
    /// The names of the comparative checks of this node and its reachable peers.
    pub running: Vec<Arc<str>>,
    /// Where this node may send a request that no node runs yet.
    pub trial_scope: TrialScope,
}

/// The routes on which a node may try a new GET.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum TrialScope {
    /// This node may have clients, and a different node may have none.
    #[default]
    NoRoute,
    /// Every load balancer of the group has clients.
    HarmlessRoutes,
    /// This node has no clients.
    AnyRoute,
}
