//! EC2: elastic IPs, secondary private addresses and routes, moved through the AWS SDK.
//!
//! ```text
//!   Ec2 (a Mover) ──> elastic | secondary | route ──> aws-sdk-ec2 ──> EC2, or the simulated cloud
//!    │                                                    └─ the fence, when the request would leave
//!    ├─ preflight (turns, reach, sentence), discover, hints
//!    └─ upkeep: client, identity, credentials, connections, interface ──> access
//! ```
//!
//! What lies on the way of a takeover is prepared ahead: the ids of this machine
//! (`identity`), credentials (`credentials`), and connections with their TLS handshake done
//! (`connections`). All that is known so far is in `access`.

mod access;
mod caller;
mod client;
mod cluster;
mod connections;
mod credentials;
mod discover;
mod elastic;
mod hints;
mod holder;
mod identity;
mod interface;
mod metadata;
mod notices;
mod observe;
mod outcome;
mod preflight;
mod reach;
mod route;
mod secondary;
mod sentence;
mod settings;
mod subnet;
#[cfg(test)]
mod tests;
mod trouble;
mod turns;

use std::sync::Arc;
use std::time::Duration;

use access::{Access, NO_CLIENT};
use aws_config::SdkConfig;
use aws_sdk_ec2::Client;
use cluster::NO_ADDRESS;
pub use cluster::{AddressIds, Cluster, Destination, GroupAddresses, NodeIds, RouteIds};
use connections::InUse;
use elastic::ElasticIp;
pub use identity::Mac;
use metadata::Metadata;
pub use metadata::instance_id;
use outcome::failed;
pub use settings::{CloudStartError, KEEP_WARM, Provider, Settings, check};
use tokio::sync::{mpsc, watch};
use tokio_util::task::AbortOnDropHandle;
use vipward_cloud::fence::Fence;
use vipward_cloud::{Answer, Mover};
use vipward_core::{
    AddressId, AddressKind, AssociationId, CallOutcome, Condition, GroupId, Input, Observation,
};

/// The way to EC2. Cheap to clone; its background tasks end with the last clone.
#[derive(Clone)]
pub struct Ec2 {
    access: Arc<Access>,
    _upkeep: Arc<AbortOnDropHandle<()>>,
}

impl Ec2 {
    /// Starts the way to EC2. Never waits for its API, for instance metadata or for credentials:
    /// they are resolved in the background, with retries, and kept once known. Until then calls
    /// end with an error, and the preflight says what is missing.
    ///
    /// # Errors
    ///
    /// [`CloudStartError`] where the settings cannot work whatever the cloud does.
    pub async fn connect(settings: Settings) -> Result<Self, CloudStartError> {
        settings::check(&settings)?;
        let metadata = match settings.provider {
            Provider::Aws => Metadata::unless_disabled(),
            Provider::Simulated => None,
        };
        Ok(Self::start(settings, metadata))
    }

    fn start(settings: Settings, metadata: Option<Metadata>) -> Self {
        let access = Arc::new(Access::new(settings, metadata));
        let upkeep = tokio::spawn(upkeep(Arc::clone(&access)));
        Self { access, _upkeep: Arc::new(AbortOnDropHandle::new(upkeep)) }
    }

    /// Whether no address of a real cloud moves.
    #[must_use]
    pub fn is_simulated(&self) -> bool {
        self.access.settings.provider == Provider::Simulated
    }

    /// Takes over what a reload of the configuration changed.
    pub fn reload(&self, cluster: Cluster) {
        self.access.reload(cluster);
    }

    /// What stands in the way of a takeover, each address tried: for a node that is asked once.
    /// With many of them it takes some time.
    pub async fn whole_preflight(&self) -> Vec<String> {
        preflight::whole_preflight(&self.access).await
    }

    /// A line for each thing found; `key = "value"` in them can be copied into the file. What
    /// cannot be read is left out: the preflight says why.
    pub async fn discover(&self) -> Vec<String> {
        discover::discover(&self.access).await
    }

    /// Watches this machine's addresses in its instance metadata, and hints to read who holds the
    /// addresses of a group where they change. Ends when nobody listens, or when there is no
    /// metadata to ask.
    pub async fn watch_metadata(self, inputs: mpsc::Sender<Input>) {
        hints::watch(&self.access, inputs).await;
    }

    /// Tells what EC2 announces for this instance. Ends when nobody listens, or when there is no metadata
    /// to ask.
    pub async fn watch_notices(self, inputs: mpsc::Sender<Input>) {
        if let Some(metadata) = &self.access.metadata {
            notices::watch(metadata, inputs).await;
        }
    }

    /// How long the credentials are still good: `None` without any, or when they never expire.
    #[must_use]
    pub fn credentials_expiry(&self) -> Option<Duration> {
        self.access.credentials.left()
    }

    /// What other services of AWS are reached with: region, endpoint rules, and the credentials
    /// that are kept fresh here. `None` until the region is known.
    #[must_use]
    pub fn sdk(&self) -> watch::Receiver<Option<SdkConfig>> {
        self.access.sdk.subscribe()
    }

    /// The MAC address of this node's network interface: `None` until it is known.
    #[must_use]
    pub fn own_mac(&self) -> watch::Receiver<Option<Mac>> {
        self.access.mac.subscribe()
    }
}

