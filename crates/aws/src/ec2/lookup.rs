//! Looks up the primary network interfaces of instances, for `vipward init`.

use std::net::Ipv4Addr;
use std::time::Duration;

use aws_config::Region;
use aws_sdk_ec2::Client;
use aws_sdk_ec2::config::Builder;
use aws_sdk_ec2::error::ProvideErrorMetadata as _;
use aws_sdk_ec2::types::{Filter, NetworkInterface};

use super::interface::matching_interfaces;
use crate::sdk::{chain, config_loader};

/// The time limit for loading credentials and calling the API.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(20);

/// The primary network interface (ENI) of an instance.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct PrimaryInterface {
    /// The instance's ID.
    pub instance_id: String,
    /// The interface's ID.
    pub interface_id: String,
    /// The interface's primary private address.
    pub private_ip: Ipv4Addr,
    /// The ID of the account that owns the interface.
    pub account: String,
}

/// Returns the primary interfaces of those `instances` that exist, using the SDK's default credential chain.
///
/// # Errors
///
/// The reason why `DescribeNetworkInterfaces` failed.
pub async fn primary_interfaces(
    region: &str,
    endpoint_url: Option<&str>,
    instances: Vec<String>,
) -> Result<Vec<PrimaryInterface>, String> {
    let lookup = async {
        let sdk = config_loader().await.region(Region::new(region.to_owned())).load().await;
        let mut config = Builder::from(&sdk);
        if let Some(url) = endpoint_url {
            config = config.endpoint_url(url);
        }

        let filter = Filter::builder().name("attachment.instance-id").set_values(Some(instances));
        let client = Client::from_conf(config.build());
        matching_interfaces(&client, filter.build()).await
    };

    match tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await {
        Ok(Ok(interfaces)) => Ok(interfaces.iter().filter_map(primary).collect()),
        Ok(Err(error)) => Err(error.code().map_or_else(|| chain(&error), str::to_owned)),
        Err(_) => Err(format!("no response within {LOOKUP_TIMEOUT:?}")),
    }
}

fn primary(interface: &NetworkInterface) -> Option<PrimaryInterface> {
    let attachment = interface.attachment()?;
    if attachment.device_index() != Some(0) || attachment.network_card_index().unwrap_or(0) != 0 {
        return None;
    }
    Some(PrimaryInterface {
        instance_id: attachment.instance_id()?.to_owned(),
        interface_id: interface.network_interface_id()?.to_owned(),
        private_ip: interface.private_ip_address()?.parse().ok()?,
        account: interface.owner_id()?.to_owned(),
    })
}
