//! Routes each cloud call to the provider that manages the address: the built-in cloud, or an external program.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::SetOnce;
use tokio::time::timeout;
use vipward_admin::api::{CheckFinding, FindingSeverity};
use vipward_alibaba::Alibaba;
use vipward_aws::ec2::{self, CloudStartError, Ec2};
use vipward_cloud::command::{self, CommandProvider};
use vipward_cloud::fence::Fence;
use vipward_cloud::{AddressProvider, CallExecutor, PreflightNotes, ProviderResponse};
use vipward_config::{Address, Config};
use vipward_core::{
    AddressId, AddressKind, AssociationId, CallOutcome, ClaimMode, Condition, GroupId, Observation,
    Warning, WarningName,
};

/// Executes cloud calls with the providers of the configuration.
pub(crate) type Cloud = CallExecutor<ProviderSet>;

/// The settings of all providers. A cloud's are `None` if nothing uses it; its region and credentials are then not
/// looked up.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) ec2: Option<ec2::Settings>,
    pub(crate) alibaba: Option<vipward_alibaba::Settings>,
    /// The settings for addresses that external programs move.
    pub(crate) programs: command::Settings,
}

/// The built-in provider that `cloud.provider` selects.
enum Native {
    Ec2(Ec2),
    Alibaba(Alibaba),
}

/// Evaluates `$call` with `$it` as the running built-in provider, or yields `None`. Their futures differ in type, which
/// rules out a trait object.
macro_rules! with_native {
    ($set:expr, $it:ident => $call:expr) => {
        match $set.native.get() {
            Some(Native::Ec2($it)) => Some($call),
            Some(Native::Alibaba($it)) => Some($call),
            None => None,
        }
    };
}

/// The address providers of one configuration. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ProviderSet {
    /// Started at startup, or by the reload that adds its first address.
    native: Arc<SetOnce<Native>>,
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
        let providers = Self { native: Arc::new(SetOnce::new()), programs };
        providers.start_native(settings).await?;
        Ok(providers)
    }

    /// Starts the built-in provider if it is needed and not yet running. Returns whether it did.
    ///
    /// # Errors
    ///
    /// As for [`Self::connect`].
    pub(crate) async fn start_native(&self, settings: Settings) -> Result<bool, CloudStartError> {
        if self.native.get().is_some() {
            return Ok(false);
        }
        let native = match (settings.ec2, settings.alibaba) {
            (Some(ec2), _) => Native::Ec2(Ec2::connect(ec2).await?),
            (None, Some(alibaba)) => Native::Alibaba(Alibaba::start(alibaba)),
            (None, None) => return Ok(false),
        };
        Ok(self.native.set(native).is_ok())
    }

    /// Returns the reason why a reload cannot apply `settings`, if there is one.
    pub(crate) fn refusal(&self, settings: &Settings) -> Option<String> {
        let unchanged = match self.native.get()? {
            Native::Ec2(ec2) => ec2.uses_api_of(settings.ec2.as_ref()?),
            Native::Alibaba(alibaba) => alibaba.uses_api_of(settings.alibaba.as_ref()?),
        };
        let keys = "cloud.provider, cloud.region and cloud.endpoint_url";
        (!unchanged).then(|| format!("{keys} cannot be changed by a reload; restart the daemon"))
    }

    /// Waits until there is an EC2 provider, which may be never.
    pub(crate) async fn wait_for_ec2(&self) -> Ec2 {
        match self.native.wait().await {
            Native::Ec2(ec2) => ec2.clone(),
            Native::Alibaba(_) => std::future::pending().await,
        }
    }

    /// Returns the EC2 provider, if there is one, for operations that only EC2 has.
    #[must_use]
    pub(crate) fn ec2(&self) -> Option<&Ec2> {
        if let Native::Ec2(ec2) = self.native.get()? { Some(ec2) } else { None }
    }

    /// Returns the time until the built-in provider's credentials expire, if they do.
    pub(crate) fn credentials_expiry(&self) -> Option<Duration> {
        with_native!(self, it => it.credentials_expiry()).flatten()
    }

    /// Applies the settings of a reloaded configuration.
    pub(crate) fn reload(&self, settings: Settings) {
        match (self.native.get(), settings.ec2, settings.alibaba) {
            (Some(Native::Ec2(ec2)), Some(settings), _) => ec2.reload(settings.cluster),
            (Some(Native::Alibaba(alibaba)), _, Some(settings)) => alibaba.reload(settings),
            (_, _, _) => {}
        }
        self.programs.reload(settings.programs);
    }

    /// Runs the preflight check on every address, and returns the problems that would prevent a failover. Meant for
    /// one-off checks.
    pub(crate) async fn full_preflight(&self) -> Vec<String> {
        let Some(ec2) = self.ec2() else { return self.preflight().await };
        join_messages(async { Some(ec2.full_preflight().await) }, self.programs.preflight()).await
    }

    /// Returns the findings of the last preflight that do not prevent a failover.
    pub(crate) fn preflight_notes(&self) -> PreflightNotes {
        let mut notes = with_native!(self, it => it.preflight_notes()).unwrap_or_default();
        notes.extend(self.programs.preflight_notes());
        notes
    }

    /// The operators' form of a problem or an unproven permission of the last preflight.
    pub(crate) fn preflight_details(&self, public: &str) -> String {
        self.programs.preflight_details(public).unwrap_or_else(|| public.to_owned())
    }

    /// Converts the problems of the preflight that has just run to findings of `vipward check --cloud`.
    pub(crate) fn preflight_findings(&self, problems: Vec<String>) -> Vec<CheckFinding> {
        let passed = (problems.is_empty() && self.preflight_notes().unproven.is_empty())
            .then(|| (FindingSeverity::Ok, "every call that a failover needs is permitted".into()));
        let problems = problems
            .iter()
            .map(|problem| (FindingSeverity::Error, self.preflight_details(problem)));

        let all = passed.into_iter().chain(problems);
        all.map(|(severity, message)| CheckFinding { severity, message }).collect()
    }

    /// The warnings of the last preflight, in their public form.
    pub(crate) fn preflight_warnings(&self) -> Vec<Warning> {
        let PreflightNotes { unproven, warnings, .. } = self.preflight_notes();
        let unproven = unproven.iter().map(|reason| WarningName::PermissionUnproven.with(reason));
        warnings.iter().map(|text| WarningName::CloudSetup.with(text)).chain(unproven).collect()
    }

    /// Returns a warning for each address that `claim = "fenced"` does not protect (rule: dependent elastic ip).
    pub(crate) async fn fencing_findings(&self, config: &Config) -> Vec<CheckFinding> {
        let mut findings = Vec::new();
        if config.cloud.claim != ClaimMode::Fenced {
            return findings;
        }

        for (id, group) in (0..).map(GroupId).zip(&config.groups) {
            let addresses = group.current_addresses().filter(|(_, address)| {
                matches!(address, Address::SecondaryIp { ip: IpAddr::V4(_), .. })
            });
            let addresses: Vec<_> = addresses.map(|(id, _)| id).collect();
            if addresses.is_empty() {
                continue;
            }

            // The preflight reports a failed read.
            let read = self.observe(id, AddressKind::SecondaryIp, &addresses);
            let response = timeout(config.cloud.call_timeout, read).await;
            let observations = response.into_iter().flat_map(|response| response.result).flatten();

            let unfenced = observations.filter(|observation| observation.has_elastic_ip);
            findings.extend(unfenced.filter_map(|observation| observation.ip).map(|ip| {
                let message = format!(
                    "{ip} is not fenced, because unassigning it would drop its Elastic IP; if a delayed request moves \
                     it, the master takes it back (docs/addresses.md#a-public-vip-within-one-subnet)"
                );
                CheckFinding { severity: FindingSeverity::Warning, message }
            }));
        }
        findings
    }

    /// Returns one line for each resource that the providers discover.
    pub(crate) async fn discover(&self) -> Vec<String> {
        let native = async { with_native!(self, it => it.discover().await) };
        join_messages(native, self.programs.discover()).await
    }
}

