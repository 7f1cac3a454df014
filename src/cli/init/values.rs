//! The values that `vipward init` accepts as options and as answers. The configuration parser validates the rest.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;

use clap::ValueEnum;
use vipward_config::Destination;
use vipward_sys::http::HttpTarget;

/// The default port of the links between nodes.
const LINK_PORT: u16 = 7400;

/// A node as the user specifies it: `[NAME=]IP[:PORT]` or `[NAME=]INSTANCE`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct NodeArg {
    pub(super) name: Option<String>,
    pub(super) host: Host,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Host {
    Address(SocketAddr),
    Instance(String),
}

/// The link address of a node for which no port is specified.
pub(super) fn default_link(ip: IpAddr) -> SocketAddr {
    SocketAddr::new(ip, LINK_PORT)
}

impl FromStr for NodeArg {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let (name, host) = match text.split_once('=') {
            Some((name, _)) if !is_name(name) => {
                return Err(format!(
                    "{name:?} is not a name; use letters, digits, `.`, `_` and `-`"
                ));
            }
            Some((name, host)) => (Some(name.to_owned()), host),
            None => (None, text),
        };

        let host = match host.parse().map(default_link).or_else(|_| host.parse::<SocketAddr>()) {
            Ok(link) => Host::Address(link),
            Err(_) if is_id(host, "i-") => Host::Instance(host.to_owned()),
            Err(_) => {
                return Err(format!(
                    "{host:?} is neither an IP address nor an instance ID; use a value such as 10.0.1.10, \
                     lb-a=10.0.1.10 or i-0aaa"
                ));
            }
        };
        Ok(Self { name, host })
    }
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Vip {
    /// `private_ips` is empty, or has one address for each load balancer.
    ElasticIp {
        id: String,
        private_ips: Vec<Ipv4Addr>,
    },
    SecondaryIp(IpAddr),
    Route {
        destination: String,
        tables: Vec<String>,
    },
    Announced(IpAddr),
}

pub(super) const VIP_FORMS: &str =
    "announced=IP, elastic-ip=eipalloc-ID, secondary-ip=IP or route=IP,rtb-ID[,rtb-ID...]";

impl Vip {
    /// Whether the EC2 API moves the VIP.
    pub(super) fn is_ec2(&self) -> bool {
        !matches!(self, Self::Announced(_))
    }

    /// The address that the master has on an interface, if there is one.
    pub(super) fn local_ip(&self) -> Option<IpAddr> {
        match self {
            Self::ElasticIp { .. } => None,
            Self::Route { destination, .. } => destination.parse::<Destination>().ok()?.host(),
            Self::SecondaryIp(ip) | Self::Announced(ip) => Some(*ip),
        }
    }

    pub(super) fn allocation_id(&self) -> Option<&str> {
        if let Self::ElasticIp { id, .. } = self { Some(id) } else { None }
    }

    /// The secondary addresses to which an Elastic IP is bound.
    pub(super) fn private_ips(&self) -> &[Ipv4Addr] {
        if let Self::ElasticIp { private_ips, .. } = self { private_ips } else { &[] }
    }

    /// Whether this is an Elastic IP on the load balancers' primary addresses.
    pub(super) fn uses_primary_address(&self) -> bool {
        self.allocation_id().is_some() && self.private_ips().is_empty()
    }

    pub(super) fn can_be_bridged(&self) -> bool {
        self.allocation_id().is_some() || self.is_ec2() && self.local_ip().is_some()
    }

    /// Whether the VIP is a route to a prefix list or to several addresses.
    pub(super) fn is_range(&self) -> bool {
        self.local_ip().is_none() && self.allocation_id().is_none()
    }

    /// Whether the VIP is a single IPv6 address.
    pub(super) fn is_ipv6(&self) -> bool {
        self.local_ip().is_some_and(|ip| ip.is_ipv6())
    }
}

