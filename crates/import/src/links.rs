//! Determines each node's heartbeat addresses (`links`) from its own file or from its peers' files.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use crate::instance::{Located, VrrpInstance};
use crate::node::Node;
use crate::note::{ConfLocation, ImportError, Note};
use crate::plan::{Annotated, Gaps, Voter, name};

/// vipward's port between nodes.
const PORT: u16 = 7400;
/// The maximum number of links of a node.
const MAX_LINKS: usize = 8;

/// A node's own address, with the line that contains it.
type LinkAddress = (IpAddr, Option<ConfLocation>);

/// Finds every load balancer and its links: first those with a file, then those that only appear as peers. `columns`
/// contains, for each instance, its definition in each node's file.
pub(crate) fn balancers(
    nodes: &[Node],
    columns: &[Vec<Option<&VrrpInstance>>],
    given: &BTreeMap<String, IpAddr>,
    gaps: &mut Gaps,
) -> Result<Vec<Voter>, ImportError> {
    let mut links: Vec<Vec<LinkAddress>> = vec![Vec::new(); nodes.len()];
    let mut unknown: Vec<Vec<LinkAddress>> = Vec::new();
    for column in columns {
        let stated = |(instance, node): (&Option<&VrrpInstance>, &Node)| {
            let instance = (*instance)?;
            source(instance).or_else(|| listed_link(instance, *given.get(&node.name)?))
        };
        let mut known: Vec<Option<LinkAddress>> = column.iter().zip(nodes).map(stated).collect();
        for index in 0..known.len() {
            if known.get(index).is_some_and(Option::is_none)
                && column.get(index).is_some_and(Option::is_some)
            {
                let own = address_from_peers(column, &known, index);
                if let Some(slot) = known.get_mut(index) {
                    *slot = own;
                }
            }
        }

        for (links, own) in links.iter_mut().zip(&known) {
            if let Some(own) = own
                && !links.iter().any(|(ip, _)| *ip == own.0)
            {
                links.push(own.clone());
            }
        }
        strangers(column, &known, nodes.len(), &mut unknown);
    }

    let mut firsts = links.iter().chain(&unknown).filter_map(|own| own.first()).map(|(ip, _)| ip);
    let six = given.values().next().or_else(|| firsts.next()).is_some_and(IpAddr::is_ipv6);

    let mut taken: Vec<String> = Vec::new();
    let mut voters = Vec::new();
    let first = columns.iter().flatten().flatten().next().map(|it| &it.at);
    let mut used: Vec<IpAddr> = Vec::new();
    for (index, own) in links.into_iter().chain(unknown).enumerate() {
        let node = nodes.get(index);
        let voter = match node {
            Some(node) => Annotated::new(name(&node.name, &taken)),
            None => Annotated::new(free_name(&taken)).note(Note::new(
                gaps.next(),
                own.first().and_then(|(_, at)| at.as_ref()).or(first),
                "no file was given for one node, so its name and priority are guessed; import \
                 again with NAME=FILE for every node",
            )),
        };
        taken.push(voter.value.clone());

        let at = columns.iter().find_map(|column| column.get(index).copied().flatten());
        let links = links_of(&voter.value, index, own, given, &mut used, six, gaps)
            .default_location(at.map(|it| &it.at).or(first));
        voters.push(Voter { name: voter, witness: false, links });
    }

    families(&voters)?;
    Ok(voters)
}

/// Whether `ip` can be a host's own address.
pub(crate) fn usable(ip: IpAddr) -> bool {
    !ip.is_unspecified() && !ip.is_multicast() && !ip.is_loopback()
}

fn source(instance: &VrrpInstance) -> Option<LinkAddress> {
    let Located { value, at } = instance.source.clone()?;
    usable(value).then_some((value, at))
}

/// The address that `--link` gives for a node, if the node lists it among its own peers.
fn listed_link(instance: &VrrpInstance, link: IpAddr) -> Option<LinkAddress> {
    let peer = instance.peers.iter().find(|peer| peer.value == link)?;
    Some((link, peer.at.clone()))
}

/// Whether a node lists itself as a peer. The other nodes list it, so it does if it lists all of their peers.
fn lists_itself(column: &[Option<&VrrpInstance>], index: usize) -> bool {
    let Some(Some(own)) = column.get(index) else { return false };
    let own: BTreeSet<IpAddr> = own.peers.iter().map(|peer| peer.value).collect();

    let others = column.iter().enumerate().filter(|(other, _)| *other != index);
    let mut peers =
        others.filter_map(|(_, other)| *other).flat_map(|other| &other.peers).peekable();
    peers.peek().is_some() && peers.all(|peer| own.contains(&peer.value))
}

