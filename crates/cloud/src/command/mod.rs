//! The provider for addresses that an external program moves: `PROGRAM observe|claim|release|prove ID`.
//!
//! ```text
//!   CommandProvider ──> lock (one program at a time per address) ──> run ──> program
//!                                                                     └─ output: parses what it prints
//! ```
//!
//! The contract is in `docs/reference/provider-programs.md`. Any failure that is not clearly a refusal has an unknown outcome.
//!
//! A program's output may contain its token. Except for the IDs of the contract, that output goes only to the log and to
//! operators' commands.
//!
//! If the cloud rate-limits a preflight, a node that passed the previous one still passes. Likewise, one busy response
//! (status 13) from `prove` does not fail the preflight, but two in a row do.

mod contract;
mod lock;
mod output;
mod run;
mod settings;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

pub use contract::{ContractCheck, TryMoveError, try_move};
use futures_util::future::join_all;
use lock::AddressLock;
use output::{Assignment, Failure};
use run::{Invocation, ProgramResult, Subcommand};
pub use settings::{Address, Group, NodeIds, Settings};
use tokio::sync::watch;
use vipward_core::{
    AddressId, AddressKind, Association, AssociationId, CallOutcome, Condition, GroupId, Holder,
    Observation,
};
use vipward_sys::redaction::{Redacted, command_name};

use super::provider::{AddressProvider, ProviderResponse};
use crate::PreflightNotes;
use crate::fence::Fence;

/// The error message for a call on an address that has no program.
const NO_PROGRAM: &str = "no provider program is configured for this address";
/// Limit on the programs that a preflight runs concurrently.
const MAX_CONCURRENT_CHECKS: usize = 8;

type AddressLocks = BTreeMap<(GroupId, AddressId), Arc<AddressLock>>;

/// The findings of the last preflight of one address.
#[derive(Default)]
struct Findings {
    problem: Option<Redacted>,
    /// The `unproven` lines of the last successful `prove`.
    unproven: Option<Redacted>,
}

/// An [`AddressProvider`] that runs the operator's external programs. Cheap to clone.
#[derive(Clone)]
pub struct CommandProvider {
    settings: Arc<watch::Sender<Arc<Settings>>>,
    locks: Arc<Mutex<AddressLocks>>,
    /// The findings by the ID of their address.
    findings: Arc<Mutex<BTreeMap<String, Findings>>>,
}

impl CommandProvider {
    /// Creates a provider for the programs in `settings`, without running any.
    #[must_use]
    pub fn new(settings: Settings) -> Self {
        Self {
            settings: Arc::new(watch::Sender::new(Arc::new(settings))),
            locks: Arc::default(),
            findings: Arc::default(),
        }
    }

    /// Applies reloaded settings.
    pub fn reload(&self, settings: Settings) {
        self.settings.send_replace(Arc::new(settings));
    }

    fn settings(&self) -> Arc<Settings> {
        Arc::clone(&self.settings.borrow())
    }

    /// Whether an external program manages this address.
    #[must_use]
    pub fn manages(&self, group: GroupId, address: AddressId) -> bool {
        self.settings().address(group, address).is_some()
    }

    /// The permissions that the programs reported as unproven in the last preflight.
    #[must_use]
    pub fn preflight_notes(&self) -> PreflightNotes {
        let settings = self.settings();
        let mut findings = self.findings();
        // Pruned here, because a preflight can finish after the reload that removed its address.
        findings.retain(|id, _| settings.eligible_addresses().any(|(_, _, of)| of.id == *id));

        let unproven = findings.values().flat_map(|found| &found.unproven);
        PreflightNotes {
            unproven: unproven.map(ToString::to_string).collect(),
            ..PreflightNotes::default()
        }
    }

    /// The operators' form of a problem or an unproven permission of the last preflight, with the program's output.
    #[must_use]
    pub fn preflight_details(&self, public: &str) -> Option<String> {
        let findings = self.findings();
        let mut all =
            findings.values().flat_map(|found| found.problem.iter().chain(&found.unproven));
        all.find(|message| message.public() == public).map(|message| message.full().to_owned())
    }