impl FromStr for Vip {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once('=') {
            None if text.starts_with("eipalloc-") => elastic_ip(text),
            Some(("elastic-ip", value)) => elastic_ip(value),
            Some(("secondary-ip", ip)) => ip.parse().map(Self::SecondaryIp).map_err(|_| {
                format!("{ip:?} is not an IP address, such as 10.0.1.50 or 2001:db8:0:1::50")
            }),
            Some(("announced", ip)) => ip.parse().map(Self::Announced).map_err(|_| {
                format!("{ip:?} is not an IP address, such as 10.0.1.60 or 2001:db8:0:1::60")
            }),
            Some(("route", route)) => {
                let (destination, tables) = route.split_once(',').ok_or(
                    "a route requires its route tables, such as route=192.168.255.1,rtb-0aaa,rtb-0bbb",
                )?;

                let suffix = match destination.parse::<IpAddr>() {
                    Ok(IpAddr::V4(_)) => "/32",
                    Ok(IpAddr::V6(_)) => "/128",
                    Err(_) => "",
                };
                let destination = format!("{destination}{suffix}");
                destination.parse::<Destination>().map_err(|error| error.to_string())?;
                Ok(Self::Route { destination, tables: list(tables, route_table)? })
            }
            Some(_) | None => Err(format!("specify the kind of VIP: {VIP_FORMS}")),
        }
    }
}

/// The value of one `--probe`.
#[derive(Clone, Debug)]
pub(super) enum ProbeArg {
    /// The option has no URL, so the probe requests `/` on the VIP.
    Auto,
    Url(Box<HttpTarget>),
}

impl ProbeArg {
    pub(super) const AUTO: &str = "auto";

    /// The host in the user's URL.
    pub(super) fn host(&self) -> Option<&str> {
        if let Self::Url(url) = self { url.host() } else { None }
    }
}

impl FromStr for ProbeArg {
    type Err = <HttpTarget as FromStr>::Err;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            Self::AUTO => Ok(Self::Auto),
            url => url.parse().map(Box::new).map(Self::Url),
        }
    }
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Arbiter {
    S3(String),
    DynamoDb(String),
}

impl FromStr for Arbiter {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        // The name becomes part of an ARN, where other characters could be wildcards.
        match text.split_once('=') {
            Some(("s3", bucket)) if is_name(bucket) => match bucket_name_defect(bucket) {
                Some(rule) => {
                    Err(format!("S3 does not allow the bucket name {bucket}: a name {rule}"))
                }
                None => Ok(Self::S3(bucket.to_owned())),
            },
            Some(("dynamodb", table)) if is_name(table) => Ok(Self::DynamoDb(table.to_owned())),
            Some(_) | None => {
                Err("expected s3=BUCKET or dynamodb=TABLE, with a name and not a URL or ARN"
                    .to_owned())
            }
        }
    }
}

/// The rule for the names of general purpose buckets that `name` breaks
/// (<https://docs.aws.amazon.com/AmazonS3/latest/userguide/bucketnamingrules.html>).
fn bucket_name_defect(name: &str) -> Option<&'static str> {
    const PREFIXES: [&str; 3] = ["xn--", "sthree-", "amzn-s3-demo-"];
    const SUFFIXES: [&str; 5] = ["-s3alias", "--ol-s3", ".mrap", "--x-s3", "--table-s3"];
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || ".-".contains(c);
    let is_reserved = PREFIXES.iter().any(|it| name.starts_with(it))
        || SUFFIXES.iter().any(|it| name.ends_with(it));

    let rules = [
        (!(3..=63).contains(&name.len()), "has 3 to 63 characters"),
        (!name.chars().all(is_allowed), "has only lowercase letters, digits, periods and hyphens"),
        (name.trim_matches(['.', '-']) != name, "begins and ends with a letter or a digit"),
        (name.contains(".."), "has no adjacent periods"),
        (name.parse::<IpAddr>().is_ok(), "is not an IP address"),
        (is_reserved, "has no prefix or suffix that AWS reserves"),
    ];
    rules.into_iter().find_map(|(is_broken, rule)| is_broken.then_some(rule))
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(super) enum Balancer {
    Nginx,
    Haproxy,
    Lvs,
}

