//! The clouds that hold the addresses of one configuration: each call goes to the one whose address it is.

use std::time::Duration;

use futures_util::future::OptionFuture;
use tokio::sync::watch;
use vipward_aws::ec2::{self, CloudStartError, Ec2, Mac};
use vipward_cloud::command::{self, CommandProvider};
use vipward_cloud::fence::Fence;
use vipward_cloud::{AddressProvider, CallExecutor, ProviderResponse};
use vipward_core::{
    AddressId, AddressKind, AssociationId, CallOutcome, Condition, GroupId, Observation,
};

/// Executes cloud calls with the providers of the configuration.
pub(crate) type Cloud = CallExecutor<Way>;

/// What each cloud needs to know.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    /// EC2; `None` where nothing needs it: then neither its region nor credentials are looked for.
    pub(crate) ec2: Option<ec2::Settings>,
    /// What programs move.
    pub(crate) programs: command::Settings,
}

/// The ways to all of them. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Way {
    ec2: Option<Ec2>,
    programs: CommandProvider,
}

impl Way {
    /// Starts the ways that are needed, and waits for none.
    ///
    /// # Errors
    ///
    /// [`CloudStartError`] where the settings cannot work whatever the cloud does.
    pub(crate) async fn connect(settings: Settings) -> Result<Self, CloudStartError> {
        let ec2 = match settings.ec2 {
            Some(settings) => Some(Ec2::connect(settings).await?),
            None => None,
        };
        Ok(Self { ec2, programs: CommandProvider::new(settings.programs) })
    }

    /// EC2, if anything needs it; what only that cloud has is asked there.
    #[must_use]
    pub(crate) fn ec2(&self) -> Option<&Ec2> {
        self.ec2.as_ref()
    }

    /// Takes over what a reload of the configuration changed.
    pub(crate) fn reload(&self, settings: Settings) {
        if let (Some(ec2), Some(settings)) = (&self.ec2, settings.ec2) {
            ec2.reload(settings.cluster);
        }
        self.programs.reload(settings.programs);
    }

    /// The MAC address of this node's network interface in EC2: `None` until it is known.
    #[must_use]
    pub(crate) fn own_mac(&self) -> watch::Receiver<Option<Mac>> {
        // Without a sender it stays so.
        self.ec2.as_ref().map_or_else(|| watch::channel(None).1, Ec2::own_mac)
    }

    /// What stands in the way of a takeover, each address tried: for a node that is asked once.
    pub(crate) async fn whole_preflight(&self) -> Vec<String> {
        together(self.ec2.as_ref().map(Ec2::full_preflight), self.programs.preflight()).await
    }

    /// A line for each thing found.
    pub(crate) async fn discover(&self) -> Vec<String> {
        together(self.ec2.as_ref().map(Ec2::discover), self.programs.discover()).await
    }
}

/// What EC2 says, if there is a way to it, and what the programs say.
async fn together(
    ec2: Option<impl Future<Output = Vec<String>>>,
    programs: impl Future<Output = Vec<String>>,
) -> Vec<String> {
    let (said, more) = tokio::join!(OptionFuture::from(ec2), programs);
    let mut all = said.unwrap_or_default();
    all.extend(more);
    all
}

fn nobody<T>() -> ProviderResponse<T> {
    CallOutcome::Error { what: "no cloud of the configuration has such an address".into() }.into()
}

impl AddressProvider for Way {
    async fn wait_ready(&self, at_most: Duration) -> bool {
        match &self.ec2 {
            Some(ec2) => ec2.wait_ready(at_most).await,
            None => self.programs.wait_ready(at_most).await,
        }
    }

    fn group_name(&self, group: GroupId) -> String {
        self.programs.group_name(group)
    }

    fn address_name(&self, group: GroupId, address: AddressId) -> Option<String> {
        let of_ec2 = || self.ec2.as_ref()?.address_name(group, address);
        self.programs.address_name(group, address).or_else(of_ec2)
    }

    async fn observe(
        &self,
        group: GroupId,
        kind: AddressKind,
        addresses: &[AddressId],
    ) -> ProviderResponse<Vec<Observation>> {
        match (kind, &self.ec2) {
            (AddressKind::Command { .. }, _) => self.programs.observe(group, kind, addresses).await,
            (_, Some(ec2)) => ec2.observe(group, kind, addresses).await,
            (_, None) => nobody(),
        }
    }

    async fn claim(
        &self,
        group: GroupId,
        address: AddressId,
        only: Condition,
        fence: Fence,
    ) -> ProviderResponse<AssociationId> {
        match &self.ec2 {
            _ if self.programs.manages(group, address) => {
                self.programs.claim(group, address, only, fence).await
            }
            Some(ec2) => ec2.claim(group, address, only, fence).await,
            None => nobody(),
        }
    }

    async fn release(
        &self,
        group: GroupId,
        address: AddressId,
        held: &AssociationId,
        fence: Fence,
    ) -> ProviderResponse<()> {
        match &self.ec2 {
            _ if self.programs.manages(group, address) => {
                self.programs.release(group, address, held, fence).await
            }
            Some(ec2) => ec2.release(group, address, held, fence).await,
            None => nobody(),
        }
    }

    async fn preflight(&self) -> Vec<String> {
        together(self.ec2.as_ref().map(Ec2::preflight), self.programs.preflight()).await
    }
}
