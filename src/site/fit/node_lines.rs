//! Finds the lines of a load balancer's configuration that must differ between the nodes.
//!
//! In lines that listen on or connect from the node's first link address, such as `listen`, `bind`, `proxy_bind` and
//! `source`, only that address may differ. HAProxy's `localpeer` is ignored.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

/// The directives that take a local address: listeners, and the source of connections to backends.
const ADDRESS_DIRECTIVES: [&str; 9] = [
    "listen",
    "bind",
    "source",
    "proxy_bind",
    "fastcgi_bind",
    "grpc_bind",
    "memcached_bind",
    "scgi_bind",
    "uwsgi_bind",
];

/// What the files that have been read so far contain.
#[derive(Debug, Default)]
pub(super) struct NodeLines {
    /// The directives that have this node's address.
    own: BTreeSet<&'static str>,
    /// The directives that also occur with a peer's address. With `ip_nonlocal_bind`, one file can serve all nodes.
    shared: BTreeSet<&'static str>,
    has_local_peer: bool,
}

impl NodeLines {
    pub(super) fn read(&mut self, text: &str, own: IpAddr, peers: &[IpAddr]) {
        for line in text.lines() {
            let code = line.split('#').next().unwrap_or_default();
            let words: Vec<&str> =
                code.split([' ', '\t', ';', '{']).filter(|it| !it.is_empty()).collect();
            self.has_local_peer |= words.first() == Some(&"localpeer");

            for (word, argument) in words.iter().zip(words.iter().skip(1)) {
                let Some(directive) = ADDRESS_DIRECTIVES.into_iter().find(|it| it == word) else {
                    continue;
                };

                for ip in argument.split(',').filter_map(address) {
                    if ip == own {
                        self.own.insert(directive);
                    } else if peers.contains(&ip) {
                        self.shared.insert(directive);
                    }
                }
            }
        }
    }

    /// The expressions for `consistency.ignore`, which hide the node's address in a directive's first argument.
    pub(super) fn ignore(&self) -> Vec<String> {
        let directives = self.own.difference(&self.shared);
        let mut expressions: Vec<String> = directives
            .map(|directive| format!(r"\b{directive}\s+\S*{{{{only:link:0}}}}"))
            .collect();

        if self.has_local_peer {
            expressions.push(r"^\s*localpeer\s".to_owned());
        }
        expressions
    }
}

/// The address of `IP`, `[IP]`, `IP:PORT` or `IP:FIRST-LAST`, which may have quotes or a prefix such as `quic4@`.
fn address(argument: &str) -> Option<IpAddr> {
    let first = argument.trim_matches(['"', '\'']).rsplit('@').next()?.split('-').next()?;
    let with_port = first.parse::<SocketAddr>().map(|it| it.ip());
    with_port.or_else(|_| first.trim_matches(['[', ']']).parse()).ok()
}

#[cfg(test)]
mod tests {
    use vipward_manifest::{Rules, Variables};

    use super::*;

    fn read(text: &str) -> NodeLines {
        let mut lines = NodeLines::default();
        lines.read(text, [10, 0, 1, 10].into(), &[[10, 0, 1, 11].into()]);
        lines
    }

    #[test]
    fn only_the_nodes_own_address_may_differ() {
        for template in [
            "listen OWN:80;",
            "listen \"OWN:80\";",
            "\tbind OWN:80-90",
            "bind :80,OWN:81,quic4@OWN:443",
            "server { listen OWN:80; listen OWN:81; proxy_bind OWN; }",
            "server first 10.0.1.10:80 source OWN",
        ] {
            let ignore = read(&template.replace("OWN", "10.0.1.10")).ignore();
            let hash = |text: &str, link: &str| {
                let variables =
                    Variables { node: "lb".to_owned(), links: vec![link.parse().unwrap()] };
                Rules::parse(&ignore, &variables)
                    .unwrap()
                    .hash(text.replace("OWN", link).as_bytes())
            };

            let original = hash(template, "10.0.1.10");
            assert_eq!(original, hash(template, "10.0.1.11"), "{template}");
            assert_ne!(original, hash(&template.replace("80", "79"), "10.0.1.11"), "{template}");
        }
    }

    #[test]
    fn lines_that_can_be_equal_on_all_nodes_are_compared() {
        for text in [
            "bind 10.0.1.10:80\nbind 10.0.1.11:80",
            "server first 10.0.1.10:8080",
            "listen 10.0.1.100:80;",
            "# proxy_bind 10.0.1.10;",
        ] {
            assert!(read(text).ignore().is_empty(), "{text}");
        }
    }

    #[test]
    fn haproxys_local_peer_is_ignored() {
        assert_eq!(read("localpeer lb-a").ignore(), [r"^\s*localpeer\s"]);
    }
}
