//! Checks whether this node could take over now, by sending the exact calls with `DryRun` (rule: preflight).
//!
//! Each problem is reported as one sentence that includes the fix. With `DryRun`, EC2 returns 412 `DryRunOperation` for
//! a permitted call and 403 `UnauthorizedOperation` otherwise
//! (<https://docs.aws.amazon.com/AWSEC2/latest/APIReference/CommonParameters.html>).

mod api_route;
pub(super) mod batch;
mod ipv6;
pub(super) mod messages;

use std::sync::Arc;
use std::time::Duration;

use aws_sdk_ec2::Client;
use tokio::task::JoinSet;
use tokio::time::timeout;
use vipward_cloud::PreflightNotes;
use vipward_core::{
    AddressId, AddressKind, Association, AssociationId, CallOutcome, GroupId, Holder, Observation,
};

pub(super) use self::api_route::displacement;
use self::batch::AddressKey;
use self::messages::{problem, sentence};
use super::cluster::{AddressIds, Cluster, GroupAddresses};
use super::context::{Context, NO_CLIENT};
use super::elastic::{ElasticIp, try_calls};
use super::identity::LocalIdentity;
use super::interface::{misplaced, with_subnet};
use super::ipv6::{Ipv6Cache, Obstacles};
use super::observe::observe;
use super::settings::Provider;
use super::{caller_identity, route, secondary};

/// Credentials are refreshed at half of their lifetime, so less remaining time than this indicates a problem.
const MIN_CREDENTIAL_LIFETIME: Duration = Duration::from_secs(5 * 60);
/// The operation that reads a node's own interface and the holder of a secondary address.
const DESCRIBE_INTERFACES: &str = "DescribeNetworkInterfaces";
/// A probe that is refused for its parameters shows the permission only if EC2 checks permissions first.
const SECONDARY_UNPROVEN: &str = "AssignPrivateIpAddresses and UnassignPrivateIpAddresses have no DryRun, so a \
     missing permission may go undetected: test it with a switchover.";
/// The pause between the batches of a full preflight, which lets EC2's rate limit recover.
const BATCH_DELAY: Duration = Duration::from_secs(2);

/// Runs the preflight in batches until every address has been checked, for one-off checks. This is slow with many
/// addresses.
pub(super) async fn full_preflight(context: &Context) -> Vec<String> {
    let mut left = usize::MAX;
    let missing = match context.settings.provider {
        Provider::Aws => caller_identity::missing_profile().await,
        Provider::Simulated => None,
    };

    loop {
        let mut problems = run(context, Purpose::OneOff).await;
        problems.splice(0..0, missing.as_deref().map(sentence));
        let still = context.batches().left();
        // If a round checked no new address, the next one would not either.
        if still == 0 || still >= left {
            return problems;
        }

        left = still;
        tokio::time::sleep(BATCH_DELAY).await;
    }
}

/// Returns the problems that would prevent a failover to this node, or none if it may hold no address. With many
/// addresses, each run checks the next batch. Takes at most a few times `call_timeout`, and changes nothing.
pub(super) async fn preflight(context: &Context) -> Vec<String> {
    run(context, Purpose::Periodic).await
}

/// Whether a later preflight will check what this one cannot check yet.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Purpose {
    Periodic,
    OneOff,
}

async fn run(context: &Context, purpose: Purpose) -> Vec<String> {
    let mut obstacles = Obstacles::new();
    let mut problems = find_problems(context, purpose, &mut obstacles).await;
    context.ipv6.lock().obstacles = obstacles;

    if !problems.is_empty() {
        let cause = stale_interface(context).await;
        problems.splice(0..0, cause);
    }
    problems
}

/// Reports a configured interface that this machine does not have, as after the replacement of an instance.
async fn stale_interface(context: &Context) -> Option<String> {
    let cluster = context.cluster();
    let configured = cluster.nodes.get(cluster.me?.index())?.network_interface_id.as_deref()?;
    let actual = context.metadata.as_ref()?.interface_instead_of(configured).await?;

    Some(sentence(&format!(
        "this node's network_interface_id is {configured}, but this machine has {actual}: delete or correct the key \
         on all nodes, and restart this daemon"
    )))
}

