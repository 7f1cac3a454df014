//! The keys `instance_id` and `network_interface_id`, which become stale when an instance is replaced.
//!
//! The nodes read their IDs from instance metadata, so `vipward.toml` has them only if `init` cannot read metadata, and
//! either runs on a node or is given `--endpoint-url`.

use std::time::Duration;

use vipward_aws::ec2;
use vipward_config::Config;

use super::install::Target;
use super::plan::Plan;
use crate::cli::block_on;

const METADATA_TIMEOUT: Duration = Duration::from_secs(5);

/// Removes the IDs from a plan whose nodes can read them from instance metadata (IMDS).
pub(super) fn omit_unless_needed(plan: &mut Plan, target: &Target) {
    let nodes = plan.balancers.iter_mut().chain(&mut plan.witness);
    let mut with_ids = nodes.filter(|node| node.interface.is_some()).peekable();
    if with_ids.peek().is_none() {
        return;
    }

    // A workstation cannot test the nodes' metadata. EC2 provides it by default, but a compatible API may not.
    let is_assumed = !target.is_node() && plan.endpoint_url.is_none();
    if is_assumed || block_on(own_instance()).is_ok_and(|id| id.is_some()) {
        with_ids.for_each(|node| node.interface = None);
    }
}

/// One error for each ID that contradicts instance metadata, in the entry that has this machine's address.
pub(super) async fn stale(config: &Config) -> Vec<String> {
    let local = crate::site::local_addresses().await;
    let mut nodes =
        config.nodes.iter().filter(|node| node.links.iter().any(|it| local.contains(&it.ip())));
    let (Some(node), None) = (nodes.next(), nodes.next()) else { return Vec::new() };

    let error = |key: &str, configured: &str, actual: String| {
        format!(
            "the {key} of {} is {configured}, but this machine has {actual}; delete that key on the other nodes, \
             reload them, and print a new token (docs/replace.md)",
            node.name
        )
    };

    let mut errors = Vec::new();
    if let Some(configured) = &node.instance_id {
        let actual = own_instance().await.filter(|id| id != configured);
        errors.extend(actual.map(|id| error("instance_id", configured, id)));
    }
    if let Some(configured) = &node.network_interface_id {
        let actual = ec2::interface_instead_of(configured).await;
        errors.extend(actual.map(|id| error("network_interface_id", configured, id)));
    }
    errors
}

async fn own_instance() -> Option<String> {
    ec2::has_metadata().then(|| ec2::instance_id(METADATA_TIMEOUT))?.await
}
