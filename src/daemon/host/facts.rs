//! Determines the [`HostFacts`] and the list of certificate files that this node's heartbeats carry.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::{mpsc, watch};
use tokio::task::spawn_blocking;
use tokio::time::timeout_at;
use vipward_core::{Digest, HostFacts, Input, MAX_PERSISTENCE_COOKIES};
use vipward_discovery::Purpose;
use vipward_manifest::is_restricted;
use vipward_sys::clock;
use vipward_sys::terminal::printable;
use vipward_sys::tick;

use crate::daemon::admin::handler::AdminHandler;
use crate::daemon::site::discovery::is_running;
use crate::site;

pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Well below the default `probe.alarm_after`, so that a new limit is known before a peer pages.
const REQUEST_INTERVAL: Duration = Duration::from_secs(5);
const PERMISSIONS_INTERVAL: Duration = Duration::from_secs(5);

/// Runs until the task is cancelled. A slow request must not delay the other fact.
pub(crate) async fn report(handler: Arc<AdminHandler>, inputs: mpsc::Sender<Input>) {
    let (limiting, is_limiting) = watch::channel(false);
    let test_requests = async {
        loop {
            limiting.send_replace(may_limit_probes(&handler).await);
            tick::sleep(REQUEST_INTERVAL).await;
        }
    };

    let (privacy, is_private) = watch::channel(has_private_configuration(&handler).await);
    let read_permissions = async {
        loop {
            tick::sleep(PERMISSIONS_INTERVAL).await;
            privacy.send_replace(has_private_configuration(&handler).await);
        }
    };

    let send_changes = async {
        let (mut reported, mut unit) = (HostFacts::default(), KnownUnit::default());
        let mut requests = handler.facts.requests();
        loop {
            let has_private_configuration = *is_private.borrow();
            let stopped_unit = unit.name_if_stopped(&handler).await;
            let may_limit_probes = *is_limiting.borrow();

            let balancer = handler.reasons.balancer();
            let cookies = balancer.iter().flat_map(|balancer| &balancer.persistence_cookies);
            let persistence_cookies =
                cookies.take(MAX_PERSISTENCE_COOKIES).map(|name| printable(name).into()).collect();

            let is_uncompared = handler.config.borrow().consistency.files.is_empty();
            let loaded = handler.facts.loaded_balancer().filter(|_| is_uncompared);

            let facts = HostFacts {
                loaded_files: loaded.map(|balancer| Digest(balancer.fingerprint.0)),
                awaits_port_tests: clock::now().since(*requests.borrow_and_update())
                    < POLL_INTERVAL,
                may_limit_probes,
                persistence_cookies,
                has_private_configuration,
                stopped_unit,
            };
            if std::mem::replace(&mut reported, facts.clone()) != facts {
                // This fails only while the daemon is stopping.
                let _ = inputs.send(Input::HostFacts(facts)).await;
            }
            let _ = timeout_at(tick::after(POLL_INTERVAL), requests.changed()).await;
        }
    };
    tokio::join!(
        test_requests,
        read_permissions,
        send_changes,
        report_certificate_files(&handler, &inputs)
    );
}

async fn report_certificate_files(handler: &AdminHandler, inputs: &mpsc::Sender<Input>) {
    let mut reported = Vec::new();
    loop {
        let files = certificate_files(handler);
        if std::mem::replace(&mut reported, files.clone()) != files {
            // This fails only while the daemon is stopping.
            let _ = inputs.send(Input::CertificateFiles(files)).await;
        }
        tick::sleep(POLL_INTERVAL).await;
    }
}

/// Omits a file that is named after this node, because its clients never arrive at a peer, or after an ignored name.
fn certificate_files(handler: &AdminHandler) -> Vec<Arc<str>> {
    let balancer = handler.reasons.balancer();
    let Some(balancer) =
        balancer.filter(|balancer| balancer.files.unlisted_certificates.is_empty())
    else {
        return Vec::new();
    };

    let config = Arc::clone(&handler.config.borrow());
    let own_names = site::certificates::own_host_names(&config, handler.me);
    let is_shared = |path: &&PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        !own_names.contains(&site::certificates::first_label(&name))
            && !site::certificates::ignored_names(&config).any(|ignored| name.starts_with(ignored))
    };
    let shared = balancer.files.listed_certificates.iter().filter(is_shared);
    shared.map(|path| printable(&path.to_string_lossy()).into()).collect()
}

/// The unit of the load balancer's last known process. It can be looked up only while that process is running.
#[derive(Default)]
struct KnownUnit {
    pid: Option<i32>,
    name: Option<Arc<str>>,
}

impl KnownUnit {
    async fn name_if_stopped(&mut self, handler: &AdminHandler) -> Option<Arc<str>> {
        let balancer = handler.reasons.balancer()?;
        if !is_running(&balancer) {
            return self.name.clone();
        }

        if self.pid.replace(balancer.pid) != Some(balancer.pid) {
            self.name =
                spawn_blocking(move || balancer.unit()).await.ok().flatten().map(Into::into);
        }
        None
    }
}

pub(crate) async fn has_private_configuration(handler: &AdminHandler) -> bool {
    let path = handler.config_path.clone();
    spawn_blocking(move || is_restricted(&path)).await.unwrap_or(true)
}

/// Sends requests only to a load balancer that has limits.
async fn may_limit_probes(handler: &AdminHandler) -> bool {
    let Some(balancer) = handler.reasons.balancer() else { return false };
    let has_limits = balancer.all_listeners().any(|listener| {
        listener.frontend.purpose == Purpose::Service && listener.frontend.has_limits()
    });
    if !has_limits {
        return false;
    }

    let (config, me) = (Arc::clone(&handler.config.borrow()), handler.me);
    let groups = config.groups.iter().filter(|group| group.includes(me));
    let requests = groups.filter_map(|group| {
        Some(site::probe::send(&config, me, group, group.probe.as_ref()?, &balancer))
    });

    let results = join_all(requests).await;
    !results.is_empty() && results.iter().all(Result::is_ok)
}
