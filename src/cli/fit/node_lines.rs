//! Finds the lines of a load balancer's configuration that must differ between the nodes.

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
    /// The directives that begin a line, and have this node's address.
    leading: BTreeSet<&'static str>,
    /// The directives that have this node's address, but follow other text on their line.
    embedded: BTreeSet<&'static str>,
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

            for (index, (word, argument)) in words.iter().zip(words.iter().skip(1)).enumerate() {
                let Some(directive) = ADDRESS_DIRECTIVES.into_iter().find(|it| it == word) else {
                    continue;
                };

                match address(argument) {
                    Some(ip) if ip == own && index == 0 => self.leading.insert(directive),
                    Some(ip) if ip == own => self.embedded.insert(directive),
                    Some(ip) if peers.contains(&ip) => self.shared.insert(directive),
                    _ => continue,
                };
            }
        }
    }

    /// The expressions for `consistency.ignore`. They also cover an embedded directive once it has its own line.
    pub(super) fn ignore(&self) -> Vec<String> {
        let own = self.leading.union(&self.embedded).filter(|it| !self.shared.contains(*it));
        let mut expressions: Vec<String> =
            own.map(|it| format!(r"^\s*{it}\s+\[?{{{{link:0}}}}\]?([:;\s]|$)")).collect();

        if self.has_local_peer {
            expressions.push(r"^\s*localpeer\s".to_owned());
        }
        expressions
    }

    /// The node-specific directives that cannot be ignored, because that would hide the rest of their line.
    pub(super) fn embedded(&self) -> impl Iterator<Item = &'static str> {
        self.embedded.difference(&self.shared).copied()
    }
}

/// The address of `IP`, `[IP]`, `IP:PORT` or `IP:FIRST-LAST`.
fn address(argument: &str) -> Option<IpAddr> {
    let first = argument.split(['-', ',']).next()?;
    let with_port = first.parse::<SocketAddr>().map(|it| it.ip());
    with_port.or_else(|_| first.trim_matches(['[', ']']).parse()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> NodeLines {
        let mut lines = NodeLines::default();
        lines.read(text, [10, 0, 1, 10].into(), &[[10, 0, 1, 11].into()]);
        lines
    }

    #[test]
    fn lines_with_the_nodes_own_identity_are_ignored() {
        for line in [
            "listen 10.0.1.10:80;",
            "\tbind 10.0.1.10:5000-5010",
            "  proxy_bind 10.0.1.10;",
            "source 10.0.1.10",
            "localpeer lb-a",
        ] {
            let lines = read(line);
            assert_eq!((lines.ignore().len(), lines.embedded().count()), (1, 0), "{line}");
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
    fn a_directive_that_shares_its_line_is_reported() {
        let lines = read("server { listen 10.0.1.10:8080; return 200; }");
        assert_eq!(lines.embedded().collect::<Vec<_>>(), ["listen"]);
    }
}
