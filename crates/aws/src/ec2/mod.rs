//! The EC2 address provider: moves Elastic IPs, secondary IPv4 and IPv6 addresses and routes through the AWS SDK.
//!
//! ```text
//!   Ec2 (an AddressProvider) ──> elastic | secondary | route ──> aws-sdk-ec2 ──> EC2, or the simulated cloud
//!    │                                                               └─ Fence: checked just before sending
//!    ├─ preflight (batch, api_route, ipv6, messages), discover, hints, notices
//!    └─ background tasks: client, identity, credentials, connections, interface ──> context
//! ```
//!
//! Background tasks prepare everything that a failover needs: this machine's IDs (`identity`), credentials
//! (`sdk::credentials`), and connections that have completed their TLS handshake (`connections`). They store their
//! results in `context`.

mod caller_identity;
mod client;
mod cluster;
mod connections;
mod context;
mod discover;
mod elastic;
mod hints;
mod holder;
mod identity;
mod interface;
mod ipv6;
mod lookup;
mod metadata;
mod notices;
mod observe;
mod outcome;
mod preflight;
mod route;
mod secondary;
mod settings;
mod subnet;
#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use aws_config::SdkConfig;
use aws_sdk_ec2::Client;
use cluster::NO_ADDRESS;
pub use cluster::{AddressIds, Cluster, Destination, GroupAddresses, NodeIds, RouteIds};
use connections::PoolGuard;
use context::{Context, NO_CLIENT};
use elastic::ElasticIp;
pub use identity::Mac;
pub use lookup::{PrimaryInterface, primary_interfaces};
use metadata::Metadata;
pub use metadata::{
    LocalInstance, has_metadata, instance_id, interface_instead_of, local_instance, public_ip,
};
use outcome::failed;
pub use settings::{CloudStartError, KEEP_WARM_INTERVAL, Provider, Settings, check};
use tokio::sync::{mpsc, watch};
use tokio_util::task::AbortOnDropHandle;
use vipward_cloud::fence::Fence;
use vipward_cloud::{AddressProvider, ProviderResponse};
use vipward_core::{
    AddressId, AddressKind, AssociationId, CallOutcome, Condition, GroupId, Input, Observation,
};

use crate::sdk::CredentialCache;

/// The [`AddressProvider`] for EC2. Cheap to clone; its background tasks stop when the last clone is dropped.
#[derive(Clone)]
pub struct Ec2 {
    context: Arc<Context>,
    _upkeep: Arc<AbortOnDropHandle<()>>,
}

impl Ec2 {
    /// Creates the provider without waiting for the API, instance metadata or credentials. Those are resolved in the
    /// background, with retries, and cached. Until then, calls fail and the preflight reports what is missing.
    ///
    /// # Errors
    ///
    /// [`CloudStartError`] if the settings are invalid.
    pub async fn connect(settings: Settings) -> Result<Self, CloudStartError> {
        settings::check(&settings)?;
        let metadata = match settings.provider {
            Provider::Aws => Metadata::unless_disabled(),
            Provider::Simulated => None,
        };
        Ok(Self::start(settings, metadata))
    }

    fn start(settings: Settings, metadata: Option<Metadata>) -> Self {
        let context = Arc::new(Context::new(settings, metadata));
        let upkeep = tokio::spawn(upkeep(Arc::clone(&context)));
        Self { context, _upkeep: Arc::new(AbortOnDropHandle::new(upkeep)) }
    }

    /// Whether the provider uses the simulated cloud, so that no real address moves.
    #[must_use]
    pub fn is_simulated(&self) -> bool {
        self.context.settings.provider == Provider::Simulated
    }

    /// Whether `settings` name the API that this provider uses, which a reload cannot change.
    #[must_use]
    pub fn uses_api_of(&self, settings: &Settings) -> bool {
        let own = &self.context.settings;
        (own.provider, &own.region, &own.endpoint_url)
            == (settings.provider, &settings.region, &settings.endpoint_url)
    }

    /// Applies the nodes and groups of a reloaded configuration, and rereads the credentials in the background.
    pub fn reload(&self, cluster: Cluster) {
        self.context.credentials.refresh();
        self.context.reload(cluster);
    }

    /// Runs the preflight for every address instead of one batch, for one-off checks, and returns the problems. This is
    /// slow with many addresses.
    pub async fn full_preflight(&self) -> Vec<String> {
        preflight::full_preflight(&self.context).await
    }

    /// The findings of the last preflight that do not prevent a failover.
    #[must_use]
    pub fn preflight_notes(&self) -> vipward_cloud::PreflightNotes {
        self.context.preflight_notes.borrow().clone()
    }

