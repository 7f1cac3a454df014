//! Scalar values of the configuration file: durations, sizes, percentages, commands and constrained strings.

use std::borrow::Cow;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;
use std::time::Duration;

use ipnet::IpNet;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use vipward_sys::duration;

/// A scalar value is malformed. The message has no subject: it is meant to follow the quoted value.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{0}")]
pub struct ScalarError(pub(super) String);

/// The format that a string must have. It appears in the schema as `x-kind`.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Kind {
    Name,
    Path,
    Url,
    Socket,
    AdminListen,
    Ip,
    Duration,
    Grace,
    Interval,
    Size,
    InstanceId,
    InterfaceId,
    AllocationId,
    RouteTableId,
    Destination,
    Word,
    Share,
    StatusPage,
    Window,
}

impl Kind {
    /// Checks that `text` has this format. The error is a message that follows the quoted value.
    pub(super) fn fault(self, text: &str) -> Result<(), String> {
        match self {
            Self::Name if is_name(text) => Ok(()),
            Self::Name => Err(format!(
                "is not a valid name; use 1 to 63 letters, digits, '.', '-' or '_', starting \
                 with a letter or digit{}",
                odd_character(text)
            )),
            Self::Path if !text.is_empty() && !text.contains('\0') => Ok(()),
            Self::Path => Err("is not a valid path".to_owned()),
            Self::Url => url_fault(text),
            Self::Socket => socket_fault(text),
Self::AdminListen => text.parse::<crate::AdminListen>().map(drop),
            Self::Ip => text.parse::<IpAddr>().map(drop).map_err(|_| {
                "is not an IP address; write it like \"10.0.1.50\" or \"2001:db8:0:1::50\", without a \
                 prefix length or brackets"
                    .to_owned()
            }),
            Self::Duration => text.parse::<HumanDuration>().map(drop),
            Self::Grace => text.parse::<Grace>().map(drop),
            Self::Interval => text.parse::<Interval>().map(drop),
            Self::Size => text.parse::<Size>().map(drop),
            Self::InstanceId => id_fault(text, "i-"),
            Self::InterfaceId => id_fault(text, "eni-"),
            Self::AllocationId => cloud_id_fault(text, "eipalloc-", ALIBABA_EIP_PREFIX),
            Self::RouteTableId => cloud_id_fault(text, "rtb-", ALIBABA_TABLE_PREFIX),
            Self::Destination => Destination::parse(text).map(drop),
            Self::Word => word_fault(text),
            Self::Share => text.parse::<Percentage>().map(drop),
            Self::Window => text.parse::<Window>().map(drop).map_err(|error| error.0),
            Self::StatusPage if text.starts_with("unix:/") => Ok(()),
            Self::StatusPage if text.starts_with("http://") => url_fault(text),
            Self::StatusPage => {
                Err("is neither a URL like \"http://127.0.0.1:8081/status\" nor a socket like \
                                     \"unix:/run/haproxy/admin.sock\""
                    .into())
            }
        }
    }
}

/// A warning about an ignored part of a URL. It is not an error, because earlier versions accepted such URLs.
pub(super) fn url_warning(text: &str) -> Option<&'static str> {
    let url = text.parse::<hyper::Uri>().ok()?;
    let authority = url.authority()?.as_str();
    let (user, place) =
        authority.rsplit_once('@').map_or((None, authority), |(user, place)| (Some(user), place));
    let port = place.rsplit(']').next()?.split_once(':');
    if port.is_some() && url.port_u16().is_none_or(|port| port == 0) {
        return Some(
            "has an invalid port, so the scheme's default port is used; specify a port from 1 \
             to 65535",
        );
    }
    user.map(
        |_| "contains a user name, which is ignored; remove the @ and the credentials before it",
    )
}

fn is_name(text: &str) -> bool {
    text.len() <= 63
        && text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_'))
}

/// A message suffix that names the first non-ASCII character, which may look like an ASCII one.
fn odd_character(text: &str) -> String {
    let odd = text.chars().find(|c| !c.is_ascii());
    odd.map_or_else(String::new, |odd| {
        format!("; replace the non-ASCII character {odd:?} (U+{:04X})", u32::from(odd))
    })
}

fn url_fault(text: &str) -> Result<(), String> {
    let url = text.parse::<hyper::Uri>();
    match url.as_ref().map_or((None, None), |url| (url.scheme_str(), url.host())) {
        (Some("http" | "https"), Some(host)) if !host.is_empty() => Ok(()),
        _ => Err("is not a valid URL; write it like \"http://127.0.0.1:80/path\" or \
                  \"http://[::1]:80/path\""
            .to_owned()),
    }
}

