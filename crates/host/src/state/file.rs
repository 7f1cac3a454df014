//! The format of `state.json`. Terms are keyed by group name, so reordering groups is safe.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use vipward_core::{
    Admission, ArbiterBinding, Assignment, Digest, GroupId, InService, Loads, Membership, NodeId,
    PersistentState, Reference, ReferenceVersion, RunningConfig, Term, Voters,
};
use vipward_sys::machine_boot;

use super::history::HistoryState;
use super::{MachineId, StateOwner};

/// The file's name.
pub(super) const NAME: &str = "state.json";

/// The version written, and the newest one read.
const VERSION: u32 = 1;

/// The file's content.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(super) struct StateFile {
    version: u32,
    /// Whether the node is in maintenance mode. It comes first, so that a truncated file still contains it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    maintenance: bool,
    /// The file's owner. An image, a copy or a reused directory may bring the file to a different cluster, node or
    /// machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cluster: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    node: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    machine: Option<MachineId>,
    /// No higher term has been used or promised.
    ceiling: u64,
    /// In nanoseconds, because the value is compared exactly.
    longest_promise_ns: u64,
    groups: BTreeMap<String, GroupState>,
    /// The reference configuration, which a node must match to be eligible to become master.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    reference: Option<ReferenceState>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    rejoin: Option<RejoinState>,
    /// The manual overrides of the consistency check, by node.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    admissions: BTreeMap<String, AdmissionState>,
    /// The cluster membership: each voter's name and listening addresses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    voters: Option<BTreeMap<String, String>>,
    /// During a membership change, the oldest of the previous memberships.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    former_voters: Option<BTreeMap<String, String>>,
    /// The memberships between that one and the current one, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    further_voters: Vec<BTreeMap<String, String>>,
    /// Without a membership: peers that belong to a different cluster. With one: peers that removed this node.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    elsewhere: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    addresses: Option<AddressesState>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    arbiter: Option<ArbiterState>,
    /// Fields that a different version wrote. They are preserved for that version.
    #[serde(flatten)]
    others: Map<String, Value>,
}

/// Why a state file cannot be used.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum StateFileError {
    /// A newer version of vipward wrote the file, in this format version.
    Newer(u32),
    /// The file is invalid or truncated.
    Broken(String),
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(super) struct ReferenceState {
    term: u64,
    count: u64,
    digest: String,
}

impl ReferenceState {
    pub(super) fn encode(Reference { version, digest }: Reference) -> Self {
        Self { term: version.term.0, count: version.count, digest: digest.to_string() }
    }

    pub(super) fn decode(&self) -> Option<Reference> {
        let version = ReferenceVersion { term: Term(self.term), count: self.count };
        Some(Reference { version, digest: self.digest.parse::<Digest>().ok()? })
    }
}

/// The evidence with which a restarted node may rejoin although it differs from the reference.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
struct RejoinState {
    /// The file's `ceiling` when this was written; see [`AddressesState::ceiling`].
    ceiling: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    master_contents: Option<ReferenceState>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    in_service: Option<InServiceState>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    loads: Option<LoadsState>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    history: Option<HistoryState>,
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
struct LoadsState {
    own: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    reload_id: Option<String>,
    master: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    master_loadable: Option<String>,
    is_ahead: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    running: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    running_shared: Option<String>,
}

impl LoadsState {
    fn encode(loads: Loads) -> Option<Self> {
        (loads != Loads::default()).then(|| Self {
            own: loads.own.map(|it| it.to_string()),
            reload_id: loads.reload_id.map(|it| it.to_string()),
            master: loads.master.map(|it| it.to_string()),
            master_loadable: loads.master_loadable.map(|it| it.to_string()),
            is_ahead: loads.is_ahead,
            running: loads.running.map(|running| running.digest.to_string()),
            running_shared: loads.running.map(|running| running.shared.to_string()),
        })
    }

