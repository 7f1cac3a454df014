//! Routes each cloud call to the provider that manages the address: EC2 or an external program.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::OptionFuture;
use tokio::sync::SetOnce;
use vipward_admin::api::{CheckFinding, FindingSeverity};
use vipward_aws::ec2::{self, CloudStartError, Ec2};
use vipward_cloud::command::{self, CommandProvider};
use vipward_cloud::fence::Fence;
use vipward_cloud::{AddressProvider, CallExecutor, PreflightNotes, ProviderResponse};
use vipward_core::{
    AddressId, AddressKind, AssociationId, CallOutcome, Condition, GroupId, Observation,
};

/// Executes cloud calls with the providers of the configuration.
pub(crate) type Cloud = CallExecutor<ProviderSet>;

/// The settings of all providers.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    /// The EC2 settings. `None` if nothing uses EC2, in which case no region or credentials are looked up.
    pub(crate) ec2: Option<ec2::Settings>,
    /// The settings for addresses that external programs move.
    pub(crate) programs: command::Settings,
}

/// The address providers of one configuration. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ProviderSet {
    /// Started at startup, or by the reload that adds the first EC2 address.
    ec2: Arc<SetOnce<Ec2>>,
    programs: CommandProvider,
}

impl ProviderSet {
    /// Starts the providers that are needed, without waiting for them to become ready.
    ///
    /// # Errors
    ///
    /// [`CloudStartError`] if the settings cannot work, regardless of the state of the cloud.
    pub(crate) async fn connect(settings: Settings) -> Result<Self, CloudStartError> {
        let programs = CommandProvider::new(settings.programs.clone());
        let providers = Self { ec2: Arc::new(SetOnce::new()), programs };
        providers.start_ec2(settings).await?;
        Ok(providers)
    }

    /// Starts the EC2 provider if it is needed and not yet running. Returns whether it did.
    ///
    /// # Errors
    ///
    /// As for [`Self::connect`].
    pub(crate) async fn start_ec2(&self, settings: Settings) -> Result<bool, CloudStartError> {
        let Some(settings) = settings.ec2.filter(|_| self.ec2().is_none()) else {
            return Ok(false);
        };
        Ok(self.ec2.set(Ec2::connect(settings).await?).is_ok())
    }

    /// Returns the reason why a reload cannot apply `settings`, if there is one.
    pub(crate) fn refusal(&self, settings: &Settings) -> Option<String> {
        let unchanged = self.ec2()?.uses_api_of(settings.ec2.as_ref()?);
        let keys = "cloud.provider, cloud.region and cloud.endpoint_url";
        (!unchanged).then(|| format!("{keys} cannot be changed by a reload; restart the daemon"))
    }

    /// Waits until there is an EC2 provider, which may be never.
    pub(crate) async fn wait_for_ec2(&self) -> Ec2 {
        self.ec2.wait().await.clone()
    }

    /// Returns the EC2 provider, if there is one, for operations that only EC2 has.
    #[must_use]
    pub(crate) fn ec2(&self) -> Option<&Ec2> {
        self.ec2.get()
    }

    /// Applies the settings of a reloaded configuration.
    pub(crate) fn reload(&self, settings: Settings) {
        if let (Some(ec2), Some(settings)) = (self.ec2(), settings.ec2) {
            ec2.reload(settings.cluster);
        }
        self.programs.reload(settings.programs);
    }

    /// Runs the preflight check on every address, and returns the problems that would prevent a failover. Meant for
    /// one-off checks.
    pub(crate) async fn full_preflight(&self) -> Vec<String> {
        join_messages(self.ec2().map(Ec2::full_preflight), self.programs.preflight()).await
    }

    /// Returns the findings of the last preflight that do not prevent a failover.
    pub(crate) fn preflight_notes(&self) -> PreflightNotes {
        let mut notes = self.ec2().map(Ec2::preflight_notes).unwrap_or_default();
        notes.extend(self.programs.preflight_notes());
        notes
    }

    /// Converts the problems of the preflight that has just run, and its notes, to findings of `vipward check --cloud`.
    pub(crate) fn preflight_findings(&self, problems: Vec<String>) -> Vec<CheckFinding> {
        let PreflightNotes { unproven, warnings } = self.preflight_notes();
        let passed = (problems.is_empty() && unproven.is_empty())
            .then(|| (FindingSeverity::Ok, "every call that a failover needs is permitted".into()));
        let problems = problems.into_iter().map(|problem| (FindingSeverity::Error, problem));
        let unproven = unproven.into_iter().map(|reason| format!("permission unproven: {reason}"));
        let warnings = unproven.chain(warnings).map(|warning| (FindingSeverity::Warning, warning));
        let all = passed.into_iter().chain(problems).chain(warnings);
        all.map(|(severity, message)| CheckFinding { severity, message }).collect()
    }

    /// Returns one line for each resource that the providers discover.
    pub(crate) async fn discover(&self) -> Vec<String> {
        join_messages(self.ec2().map(Ec2::discover), self.programs.discover()).await
    }
}

/// Runs both futures concurrently and concatenates their messages.
async fn join_messages(
    ec2: Option<impl Future<Output = Vec<String>>>,
    programs: impl Future<Output = Vec<String>>,
) -> Vec<String> {
    let (from_ec2, from_programs) = tokio::join!(OptionFuture::from(ec2), programs);
    let mut all = from_ec2.unwrap_or_default();
    all.extend(from_programs);
    all
}

fn no_provider<T>() -> ProviderResponse<T> {
    CallOutcome::Error { what: "no configured provider manages this address".into() }.into()
}

impl AddressProvider for ProviderSet {
    async fn wait_ready(&self, at_most: Duration) -> bool {
        match self.ec2() {
            Some(ec2) => ec2.wait_ready(at_most).await,
            None => self.programs.wait_ready(at_most).await,
        }
    }

    fn group_name(&self, group: GroupId) -> String {
        self.programs.group_name(group)
    }

    fn address_name(&self, group: GroupId, address: AddressId) -> Option<String> {
        let of_ec2 = || self.ec2()?.address_name(group, address);
        self.programs.address_name(group, address).or_else(of_ec2)
    }

    async fn observe(
        &self,
        group: GroupId,
        kind: AddressKind,
        addresses: &[AddressId],
    ) -> ProviderResponse<Vec<Observation>> {
        match (kind, self.ec2()) {
            (AddressKind::Command { .. }, _) => self.programs.observe(group, kind, addresses).await,
            (_, Some(ec2)) => ec2.observe(group, kind, addresses).await,
            (_, None) => no_provider(),
        }
    }

    async fn claim(
        &self,
        group: GroupId,
        address: AddressId,
        only: Condition,
        fence: Fence,
    ) -> ProviderResponse<AssociationId> {
        match self.ec2() {
            _ if self.programs.manages(group, address) => {
                self.programs.claim(group, address, only, fence).await
            }
            Some(ec2) => ec2.claim(group, address, only, fence).await,
            None => no_provider(),
        }
    }

    async fn release(
        &self,
        group: GroupId,
        address: AddressId,
        held: &AssociationId,
        fence: Fence,
    ) -> ProviderResponse<()> {
        match self.ec2() {
            _ if self.programs.manages(group, address) => {
                self.programs.release(group, address, held, fence).await
            }
            Some(ec2) => ec2.release(group, address, held, fence).await,
            None => no_provider(),
        }
    }

    async fn preflight(&self) -> Vec<String> {
        join_messages(self.ec2().map(Ec2::preflight), self.programs.preflight()).await
    }
}
