//! Elastic IP calls. An Elastic IP is associated with one interface at a time, and each association has a unique ID.

use std::time::Duration;

use aws_sdk_ec2::Client;
use aws_sdk_ec2::operation::describe_addresses::DescribeAddressesOutput;
use aws_sdk_ec2::types::Address;
use tokio::time::timeout;
use vipward_cloud::ProviderResponse;
use vipward_cloud::fence::Fence;
use vipward_core::{
    AddressId, Association, AssociationId, CallOutcome, GroupId, Holder, Observation,
};

use super::cluster::{AddressIds, Cluster, NO_ADDRESS};
use super::holder::node_of;
use super::identity::LocalIdentity;
use super::outcome::{NOT_PERMITTED, answer, failed, tried};
use super::preflight::messages::problem;

/// The code for an association that no longer exists.
const STALE_ASSOCIATION: &str = "InvalidAssociationID.NotFound";

/// An Elastic IP, and its target on this node.
#[derive(Clone, Copy, Debug)]
pub(super) struct ElasticIp<'a> {
    pub(super) allocation: &'a str,
    /// The private address of this node that it is bound to; the primary one if absent.
    pub(super) private: Option<&'a str>,
}

/// Associates an Elastic IP with `interface`. `AllowReassociation` is always sent, whether true or false, because its
/// default differs between EC2 and mocks.
pub(super) async fn associate(
    client: &Client,
    ip: ElasticIp<'_>,
    interface: &str,
    reassociate: bool,
    fence: Fence,
) -> ProviderResponse<AssociationId> {
    let call = client
        .associate_address()
        .allocation_id(ip.allocation)
        .network_interface_id(interface)
        .set_private_ip_address(ip.private.map(str::to_owned))
        .allow_reassociation(reassociate);

    answer(call.customize().interceptor(crate::sdk::Fenced(fence)).send().await, |output| {
        let id = output.association_id().filter(|id| !id.is_empty());
        id.map(|id| AssociationId(id.into()))
            .ok_or_else(|| "the AssociateAddress response has no associationId".to_owned())
    })
}

/// Removes one association.
pub(super) async fn disassociate(
    client: &Client,
    allocation: &str,
    association: &AssociationId,
    fence: Fence,
    within: Duration,
) -> ProviderResponse<()> {
    let call = client.disassociate_address().association_id(&*association.0);
    let ProviderResponse { result, request_id } =
        answer(call.customize().interceptor(crate::sdk::Fenced(fence)).send().await, |_| Ok(()));
    let result = match result {
        Ok(()) => Ok(()),
        Err(outcome) => Err(verify_denial(client, allocation, association, outcome, within).await),
    };
    ProviderResponse { result, request_id }
}

/// Returns the `outcome` of `DisassociateAddress`, unless it is a denial and a new read shows that `association` is
/// gone. A stale ID names no resource, so a policy that is limited to certain resources may deny the call.
async fn verify_denial(
    client: &Client,
    allocation: &str,
    association: &AssociationId,
    outcome: CallOutcome,
    within: Duration,
) -> CallOutcome {
    if !matches!(&outcome, CallOutcome::Denied { code } if &**code == NOT_PERMITTED) {
        return outcome;
    }

    // Half of the timeout, so that a slow read does not turn the denial into a timeout.
    let read = timeout(within / 2, client.describe_addresses().allocation_ids(allocation).send());
    let Ok(Ok(output)) = read.await else { return outcome };

    let gone = output.addresses().iter().any(|shown| {
        shown.allocation_id() == Some(allocation) && shown.association_id() != Some(&*association.0)
    });
    if gone { CallOutcome::Refused { code: STALE_ASSOCIATION.into() } } else { outcome }
}