impl Balancer {
    /// `None` for LVS, whose configuration is part of `vipward.toml`.
    pub(super) fn proxy(self) -> Option<vipward_sys::main_process::Proxy> {
        match self {
            Self::Nginx => Some(vipward_sys::main_process::Proxy::Nginx),
            Self::Haproxy => Some(vipward_sys::main_process::Proxy::Haproxy),
            Self::Lvs => None,
        }
    }
}

/// Parses a real server of LVS, `IP` or `IP:PORT`.
pub(super) fn real_server(text: &str) -> Result<String, String> {
    let text = text.trim();
    if text.parse::<IpAddr>().is_ok() || text.parse::<SocketAddr>().is_ok() {
        Ok(text.to_owned())
    } else {
        Err(format!("{text:?} is not IP or IP:PORT, such as 10.0.2.11"))
    }
}

/// Parses the CIDR block of a subnet.
pub(super) fn subnet(text: &str) -> Result<String, String> {
    let text = text.trim();
    match text.parse::<Destination>() {
        Ok(Destination::Prefix(_)) => Ok(text.to_owned()),
        Ok(Destination::PrefixList(_)) | Err(_) => {
            Err(format!("{text:?} is not the CIDR block of a subnet, such as 10.0.9.0/24"))
        }
    }
}

pub(super) fn route_table(text: &str) -> Result<String, String> {
    match text.trim() {
        id if is_id(id, "rtb-") => Ok(id.to_owned()),
        _ => Err(format!("{text:?} is not the ID of a route table, such as rtb-0aaa")),
    }
}

pub(super) fn private_ip(text: &str) -> Result<Ipv4Addr, String> {
    text.parse().map_err(|_| format!("{text:?} is not an IPv4 address, such as 10.0.1.20"))
}

/// Parses values that are separated by commas.
pub(super) fn list<T>(text: &str, parse: fn(&str) -> Result<T, String>) -> Result<Vec<T>, String> {
    text.split(',').map(|item| parse(item.trim())).collect()
}

/// Parses `eipalloc-ID[,IP...]`.
pub(super) fn elastic_ip(text: &str) -> Result<Vip, String> {
    let (id, private_ips) = match text.split_once(',') {
        Some((id, addresses)) => (id, list(addresses, private_ip)?),
        None => (text, Vec::new()),
    };
    if !is_id(id, "eipalloc-") {
        return Err(format!(
            "{id:?} is not an allocation ID, such as eipalloc-0abc; `aws ec2 describe-addresses` lists them"
        ));
    }
    Ok(Vip::ElasticIp { id: id.to_owned(), private_ips })
}

fn is_id(text: &str, prefix: &str) -> bool {
    text.strip_prefix(prefix)
        .is_some_and(|id| !id.is_empty() && id.chars().all(|c| c.is_ascii_alphanumeric()))
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
}

/// The value of `--config-dir`: a directory's real path, or `None` for `none`.
#[derive(Clone, Debug)]
pub(super) struct ConfigDir(pub(super) Option<PathBuf>);

impl FromStr for ConfigDir {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match std::fs::canonicalize(text) {
            _ if text == "none" => Ok(Self(None)),
            Ok(path) if path.is_dir() && path.parent().is_some() => Ok(Self(Some(path))),
            Ok(_) | Err(_) => Err("name an existing directory other than /, or none"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_name_that_s3_forbids_is_rejected() {
        let parse = |name: &str| Arbiter::from_str(&format!("s3={name}"));
        let long = "a".repeat(64);
        for name in
            ["My_Votes", "ab", &long, "votes-", ".votes", "a..b", "10.0.0.1", "xn--a", "a--x-s3"]
        {
            assert!(parse(name).is_err_and(|error| error.contains("S3 does not allow")), "{name}");
        }
        for name in ["abc", "vipward-5f3a9c01", "votes.example.com", &long[1..]] {
            assert!(parse(name).is_ok(), "{name}");
        }
    }
}