    fn findings(&self) -> MutexGuard<'_, BTreeMap<String, Findings>> {
        self.findings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stores the `unproven` lines that `prove` printed for an address, and returns the problem that the others report.
    fn read_proof(&self, of: &Address, lines: &[String]) -> Option<Redacted> {
        let (mut unproven, mut problems) = (Vec::new(), Vec::new());
        for line in lines {
            match line.strip_prefix("unproven ") {
                Some(reason) => unproven.push(reason.trim()),
                None => problems.push(line.as_str()),
            }
        }

        let (id, program) = (&of.id, command_name(&of.program));
        let message = |summary: &str, lines: Vec<&str>| {
            let public =
                format!("{id}: `{program} prove` {summary}; see `sudo vipward check --cloud`");
            (!lines.is_empty())
                .then(|| Redacted::new(public, format!("{id}: {}", lines.join("; "))))
        };
        self.findings().entry(id.clone()).or_default().unproven =
            message("cannot test a permission", unproven);
        message("reports a problem", problems)
    }

    /// Logs the output of a failed run, and returns the response for the core, which lacks that output.
    fn respond<T>(
        &self,
        (group, address): (GroupId, AddressId),
        operation: &str,
        (result, request_id): (Result<T, Failure>, Option<Arc<str>>),
    ) -> ProviderResponse<T> {
        let result = result.map_err(|failure| {
            let details = failure.reveal();
            if details != failure.outcome {
                self.log(
                    (group, address),
                    &format!("`{operation}` {}", run::describe_outcome(&details)),
                );
            }
            failure.outcome
        });
        ProviderResponse { result, request_id }
    }

    fn log(&self, (group, address): (GroupId, AddressId), details: &str) {
        if let Some(count) = self.address_lock(group, address).failures.failed(details) {
            let address = self.address_name(group, address);
            tracing::warn!(address, count, "the provider program failed: {details}");
        }
    }

    fn address_lock(&self, group: GroupId, address: AddressId) -> Arc<AddressLock> {
        let mut locks = self.locks.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(locks.entry((group, address)).or_default())
    }

    /// Returns a line naming the holder of each address that this node may hold. Addresses that cannot be read are
    /// omitted.
    pub async fn discover(&self) -> Vec<String> {
        let settings = self.settings();
        let mut lines = Vec::new();
        for (group, address, of) in settings.eligible_addresses() {
            let Ok(held) = self.look(&settings, group, address).await.0 else { continue };
            let holder = match held.map(|held| settings.holder(&held.by)) {
                None => "no machine".to_owned(),
                Some(Holder::Outside(id)) => format!("{id}, which is not the cloud_id of any node"),
                Some(Holder::Node(node)) => {
                    settings.nodes.get(node.index()).map_or("?", |node| &node.name).to_owned()
                }
            };
            lines.push(format!("{} is held by {holder}", of.id));
        }
        lines
    }

    /// Asks the program who holds an address.
    async fn look(
        &self,
        settings: &Settings,
        group: GroupId,
        address: AddressId,
    ) -> (Result<Option<Assignment>, Failure>, Option<Arc<str>>) {
        let Some(call) = Invocation::of(settings, group, address, Subcommand::Observe) else {
            return (Err(output::error(NO_PROGRAM)), None);
        };
        let address_lock = self.address_lock(group, address);
        let (result, request_id) = address_lock.read(|| call.run()).await;
        let marked = settings.address(group, address).is_some_and(|address| address.marked);
        (result.and_then(|lines| output::held(&lines, marked)), request_id)
    }

    /// Runs a mutating subcommand under the address's lock, if the fence permits it.
    async fn change(
        &self,
        settings: &Settings,
        group: GroupId,
        address: AddressId,
        verb: Subcommand<'_>,
        fence: Fence,
    ) -> ProgramResult {
        let Some(call) = Invocation::of(settings, group, address, verb) else {
            return (Err(output::error(NO_PROGRAM)), None);
        };

        let address_lock = self.address_lock(group, address);
        let _guard = address_lock.change().await;
        if !fence.try_begin() || !fence.try_send() {
            return (Err(CallOutcome::NotStarted.into()), None);
        }
        call.under(fence.term()).run().await
    }