/// Reads who holds `addresses`: one observation for each, or an error.
pub(super) async fn describe(
    client: &Client,
    cluster: &Cluster,
    own: &LocalIdentity,
    group: GroupId,
    addresses: &[AddressId],
) -> ProviderResponse<Vec<Observation>> {
    let mut call = client.describe_addresses();
    for address in addresses {
        let ids = cluster.address(group, *address);
        let Some(allocation) = ids.and_then(AddressIds::allocation) else {
            return failed(NO_ADDRESS).into();
        };
        call = call.allocation_ids(allocation);
    }
    answer(call.send().await, |output| observations(cluster, own, group, addresses, output))
}

/// Extracts an observation for each of `addresses` from the response.
pub(super) fn observations(
    cluster: &Cluster,
    own: &LocalIdentity,
    group: GroupId,
    addresses: &[AddressId],
    output: &DescribeAddressesOutput,
) -> Result<Vec<Observation>, String> {
    let shown = output.addresses();
    let observe = |address: &AddressId| {
        let ids = cluster.address(group, *address);
        let allocation = ids.and_then(AddressIds::allocation).unwrap_or_default();
        let shown = shown.iter().find(|shown| shown.allocation_id() == Some(allocation));
        let shown = shown.ok_or_else(|| {
            format!("the DescribeAddresses response does not include {allocation}")
        })?;
        observation(cluster, own, *address, shown)
    };
    addresses.iter().map(observe).collect()
}

/// Converts one entry of the response to an observation.
fn observation(
    cluster: &Cluster,
    own: &LocalIdentity,
    address: AddressId,
    shown: &Address,
) -> Result<Observation, String> {
    let present = |field: Option<&str>| field.filter(|text| !text.is_empty()).map(str::to_owned);
    let interface = present(shown.network_interface_id());
    let instance = present(shown.instance_id());
    let holder = interface.as_deref().or(instance.as_deref()).map(|outside| {
        let private = shown.private_ip_address();
        node_of(cluster, own, interface.as_deref(), instance.as_deref(), private)
            .unwrap_or_else(|| Holder::Outside(outside.into()))
    });

    let association = match (present(shown.association_id()), holder) {
        (None, None) => None,
        (Some(id), Some(holder)) => Some(Association { id: AssociationId(id.into()), holder }),
        (Some(_), None) => {
            return Err(format!(
                "the DescribeAddresses response does not identify the holder of {}",
                shown.allocation_id().unwrap_or_default()
            ));
        }
        (None, Some(_)) => {
            return Err(format!(
                "the DescribeAddresses response has no associationId for {}",
                shown.allocation_id().unwrap_or_default()
            ));
        }
    };

    let ip = shown.public_ip().and_then(|ip| ip.parse().ok());
    Ok(Observation::new(address, ip, association))
}

/// Dry-runs the two calls of a claim, and returns the problems.
pub(super) async fn try_calls(
    client: &Client,
    ip: ElasticIp<'_>,
    interface: &str,
    association: Option<&AssociationId>,
    within: Duration,
) -> Vec<String> {
    let associate = client
        .associate_address()
        .dry_run(true)
        .allocation_id(ip.allocation)
        .network_interface_id(interface)
        .set_private_ip_address(ip.private.map(str::to_owned))
        .allow_reassociation(true);
    let associate = async { tried(associate.send().await) };
    let associate = timeout(within, associate).await.unwrap_or(CallOutcome::Timeout);
    let mut problems: Vec<_> =
        problem("AssociateAddress", ip.allocation, &associate, within).into_iter().collect();

    // A fenced claim requires `DisassociateAddress`, and so does every retry after an unknown outcome.
    if let Some(association) = association {
        let end = client.disassociate_address().dry_run(true).association_id(&*association.0);
        let end = async { tried(end.send().await) };
        let end = timeout(within, end).await.unwrap_or(CallOutcome::Timeout);
        let end = verify_denial(client, ip.allocation, association, end, within).await;
        let moved_meanwhile = matches!(&end,
            CallOutcome::Refused { code } if &**code == STALE_ASSOCIATION);
        if !moved_meanwhile {
            problems.extend(problem("DisassociateAddress", ip.allocation, &end, within));
        }
    }

    problems
}
