//! Requests `/` of each server name on a standby, and compares a failure with the master's response.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use tokio::time::sleep;
use vipward_admin::api::{CheckFinding, FindingSeverity};
use vipward_config::{Config, VipProbe};
use vipward_core::NodeId;
use vipward_core::site::{Judgement, Purpose};
use vipward_discovery::{Balancer, Listener, Protocol};
use vipward_host::site::{Description, Observer, Report, root_request, send};
use vipward_sys::http::{HttpClient, HttpTarget};
use vipward_sys::terminal::printable;

use super::certificates::{first_label, ignored_names, own_host_names};
use super::{client_address, destinations, file_list, local_addresses};

const CONCURRENT_REQUESTS: usize = 4;
const TIME_LIMIT: Duration = Duration::from_secs(12);
const REQUEST_TIMEOUT: Duration = VipProbe::SLOW_PAGE_TIMEOUT;
const FIRST_ERROR_STATUS: u16 = 400;

/// One server name on one listener.
struct Name {
    name: String,
    /// The request, on a loopback address if the listener has one.
    target: HttpTarget,
    address: SocketAddr,
    /// The listener's address for this host's other clients.
    external: Option<SocketAddr>,
    /// The same port on the master.
    on_master: Option<SocketAddr>,
}

enum Comparison {
    NotWorse,
    Worse(String),
    /// The master cannot be asked about a name that fails.
    Unknown(String),
}

/// Tests the names of this node's listeners for the groups that have a different master. `masters` pairs each such
/// group's index with its master. `added` are the names that the master may not have yet.
pub(crate) async fn findings(
    config: &Config,
    me: NodeId,
    balancer: Arc<Balancer>,
    masters: &[(usize, NodeId)],
    added: &BTreeSet<String>,
) -> Vec<CheckFinding> {
    let (names, mut untested) = plan(config, me, &balancer, masters, &local_addresses().await);
    let mut remaining: Vec<_> = names.iter().map(|name| name.name.clone()).collect();

    let comparisons = stream::iter(names).map(|name| {
        let (balancer, is_added) = (Arc::clone(&balancer), added.contains(&name.name));
        async move { name.compare(balancer, is_added).await }
    });
    let comparisons: Vec<_> =
        comparisons.buffered(CONCURRENT_REQUESTS).take_until(sleep(TIME_LIMIT)).collect().await;
    untested.extend(remaining.split_off(comparisons.len()));

    let finding =
        |severity, message: String| CheckFinding { severity, message: printable(&message) };
    let differences = comparisons.into_iter().filter_map(|comparison| match comparison {
        Comparison::NotWorse => None,
        Comparison::Worse(message) => Some(finding(FindingSeverity::Error, message)),
        Comparison::Unknown(message) => Some(finding(FindingSeverity::Warning, message)),
    });
    let note = file_list(untested.iter()).map(|names| {
        finding(
            FindingSeverity::Warning,
            format!("server names that could not be requested: {names}"),
        )
    });
    differences.chain(note).collect()
}

/// The requests, and the names for which a request might be harmful or cannot be made.
fn plan(
    config: &Config,
    me: NodeId,
    balancer: &Balancer,
    masters: &[(usize, NodeId)],
    local: &[IpAddr],
) -> (Vec<Name>, BTreeSet<String>) {
    let own_names = own_host_names(config, me);
    let is_compared = |name: &str| {
        !own_names.contains(&first_label(name))
            && !ignored_names(config).any(|ignored| ignored.eq_ignore_ascii_case(name))
    };
    let (mut names, mut untested, mut seen) = (Vec::new(), BTreeSet::new(), BTreeSet::new());

    for (group, master) in masters {
        let Some((group, master)) = config.groups.get(*group).zip(config.nodes.get(master.index()))
        else {
            continue;
        };
        let vips = destinations(config, group, me);
        let has_clients = |listener: &&Listener| {
            listener.frontend.protocol == Protocol::Http
                && vips.iter().any(|ip| listener.accepts(*ip))
        };

        for listener in balancer.listeners.iter().filter(has_clients) {
            let (frontend, port) = (&listener.frontend, listener.address.port());
            let master_ip =
                master.links.iter().map(SocketAddr::ip).find(|ip| listener.accepts(*ip));
            let sites = frontend.sites.iter().filter(|site| is_compared(&site.name));

            for site in sites.filter(|site| seen.insert((site.name.clone(), port))) {
                // A burst of requests could get this node banned.
                let is_harmless = frontend.route(Some(site), "/").tolerates_get()
                    && !(frontend.has_limits() && frontend.sites.len() > CONCURRENT_REQUESTS);
                match Name::new(&site.name, listener, master_ip, local).filter(|_| is_harmless) {
                    Some(name) => names.push(name),
                    None => untested.extend([site.name.clone()]),
                }
            }
        }
    }
    (names, untested)
}

