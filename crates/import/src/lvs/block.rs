//! Converts all `virtual_server` blocks of one node.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::listeners::listeners;
use super::service::{Service, identity, service};
use super::settings::{Report, inline};
use crate::note::ConfLocation;
use crate::tree::Entry;

// The limits of `[[lvs.services]]`.
const MAX_SERVICES: usize = 1024;
const MAX_SERVERS: usize = 4096;
/// Bounds the output, which groups multiply.
const MAX_TOTAL_SERVERS: usize = 65_536;

/// A `virtual_server` of one node, and its conversion.
#[derive(Debug)]
pub(super) struct Block<'a> {
    pub(super) entry: &'a Entry,
    /// Identifies the same block in another node's file.
    pub(super) name: String,
    /// Incomplete if the report has blockers.
    pub(super) services: Vec<Service>,
    pub(super) report: Report,
}

impl Block<'_> {
    /// The first line of `other` that differs, unless the two blocks are equivalent.
    pub(super) fn difference<'a>(&self, other: &Block<'a>) -> Option<&'a ConfLocation> {
        let are_converted = self.report.blockers.is_empty() && other.report.blockers.is_empty();
        if !are_converted {
            let header = (self.entry.words != other.entry.words).then_some(&other.entry.at);
            return header.or_else(|| first_difference(self.entry, other.entry));
        }
        let mut pairs = self.services.iter().zip(&other.services);
        let differ = pairs.any(|(one, two)| !one.is_equivalent(two));
        differ.then(|| first_difference(self.entry, other.entry).unwrap_or(&other.entry.at))
    }
}

/// Compares the contents of two blocks.
fn first_difference<'a>(one: &Entry, other: &'a Entry) -> Option<&'a ConfLocation> {
    let inner = one.body.iter().zip(&other.body).find_map(|(one, other)| {
        if one.words == other.words { first_difference(one, other) } else { Some(&other.at) }
    });
    let extra = other.body.get(one.body.len()).unwrap_or(other);
    inner.or((one.body.len() != other.body.len()).then_some(&extra.at))
}

/// Converts the virtual servers among a node's LVS `entries`. `own` is the node's own address.
pub(super) fn blocks(entries: &[Entry], own: Option<IpAddr>) -> Vec<Block<'_>> {
    let has_tls_files = entries.iter().any(|it| it.is("SSL") && !it.body.is_empty());
    let mut blocks: Vec<Block<'_>> = Vec::new();
    let mut owners: BTreeMap<String, usize> = BTreeMap::new();
    let (mut total_services, mut total_servers) = (0_usize, 0_usize);

    for entry in entries.iter().filter(|it| it.is("virtual_server")) {
        let mut report = Report::default();
        report.review(entry);
        if entry.has_unknown_block {
            report.block(
                entry,
                "it contains an unknown block, which may be a checker; convert it manually",
            );
        }

        let mut checkers = entry.body.iter().flat_map(|it| &it.body);
        if let Some(checker) = checkers.find(|it| has_tls_files && it.is("SSL_GET")) {
            report.block(
                checker,
                "vipward cannot use the SSL block's files; remove that block, or use a MISC_CHECK",
            );
        }

        let listeners = if total_services > MAX_SERVICES {
            Vec::new()
        } else {
            listeners(entry, entries, &mut report)
        };
        let servers = entry.body.iter().filter(|it| it.is("real_server")).count();
        total_services += listeners.len().max(1);
        total_servers += listeners.len() * servers;
        let fits = servers <= MAX_SERVERS
            && total_services <= MAX_SERVICES
            && total_servers <= MAX_TOTAL_SERVERS;
        if !fits {
            let remedy = format!(
                "the limits are {MAX_SERVICES} services, {MAX_SERVERS} real servers in each and \
                 {MAX_TOTAL_SERVERS} in total; split the configuration"
            );
            report.block(entry, &remedy);
        }

        let (mut names, mut services) = (Vec::new(), Vec::new());
        for listener in listeners {
            let keys = identity(entry, listener, own, &mut report);
            let name = inline(&keys);
            if let Some(owner) = owners.insert(name.clone(), blocks.len()) {
                let remedy = "one of its services is defined twice; remove one definition";
                report.block(entry, remedy);
                if let Some(earlier) = blocks.get_mut(owner) {
                    earlier.report.block(earlier.entry, remedy);
                }
            }
            if fits && (names.is_empty() || report.blockers.is_empty()) {
                services.push(service(entry, listener, keys, names.is_empty(), &mut report));
            }
            names.push(name);
        }

        let name = if names.is_empty() { entry.words.join(" ") } else { names.concat() };
        blocks.push(Block { entry, name, services, report });
    }

    blocks
}
