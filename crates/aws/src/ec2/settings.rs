//! The settings of the EC2 provider, and their validation.

use std::time::Duration;

use hyper::Uri;

use super::cluster::Cluster;

/// How often idle connections to EC2 are used to keep them open. Well below the idle timeouts of the SDK's pool (90 s,
/// see `connections`) and of a load balancer in front of an endpoint (usually 60 s).
pub const KEEP_WARM_INTERVAL: Duration = Duration::from_secs(15);

/// The part of the configuration that the EC2 provider needs.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Whether to use AWS or the simulated cloud.
    pub provider: Provider,
    /// The AWS region. `None` uses the SDK's region chain, which ends with instance metadata.
    pub region: Option<String>,
    /// The EC2 API endpoint. `None` uses the SDK's endpoint resolution.
    pub endpoint_url: Option<String>,
    /// The timeout for one preflight call.
    pub call_timeout: Duration,
    /// How often idle connections are used to keep them open, normally [`KEEP_WARM_INTERVAL`].
    pub keep_warm_interval: Duration,
    /// The cluster's nodes and groups.
    pub cluster: Cluster,
}

/// The implementation of the EC2 API, which determines where the region, credentials and IDs come from.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Provider {
    /// EC2 or a compatible service, with the SDK's default credential chain.
    Aws,
    /// The simulated cloud, which uses only values from the configuration file.
    Simulated,
}

/// Invalid EC2 settings, detected without contacting the cloud.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum CloudStartError {
    /// The endpoint is not an HTTP or HTTPS URL with a host.
    #[error(
        "cloud.endpoint_url = \"{url}\" is not the URL of a server: \
         write it as http://HOST:PORT or https://HOST"
    )]
    EndpointUrl {
        /// The configured URL.
        url: String,
    },
    /// The simulated cloud is selected without an endpoint, and has no default.
    #[error(
        "cloud.provider = \"simulated\" needs cloud.endpoint_url: use the address passed to `vipward simulated-cloud \
         --listen`"
    )]
    NoEndpoint,
    /// The region is not valid as part of a host name.
    #[error("cloud.region = \"{region}\" is not a region: use a name such as eu-west-1")]
    Region {
        /// The configured region.
        region: String,
    },
}

/// Validates the settings without contacting the cloud.
///
/// # Errors
///
/// The first problem found.
pub fn check(settings: &Settings) -> Result<(), CloudStartError> {
    if let Some(url) = &settings.endpoint_url {
        let server = url.parse::<Uri>().ok().filter(|uri| {
            matches!(uri.scheme_str(), Some("http" | "https")) && uri.host().is_some()
        });
        server.ok_or_else(|| CloudStartError::EndpointUrl { url: url.clone() })?;
    } else if settings.provider == Provider::Simulated {
        return Err(CloudStartError::NoEndpoint);
    }
    if let Some(region) = &settings.region
        && (region.is_empty() || !region.chars().all(|c| c.is_ascii_alphanumeric() || c == '-'))
    {
        return Err(CloudStartError::Region { region: region.clone() });
    }
    Ok(())
}
