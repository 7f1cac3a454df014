//! Derives the requests that could test a group's site, and sends the trials that the core asks for.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use vipward_config::{Check, CheckKind, Config, Group, VipProbe};
use vipward_core::site::{
    Candidate, Judgement, Purpose, SupplyStep, TrialResult, next_supply_step,
};
use vipward_core::{CheckEffect, GroupId, NodeId, SUPPLIED_PREFIX};
use vipward_discovery::{self as discovery, Balancer, Listener, Protocol, Route, Site};
use vipward_host::site::{Description, Observer, root_request};
use vipward_sys::http::HttpTarget;

use super::eligible_groups;
use crate::daemon::admin::handler::AdminHandler;
use crate::site::certificates::{first_label, own_host_names};
use crate::site::fit::{PUBLIC_PORTS, is_cached};
use crate::site::{destinations, listens_for, monitors};

/// `/` of one server name, or of the default server, on one listener.
struct Page<'a> {
    listener: &'a Listener,
    site: Option<&'a Site>,
    route: Route,
}

impl Page<'_> {
    /// A route that begins to use gRPC or `Upgrade` gets a different name, and therefore a new trial.
    fn name(&self) -> String {
        let site = self.site.map_or("default", |site| &site.name);
        let kind = match self.route {
            Route::Grpc => ":grpc",
            Route::Upgrade => ":upgrade",
            Route::Local | Route::Redirect | Route::Backend | Route::Cached => "",
        };
        format!("{site}:{}{kind}", self.listener.address.port())
    }

    fn request(&self) -> Option<(HttpTarget, SocketAddr)> {
        let address = self.listener.loopback_address()?;
        let host = self.site.map(|site| site.name.as_str());
        Some((root_request(self.listener, address, host)?, address))
    }

    async fn try_once(&self, balancer: &Arc<Balancer>) -> TrialResult {
        let Some((target, address)) = self.request() else { return TrialResult::Failed };
        let description = Description::Fixed(Some(Arc::clone(balancer)));
        let observer = Observer::new(target.clone(), Purpose::Site, Some(address), description);

        let report = observer.observe(VipProbe::DEFAULT_TIMEOUT, VipProbe::DEFAULT_TIMEOUT).await;
        let status = report.response.reply().status();
        match status.filter(|_| report.judgement == Judgement::Serves) {
            Some(status) if !is_cached(&target, &balancer.listeners).await => {
                TrialResult::of(status)
            }
            Some(_) | None => TrialResult::Failed,
        }
    }
}

/// The pages that need a backend, in order of preference. The order depends only on the load balancer's configuration.
fn pages<'a>(config: &Config, me: NodeId, balancer: &'a Balancer, group: &Group) -> Vec<Page<'a>> {
    let addresses = destinations(config, group, me);
    let own_names = own_host_names(config, me);
    let is_ignored =
        |kind: &str, name: &str| config.ignored_facts.contains(&format!("{kind}:{name}"));
    let is_shared = |site: &&Site| {
        !own_names.contains(&first_label(&site.name))
            && !is_ignored("name", &site.name.to_ascii_lowercase())
    };
    let has_clients = |listener: &&Listener| {
        listener.frontend.protocol == Protocol::Http
            && listener.frontend.purpose == discovery::Purpose::Service
            && listener.address.ip().is_unspecified()
            && addresses.iter().any(|ip| listener.accepts(*ip))
            && !is_ignored("port", &listener.address.port().to_string())
    };

    let mut pages = Vec::new();
    for listener in balancer.listeners.iter().filter(has_clients) {
        let frontend = &listener.frontend;
        // nginx's default server is usually one of the named ones, and may be an ignored one.
        let is_named = frontend.default_routes.is_some()
            && frontend.sites.iter().any(|site| site.routes == frontend.default_routes);
        let default = (!frontend.lacks_default_backend && !is_named).then_some(None);

        for site in frontend.sites.iter().filter(is_shared).map(Some).chain(default) {
            let route = frontend.route(site, "/");
            let pool = frontend.pool_of(site.map_or("", |site| &site.name), "/");
            if matches!(route, Route::Backend | Route::Upgrade | Route::Grpc)
                && !pool.is_some_and(|pool| is_ignored("pool", pool))
            {
                pages.push(Page { listener, site, route });
            }
        }
    }

    // The probe names the site whose failure is an outage.
    let probed = group.probe.as_ref().map(|probe| probe.target.host_header().host());
    pages.sort_by_key(|Page { listener, site, route }| {
        let is_probed =
            site.zip(probed).is_some_and(|(site, host)| site.name.eq_ignore_ascii_case(host));
        let is_default = site.is_none_or(|site| {
            !site.is_secondary && site.routes == listener.frontend.default_routes
        });
        let port = listener.address.port();
        (!is_probed, !PUBLIC_PORTS.contains(&port), !route.tolerates_get(), port, !is_default)
    });
    pages
}