async fn find_problems(
    context: &Context,
    purpose: Purpose,
    obstacles: &mut Obstacles,
) -> Vec<String> {
    let cluster = context.cluster();
    let mine = |(_, group): &(GroupId, &GroupAddresses)| {
        group.eligible && group.addresses.iter().any(|address| address.kind().is_some())
    };
    let groups: Vec<_> = (0..).map(GroupId).zip(&cluster.groups).filter(mine).collect();
    if groups.is_empty() {
        return Vec::new();
    }

    let connections = context.connections();
    // Credentials are not loaded until the region is known.
    let mut problems =
        if connections.is_some() { credential_problems(context).await } else { Vec::new() };
    let own = context.own();
    let interface = own.interface_id.clone();
    if interface.is_none() {
        problems.push(sentence(&own.missing()));
    }
    if connections.is_none() {
        problems.push(sentence(NO_CLIENT));
    }

    let (Some(connections), Some(interface)) = (connections, interface) else {
        return problems;
    };
    if !context.credentials.any() {
        return problems;
    }

    let pool = connections.pool();
    let within = context.settings.call_timeout;
    let own = if cluster.has_secondary() {
        let look = with_subnet(context, &pool.client, &interface);
        match timeout(within, look).await.unwrap_or(Err(CallOutcome::Timeout)) {
            Ok(own) => own,
            Err(outcome) => {
                context.refresh_credentials_after(&outcome);
                if outcome == CallOutcome::Timeout {
                    connections.replace(&pool);
                }
                problems.extend(problem(DESCRIBE_INTERFACES, &interface, &outcome, within));
                return problems;
            }
        }
    } else {
        own
    };

    let tried = Checker {
        client: pool.client.clone(),
        within,
        cluster: &cluster,
        own: &own,
        ipv6: &context.ipv6,
    };
    let mut notes = PreflightNotes::default();
    if cluster.has(AddressKind::SecondaryIp) {
        notes.unproven.push(SECONDARY_UNPROVEN.to_owned());
        let misplaced = misplaced(context, &interface).await;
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
            Err(ReadError { outcome, sentences }) => {
                context.refresh_credentials_after(&outcome);
                problems.extend(sentences);
                // The remaining checks would only repeat this problem.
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

    if purpose == Purpose::OneOff {
        notes.unproven.extend(tried.untested_disassociation(&seen));
    }
    tried.try_calls(seen, &interface, context).await;
    if let left @ 1.. = context.batches().left() {
        notes.unproven.push(format!("The preflight has yet to check {left} of the addresses."));
    }
    problems.extend(missing.into_iter().map(|(_, problem)| problem));
    problems.extend(context.batches().problems().cloned());

    let found = api_route::check_interface(context, &tried.client, &own, &interface).await;
    problems.extend(found.problems);
    notes.unproven.extend(found.unproven);
    notes.warnings = found.warnings;
    notes.misbound = found.misbound;
    notes.drops_routes = found.drops_routes;
    *obstacles = found.obstacles;
    context.preflight_notes.send_replace(notes);

    problems.dedup();
    problems
}

async fn credential_problems(context: &Context) -> Vec<String> {
    let credentials = &context.credentials;
    if !credentials.any() {
        let why = caller_identity::explain_missing_credentials(context).await;
        return vec![sentence(&format!("there are no credentials: {why}"))];
    }
    let why = credentials.error().map(|error| error.text);
    let ends_soon = credentials.left().filter(|left| *left < MIN_CREDENTIAL_LIFETIME);
    match (ends_soon, why) {
        (Some(left), Some(why)) => vec![sentence(&format!(
            "the credentials expire in {} s and cannot be renewed ({why}): make the source of the credentials \
             reachable",
            left.as_secs()
        ))],
        (Some(_), None) | (None, _) => Vec::new(),
    }
}

/// The association that the policy is meant to let this node remove. `DisassociateAddress` also needs a permission on the
/// holder's interface, and the policy covers only those of the nodes.
fn association_with_node(seen: &Observation) -> Option<&AssociationId> {
    let association = seen.association.as_ref()?;
    matches!(association.holder, Holder::Node(_)).then_some(&association.id)
}

/// The state shared by the checks of one preflight.
struct Checker<'a> {
    client: Client,
    within: Duration,
    cluster: &'a Cluster,
    own: &'a LocalIdentity,
    ipv6: &'a Ipv6Cache,
}

/// The outcome of a failed read, and the messages to report for it.
struct ReadError {
    outcome: CallOutcome,
    sentences: Vec<String>,
}

impl Checker<'_> {
    /// Reads all addresses of a group. After a refusal, reads them one by one to identify the invalid ones.
    async fn read(&self, group: GroupId) -> Result<Vec<Observation>, ReadError> {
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
    ) -> Result<Vec<Observation>, ReadError> {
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
        Err(ReadError { outcome, sentences })
    }

    async fn observe(
        &self,
        group: GroupId,
        kind: AddressKind,
        addresses: &[AddressId],
    ) -> Result<Vec<Observation>, CallOutcome> {
        let read =
            observe(&self.client, self.cluster, self.own, self.ipv6, group, (kind, addresses));
        timeout(self.within, read).await.map_or(Err(CallOutcome::Timeout), |answer| answer.result)
    }

    /// Reports the addresses that are held outside the cluster. Requires the interface IDs of all peers, because an
    /// unknown holder might otherwise be a peer.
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
                "{} is held by {holder}, which is not a node of this cluster: if it should be, correct its \
                 network_interface_id; to take the address over, run `sudo vipward bootstrap`",
                self.named(group, seen),
            ))
        });
        held.map(|problem| sentence(&problem)).collect()
    }

    /// Names an Elastic IP for which `DisassociateAddress` cannot be dry-run.
    fn untested_disassociation(&self, seen: &[(GroupId, Observation)]) -> Option<String> {
        let mut untested = seen.iter().filter(|(_, seen)| association_with_node(seen).is_none());
        untested.find_map(|(group, seen)| {
            let allocation = self.cluster.address(*group, seen.address)?.allocation()?;
            let state = match seen.association {
                Some(_) => "is held outside the cluster",
                None => "is not associated",
            };
            Some(format!(
                "DisassociateAddress cannot be tested while {allocation} {state}; the daemon tests it after the first \
                 claim."
            ))
        })
    }

    /// The name of an address for messages: its IP address, or the route's ID.
    fn named(&self, group: GroupId, seen: &Observation) -> String {
        match (seen.ip, self.cluster.route(group, seen.address)) {
            (Some(ip), None) => ip.to_string(),
            (_, Some(route)) => route.to_string(),
            (None, None) => "an address".to_owned(),
        }
    }

    /// Tests the permissions for claiming secondary addresses. One test covers all of them, because its calls name none
    /// of them.
    async fn try_secondary(&self, interface: &str) -> Vec<String> {
        let Some(primary) = self.own.primary else {
            return vec![sentence(&format!(
                "EC2 does not report the primary private address of {interface}, so the permission to assign \
                 addresses to it cannot be tested: correct its network_interface_id"
            ))];
        };
        let tried = secondary::try_calls(&self.client, interface, primary, self.within).await;
        let found = |(operation, ended): (&str, Result<(), CallOutcome>)| {
            let failed = ended.err().filter(|outcome| !secondary::refused_for_content(outcome))?;
            problem(operation, interface, &failed, self.within)
        };
        tried.into_iter().filter_map(found).collect()
    }

    /// Dry-runs the calls of a claim for the next batch of addresses, and records the results in the batch scheduler.
    async fn try_calls(
        &self,
        seen: Vec<(GroupId, Observation)>,
        interface: &Arc<str>,
        context: &Context,
    ) {
        let of_its_own = |(group, seen): &(GroupId, Observation)| {
            let ids = self.cluster.address(*group, seen.address)?;
            (!matches!(ids, AddressIds::SecondaryIp { .. })).then_some((*group, seen.address))
        };
        let all: Vec<AddressKey> = seen.iter().filter_map(of_its_own).collect();
        let next = context.batches().next(&all);

        let mut tries = JoinSet::new();
        for (group, seen) in seen {
            let key = (group, seen.address);
            let ids = self.cluster.address(group, seen.address).filter(|_| next.contains(&key));
            let (client, within) = (self.client.clone(), self.within);
            let interface = Arc::clone(interface);
            match ids.cloned() {
                Some(AddressIds::ElasticIp { allocation_id, private_ip }) => {
                    let held = association_with_node(&seen).cloned();
                    tries.spawn(async move {
                        let ip = ElasticIp {
                            allocation: &allocation_id,
                            private: private_ip.as_deref(),
                        };
                        let tried = try_calls(&client, ip, &interface, held.as_ref(), within);
                        (key, tried.await)
                    });
                }
                Some(AddressIds::Route(ids)) => {
                    tries.spawn(async move {
                        let found = route::try_call(&client, &ids, &interface, within).await;
                        (key, found.into_iter().collect())
                    });
                }
                Some(AddressIds::SecondaryIp { .. } | AddressIds::Unmanaged(_)) | None => {}
            }
        }

        while let Some(tried) = tries.join_next().await {
            if let Ok((key, found)) = tried {
                context.batches().note(key, found);
            }
        }
    }
}