    fn decode(&self) -> Loads {
        let digest = |text: &Option<String>| text.as_ref()?.parse().ok();
        let running = digest(&self.running).zip(digest(&self.running_shared));
        Loads {
            own: digest(&self.own),
            reload_id: digest(&self.reload_id),
            master: digest(&self.master),
            master_loadable: digest(&self.master_loadable),
            is_ahead: self.is_ahead,
            running: running.map(|(digest, shared)| RunningConfig { digest, shared }),
        }
    }
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
struct InServiceState {
    machine_boot: String,
    digest: String,
    reference: String,
}

impl InServiceState {
    fn encode(InService { digest, reference }: InService) -> Option<Self> {
        let machine_boot = machine_boot::id()?.to_owned();
        Some(Self {
            machine_boot,
            digest: digest.known()?.to_string(),
            reference: reference.to_string(),
        })
    }

    /// `None` after a reboot.
    fn decode(&self) -> Option<InService> {
        let (digest, reference) = (self.digest.parse().ok()?, self.reference.parse().ok()?);
        (machine_boot::id()? == self.machine_boot).then_some(InService { digest, reference })
    }
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
struct AdmissionState {
    term: u64,
    count: u64,
    digest: String,
    over: String,
}

/// The arbiter that this node may use without asking its peer.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
struct ArbiterState {
    /// The file's `ceiling` when this was written; see [`AddressesState::ceiling`].
    ceiling: u64,
    /// The digest of the arbiter's location; `None` if the node has released its arbiter.
    location: Option<String>,
}

impl ArbiterState {
    fn encode(state: &PersistentState) -> Option<Self> {
        let location = match state.arbiter {
            ArbiterBinding::Unknown => return None,
            ArbiterBinding::Bound(location) => Some(location.to_string()),
            ArbiterBinding::Released => None,
        };
        Some(Self { ceiling: state.ceiling.0, location })
    }

    fn decode(&self) -> ArbiterBinding {
        let location = self.location.as_ref().and_then(|it| it.parse().ok());
        location.map_or(ArbiterBinding::Released, ArbiterBinding::Bound)
    }
}

/// The addresses that this node may serve without asking its peers.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
struct AddressesState {
    /// The file's `ceiling` when this was written. An earlier version copies this entry without updating it, but raises
    /// the ceiling whenever it starts.
    ceiling: u64,
    /// Pairs of a group and an address.
    active: Vec<(String, String)>,
    /// The Elastic IPs that no node has served yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    never_served: Vec<String>,
    /// The added cloud VIPs that no node has owned yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    additions: Vec<String>,
}

#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
struct GroupState {
    /// The highest term known to have been elected.
    elected: u64,
    /// The last term in which this node was elected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    won: Option<u64>,
    #[serde(flatten)]
    others: Map<String, Value>,
}

impl Default for StateFile {
    fn default() -> Self {
        Self {
            version: VERSION,
            cluster: None,
            node: None,
            machine: None,
            ceiling: 0,
            longest_promise_ns: 0,
            groups: BTreeMap::new(),
            reference: None,
            rejoin: None,
            admissions: BTreeMap::new(),
            maintenance: false,
            voters: None,
            former_voters: None,
            further_voters: Vec::new(),
            elsewhere: BTreeMap::new(),
            addresses: None,
            arbiter: None,
            others: Map::new(),
        }
    }
}

impl StateFile {
    /// Reads the content.
    pub(super) fn parse(bytes: &[u8]) -> Result<Self, StateFileError> {
        #[derive(Deserialize)]
        struct Head {
            version: u32,
        }

        let broken = |error: serde_json::Error| StateFileError::Broken(error.to_string());
        let Head { version } = serde_json::from_slice(bytes).map_err(broken)?;
        if version > VERSION {
            return Err(StateFileError::Newer(version));
        }
        if version < VERSION {
            return Err(StateFileError::Broken(format!(
                "version {version} is below the minimum of {VERSION}"
            )));
        }

        let file: Self = serde_json::from_slice(bytes).map_err(broken)?;
        match file.highest_number() {
            absurd if absurd >= Term::END.0 => {
                Err(StateFileError::Broken(format!("it contains the out-of-range number {absurd}")))
            }
            _ => Ok(file),
        }
    }