pub(super) fn socket_fault(text: &str) -> Result<(), String> {
    match text.parse::<SocketAddr>() {
        Ok(address) if address.port() == 0 => Err("has port 0; use a port from 1 to 65535".into()),
        Ok(_) => Ok(()),
        Err(_)
            if text
                .rsplit_once(':')
                .is_some_and(|(_, port)| port.parse::<u32>().is_ok_and(|it| it > 65_535)) =>
        {
            Err("has a port above 65535; use a port from 1 to 65535".into())
        }
        Err(_) if has_leading_zero(text) => {
            Err("has a leading zero, which some programs read as octal; remove it".into())
        }
        Err(_) => {
            Err("is not IP:port; write it like \"10.0.1.10:7400\" or \"[2001:db8::10]:7400\" (no \
             host names)"
                .into())
        }
    }
}

/// Whether an octet of an IPv4 address has a leading zero. A port or prefix length is ignored.
fn has_leading_zero(text: &str) -> bool {
    let ip = text.split([':', '/']).next().unwrap_or_default();
    let parts: Vec<&str> = ip.split('.').collect();
    let digits = parts.iter().all(|it| !it.is_empty() && it.chars().all(|c| c.is_ascii_digit()));
    parts.len() == 4 && digits && parts.iter().any(|it| it.len() > 1 && it.starts_with('0'))
}

/// How Alibaba Cloud's IDs begin. Validation checks that an ID belongs to the configured provider.
pub(super) const ALIBABA_EIP_PREFIX: &str = "eip-";
pub(super) const ALIBABA_TABLE_PREFIX: &str = "vtb-";

fn id_fault(text: &str, prefix: &str) -> Result<(), String> {
    match text.strip_prefix(prefix) {
        Some(id) if !id.is_empty() && id.chars().all(|c| c.is_ascii_alphanumeric()) => Ok(()),
        Some(_) | None => Err(format!("is not a valid ID; write it like \"{prefix}0abc\"")),
    }
}

/// Accepts the prefix of either cloud, because the provider is not known here.
fn cloud_id_fault(text: &str, ec2: &str, alibaba: &str) -> Result<(), String> {
    id_fault(text, alibaba)
        .or_else(|_| id_fault(text, ec2))
        .map_err(|fault| format!("{fault}, or \"{alibaba}0abc\" on Alibaba Cloud"))
}

/// Checks an ID that a program receives as an argument, and prints as a space-separated field.
fn word_fault(text: &str) -> Result<(), String> {
    let odd = text.chars().find(|c| !c.is_ascii_graphic());
    match (text.chars().next(), odd) {
        (None, _) => Err("is empty; use the ID that the cloud assigned".to_owned()),
        (Some('-'), _) => {
            Err("begins with '-', which a program would parse as an option".to_owned())
        }
        (Some(_), Some(odd)) => {
            Err(format!("contains {odd:?}; an ID must be printable ASCII without spaces"))
        }
        (Some(_), None) if text.len() > 255 => Err("is longer than 255 characters".to_owned()),
        (Some(_), None) => Ok(()),
    }
}

/// The destination of a route in a VPC route table.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Destination {
    /// An IPv4 or IPv6 prefix. A single address is written as a /32 or /128.
    Prefix(IpNet),
    /// The ID of a managed prefix list.
    PrefixList(String),
}

impl Destination {
    /// The address, if the destination is a /32 or /128.
    #[must_use]
    pub fn host(&self) -> Option<IpAddr> {
        match self {
            Self::Prefix(prefix) if prefix.prefix_len() == prefix.max_prefix_len() => {
                Some(prefix.addr())
            }
            Self::Prefix(_) | Self::PrefixList(_) => None,
        }
    }

    /// Whether this is the default route of IPv4 or IPv6.
    #[must_use]
    pub fn is_default(&self) -> bool {
        matches!(self, Self::Prefix(prefix) if prefix.prefix_len() == 0)
    }
}

impl FromStr for Destination {
    type Err = ScalarError;

    fn from_str(text: &str) -> Result<Self, ScalarError> {
        Self::parse(text).map_err(ScalarError)
    }
}