    /// Returns the reason why this node cannot hold an address: the problems that the program prints, or its failure.
    async fn prove(
        &self,
        settings: &Settings,
        group: GroupId,
        address: AddressId,
        of: &Address,
    ) -> Option<Redacted> {
        let call = Invocation::of(settings, group, address, Subcommand::Prove)?;

        let address_lock = self.address_lock(group, address);
        let (result, _) = address_lock.read(|| call.run()).await;

        // A failed preflight is repeated every 5 s, which would keep an exhausted rate limit exhausted.
        let was_proven = address_lock.proven.swap(false, Ordering::Relaxed);
        let pass = || {
            address_lock.proven.store(true, Ordering::Relaxed);
            None
        };
        if was_proven
            && matches!(result, Err(Failure { outcome: CallOutcome::Throttled { .. }, .. }))
        {
            return pass();
        }

        let program = command_name(&of.program);
        let failed = |verb: &str, failure: &Failure| {
            let how = Redacted::new(
                run::describe_outcome(&failure.outcome),
                run::describe_outcome(&failure.reveal()),
            );
            Some(how.map(|how| format!("{}: `{program} {verb}` {how}", of.id)))
        };
        match result.map(|lines| self.read_proof(of, &lines)) {
            // Tolerated only once in a row, because exit status 13 is also `EACCES`.
            Err(Failure { outcome: CallOutcome::Busy, .. }) if was_proven => None,
            Err(failure) => failed("prove", &failure),
            Ok(Some(problem)) => Some(problem),
            Ok(None) => match self.look(settings, group, address).await.0 {
                Ok(_)
                | Err(Failure {
                    outcome: CallOutcome::Throttled { .. } | CallOutcome::Busy, ..
                }) => pass(),
                Err(failure) => failed("observe", &failure),
            },
        }
    }
}

impl AddressProvider for CommandProvider {
    async fn wait_ready(&self, _: Duration) -> bool {
        true
    }

    fn group_name(&self, group: GroupId) -> String {
        let settings = self.settings();
        settings.groups.get(group.index()).map_or_else(String::new, |group| group.name.clone())
    }

    fn address_name(&self, group: GroupId, address: AddressId) -> Option<String> {
        Some(self.settings().address(group, address)?.id.clone())
    }

    async fn observe(
        &self,
        group: GroupId,
        _: AddressKind,
        addresses: &[AddressId],
    ) -> ProviderResponse<Vec<Observation>> {
        let settings = self.settings();
        let looks = addresses.iter().map(|address| self.look(&settings, group, *address));

        let mut all = ProviderResponse { result: Ok(Vec::new()), request_id: None };
        for (address, seen) in addresses.iter().zip(join_all(looks).await) {
            let seen = self.respond((group, *address), "observe", seen);
            all.request_id = seen.request_id.or(all.request_id);
            all.result = all.result.and_then(|mut seen_so_far: Vec<Observation>| {
                let association = seen.result?.map(|held| Association {
                    holder: settings.holder(&held.by),
                    id: AssociationId(held.mark.into()),
                });
                seen_so_far.push(Observation::new(*address, None, association));
                Ok(seen_so_far)
            });
        }
        all
    }

    async fn claim(
        &self,
        group: GroupId,
        address: AddressId,
        only: Condition,
        fence: Fence,
    ) -> ProviderResponse<AssociationId> {
        let settings = self.settings();
        let verb = Subcommand::Claim(&only);
        let (result, request_id) = self.change(&settings, group, address, verb, fence).await;
        let marked = settings.address(group, address).is_some_and(|address| address.marked);
        let mark = result.and_then(|lines| output::mark(&lines, marked));
        let own = || settings.own_id().to_owned();
        let result = mark.map(|mark| AssociationId(mark.unwrap_or_else(own).into()));
        self.respond((group, address), "claim", (result, request_id))
    }

    async fn release(
        &self,
        group: GroupId,
        address: AddressId,
        held: &AssociationId,
        fence: Fence,
    ) -> ProviderResponse<()> {
        let settings = self.settings();
        let verb = Subcommand::Release(&held.0);
        let (result, request_id) = self.change(&settings, group, address, verb, fence).await;
        let result = result.and_then(|lines| output::nothing(&lines));
        self.respond((group, address), "release", (result, request_id))
    }

    async fn preflight(&self) -> Vec<String> {
        let settings = self.settings();
        let mine: Vec<_> = settings.eligible_addresses().collect();
        let mut problems = Vec::new();
        for some in mine.chunks(MAX_CONCURRENT_CHECKS) {
            let proofs =
                some.iter().map(|(group, address, of)| self.prove(&settings, *group, *address, of));
            for ((group, address, of), problem) in some.iter().zip(join_all(proofs).await) {
                if let Some(details) = problem.as_ref().and_then(Redacted::details) {
                    self.log((*group, *address), details);
                }
                problems.extend(problem.as_ref().map(ToString::to_string));
                self.findings().entry(of.id.clone()).or_default().problem = problem;
            }
        }
        problems
    }
}