    fn highest_number(&self) -> u64 {
        let elected = self.groups.values().map(|group| group.elected);
        let reference = self.reference.iter().flat_map(|it| [it.term, it.count]);
        let admitted = self.admissions.values().flat_map(|it| [it.term, it.count]);
        elected.chain(reference).chain(admitted).max().unwrap_or_default().max(self.ceiling)
    }

    /// Whether an otherwise unparsable file shows that the node was in maintenance mode.
    pub(super) fn shows_maintenance(bytes: &[u8]) -> bool {
        let text = String::from_utf8_lossy(bytes);
        let mut matches = text.split("\"maintenance\"").skip(1);
        let is = |rest: &str| {
            rest.trim_start()
                .strip_prefix(':')
                .map(str::trim_start)?
                .get(..4)
                .map(|it| it == "true")
        };
        matches.next().and_then(is).unwrap_or(false)
    }

    /// Whether the writer has known a membership or an election.
    pub(super) fn shows_cluster(&self) -> bool {
        self.voters.is_some() || self.groups.values().any(|group| group.elected > 0)
    }

    /// The cluster that the file belongs to, if it is a different one.
    pub(super) fn other_cluster(&self, owner: &StateOwner) -> Option<&str> {
        self.cluster.as_deref().filter(|cluster| *cluster != owner.cluster)
    }

    /// Describes the file's writer, if it was a different node or machine.
    pub(super) fn other_writer(&self, owner: &StateOwner) -> Option<String> {
        if let Some(node) = self.node.as_ref().filter(|node| **node != owner.node) {
            return Some(format!("the node {node:?}"));
        }
        let (before, now) = (self.machine.as_ref()?, owner.machine.as_ref()?);
        before.differs(now).then(|| format!("another machine ({before}; this machine is {now})"))
    }

    /// Removes the state that applies only to the node that wrote it. The membership must be learnt again.
    pub(super) fn for_a_new_node(self) -> Self {
        Self {
            maintenance: false,
            voters: None,
            former_voters: None,
            further_voters: Vec::new(),
            elsewhere: BTreeMap::new(),
            addresses: None,
            arbiter: None,
            rejoin: None,
            ..self
        }
    }

    /// `None` if the last writer was an earlier release, which does not store this evidence.
    fn rejoin(&self) -> Option<&RejoinState> {
        self.rejoin.as_ref().filter(|it| it.ceiling == self.ceiling)
    }

    /// Converts the file to the core's state. `groups` and `nodes` are the names behind the core's IDs.
    pub(super) fn durable(&self, groups: &[String], nodes: &[String]) -> PersistentState {
        let elected = |name| self.groups.get(name).map_or(Term(0), |group| Term(group.elected));
        let won = |(id, name): (GroupId, &String)| Some((id, Term(self.groups.get(name)?.won?)));
        let admission = |(node, name): (NodeId, &String)| {
            let state = self.admissions.get(name)?;
            let version = ReferenceVersion { term: Term(state.term), count: state.count };
            let (digest, over) = (state.digest.parse().ok()?, state.over.parse().ok()?);
            Some(Admission { version, node, digest, over })
        };
        let addresses = self.addresses.as_ref().filter(|it| it.ceiling == self.ceiling);
        let arbiter = self.arbiter.as_ref().filter(|it| it.ceiling == self.ceiling);
        let assignment = |(group, address): (String, String)| Assignment { address, group };

        PersistentState {
            ceiling: Term(self.ceiling),
            elected: groups.iter().map(elected).collect(),
            won: (0..=u8::MAX).map(GroupId).zip(groups).filter_map(won).collect(),
            longest_promise: Duration::from_nanos(self.longest_promise_ns),
            reference: self.reference.as_ref().and_then(ReferenceState::decode),
            master_contents: self.rejoin().and_then(|it| it.master_contents.as_ref()?.decode()),
            in_service: self.rejoin().and_then(|it| it.in_service.as_ref()?.decode()),
            loads: self
                .rejoin()
                .and_then(|it| it.loads.as_ref())
                .map(LoadsState::decode)
                .unwrap_or_default(),
            history: self
                .rejoin()
                .and_then(|rejoin| rejoin.history.as_ref()?.decode(nodes))
                .unwrap_or_default(),
            admissions: (0..).map(NodeId).zip(nodes).filter_map(admission).collect(),
            maintenance: self.maintenance,
            membership: self.voters.clone().map(|voters| Membership {
                voters: voters.into_iter().collect(),
                former: (self.further_voters.iter().chain(&self.former_voters))
                    .map(|former| former.clone().into_iter().collect())
                    .collect(),
            }),
            elsewhere: self.elsewhere.clone().into_iter().collect(),
            addresses: addresses.map(|it| it.active.iter().cloned().map(assignment).collect()),
            never_served: addresses.map(|it| it.never_served.clone()).unwrap_or_default(),
            additions: addresses.map(|it| it.additions.clone()).unwrap_or_default(),
            arbiter: arbiter.map(ArbiterState::decode).unwrap_or_default(),
            order: 0,
        }
    }

