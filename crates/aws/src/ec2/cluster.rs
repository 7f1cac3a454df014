//! The cluster by EC2's ids: its nodes, and the addresses of its groups.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};

use ipnet::Ipv4Net;
use vipward_core::{AddressId, AddressKind, GroupId, NodeId};

/// Why a call for an address that is not there ends.
pub(super) const NO_ADDRESS: &str = "the configuration has no such address";

/// The part of the configuration that a reload may change.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    /// This node.
    pub me: Option<NodeId>,
    /// Every node, by [`NodeId`].
    pub nodes: Vec<NodeIds>,
    /// Every group, by [`GroupId`].
    pub groups: Vec<GroupAddresses>,
}

/// A node's ids in the cloud, as far as the file gives them.
#[derive(Clone, Debug, Default)]
pub struct NodeIds {
    /// Its name.
    pub name: String,
    /// Whether it may hold addresses; a witness may not.
    pub may_hold: bool,
    /// Its instance.
    pub instance_id: Option<String>,
    /// The interface that its addresses are associated with.
    pub network_interface_id: Option<String>,
    /// The addresses of its links.
    pub links: Vec<IpAddr>,
}

/// A group's addresses.
#[derive(Clone, Debug, Default)]
pub struct GroupAddresses {
    /// Its name.
    pub name: String,
    /// Whether this node has a priority in it: only then does the preflight try it.
    pub mine: bool,
    /// What moves, by [`AddressId`].
    pub addresses: Vec<AddressIds>,
}

/// An address's ids in the cloud.
#[derive(Clone, Debug)]
pub enum AddressIds {
    /// An elastic IP.
    ElasticIp {
        /// Its allocation.
        allocation_id: String,
        /// This node's private address that it is bound to; the primary one if absent.
        private_ip: Option<String>,
    },
    /// A secondary private address.
    SecondaryIp {
        /// The address.
        ip: Ipv4Addr,
    },
    /// A destination in a route table.
    Route(RouteIds),
    /// One that EC2 has no part in, by its name.
    Elsewhere(String),
}

impl AddressIds {
    /// As people and logs call it.
    pub(super) fn name(&self) -> String {
        match self {
            Self::ElasticIp { allocation_id, .. } => allocation_id.clone(),
            Self::SecondaryIp { ip } => ip.to_string(),
            Self::Route(route) => route.to_string(),
            Self::Elsewhere(name) => name.clone(),
        }
    }

    /// The allocation of an elastic IP.
    pub(super) fn allocation(&self) -> Option<&str> {
        match self {
            Self::ElasticIp { allocation_id, .. } => Some(allocation_id),
            Self::SecondaryIp { .. } | Self::Route(_) | Self::Elsewhere(_) => None,
        }
    }

    /// What it is, if it is EC2's.
    pub(super) fn kind(&self) -> Option<AddressKind> {
        match self {
            Self::ElasticIp { .. } => Some(AddressKind::ElasticIp),
            Self::SecondaryIp { .. } => Some(AddressKind::SecondaryIp),
            Self::Route(_) => Some(AddressKind::Route { in_kernel: false }),
            Self::Elsewhere(_) => None,
        }
    }
}

impl Cluster {
    /// An address's name, if there is one of that id.
    pub(super) fn name(&self, group: GroupId, address: AddressId) -> Option<String> {
        Some(self.address(group, address)?.name())
    }

    /// The addresses of EC2 that this node may hold.
    pub(super) fn mine(&self) -> impl Iterator<Item = &AddressIds> {
        let mine = self.groups.iter().filter(|group| group.mine);
        mine.flat_map(|group| &group.addresses).filter(|address| address.kind().is_some())
    }

    /// Whether this node may hold an address of that kind.
    pub(super) fn has(&self, kind: AddressKind) -> bool {
        self.mine().any(|address| address.kind() == Some(kind))
    }

    /// A group's addresses of one kind.
    pub(super) fn of_kind(&self, group: GroupId, kind: AddressKind) -> Vec<AddressId> {
        let addresses = self.groups.get(group.index()).map(|group| &group.addresses);
        let all = (0..).map(AddressId).zip(addresses.into_iter().flatten());
        all.filter_map(|(id, address)| (address.kind() == Some(kind)).then_some(id)).collect()
    }

    /// Whether an elastic IP of this node is bound to a secondary address of it.
    pub(super) fn binds_private(&self) -> bool {
        let bound =
            |it: &AddressIds| matches!(it, AddressIds::ElasticIp { private_ip: Some(_), .. });
        self.mine().any(bound)
    }

    pub(super) fn secondary(&self, group: GroupId, address: AddressId) -> Option<Ipv4Addr> {
        match self.address(group, address)? {
            AddressIds::SecondaryIp { ip } => Some(*ip),
            AddressIds::ElasticIp { .. } | AddressIds::Route(_) | AddressIds::Elsewhere(_) => None,
        }
    }

    pub(super) fn route(&self, group: GroupId, address: AddressId) -> Option<&RouteIds> {
        match self.address(group, address)? {
            AddressIds::Route(route) => Some(route),
            AddressIds::ElasticIp { .. }
            | AddressIds::SecondaryIp { .. }
            | AddressIds::Elsewhere(_) => None,
        }
    }

    pub(super) fn address(&self, group: GroupId, address: AddressId) -> Option<&AddressIds> {
        self.groups.get(group.index())?.addresses.get(address.index())
    }
}

/// A route's ids in the cloud.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct RouteIds {
    /// The table.
    pub route_table: String,
    /// Its destination there.
    pub destination: Destination,
}

/// Where a route leads to.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Destination {
    /// The addresses of a prefix.
    Prefix(Ipv4Net),
    /// Those of a managed prefix list.
    PrefixList(String),
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Prefix(prefix) => prefix.fmt(f),
            Self::PrefixList(id) => f.write_str(id),
        }
    }
}

/// `rtb-0abc_172.31.255.1/32`: the id that Terraform gives a route.
impl fmt::Display for RouteIds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}_{}", self.route_table, self.destination)
    }
}
