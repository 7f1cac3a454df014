//! Maps the interface or instance in an EC2 response to a cluster node.

use std::net::IpAddr;

use vipward_core::{Holder, NodeId};

use super::cluster::{Cluster, NodeIds};
use super::identity::LocalIdentity;

/// The node that an interface, or else an instance, belongs to. Another interface of this machine
/// is not this node: claims go to its own.
///
/// Where only a peer's own instance metadata tells its ids, by the private address that is shown:
/// that of one of its links.
pub(super) fn node_of(
    cluster: &Cluster,
    own: &LocalIdentity,
    interface: Option<&str>,
    instance: Option<&str>,
    private: Option<&str>,
) -> Option<Holder> {
    let same = |known: Option<&str>, shown: Option<&str>| known.is_some() && known == shown;
    let find = |by: fn(&NodeIds) -> Option<&str>, mine: Option<&str>, shown| {
        if same(mine, shown) {
            return cluster.me;
        }
        let nodes = (0..).map(NodeId).zip(&cluster.nodes);
        let mut others = nodes.filter(|(node, _)| Some(*node) != cluster.me);
        others.find(|(_, ids)| same(by(ids), shown)).map(|(node, _)| node)
    };
    let by_instance = interface.is_none() || own.interface_id.is_none();
    let my_instance = own.instance_id.as_deref().filter(|_| by_instance);
    find(|ids| ids.network_interface_id.as_deref(), own.interface_id.as_deref(), interface)
        .or_else(|| find(|ids| ids.instance_id.as_deref(), my_instance, instance))
        .or_else(|| {
            let private: IpAddr = private?.parse().ok()?;
            let mut nodes = (0..).map(NodeId).zip(&cluster.nodes);
            let linked = |(node, ids): &(NodeId, &NodeIds)| {
                Some(*node) != cluster.me
                    && ids.network_interface_id.is_none()
                    && ids.links.contains(&private)
            };
            nodes.find(linked).map(|(node, _)| node)
        })
        .map(Holder::Node)
}