/// Runs both futures concurrently and concatenates their messages.
async fn join_messages(
    native: impl Future<Output = Option<Vec<String>>>,
    programs: impl Future<Output = Vec<String>>,
) -> Vec<String> {
    let (from_native, from_programs) = tokio::join!(native, programs);
    from_native.into_iter().flatten().chain(from_programs).collect()
}

fn no_provider<T>() -> ProviderResponse<T> {
    CallOutcome::Error { what: "no configured provider manages this address".into() }.into()
}

impl AddressProvider for ProviderSet {
    async fn wait_ready(&self, at_most: Duration) -> bool {
        // Programs need no preparation.
        with_native!(self, it => it.wait_ready(at_most).await).unwrap_or(true)
    }

    fn group_name(&self, group: GroupId) -> String {
        self.programs.group_name(group)
    }

    fn address_name(&self, group: GroupId, address: AddressId) -> Option<String> {
        let native = || with_native!(self, it => it.address_name(group, address)).flatten();
        self.programs.address_name(group, address).or_else(native)
    }

    async fn observe(
        &self,
        group: GroupId,
        kind: AddressKind,
        addresses: &[AddressId],
    ) -> ProviderResponse<Vec<Observation>> {
        if matches!(kind, AddressKind::Command { .. }) {
            return self.programs.observe(group, kind, addresses).await;
        }
        with_native!(self, it => it.observe(group, kind, addresses).await)
            .unwrap_or_else(no_provider)
    }

    async fn claim(
        &self,
        group: GroupId,
        address: AddressId,
        only: Condition,
        fence: Fence,
    ) -> ProviderResponse<AssociationId> {
        if self.programs.manages(group, address) {
            return self.programs.claim(group, address, only, fence).await;
        }
        with_native!(self, it => it.claim(group, address, only, fence).await)
            .unwrap_or_else(no_provider)
    }

    async fn displacement(&self, group: GroupId, address: AddressId) -> Option<String> {
        self.ec2()?.displacement(group, address).await
    }

    async fn release(
        &self,
        group: GroupId,
        address: AddressId,
        held: &AssociationId,
        fence: Fence,
    ) -> ProviderResponse<()> {
        if self.programs.manages(group, address) {
            return self.programs.release(group, address, held, fence).await;
        }
        with_native!(self, it => it.release(group, address, held, fence).await)
            .unwrap_or_else(no_provider)
    }

    async fn preflight(&self) -> Vec<String> {
        let native = async { with_native!(self, it => it.preflight().await) };
        join_messages(native, self.programs.preflight()).await
    }
}