    /// Returns this file updated from `durable`. Unknown fields, and groups that are not in `groups`, are preserved.
    pub(super) fn with(
        &self,
        durable: &PersistentState,
        owner: &StateOwner,
        groups: &[String],
        nodes: &[String],
    ) -> Self {
        let former = durable.membership.as_ref().map_or(&[][..], |it| &it.former);
        let mut all = self.groups.clone();
        for (name, term) in groups.iter().zip(&durable.elected) {
            all.entry(name.clone()).or_default().elected = term.0;
        }
        for (id, term) in &durable.won {
            if let Some(group) = groups.get(id.index()).and_then(|name| all.get_mut(name)) {
                group.won = Some(term.0);
            }
        }

        let longest = u64::try_from(durable.longest_promise.as_nanos()).unwrap_or(u64::MAX);
        let admission = |admission: &Admission| {
            let Admission { version, node, digest, over } = admission;
            let state = AdmissionState {
                term: version.term.0,
                count: version.count,
                digest: digest.to_string(),
                over: over.to_string(),
            };
            Some((nodes.get(node.index())?.clone(), state))
        };

        Self {
            version: VERSION,
            cluster: Some(owner.cluster.clone()),
            node: Some(owner.node.clone()),
            machine: owner.machine.clone(),
            ceiling: durable.ceiling.0,
            longest_promise_ns: longest,
            groups: all,
            reference: durable.reference.map(ReferenceState::encode),
            rejoin: Some(RejoinState {
                ceiling: durable.ceiling.0,
                master_contents: durable.master_contents.map(ReferenceState::encode),
                in_service: durable.in_service.and_then(InServiceState::encode),
                loads: LoadsState::encode(durable.loads),
                history: HistoryState::encode(&durable.history, nodes),
            }),
            admissions: durable.admissions.iter().filter_map(admission).collect(),
            maintenance: durable.maintenance,
            voters: durable.membership.as_ref().map(|it| it.voters.to_map()),
            former_voters: former.split_last().map(|(first, _)| first.to_map()),
            further_voters: former
                .split_last()
                .map(|(_, between)| between.iter().map(Voters::to_map).collect())
                .unwrap_or_default(),
            elsewhere: durable.elsewhere.to_map(),
            addresses: durable.addresses.as_ref().map(|active| AddressesState {
                ceiling: durable.ceiling.0,
                active: active.iter().map(|it| (it.group.clone(), it.address.clone())).collect(),
                never_served: durable.never_served.clone(),
                additions: durable.additions.clone(),
            }),
            arbiter: ArbiterState::encode(durable),
            others: self.others.clone(),
        }
    }

    /// Replaces the file atomically: after a power failure, it has either its old or its new content.
    pub(super) fn write(&self, directory: &Path) -> io::Result<()> {
        let mut bytes = serde_json::to_vec_pretty(self)?;
        bytes.push(b'\n');
        vipward_sys::file::replace(&directory.join(NAME), &bytes, 0o640)
    }
}