impl Destination {
    fn parse(text: &str) -> Result<Self, String> {
        if text.starts_with("pl-") {
            return id_fault(text, "pl-").map(|()| Self::PrefixList(text.to_owned()));
        }

        if let Ok(ip) = text.parse::<IpAddr>() {
            let prefix = IpNet::from(ip);
            return Err(format!("is not a CIDR prefix; write a single address as \"{prefix}\""));
        }
        if has_leading_zero(text) {
            return Err(
                "has a leading zero, which some programs read as octal; remove it".to_owned()
            );
        }

        let prefix: IpNet = text.parse().map_err(|_| {
            "is not a valid destination; use a prefix like \"192.168.255.1/32\" or \
             \"fd12:3456::1/128\", or a managed prefix list like \"pl-0abc\""
                .to_owned()
        })?;
        // EC2 would clear the host bits, so no read would find the configured destination.
        if prefix.addr() != prefix.network() {
            let (host, network) = (IpNet::from(prefix.addr()), prefix.trunc());
            return Err(format!(
                "has host bits set; write a single address as \"{host}\", or the whole network as \"{network}\""
            ));
        }

        Ok(Self::Prefix(prefix))
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Prefix(prefix) => prefix.fmt(f),
            Self::PrefixList(id) => f.write_str(id),
        }
    }
}

pub(super) use super::window::Window;

/// A duration, written like "200ms", "1m 30s".
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct HumanDuration(pub Duration);

impl HumanDuration {
    pub(super) const fn from_millis(millis: u64) -> Self {
        Self(Duration::from_millis(millis))
    }

    pub(super) const fn from_secs(seconds: u64) -> Self {
        Self(Duration::from_secs(seconds))
    }
}

impl FromStr for HumanDuration {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        duration::parse(text).map(Self).map_err(|_| {
            "is not a valid duration; write a number and a unit, like \"200ms\", \"5s\" or \"1m \
             30s\""
                .to_owned()
        })
    }
}

impl fmt::Display for HumanDuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        humantime::format_duration(self.0).fmt(f)
    }
}

/// The time between requests for the site, written as a duration or as "auto".
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Interval {
    Fixed(HumanDuration),
    /// Long while all is well, and short after a failure or during a move.
    Auto,
}

impl Interval {
    /// The fixed interval, or else `quick`.
    pub(crate) fn shortest(self, quick: HumanDuration) -> HumanDuration {
        match self {
            Self::Fixed(interval) => interval,
            Self::Auto => quick,
        }
    }
}

impl FromStr for Interval {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text == "auto" { Ok(Self::Auto) } else { text.parse().map(Self::Fixed) }
    }
}

impl fmt::Display for Interval {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fixed(interval) => interval.fmt(f),
            Self::Auto => f.write_str("auto"),
        }
    }
}

/// How long a check's process or unit may be down, written as a duration or as "auto".
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Grace {
    /// Always this long.
    Fixed(Duration),
    /// Long enough for a slow restart while the bridge serves the clients, and short otherwise.
    Auto,
}

impl Grace {
    /// The period that applies with or without a usable bridge.
    #[must_use]
    pub fn period(self, is_bridged: bool) -> Duration {
        match self {
            Self::Fixed(period) => period,
            Self::Auto if is_bridged => Duration::from_secs(5),
            Self::Auto => Duration::from_millis(500),
        }
    }
}

impl FromStr for Grace {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text == "auto" {
            return Ok(Self::Auto);
        }

        let period = text.parse::<HumanDuration>();
        period.map(|it| Self::Fixed(it.0)).map_err(|error| format!("{error}, or write \"auto\""))
    }
}

impl fmt::Display for Grace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fixed(period) => HumanDuration(*period).fmt(f),
            Self::Auto => f.write_str("auto"),
        }
    }
}

/// A fraction in thousandths, written like "95%".
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Percentage(pub u16);

impl FromStr for Percentage {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let number = text.strip_suffix('%').map(str::trim_end);
        let (whole, tenth) = number.map_or(("", ""), |it| it.split_once('.').unwrap_or((it, "0")));
        let digits = |text: &str| {
            text.bytes().all(|it| it.is_ascii_digit()).then(|| text.parse::<u16>().ok()).flatten()
        };
        let share = (digits(whole), digits(tenth).filter(|_| tenth.len() == 1));
        match share {
            (Some(whole @ 0..=100), Some(tenth)) if (1..=1_000).contains(&(whole * 10 + tenth)) => {
                Ok(Self(whole * 10 + tenth))
            }
            _ => Err("is not a valid percentage; write it like \"95%\"".to_owned()),
        }
    }
}

/// Parses a percentage such as "95%" into a fraction from 0 to 1.
///
/// # Errors
///
/// [`ScalarError`] unless the text is a percentage from 0.1% to 100% with at most one decimal.
pub fn parse_percentage(text: &str) -> Result<f64, ScalarError> {
    text.parse().map(Percentage::fraction).map_err(ScalarError)
}

