//! Whether this node could take over now: the exact calls, tried by `DryRun` (rule: preflight).
//!
//! Every problem is one sentence with its remedy. `DryRun` answers 412 `DryRunOperation` to a call
//! that is permitted and 403 `UnauthorizedOperation` to one that is not
//! (<https://docs.aws.amazon.com/AWSEC2/latest/APIReference/CommonParameters.html>).

use std::sync::Arc;
use std::time::Duration;

use aws_sdk_ec2::Client;
use tokio::task::JoinSet;
use tokio::time::timeout;
use vipward_core::{
    AddressId, AddressKind, Association, CallOutcome, GroupId, Holder, Observation,
};

use super::access::{Access, NO_CLIENT};
use super::cluster::{AddressIds, Cluster, GroupAddresses};
use super::elastic::{ElasticIp, try_calls};
use super::identity::Own;
use super::interface::{misplaced, with_subnet};
use super::observe::observe;
use super::sentence::{problem, sentence};
use super::settings::Provider;
use super::turns::Place;
use super::{caller, reach, route, secondary};

/// Credentials that end sooner than this, although they are renewed at half of their life.
const EXPIRING: Duration = Duration::from_secs(5 * 60);
/// The call that shows a node's own interface, and who has a secondary address.
const LOOK: &str = "DescribeNetworkInterfaces";
/// How long a preflight of everything waits between two parts, for what they use of EC2's throttle
/// to come back.
const BETWEEN_PARTS: Duration = Duration::from_secs(2);

/// What stands in the way of a takeover, each address tried: for a node that is asked once.
/// With many of them it takes some time.
pub(super) async fn whole_preflight(access: &Access) -> Vec<String> {
    let mut left = usize::MAX;
    let missing = match access.settings.provider {
        Provider::Aws => caller::missing_profile().await,
        Provider::Simulated => None,
    };
    loop {
        let mut problems = preflight(access).await;
        problems.splice(0..0, missing.as_deref().map(sentence));
        let still = access.turns().left();
        // Where nothing can be tried, the next time would be no better.
        if still == 0 || still >= left {
            return problems;
        }
        left = still;
        tokio::time::sleep(BETWEEN_PARTS).await;
    }
}

/// What stands in the way of a takeover; nothing if all is well, or if this node may hold no
/// address. Of many addresses a few are tried each time, in turn. Takes at most a few times
/// `call_timeout`, and changes nothing.
pub(super) async fn preflight(access: &Access) -> Vec<String> {
    let cluster = access.cluster();
    let mine = |(_, group): &(GroupId, &GroupAddresses)| {
        group.mine && group.addresses.iter().any(|address| address.kind().is_some())
    };
    let groups: Vec<_> = (0..).map(GroupId).zip(&cluster.groups).filter(mine).collect();
    if groups.is_empty() {
        return Vec::new();
    }
    let mut problems = credential_problems(access).await;
    let own = access.own();
    let interface = own.interface_id.clone();
    if interface.is_none() {
        problems.push(sentence(&own.missing()));
    }
    let connections = access.connections();
    if connections.is_none() {
        problems.push(sentence(NO_CLIENT));
    }
    let (Some(connections), Some(interface)) = (connections, interface) else {
        return problems;
    };
    if !access.credentials.any() {
        return problems;
    }
    let pool = connections.pool();
    let within = access.settings.call_timeout;
    let secondary = cluster.has(AddressKind::SecondaryIp);
    let own = if secondary {
        let look = with_subnet(access, &pool.client, &interface);
        match timeout(within, look).await.unwrap_or(Err(CallOutcome::Timeout)) {
            Ok(own) => own,
            Err(outcome) => {
                access.refresh_credentials_after(&outcome);
                if outcome == CallOutcome::Timeout {
                    connections.replace(&pool);
                }
                problems.extend(problem(LOOK, &interface, &outcome, within));
                return problems;
            }
        }
    } else {
        own
    };
    let tried = Tried { client: pool.client.clone(), within, cluster: &cluster, own: &own };
    if secondary {
        let misplaced = misplaced(access, &interface).await;
        problems.extend(misplaced.iter().map(|problem| sentence(problem)));
        problems.extend(tried.try_secondary(&interface).await);
    }
    let mut seen = Vec::new();
    for (group, _) in groups {
        match tried.read(group).await {
            Ok(read) => {
                problems.extend(tried.outside(group, &read));
                seen.extend(read.into_iter().map(|seen| (group, seen)));
            }
            Err(Unread { outcome, sentences }) => {
                access.refresh_credentials_after(&outcome);
                problems.extend(sentences);
                // The rest would only say the same again.
                if outcome.is_unknown() {
                    if outcome == CallOutcome::Timeout {
                        connections.replace(&pool);
                    }
                    return problems;
                }
            }
        }
    }
    let missing = route::missing(&tried.client, &cluster, &interface, within).await;
    let there = |(group, seen): &(GroupId, Observation)| {
        let route = cluster.route(*group, seen.address);
        !missing.iter().any(|(missing, _)| Some(*missing) == route)
    };
    seen.retain(there);
    tried.try_calls(seen, &interface, access).await;
    problems.extend(missing.into_iter().map(|(_, problem)| problem));
    problems.extend(access.turns().problems().cloned());
    problems.extend(reach::hints(access, &tried.client, &own, &interface).await);
    problems.dedup();
    problems
}

