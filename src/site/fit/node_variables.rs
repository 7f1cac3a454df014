//! Finds the lines of an environment file that name a node, and so must differ between the nodes.

use std::collections::BTreeSet;
use std::net::IpAddr;

use vipward_config::{Config, Node};
use vipward_core::NodeId;
use vipward_manifest::has_word;

use crate::site::certificates::own_host_names;

/// The names and addresses by which a variable may refer to a node.
#[derive(Debug, Default)]
pub(super) struct NodeWords {
    /// This node's values of the variables that `ignore` can mask, each with the variable's name.
    maskable: Vec<(&'static str, String)>,
    /// This machine's host name and further addresses.
    local: Vec<String>,
    /// The peers' names and first addresses.
    peers: Vec<String>,
}

impl NodeWords {
    /// The words of the node `me`, whose machine has these `addresses`.
    pub(super) fn of(config: &Config, me: NodeId, addresses: &[IpAddr]) -> Self {
        let words = |node: &Node| {
            let address = node.links.first().map(|link| ("link:0", link.ip().to_string()));
            address.into_iter().chain([("node", node.name.clone())]).collect::<Vec<_>>()
        };
        let maskable = config.nodes.get(me.index()).map(words).unwrap_or_default();
        let is_maskable = |word: &String| maskable.iter().any(|(_, value)| value == word);

        let is_own = |ip: &&IpAddr| !ip.is_loopback() && config.vips().all(|vip| vip != **ip);
        let local = addresses
            .iter()
            .filter(is_own)
            .map(ToString::to_string)
            .chain(own_host_names(config, me));
        let local = local.filter(|word| !is_maskable(word) && word != "localhost").collect();

        let peers = config.nodes.iter().flat_map(words).map(|(_, value)| value);
        let peers = peers.filter(|word| !is_maskable(word)).collect();
        Self { maskable, local, peers }
    }

    /// The expressions for `consistency.ignore`. They hide only the node's name or address, unless that could make equal
    /// files differ: a file that also names a peer may be the same on every node.
    pub(super) fn ignore(&self, text: &str) -> Vec<String> {
        let assignments = text.lines().filter_map(|line| line.trim_start().split_once('='));
        let is_variable =
            |name: &str| name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_');
        let assignments: Vec<_> =
            assignments.filter(|(name, _)| !name.is_empty() && is_variable(name)).collect();
        let naming = |word: &String| -> BTreeSet<&str> {
            assignments
                .iter()
                .filter(|(_, value)| has_word(value, word))
                .map(|(name, _)| *name)
                .collect()
        };

        let mut dropped: BTreeSet<&str> = self.peers.iter().flat_map(naming).collect();
        if !dropped.is_empty() {
            dropped.extend(self.maskable.iter().flat_map(|(_, value)| naming(value)));
        }
        dropped.extend(self.local.iter().flat_map(naming));

        let masks = self.maskable.iter().filter_map(|(variable, value)| {
            Some(format!(
                "{}.*{{{{only:{variable}}}}}",
                assignment_of(&(&naming(value) - &dropped))?
            ))
        });
        masks.chain(assignment_of(&dropped)).collect()
    }
}

/// The expression that matches the start of an assignment to one of the variables, if there are any.
fn assignment_of(names: &BTreeSet<&str>) -> Option<String> {
    let names = Vec::from_iter(names.iter().copied()).join("|");
    (!names.is_empty()).then(|| format!(r"^\s*({names})="))
}

#[cfg(test)]
mod tests {
    use vipward_manifest::{Rules, Variables};

    use super::*;

    /// Whether the files of lb-a and lb-b are equal under the expressions that are derived on lb-a.
    fn are_equal(first: &str, second: &str) -> bool {
        let words = NodeWords {
            maskable: vec![("link:0", "10.0.1.10".into()), ("node", "lb-a".into())],
            local: vec!["ip-10-0-1-10".into()],
            peers: vec!["10.0.1.11".into(), "lb-b".into()],
        };
        let hash = |text: &str, node: &str, link: &str| {
            let variables = Variables { node: node.into(), links: vec![link.parse().unwrap()] };
            Rules::parse(&words.ignore(first), &variables).unwrap().hash(text.as_bytes())
        };
        hash(first, "lb-a", "10.0.1.10") == hash(second, "lb-b", "10.0.1.11")
    }

    #[test]
    fn only_the_nodes_name_and_address_may_differ() {
        let first = "BIND=10.0.1.10:80\nEXTRAOPTS=\"-L lb-a -m 64\"\nAPP=10.0.1.100\n";
        let second = "BIND=10.0.1.11:80\nEXTRAOPTS=\"-L lb-b -m 64\"\nAPP=10.0.1.100\n";
        assert!(are_equal(first, second));

        for (old, new) in [(":80", ":81"), ("64", "32"), ("1.100", "1.101")] {
            assert!(!are_equal(first, &second.replace(old, new)), "{new}");
        }
    }

    #[test]
    fn lines_that_cannot_be_masked_are_ignored() {
        for (first, second) in [
            ("PEER=ip-10-0-1-10", "PEER=ip-10-0-1-11"),
            ("OWN=10.0.1.10\nOTHER=10.0.1.11", "OWN=10.0.1.11\nOTHER=10.0.1.10"),
            ("A=10.0.1.10\nB=10.0.1.11", "A=10.0.1.10\nB=10.0.1.11"),
        ] {
            assert!(are_equal(&format!("{first}\nKEY=1"), &format!("{second}\nKEY=1")), "{first}");
            assert!(!are_equal(&format!("{first}\nKEY=1"), &format!("{second}\nKEY=2")), "{first}");
        }
    }
}
