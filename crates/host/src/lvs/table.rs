//! Compares the kernel's LVS table with the file that it is loaded from: `ipvsadm-restore` rules or
//! `keepalived.conf`. Only services and servers are read. A file that cannot be resolved with certainty is not
//! compared.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use super::ipvs::{Protocol, Service, ServiceName};

/// The maximum number of differing servers that a message names.
const MAX_NAMED_SERVERS: usize = 5;

/// A service and one of its real servers.
type ServiceServer = (ServiceName, SocketAddr);

/// What a file says that LVS has.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Table {
    servers: BTreeSet<ServiceServer>,
    /// Those that stand in when no other is left.
    spare: BTreeSet<ServiceServer>,
}

/// The line that prevents a file from being compared.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("line {line} is not understood ({what}), so LVS's table is not compared with it")]
pub(super) struct TableError {
    line: usize,
    what: String,
}

impl Table {
    /// Reads either kind of file.
    pub(super) fn read(text: &str) -> Result<Self, TableError> {
        let rules =
            text.lines().map(str::trim).find(|line| !line.is_empty() && !line.starts_with('#'));
        match rules {
            Some(first) if first.starts_with('-') => Self::of_rules(text),
            _ => Self::of_keepalived(text),
        }
    }

    /// As `ipvsadm-save -n` prints it.
    fn of_rules(text: &str) -> Result<Self, TableError> {
        let mut table = Self::default();
        for (line, rule) in (1..).zip(text.lines()) {
            let words: Vec<&str> = rule.split_whitespace().collect();
            let ["-a", service @ ..] = words.as_slice() else { continue };
            let unread = || TableError { line, what: rule.trim().to_owned() };
            table.servers.insert(server_of_rule(service).ok_or_else(unread)?);
        }
        Ok(table)
    }

    /// The parts of `keepalived.conf` that its checker uses.
    fn of_keepalived(text: &str) -> Result<Self, TableError> {
        let mut table = Self::default();
        let mut depth = 0_u32;
        let mut service: Option<(ServiceName, u32)> = None;
        let mut found: Vec<(IpAddr, Option<u16>, bool)> = Vec::new();
        for (line, said) in (1..).zip(text.lines()) {
            let said = said.split(['#', '!']).next().unwrap_or_default();
            let spaced = said.replace('{', " { ").replace('}', " } ");
            let words: Vec<&str> = spaced.split_whitespace().collect();
            let unread = |what: &str| TableError { line, what: what.to_owned() };
            match words.as_slice() {
                [first, ..] if first.starts_with(['@', '$']) || *first == "include" => {
                    return Err(unread(first));
                }
                ["virtual_server", name @ ..] => {
                    let name = service_of_keepalived(name).ok_or_else(|| unread(said.trim()))?;
                    service = Some((name, depth));
                }
                ["protocol", protocol, ..] => {
                    if let Some((ServiceName::At(is, _), _)) = &mut service {
                        *is = match *protocol {
                            "UDP" => Protocol::Udp,
                            "SCTP" => Protocol::Sctp,
                            _ => Protocol::Tcp,
                        };
                    }
                }
                [kind @ ("real_server" | "sorry_server"), ip, port @ ..] if service.is_some() => {
                    let ip = ip.parse().map_err(|_| unread(said.trim()))?;
                    let port = port.first().and_then(|port| port.parse().ok());
                    found.push((ip, port, *kind == "sorry_server"));
                }
                _ => {}
            }
            for word in words {
                match word {
                    "{" => depth += 1,
                    "}" => {
                        depth = depth.saturating_sub(1);
                        if let Some((name, _)) = service.take_if(|(_, at)| *at == depth) {
                            found.drain(..).for_each(|server| table.add(name, server));
                        }
                    }
                    _ => {}
                }
            }
        }
        Ok(table)
    }

    fn add(&mut self, name: ServiceName, (ip, port, spare): (IpAddr, Option<u16>, bool)) {
        let server = (name, SocketAddr::new(ip, port.unwrap_or(name.port())));
        if spare {
            self.spare.insert(server)
        } else {
            self.servers.insert(server)
        };
    }

    /// In what the kernel's table differs, a sentence each.
    pub(super) fn differences(&self, services: &[Service], file: &str) -> Vec<String> {
        let has: BTreeSet<ServiceServer> = services
            .iter()
            .flat_map(|service| service.servers.iter().map(|server| (service.name, server.at)))
            .collect();
        let lacks: Vec<&ServiceServer> = self.servers.difference(&has).collect();
        let more: Vec<&ServiceServer> =
            has.difference(&self.servers).filter(|server| !self.spare.contains(server)).collect();
        let mut sentences = Vec::new();
        if !lacks.is_empty() {
            sentences.push(format!(
                "LVS does not have {}, which {file} names: a health check took it out, or the file was not loaded",
                named(&lacks)
            ));
        }
        if !more.is_empty() {
            sentences.push(format!(
                "LVS has {}, which {file} does not name: load the file, or write it down there",
                named(&more)
            ));
        }
        sentences
    }
}

fn named(servers: &[&ServiceServer]) -> String {
    let names = servers
        .iter()
        .take(MAX_NAMED_SERVERS)
        .map(|(service, server)| format!("{server} of {service}"));
    let names = names.collect::<Vec<_>>().join(", ");
    match servers.len().saturating_sub(MAX_NAMED_SERVERS) {
        0 => names,
        more => format!("{names} and {more} more"),
    }
}