async fn credential_problems(access: &Access) -> Vec<String> {
    let credentials = &access.credentials;
    if !credentials.any() {
        let why = caller::why_nobody(access).await;
        return vec![sentence(&format!("there are no credentials: {why}"))];
    }
    let why = credentials.trouble().map(|trouble| trouble.text);
    let ends_soon = credentials.left().filter(|left| *left < EXPIRING);
    match (ends_soon, why) {
        (Some(left), Some(why)) => vec![sentence(&format!(
            "the credentials end in {} s and cannot be renewed ({why}): \
             make the source of the credentials reachable",
            left.as_secs()
        ))],
        (Some(_), None) | (None, _) => Vec::new(),
    }
}

/// What the tries of one preflight share.
struct Tried<'a> {
    client: Client,
    within: Duration,
    cluster: &'a Cluster,
    own: &'a Own,
}

/// A read that failed, and what to say about it.
struct Unread {
    outcome: CallOutcome,
    sentences: Vec<String>,
}

impl Tried<'_> {
    /// Reads all addresses of a group, one by one where the answer would not tell which is wrong.
    async fn read(&self, group: GroupId) -> Result<Vec<Observation>, Unread> {
        let mut seen = Vec::new();
        for kind in AddressKind::ALL {
            let all = self.cluster.of_kind(group, kind);
            if !all.is_empty() {
                seen.extend(self.read_kind(group, kind, &all).await?);
            }
        }
        Ok(seen)
    }

    async fn read_kind(
        &self,
        group: GroupId,
        kind: AddressKind,
        all: &[AddressId],
    ) -> Result<Vec<Observation>, Unread> {
        let operation = kind.read_by();
        let outcome = match self.observe(group, kind, all).await {
            Ok(seen) => return Ok(seen),
            Err(outcome) => outcome,
        };
        let mut sentences = Vec::new();
        if matches!(outcome, CallOutcome::Refused { .. }) {
            for address in all {
                if let Err(outcome) = self.observe(group, kind, &[*address]).await {
                    let name = self.cluster.name(group, *address).unwrap_or_default();
                    sentences.extend(problem(operation, &name, &outcome, self.within));
                }
            }
        } else {
            sentences.extend(problem(operation, "", &outcome, self.within));
        }
        Err(Unread { outcome, sentences })
    }

    async fn observe(
        &self,
        group: GroupId,
        kind: AddressKind,
        addresses: &[AddressId],
    ) -> Result<Vec<Observation>, CallOutcome> {
        let read = observe(&self.client, self.cluster, self.own, group, (kind, addresses));
        timeout(self.within, read).await.map_or(Err(CallOutcome::Timeout), |answer| answer.result)
    }

    /// Addresses that something outside the cluster holds. Only where every other node's ids are
    /// known: an unknown holder may else be a peer.
    fn outside(&self, group: GroupId, seen: &[Observation]) -> Vec<String> {
        let others = (0..).map(vipward_core::NodeId).zip(&self.cluster.nodes);
        let mut others =
            others.filter(|(node, ids)| Some(*node) != self.cluster.me && ids.may_hold);
        let all_known = others.all(|(_, ids)| ids.network_interface_id.is_some());
        if !all_known {
            return Vec::new();
        }
        let held = seen.iter().filter_map(|seen| {
            let Association { holder: Holder::Outside(holder), .. } = seen.association.as_ref()?
            else {
                return None;
            };
            Some(format!(
                "{} is held by {holder}, which is no node of this cluster: if it is one, correct its \
                 network_interface_id; if vipward shall take the address over, run `vipward bootstrap`",
                self.named(group, seen),
            ))
        });
        held.map(|problem| sentence(&problem)).collect()
    }

    /// An address as people know it: by itself, where it is one.
    fn named(&self, group: GroupId, seen: &Observation) -> String {
        match (seen.ip, self.cluster.route(group, seen.address)) {
            (Some(ip), None) => ip.to_string(),
            (_, Some(route)) => route.to_string(),
            (None, None) => "an address".to_owned(),
        }
    }

    /// Tries the calls of a claim on secondary addresses: once for all of them, since what is
    /// tried is none of them.
    async fn try_secondary(&self, interface: &str) -> Vec<String> {
        let Some(primary) = self.own.primary else {
            return vec![sentence(&format!(
                "EC2 does not show the primary private address of {interface}, so it cannot be \
                 tried whether this node may assign addresses to it: correct its \
                 network_interface_id"
            ))];
        };
        let tried = secondary::try_calls(&self.client, interface, primary, self.within).await;
        let found = |(operation, ended): (&str, Result<(), CallOutcome>)| {
            let failed = ended.err().filter(|outcome| !secondary::refused_for_content(outcome))?;
            problem(operation, interface, &failed, self.within)
        };
        tried.into_iter().filter_map(found).collect()
    }

    /// Tries the calls of a claim on some of the addresses, whose turn it is; what that finds is
    /// noted with the turns.
    async fn try_calls(
        &self,
        seen: Vec<(GroupId, Observation)>,
        interface: &Arc<str>,
        access: &Access,
    ) {
        let of_its_own = |(group, seen): &(GroupId, Observation)| {
            let ids = self.cluster.address(*group, seen.address)?;
            (ids.kind() != Some(AddressKind::SecondaryIp)).then_some((*group, seen.address))
        };
        let all: Vec<Place> = seen.iter().filter_map(of_its_own).collect();
        let next = access.turns().next(&all);
        let mut tries = JoinSet::new();
        for (group, seen) in seen {
            let place = (group, seen.address);
            let ids = self.cluster.address(group, seen.address).filter(|_| next.contains(&place));
            let (client, within) = (self.client.clone(), self.within);
            let interface = Arc::clone(interface);
            match ids.cloned() {
                Some(AddressIds::ElasticIp { allocation_id, private_ip }) => {
                    let held = seen.association.map(|association| association.id);
                    tries.spawn(async move {
                        let ip = ElasticIp {
                            allocation: &allocation_id,
                            private: private_ip.as_deref(),
                        };
                        let tried = try_calls(&client, ip, &interface, held.as_ref(), within);
                        (place, tried.await)
                    });
                }
                Some(AddressIds::Route(ids)) => {
                    tries.spawn(async move {
                        let found = route::try_call(&client, &ids, &interface, within).await;
                        (place, found.into_iter().collect())
                    });
                }
                Some(AddressIds::SecondaryIp { .. } | AddressIds::Elsewhere(_)) | None => {}
            }
        }
        while let Some(tried) = tries.join_next().await {
            if let Ok((place, found)) = tried {
                access.turns().note(place, found);
            }
        }
    }
}
