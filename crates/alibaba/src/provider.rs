//! The [`AddressProvider`] for Alibaba Cloud.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;
use vipward_cloud::{AddressProvider, Fence, PreflightNotes, ProviderResponse};
use vipward_core::{
    AddressId, AddressKind, Association, AssociationId, CallOutcome, Condition, GroupId, Holder,
    Observation,
};

use crate::api::Api;
use crate::moves::{ASSOCIATE, Step, UNASSOCIATE};
use crate::read::{self, State};
use crate::reply::{error, is_forbidden};
use crate::settings::{Address, Settings};
use crate::{background, preflight};

const UNMANAGED: &str = "the Alibaba Cloud provider does not manage this address";

/// Moves EIPs and route entries on Alibaba Cloud. Cheap to clone.
#[derive(Clone)]
pub struct Alibaba {
    api: Arc<Api>,
    history: Arc<Mutex<History>>,
    _background: Arc<AbortOnDropHandle<()>>,
}

#[derive(Default)]
struct History {
    /// The notes of the last preflight.
    notes: PreflightNotes,
    /// The addresses and actions of the writes that have succeeded, and have not been denied since.
    proven: BTreeSet<(String, &'static str)>,
    /// The EIP writes that RAM has forbidden. They have no dry run, so each fails the preflight until it succeeds or the
    /// operator reloads.
    forbidden: BTreeSet<(String, &'static str)>,
}

impl Alibaba {
    /// Starts the provider on the current runtime, without waiting for it to become ready.
    #[must_use]
    pub fn start(settings: Settings) -> Self {
        let api = Arc::new(Api::new(settings));
        let background = AbortOnDropHandle::new(tokio::spawn(background::run(Arc::clone(&api))));
        Self { api, history: Arc::default(), _background: Arc::new(background) }
    }

    /// Whether `settings` has the same region and endpoint, which a reload cannot change.
    #[must_use]
    pub fn uses_api_of(&self, settings: &Settings) -> bool {
        let own = self.api.settings();
        own.region == settings.region && own.endpoint_url == settings.endpoint_url
    }

    /// Applies the nodes, groups and limits of a reloaded configuration, and rereads the role's credentials.
    pub fn reload(&self, settings: Settings) {
        self.api.settings.send_replace(Arc::new(settings));
        self.history().forbidden.clear();
        self.api.reread.notify_one();
    }

    /// The time until the RAM role's credentials expire, or zero if they have.
    #[must_use]
    pub fn credentials_expiry(&self) -> Option<Duration> {
        let left = self.api.credentials()?.expires?.duration_since(jiff::Timestamp::now());
        Some(Duration::try_from(left).unwrap_or_default())
    }

    /// The findings of the last preflight that do not prevent a failover, and the EIP writes that no move has proven.
    #[must_use]
    pub fn preflight_notes(&self) -> PreflightNotes {
        let history = self.history();
        let mut notes = history.notes.clone();
        for address in self.api.settings().eligible_addresses() {
            let Address::Eip { allocation_id: id } = address else { continue };
            let mut actions = vec![UNASSOCIATE, ASSOCIATE];
            actions.retain(|action| !history.proven.contains(&(id.clone(), *action)));
            if !actions.is_empty() {
                notes.unproven.push(format!(
                    "{id}: the RAM write permission for {} has no dry run; a switchover to this \
                     node proves it",
                    actions.join(" and ")
                ));
            }
        }
        notes
    }

    /// Returns a line naming the holder of each address that this node may hold, or nothing if the read fails.
    pub async fn discover(&self) -> Vec<String> {
        let settings = self.api.settings();
        let addresses = settings.eligible_addresses();
        let readings = read::all(&self.api, &addresses).await.unwrap_or_default();

        let mut lines = Vec::new();
        for (address, (state, _)) in addresses.iter().zip(readings) {
            let holder = match state {
                State::Missing => continue,
                State::Changing => {
                    lines.push(format!("{address} is being changed"));
                    continue;
                }
                State::Free => "no machine".to_owned(),
                State::Held(id) => match settings.holder(&id) {
                    Holder::Node(node) => {
                        settings.nodes.get(node.index()).map_or(id, |node| node.name.clone())
                    }
                    Holder::Outside(_) => format!("{id}, which is not the instance_id of any node"),
                },
            };
            lines.push(format!("{address} is held by {holder}"));
        }
        lines
    }

    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs a step, and records what it shows about the write permission.
    async fn run(&self, address: &Address, step: Step<'_>, fence: Fence) -> ProviderResponse<()> {
        let response = step.run(&self.api, fence).await;
        let permission = (address.to_string(), step.action);
        let mut history = self.history();
        if response.result.is_ok() {
            history.forbidden.remove(&permission);
            history.proven.insert(permission);
        } else if let Err(CallOutcome::Denied { code }) = &response.result {
            history.proven.remove(&permission);
            if is_forbidden(code) && matches!(address, Address::Eip { .. }) {
                history.forbidden.insert(permission);
            }
        }
        response
    }

    async fn observations(
        &self,
        group: GroupId,
        ids: &[AddressId],
    ) -> Result<Vec<Observation>, CallOutcome> {
        let settings = self.api.settings();
        let mut addresses = Vec::new();
        for id in ids {
            addresses.push(settings.address(group, *id).cloned().ok_or_else(|| error(UNMANAGED))?);
        }
        let readings = read::all(&self.api, &addresses).await?;

        let mut observations = Vec::new();
        for (id, (state, ip)) in ids.iter().zip(readings) {
            let association = match state {
                // The core treats an omitted address as busy.
                State::Changing => continue,
                // The claim of a missing address is refused, and the preflight explains why.
                State::Missing | State::Free => None,
                State::Held(by) => {
                    Some(Association { holder: settings.holder(&by), id: AssociationId(by.into()) })
                }
            };
            observations.push(Observation::new(*id, ip, association));
        }

        if observations.is_empty() && !ids.is_empty() {
            return Err(CallOutcome::Busy);
        }
        Ok(observations)
    }
}

impl AddressProvider for Alibaba {
    async fn wait_ready(&self, at_most: Duration) -> bool {
        let mut ready = self.api.ready.subscribe();
        let became_ready = async move { ready.wait_for(|ready| *ready).await.is_ok() };
        timeout(at_most, became_ready).await.unwrap_or(false)
    }

    fn group_name(&self, group: GroupId) -> String {
        let settings = self.api.settings();
        settings.groups.get(group.index()).map_or_else(String::new, |group| group.name.clone())
    }

    fn address_name(&self, group: GroupId, address: AddressId) -> Option<String> {
        self.api.settings().address(group, address).map(ToString::to_string)
    }

    async fn observe(
        &self,
        group: GroupId,
        _: AddressKind,
        addresses: &[AddressId],
    ) -> ProviderResponse<Vec<Observation>> {
        ProviderResponse { result: self.observations(group, addresses).await, request_id: None }
    }

    /// The condition needs no parameter: the API associates an EIP only if it is free, and has no other condition.
    async fn claim(
        &self,
        group: GroupId,
        address: AddressId,
        only: Condition,
        fence: Fence,
    ) -> ProviderResponse<AssociationId> {
        let settings = self.api.settings();
        let Some(address) = settings.address(group, address) else {
            return error(UNMANAGED).into();
        };
        let Some(instance) = settings.own_instance() else {
            return error("this node has no instance_id").into();
        };

        let is_enforced = match only {
            Condition::Always => true,
            Condition::Free => matches!(address, Address::Eip { .. }),
            Condition::Unchanged(_) => false,
        };
        if !is_enforced {
            return error("Alibaba Cloud cannot enforce the condition of this claim").into();
        }

        let response = self.run(address, Step::claim(address, instance), fence).await;
        response.map(|()| AssociationId(instance.into()))
    }

    async fn release(
        &self,
        group: GroupId,
        address: AddressId,
        held: &AssociationId,
        fence: Fence,
    ) -> ProviderResponse<()> {
        let settings = self.api.settings();
        let Some(address) = settings.address(group, address) else {
            return error(UNMANAGED).into();
        };
        match Step::release(address, &held.0) {
            Some(step) => self.run(address, step, fence).await,
            None => error("a route entry cannot be released").into(),
        }
    }

    async fn preflight(&self) -> Vec<String> {
        let findings = preflight::run(&self.api).await;
        let mut history = self.history();
        history.notes = findings.notes;
        let forbidden = history.forbidden.iter().map(|(id, action)| {
            format!(
                "{id}: the last {action} was denied; allow vpc:{action} in the RAM policy (see \
                 ram-policy.json), then run `sudo vipward reload` on this node"
            )
        });
        findings.problems.into_iter().chain(forbidden).collect()
    }
}
