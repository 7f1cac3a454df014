//! Reads this machine's IDs and addresses from instance metadata (IMDSv2) with the SDK's client.
//! `AWS_EC2_METADATA_SERVICE_ENDPOINT` and `AWS_EC2_METADATA_DISABLED` work as they do in the SDK.

use std::net::Ipv4Addr;
use std::str::FromStr;
use std::sync::LazyLock;
use std::time::Duration;

use aws_config::imds;
use aws_config::imds::client::error::ImdsError;
use aws_config::provider_config::ProviderConfig;
use hyper::Uri;
use ipnet::Ipv4Net;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use vipward_core::AddressKind;

use crate::sdk::{chain, http_client};

/// The timeout for one request. It is short because IMDS is on the same host.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

const ROOT: &str = "/latest/meta-data";
const IPV4: &str = "http://169.254.169.254";
const IPV6: &str = "http://[fd00:ec2::254]";

/// The message for a container that cannot get the credentials of its host.
const HOP_LIMIT: &str = "instance metadata is reachable, but its token never arrives: a hop limit of 1 blocks \
    containers; raise it: `aws ec2 modify-instance-metadata-options --http-put-response-hop-limit 2 --instance-id ID`";

/// A client for instance metadata.
pub(super) struct Metadata {
    client: imds::Client,
    /// The URL of the service.
    endpoint: String,
}

impl Metadata {
    pub(super) fn unless_disabled() -> Option<Self> {
        if is_disabled() {
            return None;
        }
        let endpoint = configured_endpoint().unwrap_or_else(|| {
            let mode = std::env::var("AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE").unwrap_or_default();
            if mode.eq_ignore_ascii_case("IPv6") { IPV6.to_owned() } else { IPV4.to_owned() }
        });
        Some(Self { client: builder().build(), endpoint })
    }

    #[cfg(test)]
    pub(super) fn at(endpoint: &str) -> Self {
        let client = builder().endpoint(endpoint).unwrap().build();
        Self { client, endpoint: endpoint.to_owned() }
    }

    /// This machine's instance ID.
    pub(super) async fn instance_id(&self) -> Result<Option<String>, String> {
        self.get("instance-id").await
    }

    /// The name of the instance role, or `None` if the instance has none.
    pub(super) async fn role(&self) -> Result<Option<String>, String> {
        self.get("iam/security-credentials/").await
    }

    /// The interface with the primary MAC.
    pub(super) async fn primary_interface(&self) -> Result<Option<String>, String> {
        let Some(mac) = self.primary_mac().await? else { return Ok(None) };
        self.get(&format!("network/interfaces/macs/{mac}/interface-id")).await
    }

    pub(super) async fn primary_mac(&self) -> Result<Option<String>, String> {
        let mac = self.get("mac").await?;
        Ok(mac.filter(|mac| is_mac(mac)))
    }

    /// The MAC of an interface of this machine.
    pub(super) async fn mac_of(&self, interface: &str) -> Result<Option<String>, String> {
        if self.primary_interface().await?.as_deref() == Some(interface) {
            return self.primary_mac().await;
        }
        let listed = self.get("network/interfaces/macs/").await?.unwrap_or_default();
        // The limit is the number of interfaces of the largest instance types.
        for mac in listed.lines().map(|line| line.trim_end_matches('/')).take(16) {
            if !is_mac(mac) {
                continue;
            }
            let id = self.get(&format!("network/interfaces/macs/{mac}/interface-id")).await?;
            if id.as_deref() == Some(interface) {
                return Ok(Some(mac.to_owned()));
            }
        }
        Ok(None)
    }

    /// This machine's primary interface, if metadata shows that the interface `configured` is not attached.
    pub(super) async fn interface_instead_of(&self, configured: &str) -> Option<String> {
        match self.mac_of(configured).await {
            Ok(None) => self.primary_interface().await.ok()?,
            Ok(Some(_)) | Err(_) => None,
        }
    }