/// `-t 10.0.0.50:80 -r 10.0.1.11:80 -m -w 1`
fn server_of_rule(words: &[&str]) -> Option<ServiceServer> {
    let [kind, service, rest @ ..] = words else { return None };
    let name = match *kind {
        "-t" => ServiceName::At(Protocol::Tcp, service.parse().ok()?),
        "-u" => ServiceName::At(Protocol::Udp, service.parse().ok()?),
        "--sctp-service" => ServiceName::At(Protocol::Sctp, service.parse().ok()?),
        "-f" => ServiceName::Mark(service.parse().ok()?),
        _ => return None,
    };
    let at = rest.iter().position(|word| *word == "-r")?;
    let server = rest.get(at + 1)?;
    let alone = || server.parse::<IpAddr>().ok().map(|ip| SocketAddr::new(ip, name.port()));
    Some((name, server.parse().ok().or_else(alone)?))
}

/// `10.0.0.50 80 {`, or `fwmark 1 {`
fn service_of_keepalived(words: &[&str]) -> Option<ServiceName> {
    match words {
        ["fwmark", mark, ..] => Some(ServiceName::Mark(mark.parse().ok()?)),
        [ip, port, ..] => {
            let at = SocketAddr::new(ip.parse().ok()?, port.parse().ok()?);
            Some(ServiceName::At(Protocol::Tcp, at))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use vipward_test_support::fuzz::vary;

    use super::super::ipvs::Server;
    use super::*;

    const RULES: &str = "\
-A -t 10.0.0.50:80 -s mh -b mh-port
-a -t 10.0.0.50:80 -r 10.0.1.11:80 -m -w 1
-a -t 10.0.0.50:80 -r 10.0.1.12:80 -m -w 1
-A -f 1 -s rr
-a -f 1 -r 10.0.1.11:0 -g -w 1
";
    const KEEPALIVED: &str = "\
! the checker's part
global_defs { router_id lb-a }
virtual_server 10.0.0.50 80 {
    delay_loop 1
    lb_algo mh
    mh-port
    lb_kind NAT
    protocol TCP
    sorry_server 10.0.1.99 80
    real_server 10.0.1.11 80 { weight 1
        TCP_CHECK { connect_timeout 1 } }
    real_server 10.0.1.12 80 {
        HTTP_GET {
            url { path /healthz }   # real_server 10.0.1.13 80
        }
    }
}
virtual_server fwmark 1 {
    real_server 10.0.1.11 {
    }
}
";

    fn service(name: ServiceName, servers: &[&str]) -> Service {
        let server = |at: &&str| Server {
            at: at.parse().unwrap(),
            weight: 1,
            translated: true,
            active: 0,
            inactive: 0,
        };
        Service {
            name,
            scheduler: "mh".to_owned(),
            by_port: true,
            connections_per_second: 0,
            bytes_in_per_second: 0,
            bytes_out_per_second: 0,
            servers: servers.iter().map(server).collect(),
        }
    }

    fn web(servers: &[&str]) -> Service {
        service(ServiceName::At(Protocol::Tcp, "10.0.0.50:80".parse().unwrap()), servers)
    }

    #[test]
    fn both_kinds_of_file_name_the_same_servers() {
        let (rules, keepalived) = (Table::read(RULES).unwrap(), Table::read(KEEPALIVED).unwrap());
        assert_eq!(rules.servers, keepalived.servers);
        assert_eq!((rules.servers.len(), keepalived.spare.len()), (3, 1));
        let marked = service(ServiceName::Mark(1), &["10.0.1.11:0"]);
        let all = [web(&["10.0.1.12:80", "10.0.1.11:80"]), marked];
        assert_eq!(rules.differences(&all, "x"), [""; 0]);
    }

    #[test]
    fn a_server_without_a_port_has_that_of_its_service() {
        let alone = Table::read("-a -t 10.0.0.50:81 -r 10.0.1.11 -m").unwrap();
        assert_eq!(alone, Table::read("-a -t 10.0.0.50:81 -r 10.0.1.11:81 -m").unwrap());
    }

    #[test]
    fn what_the_kernel_lacks_or_has_beyond_is_named() {
        let table = Table::read(KEEPALIVED.split("virtual_server fwmark").next().unwrap()).unwrap();
        let messages =
            table.differences(&[web(&["10.0.1.11:80", "10.0.1.77:80", "10.0.1.99:80"])], "k.conf");
        assert_eq!(messages.len(), 2, "{messages:?}");
        assert!(
            messages[0].contains("does not have 10.0.1.12:80 of tcp 10.0.0.50:80, which k.conf"),
            "{messages:?}"
        );
        assert!(
            messages[1].contains("LVS has 10.0.1.77:80 of tcp 10.0.0.50:80, which"),
            "{messages:?}"
        );
    }

    #[test]
    fn what_a_file_leaves_to_others_is_not_compared() {
        for (text, line) in [
            ("include /etc/keepalived/conf.d/*.conf", 1),
            ("global_defs {\n}\nvirtual_server group web {\n}", 3),
            ("$VIP=10.0.0.50", 1),
            ("-A -t www:http -s rr\n-a -t www:http -r a:http -m", 2),
        ] {
            assert_eq!(Table::read(text).unwrap_err().line, line, "{text}");
        }
        assert_eq!(Table::read(""), Ok(Table::default()));
    }

    #[test]
    #[ignore = "tests/fuzz runs it"]
    fn fuzz_tables() {
        vary(&[RULES, KEEPALIVED], |text| {
            if let Ok(text) = std::str::from_utf8(text) {
                let _ = Table::read(text)
                    .map(|table| table.differences(&[web(&["10.0.1.11:80"])], "x"));
            }
        });
    }
}
