//! What EC2's side needs of the configuration, and which of it cannot work.

use std::time::Duration;

use hyper::Uri;

use super::cluster::Cluster;

/// How often the connections are used when nothing else uses them. Far below what the SDK's pool
/// (90 s, see `connections`) and a load balancer in front of an endpoint (usually 60 s) keep.
pub const KEEP_WARM: Duration = Duration::from_secs(15);

/// What the edge needs of the configuration.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Whose API.
    pub provider: Provider,
    /// The region; without it the SDK's own chain, which ends at instance metadata.
    pub region: Option<String>,
    /// Where the API is; without it the SDK's own rules.
    pub endpoint_url: Option<String>,
    /// How long one call of the preflight may take.
    pub call_timeout: Duration,
    /// How often idle connections are used ([`KEEP_WARM`]).
    pub keep_warm: Duration,
    /// Who and what is in the cluster.
    pub cluster: Cluster,
}

/// Whose API, and so where region, credentials and ids come from.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Provider {
    /// EC2, or something that speaks its API: the SDK's default credential chain.
    Aws,
    /// The simulated cloud: nothing outside the configuration file is asked.
    Simulated,
}

/// Settings that cannot work whatever the cloud does.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum CloudStartError {
    /// The endpoint is no URL of a server.
    #[error(
        "cloud.endpoint_url = \"{url}\" is not the URL of a server: \
         write it as http://HOST:PORT or https://HOST"
    )]
    EndpointUrl {
        /// What was given.
        url: String,
    },
    /// The simulated cloud has no default address.
    #[error(
        "cloud.provider = \"simulated\" needs cloud.endpoint_url: \
         the address that `vipward simulated-cloud --listen` was given"
    )]
    NoEndpoint,
    /// The region cannot be part of a host name.
    #[error("cloud.region = \"{region}\" is not a region: write it as eu-west-1")]
    Region {
        /// What was given.
        region: String,
    },
}

/// Finds settings that cannot work, whatever the cloud does.
///
/// # Errors
///
/// The first that is found.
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