    /// The range of the subnet that an interface of this machine is in.
    pub(super) async fn subnet_range(&self, interface: &str) -> Result<Option<Ipv4Net>, String> {
        let Some(mac) = self.mac_of(interface).await? else { return Ok(None) };
        let path = format!("network/interfaces/macs/{mac}/subnet-ipv4-cidr-block");
        Ok(self.get(&path).await?.and_then(|range| range.parse().ok()))
    }

    /// A list of ranges that belongs to an interface of this machine, such as `vpc-ipv4-cidr-blocks`.
    pub(super) async fn ranges<T: FromStr>(
        &self,
        interface: &str,
        name: &str,
    ) -> Result<Vec<T>, String> {
        let Some(mac) = self.mac_of(interface).await? else { return Ok(Vec::new()) };
        let path = format!("network/interfaces/macs/{mac}/{name}");
        let ranges = self.get(&path).await?.unwrap_or_default();
        Ok(ranges.lines().filter_map(|range| range.trim().parse().ok()).collect())
    }

    /// The addresses of that kind of the interface with this MAC.
    pub(super) async fn addresses(
        &self,
        mac: &str,
        kind: AddressKind,
    ) -> Result<Option<String>, String> {
        let what = match kind {
            AddressKind::ElasticIp => "public-ipv4s",
            AddressKind::SecondaryIp => "local-ipv4s",
            AddressKind::SecondaryIpv6 => "ipv6s",
            // Instance metadata covers neither route tables nor other providers' addresses.
            AddressKind::Route { .. }
            | AddressKind::Command { .. }
            | AddressKind::Declared { .. }
            | AddressKind::Announced => {
                return Ok(None);
            }
        };
        self.get(&format!("network/interfaces/macs/{mac}/{what}")).await
    }

    /// Reads one value. Returns `None` if it does not exist.
    pub(super) async fn get(&self, path: &str) -> Result<Option<String>, String> {
        // The timeout covers two requests: for the token, and for the value.
        let asked =
            tokio::time::timeout(2 * REQUEST_TIMEOUT, self.client.get(format!("{ROOT}/{path}")))
                .await;

        match asked {
            Err(_) => Err("instance metadata is not responding".to_owned()),
            Ok(Ok(value)) => Ok(Some(value.as_ref().trim().to_owned()).filter(|v| !v.is_empty())),
            Ok(Err(ImdsError::ErrorResponse(answer)))
                if answer.response().status().as_u16() == 404 =>
            {
                Ok(None)
            }
            Ok(Err(ImdsError::FailedToLoadToken(_))) if self.answers_without_token().await => {
                Err(HOP_LIMIT.to_owned())
            }
            Ok(Err(error)) => Err(format!("instance metadata: {}", chain(&error))),
        }
    }

    /// Whether IMDS responds to a request without a token, even with a refusal.
    async fn answers_without_token(&self) -> bool {
        let asked = async {
            let uri: Uri = self.endpoint.parse().ok()?;
            let host = uri.host()?.trim_matches(['[', ']']).to_owned();
            let mut stream = TcpStream::connect((host, uri.port_u16().unwrap_or(80))).await.ok()?;
            let request =
                format!("GET {ROOT}/ HTTP/1.1\r\nHost: metadata\r\nConnection: close\r\n\r\n");
            stream.write_all(request.as_bytes()).await.ok()?;
            let mut answer = [0; 5];
            stream.read_exact(&mut answer).await.ok()?;
            Some(&answer == b"HTTP/")
        };
        tokio::time::timeout(REQUEST_TIMEOUT, asked).await.ok().flatten().unwrap_or(false)
    }
}

fn is_disabled() -> bool {
    std::env::var("AWS_EC2_METADATA_DISABLED").is_ok_and(|value| value.eq_ignore_ascii_case("true"))
}

fn configured_endpoint() -> Option<String> {
    std::env::var("AWS_EC2_METADATA_SERVICE_ENDPOINT").ok().filter(|url| !url.is_empty())
}