/// Infers a node's address: the unicast peer that all other nodes list, but this node does not.
fn address_from_peers(
    column: &[Option<&VrrpInstance>],
    known: &[Option<LinkAddress>],
    index: usize,
) -> Option<LinkAddress> {
    let own = column.get(index).copied().flatten()?;
    let others: Vec<&VrrpInstance> = column
        .iter()
        .enumerate()
        .filter_map(|(other, it)| it.filter(|it| other != index && !it.peers.is_empty()))
        .collect();
    let first = others.first()?;

    let is_own = |peer: &&Located<IpAddr>| {
        let has = |peers: &[Located<IpAddr>]| peers.iter().any(|it| it.value == peer.value);
        let taken = known.iter().flatten().any(|(ip, _)| *ip == peer.value);
        usable(peer.value)
            && !taken
            && !has(&own.peers)
            && others.iter().all(|other| has(&other.peers))
    };
    first.peers.iter().find(is_own).map(|peer| (peer.value, peer.at.clone()))
}

/// Adds the peers that have no file to `unknown`, up to the number of missing files.
fn strangers(
    column: &[Option<&VrrpInstance>],
    known: &[Option<LinkAddress>],
    files: usize,
    unknown: &mut Vec<Vec<LinkAddress>>,
) {
    let mut found: Vec<LinkAddress> = Vec::new();
    let mut most = 0;
    for (index, (instance, own)) in column.iter().zip(known).enumerate() {
        let Some(instance) = instance else { continue };
        let own = own.as_ref().map(|(ip, _)| *ip);
        let mut peers: Vec<IpAddr> = instance.peers.iter().map(|peer| peer.value).collect();
        peers.sort_unstable();
        peers.dedup();
        let includes_itself =
            own.map_or_else(|| lists_itself(column, index), |ip| peers.contains(&ip));
        most = most.max(peers.len().saturating_sub(usize::from(includes_itself)));

        for peer in &instance.peers {
            let is_known = known.iter().flatten().any(|(ip, _)| *ip == peer.value);
            if usable(peer.value) && !is_known && !found.iter().any(|(ip, _)| *ip == peer.value) {
                found.push((peer.value, peer.at.clone()));
            }
        }
    }

    // Even a single file without peers implies a second node, because VRRP would otherwise be pointless.
    let missing = (most + 1).max(2).saturating_sub(files);
    unknown.resize(unknown.len().max(missing), Vec::new());
    for (links, own) in unknown.iter_mut().zip(found.into_iter().take(missing)) {
        if !links.iter().any(|(ip, _)| *ip == own.0) {
            links.push(own);
        }
    }
}

fn free_name(taken: &[String]) -> String {
    let mut names = ('a'..='z').map(|letter| format!("lb-{letter}"));
    names.find(|name| !taken.contains(name)).unwrap_or_else(|| name("lb", taken))
}

fn links_of(
    node: &str,
    index: usize,
    own: Vec<LinkAddress>,
    given: &BTreeMap<String, IpAddr>,
    used: &mut Vec<IpAddr>,
    six: bool,
    gaps: &mut Gaps,
) -> Annotated<Vec<SocketAddr>> {
    let own = match given.get(node).filter(|ip| usable(**ip)) {
        Some(ip) => vec![(*ip, None)],
        None => own,
    };

    let mut links = Annotated::new(Vec::new());
    // Keep only links of the cluster's address family. If the node has none, `families` reports the error.
    let mixed = own.iter().any(|(ip, _)| ip.is_ipv6() == six);
    let own = own.into_iter().filter(|(ip, _)| !mixed || ip.is_ipv6() == six);
    for (ip, at) in own.take(MAX_LINKS) {
        if used.contains(&ip) {
            let why = format!(
                "two nodes have the address {ip}; check whether the same file was given twice"
            );
            links = links.note(at.map(|at| Note::warning(&at, why)));
            continue;
        }
        used.push(ip);
        links.value.push(SocketAddr::new(ip, PORT));
        links = links.at(at.as_ref());
    }

    if links.value.is_empty() {
        links.value.push(SocketAddr::new(example(index + 11, six), PORT));
        let why = format!(
            "the files do not contain the address of {node}; set it with `--link {node}=IP`"
        );
        links = links.note(Note::new(gaps.next(), None, why));
    }
    links
}

/// A placeholder address from the ranges that are reserved for documentation.
pub(crate) fn example(host: usize, six: bool) -> IpAddr {
    let host = u8::try_from(host).unwrap_or(u8::MAX);
    if six {
        return IpAddr::from([0x2001, 0xdb8, 0, 0, 0, 0, 0, u16::from(host)]);
    }
    IpAddr::from([192, 0, 2, host])
}

/// Links are paired by position, so both ends must have the same address family.
fn families(voters: &[Voter]) -> Result<(), ImportError> {
    for index in 0..MAX_LINKS {
        let mut links =
            voters.iter().filter_map(|it| Some((&it.name.value, it.links.value.get(index)?)));
        let Some((first, link)) = links.next() else { break };
        if let Some((other, _)) = links.find(|(_, other)| other.is_ipv4() != link.is_ipv4()) {
            let why = format!(
                "the addresses of {first} and {other} have different IP versions, so the nodes \
                 cannot connect; use `--link {other}=IP` to give both the same version"
            );
            return Err(ImportError::whole(why));
        }
    }
    Ok(())
}
