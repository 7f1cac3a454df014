//! Identifies the cluster that a kernel object belongs to.
//!
//! The objects have fixed names, and a host may also run the witness of a different cluster, or the demo.

use vipward_config::Config;
use vipward_core::VipSet;

/// The cluster on whose behalf this daemon changes the kernel.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Owner {
    cluster: String,
}

impl Owner {
    /// The cluster of `config`.
    #[must_use]
    pub fn of(config: &Config) -> Self {
        Self { cluster: config.cluster.clone() }
    }

    /// The label of the cluster's interfaces.
    pub(crate) fn label(&self) -> &str {
        &self.cluster
    }

    /// The label of the cluster's nftables tables.
    pub(crate) fn number(&self) -> u32 {
        VipSet::of(&self.cluster).0
    }

    #[cfg(test)]
    pub(crate) fn named(cluster: &str) -> Self {
        Self { cluster: cluster.to_owned() }
    }
}