/// Whether IMDS is enabled, and either has a configured endpoint or the firmware identifies an EC2 instance. Sends no
/// request, and never changes while the process runs.
#[must_use]
pub fn has_metadata() -> bool {
    static FOUND: LazyLock<bool> = LazyLock::new(|| {
        // Nitro instances name Amazon as the vendor, and Xen instances in the BIOS version.
        let names_amazon = |file: &str| {
            std::fs::read_to_string(format!("/sys/class/dmi/id/{file}"))
                .is_ok_and(|text| text.to_ascii_lowercase().contains("amazon"))
        };
        !is_disabled()
            && (configured_endpoint().is_some()
                || names_amazon("sys_vendor")
                || names_amazon("bios_version"))
    });
    *FOUND
}

const MAX_MAC_LEN: usize = "00:00:00:00:00:00".len();

/// Whether `text` resembles a MAC address, and so is safe to use in a URL path.
fn is_mac(text: &str) -> bool {
    (1..=MAX_MAC_LEN).contains(&text.len())
        && text.chars().all(|c| c.is_ascii_hexdigit() || c == ':')
}

fn builder() -> imds::client::Builder {
    let config = ProviderConfig::without_region().with_http_client(http_client(false));
    imds::Client::builder()
        .configure(&config)
        .max_attempts(1)
        .connect_timeout(REQUEST_TIMEOUT)
        .read_timeout(REQUEST_TIMEOUT)
}

/// Reads this machine's instance ID from IMDS, for `node = "auto"`. `None` if IMDS is disabled or does not provide the
/// ID before `within` has elapsed.
pub async fn instance_id(within: Duration) -> Option<String> {
    let metadata = Metadata::unless_disabled()?;
    tokio::time::timeout(within, metadata.instance_id()).await.ok()?.ok().flatten()
}

/// What instance metadata reports about this machine. Reading it requires no IAM permission.
#[derive(Clone, Debug, Default)]
pub struct LocalInstance {
    /// The instance ID.
    pub id: Option<String>,
    /// The region.
    pub region: Option<String>,
    /// The VPC of the primary interface.
    pub vpc: Option<String>,
    /// The primary private address.
    pub private_ip: Option<Ipv4Addr>,
    /// The public IP of that address.
    pub public_ip: Option<Ipv4Addr>,
}

/// Reads this machine's metadata. `None` if this is not an EC2 instance, or if the service does not respond.
pub async fn local_instance() -> Option<LocalInstance> {
    let metadata = has_metadata().then(Metadata::unless_disabled)??;
    let id = metadata.instance_id().await.ok()?;
    let read = async |path: &str| metadata.get(path).await.ok().flatten();

    let vpc = match metadata.primary_mac().await {
        Ok(Some(mac)) => read(&format!("network/interfaces/macs/{mac}/vpc-id")).await,
        Ok(None) | Err(_) => None,
    };
    Some(LocalInstance {
        id,
        region: read("placement/region").await,
        vpc,
        private_ip: read("local-ipv4").await.and_then(|ip| ip.parse().ok()),
        public_ip: read("public-ipv4").await.and_then(|ip| ip.parse().ok()),
    })
}

/// The public address of this machine's primary private address. `None` if it has none, or is not an EC2 instance.
///
/// # Errors
///
/// A message if instance metadata does not respond.
pub async fn public_ip() -> Result<Option<Ipv4Addr>, String> {
    let Some(metadata) = has_metadata().then(Metadata::unless_disabled).flatten() else {
        return Ok(None);
    };
    Ok(metadata.get("public-ipv4").await?.and_then(|ip| ip.parse().ok()))
}

/// This instance's primary interface, if the interface `configured` is not attached to it. `None` if that is unknown.
pub async fn interface_instead_of(configured: &str) -> Option<String> {
    has_metadata().then(Metadata::unless_disabled)??.interface_instead_of(configured).await
}
