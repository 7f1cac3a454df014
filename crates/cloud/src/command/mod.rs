//! Addresses that a program of the operator moves: `PROGRAM observe|claim|release|prove ID`.
//!
//! ```text
//!   Programs (a Mover) ──> turn (one at a time, for each address) ──> run ──> program
//!                                                                      └─ said: what it means
//! ```
//!
//! The contract is in `docs/command.md`. Whatever is not clearly a refusal is unknown.

mod run;
mod said;
mod settings;
#[cfg(test)]
mod tests;
mod trial;
mod turn;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use run::{Call, Heeded, Verb};
use said::Held;
pub use settings::{Address, Group, NodeIds, Settings};
use tokio::sync::watch;
pub use trial::{Line, try_move};
use turn::Turn;
use vipward_core::{
    AddressId, AddressKind, Association, AssociationId, CallOutcome, Condition, GroupId, Holder,
    Observation,
};

use super::mover::{Answer, Mover};
use crate::fence::Fence;

/// Why a call for an address that is not there ends.
const NO_PROGRAM: &str = "the configuration has no program for such an address";
/// Programs that the preflight runs at once.
const TOGETHER: usize = 8;

type Turns = BTreeMap<(GroupId, AddressId), Arc<Turn>>;

/// The way to clouds by programs. Cheap to clone.
#[derive(Clone)]
pub struct Programs {
    settings: Arc<watch::Sender<Arc<Settings>>>,
    turns: Arc<Mutex<Turns>>,
}

impl Programs {
    /// One that runs what `settings` name. It starts nothing yet.
    #[must_use]
    pub fn new(settings: Settings) -> Self {
        Self { settings: Arc::new(watch::Sender::new(Arc::new(settings))), turns: Arc::default() }
    }

    /// Takes over what a reload of the configuration changed.
    pub fn reload(&self, settings: Settings) {
        self.settings.send_replace(Arc::new(settings));
    }

    fn settings(&self) -> Arc<Settings> {
        Arc::clone(&self.settings.borrow())
    }

    /// Whether a program moves that address.
    #[must_use]
    pub fn has(&self, group: GroupId, address: AddressId) -> bool {
        self.settings().address(group, address).is_some()
    }

    fn turn(&self, group: GroupId, address: AddressId) -> Arc<Turn> {
        let mut turns = self.turns.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(turns.entry((group, address)).or_default())
    }

    /// A line for each address that this node may hold, and whose holder is known.
    pub async fn discover(&self) -> Vec<String> {
        let settings = self.settings();
        let mut lines = Vec::new();
        for (group, address, of) in settings.mine() {
            let Ok(held) = self.look(&settings, group, address).await.result else { continue };
            let holder = match held.map(|held| settings.holder(&held.by)) {
                None => "nobody".to_owned(),
                Some(Holder::Outside(id)) => format!("{id}, which is no node's cloud_id"),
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
    ) -> Answer<Option<Held>> {
        let Some(call) = Call::of(settings, group, address, Verb::Observe) else {
            return said::error(NO_PROGRAM).into();
        };
        let turn = self.turn(group, address);
        let (said, request_id) = turn.read(|| call.run()).await;
        let marked = settings.address(group, address).is_some_and(|address| address.marked);
        Answer { result: said.and_then(|lines| said::held(&lines, marked)), request_id }
    }

    /// Runs what changes an address: alone, and only while the fence lets it.
    async fn change(
        &self,
        settings: &Settings,
        group: GroupId,
        address: AddressId,
        verb: Verb<'_>,
        fence: Fence,
    ) -> Heeded {
        let Some(call) = Call::of(settings, group, address, verb) else {
            return (Err(said::error(NO_PROGRAM)), None);
        };
        let turn = self.turn(group, address);
        let _turn = turn.change().await;
        if !fence.begins() || !fence.opens() {
            return (Err(CallOutcome::NotStarted), None);
        }
        call.under(fence.term()).run().await
    }

    /// What keeps this node from holding an address: what the program says, or how it ends.
    async fn prove(
        &self,
        settings: &Settings,
        group: GroupId,
        address: AddressId,
        of: &Address,
    ) -> Vec<String> {
        let Some(call) = Call::of(settings, group, address, Verb::Prove) else { return Vec::new() };
        let turn = self.turn(group, address);
        let (said, _) = turn.read(|| call.run()).await;
        let program = of.program.first().map_or("", String::as_str);
        let failed = |verb: &str, outcome: &CallOutcome| {
            let how = run::sentence(outcome);
            vec![format!("{}: `{program} {verb}` {how}", of.id)]
        };
        match said {
            Err(outcome) => failed("prove", &outcome),
            Ok(lines) if !lines.is_empty() => {
                lines.into_iter().map(|line| format!("{}: {line}", of.id)).collect()
            }
            Ok(_) => match self.look(settings, group, address).await.result {
                Err(outcome) => failed("observe", &outcome),
                Ok(_) => Vec::new(),
            },
        }
    }
}

impl Mover for Programs {
    async fn settled(&self, _: Duration) -> bool {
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
    ) -> Answer<Vec<Observation>> {
        let settings = self.settings();
        let looks = addresses.iter().map(|address| self.look(&settings, group, *address));
        let mut all = Answer { result: Ok(Vec::new()), request_id: None };
        for (address, seen) in addresses.iter().zip(join_all(looks).await) {
            all.request_id = seen.request_id.or(all.request_id);
            all.result = all.result.and_then(|mut seen_so_far: Vec<Observation>| {
                let association = seen.result?.map(|held| Association {
                    holder: settings.holder(&held.by),
                    id: AssociationId(held.mark.into()),
                });
                seen_so_far.push(Observation { address: *address, ip: None, association });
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
    ) -> Answer<AssociationId> {
        let settings = self.settings();
        let verb = Verb::Claim(&only);
        let (said, request_id) = self.change(&settings, group, address, verb, fence).await;
        let marked = settings.address(group, address).is_some_and(|address| address.marked);
        let mark = said.and_then(|lines| said::mark(&lines, marked));
        let own = || settings.own_id().to_owned();
        let result = mark.map(|mark| AssociationId(mark.unwrap_or_else(own).into()));
        Answer { result, request_id }
    }

    async fn release(
        &self,
        group: GroupId,
        address: AddressId,
        held: &AssociationId,
        fence: Fence,
    ) -> Answer<()> {
        let settings = self.settings();
        let verb = Verb::Release(&held.0);
        let (said, request_id) = self.change(&settings, group, address, verb, fence).await;
        Answer { result: said.and_then(|lines| said::nothing(&lines)), request_id }
    }

    async fn preflight(&self) -> Vec<String> {
        let settings = self.settings();
        let mine: Vec<_> = settings.mine().collect();
        let mut problems = Vec::new();
        for some in mine.chunks(TOGETHER) {
            let proofs =
                some.iter().map(|(group, address, of)| self.prove(&settings, *group, *address, of));
            problems.extend(join_all(proofs).await.into_iter().flatten());
        }
        problems
    }
}