/// A check with `weight = 1` only reports, so it does not protect the group.
fn protects_site(check: &Check, balancer: &Balancer) -> bool {
    matches!(check.effect, CheckEffect::Comparative | CheckEffect::Weight(2..))
        && monitors(check, balancer)
}

/// The trials of this node, and the requests that it runs.
#[derive(Default)]
pub(super) struct Requests {
    tried: BTreeMap<Arc<str>, Candidate>,
    /// Each group's request, with the name of its page.
    chosen: BTreeMap<GroupId, (String, HttpTarget)>,
}

impl Requests {
    pub(super) fn forget_trials(&mut self) {
        self.tried.clear();
    }

    /// A failed trial of any other route may have taken a server out of service, so only a reload repeats it.
    pub(super) fn forget_harmless_trials(&mut self) {
        self.tried.retain(|_, candidate| !candidate.is_harmless);
    }

    /// Takes one step for each group. Returns whether any group needs a supplied GET, and has a page for it.
    pub(super) async fn update(
        &mut self,
        config: &Config,
        handler: &AdminHandler,
        balancer: &Arc<Balancer>,
    ) -> bool {
        let me = handler.me;
        let needs: BTreeMap<GroupId, Vec<Page<'_>>> = eligible_groups(config, me)
            .filter(|(id, _)| {
                !config.written_checks(*id).any(|check| protects_site(check, balancer))
            })
            .filter(|(_, group)| listens_for(balancer, &destinations(config, group, me)))
            .map(|(id, group)| (id, pages(config, me, balancer, group)))
            .filter(|(_, pages)| !pages.is_empty())
            .collect();

        self.chosen.retain(|group, _| needs.contains_key(group));
        for (group, pages) in &needs {
            self.step(handler, balancer, *group, pages).await;
        }
        !needs.is_empty()
    }

    async fn step(
        &mut self,
        handler: &AdminHandler,
        balancer: &Arc<Balancer>,
        group: GroupId,
        pages: &[Page<'_>],
    ) {
        let Some(status) = handler.status().await else { return };
        let Some(view) = status.groups.iter().find(|it| it.group == group).map(|it| &it.supply)
        else {
            return;
        };

        let mut candidates: Vec<_> = pages.iter().map(|page| self.candidate(page)).collect();
        if let Some(SupplyStep::Try(index)) = next_supply_step(&candidates, view)
            && let Some((page, candidate)) = pages.get(index).zip(candidates.get_mut(index))
        {
            let result = page.try_once(balancer).await;
            tracing::info!(page = page.name(), ?result, "tried a request for the site's check");
            candidate.trial = Some(result);
            self.tried.insert(Arc::clone(&candidate.name), candidate.clone());
        }

        let page = match next_supply_step(&candidates, view) {
            Some(SupplyStep::Run(index)) => pages.get(index),
            Some(SupplyStep::Try(_)) | None => None,
        };
        match page.and_then(|page| Some((page.name(), page.request()?.0))) {
            Some(request) => self.chosen.insert(group, request),
            None => self.chosen.remove(&group),
        };
    }

    fn candidate(&self, page: &Page<'_>) -> Candidate {
        let name: Arc<str> = format!("{SUPPLIED_PREFIX}{}", page.name()).into();
        let trial = self.tried.get(&name).and_then(|candidate| candidate.trial);
        Candidate { name, is_harmless: page.route.tolerates_get(), trial }
    }

    /// One check for each page, which groups may share.
    pub(super) fn checks(&self) -> Vec<Check> {
        let mut checks = BTreeMap::<&str, Check>::new();
        for (group, (name, url)) in &self.chosen {
            let new = || {
                Check::supplied_comparative(name, CheckKind::Http { url: url.clone() }, Vec::new())
            };
            checks.entry(name).or_insert_with(new).groups.push(*group);
        }
        checks.into_values().collect()
    }
}
