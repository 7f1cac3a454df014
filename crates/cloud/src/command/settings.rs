//! What programs move, and for whom.

use std::time::Duration;

use vipward_core::{AddressId, Fencing, GroupId, Holder, NodeId};

/// What programs move, and for whom.
#[derive(Clone, Debug)]
pub struct Settings {
    /// This node.
    pub me: NodeId,
    /// Every node, by [`NodeId`].
    pub nodes: Vec<NodeIds>,
    /// Every group, by [`GroupId`].
    pub groups: Vec<Group>,
    /// How long one run may take.
    pub call_timeout: Duration,
}

/// What a node is called.
#[derive(Clone, Debug)]
pub struct NodeIds {
    /// By people.
    pub name: String,
    /// By the programs.
    pub cloud_id: Option<String>,
}

/// A group's addresses.
#[derive(Clone, Debug)]
pub struct Group {
    /// Its name.
    pub name: String,
    /// Whether this node has a priority in it: only then does the preflight try it.
    pub mine: bool,
    /// What moves, by [`AddressId`]: `None` where no program does it.
    pub addresses: Vec<Option<Address>>,
}

/// An address and its program.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Address {
    /// What the program calls it.
    pub id: String,
    /// The program and its first arguments.
    pub program: Vec<String>,
    /// How it refuses a claim that lands late.
    pub fencing: Fencing,
    /// Whether each hold has a mark of its own.
    pub marked: bool,
}

impl Settings {
    pub(super) fn address(&self, group: GroupId, address: AddressId) -> Option<&Address> {
        self.groups.get(group.index())?.addresses.get(address.index())?.as_ref()
    }

    /// What this node may hold.
    pub(super) fn mine(&self) -> impl Iterator<Item = (GroupId, AddressId, &Address)> {
        let groups = (0..).map(GroupId).zip(&self.groups).filter(|(_, group)| group.mine);
        groups.flat_map(|(id, group)| {
            let addresses = (0..).map(AddressId).zip(&group.addresses);
            addresses.filter_map(move |(address, of)| Some((id, address, of.as_ref()?)))
        })
    }

    pub(super) fn own_name(&self) -> &str {
        self.nodes.get(self.me.index()).map_or("", |node| &node.name)
    }

    /// What programs call this node.
    pub(super) fn own_id(&self) -> &str {
        let own = self.nodes.get(self.me.index());
        own.and_then(|node| node.cloud_id.as_deref()).unwrap_or_default()
    }

    /// Whose id that is.
    pub(super) fn holder(&self, id: &str) -> Holder {
        let mut nodes = (0..).map(NodeId).zip(&self.nodes);
        let found = nodes.find(|(_, node)| node.cloud_id.as_deref() == Some(id));
        found.map_or_else(|| Holder::Outside(id.into()), |(node, _)| Holder::Node(node))
    }
}