    /// Describes this machine's IDs and the holders of the addresses, one finding per line. Any `key = "value"` in them
    /// can be copied into the configuration. Unreadable items are omitted; the preflight reports why.
    pub async fn discover(&self) -> Vec<String> {
        discover::discover(&self.context).await
    }

    /// Polls this machine's addresses in instance metadata (IMDS). When they change, prompts the core to re-read the
    /// ownership of the affected groups. Returns when `inputs` is closed, or immediately if IMDS is disabled.
    pub async fn watch_metadata(self, inputs: mpsc::Sender<Input>) {
        hints::watch(&self.context, inputs).await;
    }

    /// Sends this instance's spot interruption notices, rebalance recommendations and scheduled events to the core.
    /// Returns when `inputs` is closed, or immediately if IMDS is disabled.
    pub async fn watch_notices(self, inputs: mpsc::Sender<Input>) {
        if let Some(metadata) = &self.context.metadata {
            notices::watch(metadata, inputs).await;
        }
    }

    /// The time until the credentials expire. `None` if there are none, or if they never expire.
    #[must_use]
    pub fn credentials_expiry(&self) -> Option<Duration> {
        self.context.credentials.left()
    }

    /// The SDK configuration for other AWS services: the region, the endpoint rules, and the credentials that this
    /// provider refreshes. `None` until the region is known.
    pub(crate) fn sdk_config(&self) -> watch::Receiver<Option<SdkConfig>> {
        self.context.sdk.subscribe()
    }

    /// The credentials that [`Self::sdk_config`] signs with.
    pub(crate) fn credentials(&self) -> CredentialCache {
        self.context.credentials.clone()
    }

    /// Waits until the ID of this node's network interface (ENI) is known, which may be never.
    pub async fn own_interface(&self) -> Option<Arc<str>> {
        let mut own = self.context.own.subscribe();
        own.wait_for(|own| own.interface_id.is_some()).await.ok()?.interface_id.clone()
    }

    /// The MAC address of this node's network interface (ENI). `None` until it is known.
    #[must_use]
    pub fn own_mac(&self) -> watch::Receiver<Option<Mac>> {
        self.context.mac.subscribe()
    }
}

impl AddressProvider for Ec2 {
    async fn wait_ready(&self, at_most: Duration) -> bool {
        let context = &self.context;
        let settle = async {
            let (mut connections, mut own) =
                (context.connections.subscribe(), context.own.subscribe());
            let known = connections.wait_for(Option::is_some).await.is_ok_and(|c| c.is_some())
                && own.wait_for(|own| own.interface_id.is_some()).await.is_ok();
            known && context.credentials.loaded(at_most).await
        };
        tokio::time::timeout(at_most, settle).await.unwrap_or(false)
    }

    fn group_name(&self, group: GroupId) -> String {
        let cluster = self.context.cluster();
        cluster.groups.get(group.index()).map_or_else(String::new, |group| group.name.clone())
    }

    fn address_name(&self, group: GroupId, address: AddressId) -> Option<String> {
        self.context.cluster().name(group, address)
    }

    async fn observe(
        &self,
        group: GroupId,
        kind: AddressKind,
        addresses: &[AddressId],
    ) -> ProviderResponse<Vec<Observation>> {
        let Some(used) = PoolGuard::now(&self.context) else { return failed(NO_CLIENT).into() };
        let answer = self.read(used.client(), group, kind, addresses).await;
        self.learn(used, &answer, false);
        answer
    }

    async fn claim(
        &self,
        group: GroupId,
        address: AddressId,
        only: Condition,
        fence: Fence,
    ) -> ProviderResponse<AssociationId> {
        let Some(used) = PoolGuard::now(&self.context) else {
            // Nothing was sent. An unknown outcome would make the next claim release the address first.
            return CallOutcome::Refused { code: NO_CLIENT.into() }.into();
        };

        let cluster = self.context.cluster();
        let ids = cluster.address(group, address);
        let answer = self.move_here(used.client(), ids, only, fence.clone()).await;
        let way_out = matches!(ids, Some(AddressIds::ElasticIp { .. })) && !fence.was_refused();
        self.learn(used, &answer, way_out);
        answer
    }

    async fn displacement(&self, group: GroupId, address: AddressId) -> Option<String> {
        let cluster = self.context.cluster();
        preflight::displacement(&self.context, cluster.address(group, address)?.allocation()?).await
    }