impl Name {
    fn new(
        name: &str,
        listener: &Listener,
        master: Option<IpAddr>,
        local: &[IpAddr],
    ) -> Option<Self> {
        let port = listener.address.port();
        let external = client_address(listener, local);
        let address = listener.loopback_address().or(external)?;
        let target = root_request(listener, address, Some(name))?;

        let on_master = master.map(|ip| SocketAddr::new(ip, port));
        Some(Self { name: name.to_owned(), target, address, external, on_master })
    }

    async fn compare(self, balancer: Arc<Balancer>, is_added: bool) -> Comparison {
        // The master gets the request from this node's own address, which access rules may treat differently.
        let mut failure = None;
        for address in [self.address]
            .into_iter()
            .chain(self.external.filter(|external| *external != self.address))
        {
            failure = self.failure(&balancer, address, is_added).await;
            if failure.is_none() {
                break;
            }
        }
        let Some(failure) = failure else { return Comparison::NotWorse };
        let here =
            format!("{} on port {} fails on this node ({failure})", self.name, self.address.port());

        let unknown =
            || Comparison::Unknown(format!("{here}, and the master's response is unknown"));
        let Some(target) = self.on_master.and_then(|address| self.target.sent_to(address)) else {
            return unknown();
        };
        let reply = send(&HttpClient::new(target), REQUEST_TIMEOUT).await.reply();
        match reply.status() {
            Some(status @ ..FIRST_ERROR_STATUS) if !failure.is_hidden_by(status) => {
                Comparison::Worse(format!("{here}, but gets status {status} on the master"))
            }
            Some(..FIRST_ERROR_STATUS) => unknown(),
            Some(_) => Comparison::NotWorse,
            None if failure.has_status => unknown(),
            None => Comparison::NotWorse,
        }
    }

    /// A new site may begin with a login, while the master still answers with its default server.
    async fn failure(
        &self,
        balancer: &Arc<Balancer>,
        address: SocketAddr,
        is_added: bool,
    ) -> Option<Failure> {
        let description = Description::Fixed(Some(Arc::clone(balancer)));
        let observer =
            Observer::new(self.target.sent_to(address)?, Purpose::Site, Some(address), description);
        let Report { judgement, response, .. } =
            observer.observe(REQUEST_TIMEOUT, REQUEST_TIMEOUT).await;

        let has_status = response.reply().status().is_some();
        let reason = match (judgement, response.result) {
            (Judgement::Unknown(_), _) => return None,
            (_, Ok(answer)) if answer.status.code < FIRST_ERROR_STATUS || is_added => return None,
            (_, Ok(answer)) => format!("status {}", answer.status.code),
            (_, Err(error)) => error.to_string(),
        };
        Some(Failure { reason, has_status, is_redirected: response.is_redirected })
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
struct Failure {
    reason: String,
    has_status: bool,
    is_redirected: bool,
}

impl Failure {
    /// Whether the master may fail in the same way behind its own redirect, which is not followed.
    fn is_hidden_by(&self, status_on_master: u16) -> bool {
        self.is_redirected && (300..400).contains(&status_on_master)
    }
}