impl Percentage {
    /// The value as a fraction from 0 to 1.
    pub(super) fn fraction(self) -> f64 {
        f64::from(self.0) / 1_000.0
    }
}

impl fmt::Display for Percentage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.0 / 10, self.0 % 10) {
            (whole, 0) => write!(f, "{whole}%"),
            (whole, tenth) => write!(f, "{whole}.{tenth}%"),
        }
    }
}

/// A number of bytes, written like "64MiB".
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Size(pub u64);

const UNITS: [(&str, u64); 7] = [
    ("GiB", 1 << 30),
    ("MiB", 1 << 20),
    ("KiB", 1 << 10),
    ("GB", 1_000_000_000),
    ("MB", 1_000_000),
    ("kB", 1_000),
    ("B", 1),
];

impl Size {
    pub(super) const fn from_mib(mebibytes: u64) -> Self {
        Self(mebibytes << 20)
    }
}

impl FromStr for Size {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        UNITS
            .iter()
            .find_map(|(unit, bytes)| Some((text.strip_suffix(unit)?.trim_end(), bytes)))
            .and_then(|(number, bytes)| number.parse::<u64>().ok()?.checked_mul(*bytes))
            .map(Self)
            .ok_or_else(|| {
                "is not a valid size; write a whole number and a unit, like \"64MiB\" or \
                 \"1GiB\""
                    .to_owned()
            })
    }
}

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fits = |unit: &&(&str, u64)| self.0 > 0 && self.0.is_multiple_of(unit.1);
        let (unit, bytes) = UNITS.iter().find(fits).unwrap_or(&("B", 1));
        write!(f, "{}{unit}", self.0 / bytes)
    }
}

/// Implements serde and the schema for a type that is a string in the file. Serializing normalizes the spelling.
macro_rules! string_scalar {
    ($type:ident, $kind:expr, $pattern:literal) => {
        impl<'de> Deserialize<'de> for $type {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let text = String::deserialize(deserializer)?;
                text.parse().map_err(serde::de::Error::custom)
            }
        }

        impl Serialize for $type {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }

        impl JsonSchema for $type {
            fn inline_schema() -> bool {
                true
            }

            fn schema_name() -> Cow<'static, str> {
                stringify!($type).into()
            }

            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                json_schema!({ "type": "string", "pattern": $pattern, "x-kind": $kind })
            }
        }
    };
}
string_scalar!(HumanDuration, Kind::Duration, "^[0-9.]+ *[a-zµ]+( *[0-9.]+ *[a-zµ]+)*$");
string_scalar!(Grace, Kind::Grace, "^(auto|[0-9.]+ *[a-zµ]+( *[0-9.]+ *[a-zµ]+)*)$");
string_scalar!(Interval, Kind::Interval, "^(auto|[0-9.]+ *[a-zµ]+( *[0-9.]+ *[a-zµ]+)*)$");
string_scalar!(Percentage, Kind::Share, "^[0-9]+(\\.[0-9])? *%$");
string_scalar!(Window, Kind::Window, "^([A-Za-z.,]+ +)?[0-9:]+ *- *[0-9:]+$");
string_scalar!(Size, Kind::Size, "^[0-9]+ *([KMG]iB|[kMG]?B)$");

/// A command: a list of arguments, or one string that is split by shell quoting rules, without expansion.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(untagged)]
pub(super) enum Command {
    /// Program and arguments.
    Argv(#[schemars(length(min = 1))] Vec<String>),
    /// The program and its arguments, separated by spaces. Quotes and backslashes escape spaces.
    Line(#[schemars(length(min = 1))] String),
}

impl Command {
    /// Program and arguments.
    pub(super) fn argv(&self) -> Result<Vec<String>, String> {
        let argv = match self {
            Self::Argv(argv) => argv.clone(),
            Self::Line(line) => shlex::split(line).ok_or(
                "has an unclosed quote or a trailing backslash; close the quote or escape \
                     the backslash",
            )?,
        };
        match argv.first() {
            None => Err("is empty; specify a program".to_owned()),
            Some(program) if program.is_empty() => Err("has an empty program name".to_owned()),
            Some(_) if argv.iter().any(|word| word.contains('\0')) => {
                Err("contains a NUL character, which is not allowed in arguments".to_owned())
            }
            Some(_) => Ok(argv),
        }
    }
}

/// Serializes the argument list, so that both spellings of a command have the same digest.
impl Serialize for Command {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.argv().map_err(serde::ser::Error::custom)?.serialize(serializer)
    }
}