    async fn release(
        &self,
        group: GroupId,
        address: AddressId,
        held: &AssociationId,
        fence: Fence,
    ) -> ProviderResponse<()> {
        let Some(used) = PoolGuard::now(&self.context) else { return failed(NO_CLIENT).into() };
        let cluster = self.context.cluster();
        let answer = self.end(used.client(), cluster.address(group, address), held, fence).await;
        self.learn(used, &answer, false);
        answer
    }

    async fn preflight(&self) -> Vec<String> {
        preflight::preflight(&self.context).await
    }
}

impl Ec2 {
    async fn read(
        &self,
        client: &Client,
        group: GroupId,
        kind: AddressKind,
        addresses: &[AddressId],
    ) -> ProviderResponse<Vec<Observation>> {
        let (cluster, own) = (self.context.cluster(), self.context.own());
        let Some(interface) = &own.interface_id else { return failed(own.missing()).into() };
        let own = match kind {
            AddressKind::ElasticIp | AddressKind::Route { .. } => own,
            AddressKind::Command { .. } | AddressKind::Declared { .. } | AddressKind::Announced => {
                return failed(NO_ADDRESS).into();
            }
            AddressKind::SecondaryIp | AddressKind::SecondaryIpv6 => {
                match interface::with_subnet(&self.context, client, interface).await {
                    Ok(own) => own,
                    Err(outcome) => return outcome.into(),
                }
            }
        };

        observe::observe(client, &cluster, &own, &self.context.ipv6, group, (kind, addresses)).await
    }

    async fn move_here(
        &self,
        client: &Client,
        ids: Option<&AddressIds>,
        only: Condition,
        fence: Fence,
    ) -> ProviderResponse<AssociationId> {
        let own = self.context.own();
        let Some(interface) = &own.interface_id else { return failed(own.missing()).into() };
        if !fence.try_begin() {
            return CallOutcome::NotStarted.into();
        }

        let over = only == Condition::Always;
        match ids {
            Some(AddressIds::ElasticIp { allocation_id, private_ip }) => {
                let ip = ElasticIp { allocation: allocation_id, private: private_ip.as_deref() };
                elastic::associate(client, ip, interface, over, fence).await
            }
            Some(AddressIds::SecondaryIp { ip }) => {
                secondary::assign(client, *ip, interface, over, Some(fence)).await
            }
            Some(AddressIds::Route(route)) if over => {
                route::replace(client, route, interface, fence).await
            }
            Some(AddressIds::Route(_)) => {
                failed("ReplaceRoute does not support conditional requests").into()
            }
            Some(AddressIds::Unmanaged(_)) | None => failed(NO_ADDRESS).into(),
        }
    }

    async fn end(
        &self,
        client: &Client,
        ids: Option<&AddressIds>,
        held: &AssociationId,
        fence: Fence,
    ) -> ProviderResponse<()> {
        let own = self.context.own();
        if own.interface_id.is_none() {
            return failed(own.missing()).into();
        }
        if !fence.try_begin() {
            return CallOutcome::NotStarted.into();
        }

        match ids {
            Some(AddressIds::ElasticIp { allocation_id, .. }) => {
                let within = self.context.settings.call_timeout;
                elastic::disassociate(client, allocation_id, held, fence, within).await
            }
            Some(AddressIds::SecondaryIp { ip: IpAddr::V6(ip) }) => {
                let cluster = self.context.cluster();
                ipv6::release(client, &cluster, &self.context.ipv6, *ip, held, fence).await
            }
            Some(AddressIds::SecondaryIp { ip }) => {
                secondary::unassign(client, *ip, &held.0, Some(fence)).await
            }
            Some(AddressIds::Route(_)) => {
                failed("a route can be replaced, but not released").into()
            }
            Some(AddressIds::Unmanaged(_)) | None => failed(NO_ADDRESS).into(),
        }
    }

    /// Refreshes the credentials or discards the connections if the response calls for it. `way_out` is whether the
    /// call may have changed the public address from which requests are sent.
    fn learn<T>(&self, used: PoolGuard, answer: &ProviderResponse<T>, way_out: bool) {
        let dead = match &answer.result {
            Ok(_) => way_out,
            Err(outcome) => {
                self.context.refresh_credentials_after(outcome);
                *outcome == CallOutcome::Timeout || way_out && outcome.is_unknown()
            }
        };
        if !dead {
            used.keep();
        }
    }
}

/// Prepares everything that a failover needs, for as long as the daemon runs.
async fn upkeep(context: Arc<Context>) {
    let ready = async {
        let source = client::start(&context).await;
        tokio::join!(
            context.credentials.keep(source),
            connections::keep_warm(&context),
            interface::learn_own(&context),
        );
    };
    tokio::join!(identity::resolve(&context.own, context.metadata.as_ref()), ready);
}