impl Mover for Ec2 {
    async fn settled(&self, at_most: Duration) -> bool {
        let access = &self.access;
        let settle = async {
            let (mut connections, mut own) =
                (access.connections.subscribe(), access.own.subscribe());
            let known = connections.wait_for(Option::is_some).await.is_ok_and(|c| c.is_some())
                && own.wait_for(|own| own.interface_id.is_some()).await.is_ok();
            known && access.credentials.loaded(at_most).await
        };
        tokio::time::timeout(at_most, settle).await.unwrap_or(false)
    }

    fn group_name(&self, group: GroupId) -> String {
        let cluster = self.access.cluster();
        cluster.groups.get(group.index()).map_or_else(String::new, |group| group.name.clone())
    }

    fn address_name(&self, group: GroupId, address: AddressId) -> Option<String> {
        self.access.cluster().name(group, address)
    }

    async fn observe(
        &self,
        group: GroupId,
        kind: AddressKind,
        addresses: &[AddressId],
    ) -> Answer<Vec<Observation>> {
        let Some(used) = InUse::now(&self.access) else { return failed(NO_CLIENT).into() };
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
    ) -> Answer<AssociationId> {
        let Some(used) = InUse::now(&self.access) else { return failed(NO_CLIENT).into() };
        let cluster = self.access.cluster();
        let ids = cluster.address(group, address);
        let answer = self.move_here(used.client(), ids, only, fence.clone()).await;
        let way_out = matches!(ids, Some(AddressIds::ElasticIp { .. })) && !fence.refused();
        self.learn(used, &answer, way_out);
        answer
    }

    async fn release(
        &self,
        group: GroupId,
        address: AddressId,
        held: &AssociationId,
        fence: Fence,
    ) -> Answer<()> {
        let Some(used) = InUse::now(&self.access) else { return failed(NO_CLIENT).into() };
        let cluster = self.access.cluster();
        let answer = self.end(used.client(), cluster.address(group, address), held, fence).await;
        self.learn(used, &answer, false);
        answer
    }

    async fn preflight(&self) -> Vec<String> {
        preflight::preflight(&self.access).await
    }
}

impl Ec2 {
    async fn read(
        &self,
        client: &Client,
        group: GroupId,
        kind: AddressKind,
        addresses: &[AddressId],
    ) -> Answer<Vec<Observation>> {
        let (cluster, own) = (self.access.cluster(), self.access.own());
        let Some(interface) = &own.interface_id else { return failed(own.missing()).into() };
        let own = match kind {
            AddressKind::ElasticIp | AddressKind::Route { .. } => own,
            AddressKind::Command { .. } | AddressKind::Announced => {
                return failed(NO_ADDRESS).into();
            }
            AddressKind::SecondaryIp => {
                match interface::with_subnet(&self.access, client, interface).await {
                    Ok(own) => own,
                    Err(outcome) => return outcome.into(),
                }
            }
        };
        observe::observe(client, &cluster, &own, group, (kind, addresses)).await
    }

    async fn move_here(
        &self,
        client: &Client,
        ids: Option<&AddressIds>,
        only: Condition,
        fence: Fence,
    ) -> Answer<AssociationId> {
        let own = self.access.own();
        let Some(interface) = &own.interface_id else { return failed(own.missing()).into() };
        if !fence.begins() {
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
            Some(AddressIds::Route(_)) => failed("ReplaceRoute has no condition").into(),
            Some(AddressIds::Elsewhere(_)) | None => failed(NO_ADDRESS).into(),
        }
    }

    async fn end(
        &self,
        client: &Client,
        ids: Option<&AddressIds>,
        held: &AssociationId,
        fence: Fence,
    ) -> Answer<()> {
        let own = self.access.own();
        if own.interface_id.is_none() {
            return failed(own.missing()).into();
        }
        if !fence.begins() {
            return CallOutcome::NotStarted.into();
        }
        match ids {
            Some(AddressIds::ElasticIp { .. }) => elastic::disassociate(client, held, fence).await,
            Some(AddressIds::SecondaryIp { ip }) => {
                secondary::unassign(client, *ip, &held.0, Some(fence)).await
            }
            Some(AddressIds::Route(_)) => failed("a route is only ever replaced").into(),
            Some(AddressIds::Elsewhere(_)) | None => failed(NO_ADDRESS).into(),
        }
    }

    /// What an answer says of credentials and connections. `way_out`: whether the call may have
    /// changed the address that requests leave by.
    fn learn<T>(&self, used: InUse, answer: &Answer<T>, way_out: bool) {
        let dead = match &answer.result {
            Ok(_) => way_out,
            Err(outcome) => {
                self.access.refresh_credentials_after(outcome);
                *outcome == CallOutcome::Timeout || way_out && outcome.is_unknown()
            }
        };
        if !dead {
            used.keep();
        }
    }
}

/// Everything that is done ahead of a takeover, for as long as the daemon runs.
async fn upkeep(access: Arc<Access>) {
    let ready = async {
        let source = client::start(&access).await;
        tokio::join!(
            access.credentials.keep(source),
            connections::keep_warm(&access),
            interface::learn_own(&access),
        );
    };
    tokio::join!(identity::resolve(&access.own, access.metadata.as_ref()), ready);
}
