//! The settings for nginx or HAProxy: assumed at first, and replaced with tested ones if it is running on this machine.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use vipward_config::{CheckKind, Config};
use vipward_core::NodeId;
use vipward_discovery::{Balancer, Discovery};
use vipward_host::checks::{CheckOutcome, run_once};
use vipward_manifest::Recommendation;
use vipward_sys::main_process::Proxy;

use super::containers;
use super::groups::Group;
use super::plan::Plan;
use super::values::{ConfigDir, Vip};
use crate::cli::block_on;
use crate::site::fit::{self, CheckTable, Probe, Subject};
use crate::site::{self, Ports};

/// The capacity of a group's `ports`.
const MAX_BRIDGED_PORTS: usize = 16;
/// Long enough that a busy machine does not lose its process check.
const PROCESS_SEARCH_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Service {
    pub(super) checks: Vec<CheckTable>,
    /// The probes, by the name of their group.
    pub(super) probes: BTreeMap<String, Probe>,
    /// `None` for LVS, whose configuration is part of `vipward.toml`.
    pub(super) files: Option<Recommendation>,
    pub(super) ports: Ports,
    /// The real servers of LVS that have passed an HTTP check.
    pub(super) http_servers: BTreeSet<String>,
    /// What was discovered; `None` if the settings are assumed.
    pub(super) summary: Option<String>,
    pub(super) warnings: Vec<String>,
}

impl Service {
    /// The settings that follow from the options and the layout of the distributions' packages.
    pub(super) fn assumed(plan: &Plan) -> Self {
        let proxy = plan.balancer.proxy();
        let checks = proxy.into_iter().flat_map(|proxy| {
            let health =
                CheckTable::assumed(proxy, plan.local_service(), plan.health_url.as_deref());
            [health, CheckTable::process(proxy, proxy.name(), false)]
        });
        let probe = |it: &Group| Some((it.name.clone(), Probe::assumed(it.probe.as_ref()?)));

        Self {
            checks: checks.collect(),
            probes: plan.groups.iter().filter(|_| plan.is_probe_given).filter_map(probe).collect(),
            files: proxy.map(|proxy| match &plan.config_dir {
                None => Recommendation::new(proxy),
                Some(ConfigDir(None)) => Recommendation::default(),
                Some(ConfigDir(Some(path))) => {
                    Recommendation::for_directory(path, proxy.usual_directories())
                }
            }),
            ports: Ports { tcp: [plan.port].into(), ..Ports::default() },
            ..Self::default()
        }
    }

    /// The settings for what is running on the load balancer `me`, if this machine is one. `config` has the assumed ones.
    pub(super) fn fitted(plan: &Plan, config: &Config, me: Option<NodeId>) -> Result<Self, String> {
        let mut service = Self::assumed(plan);
        let Some(proxy) = plan.balancer.proxy() else {
            super::lvs::fit(&mut service, plan, config, me.is_some());
            return Ok(service);
        };
        let Some(me) = me else {
            service.add_queue_check(plan, proxy, &[]);
            service.state_assumptions(proxy, "this machine is not one of the load balancers");
            return Ok(service);
        };

        let mut found = Discovery::run();
        containers::add_published_ports(plan, &mut found);
        let destinations: Vec<_> =
            config.groups.iter().flat_map(|it| site::destinations(config, it, me)).collect();
        let balancer = fit::choose(
            &found,
            plan.is_balancer_given.then_some(proxy),
            plan.given_port,
            &destinations,
        );
        containers::require_options(plan, &found, balancer)?;

        let second = balancer
            .filter(|_| !plan.is_balancer_given)
            .and_then(|first| fit::second_program(&found, first, &destinations));
        let checked: Vec<&Balancer> = balancer.into_iter().chain(second).collect();
        service.warn_about_instances(&found, &checked);

        let subject_at = |destinations| match balancer {
            Some(balancer) => Subject::discovered(balancer, destinations, plan.given_port),
            None => Subject::behind(proxy, plan.local_service(), destinations),
        };
        let mut subject = subject_at(destinations.clone());
        if subject.is_running() {
            service.test_requests(plan, &mut subject)?;

            // Each probe gets the listeners of its own VIPs, and its own time limit.
            for (group, parsed) in plan.groups.iter().zip(&config.groups) {
                service.test_probe(plan, group, subject_at(site::destinations(config, parsed, me)));
            }

            if let Some(second) = second {
                service.add_second_program(second, destinations);
            }
            service.add_process_checks(plan, &checked);
            if balancer.is_none() {
                service.add_assumed_process_check(plan, proxy, process_check_passes(config, me));
            }
        }

        // The program behind an open port that was not discovered may not be nginx.
        let on_host = checked.iter().filter(|balancer| !balancer.has_own_network());
        for proxy in
            on_host.map(|balancer| balancer.proxy).chain((!subject.is_running()).then_some(proxy))
        {
            service.add_queue_check(plan, proxy, &found.balancers);
        }

        subject.grants_access = true;
        let files = match plan.config_dir {
            Some(ConfigDir(None)) => subject.no_files(),
            Some(_) | None => subject.files(config, me, plan.given_directory()),
        };
        let probes: Vec<Probe> = service.probes.values().cloned().collect();
        service.summary = subject.summary(&service.checks, &probes, &files);
        service.files = Some(files);
        if balancer.is_none() {
            service.state_assumptions(proxy, &fit::why_unknown(&found));
        }

        service.warnings.append(&mut subject.warnings);
        let mut seen = BTreeSet::new();
        service.warnings.retain(|it| seen.insert(it.clone()));
        Ok(service)
    }

    /// The group's `ports`, unless the default covers the service.
    pub(super) fn bridged_ports(&self) -> Option<Vec<u16>> {
        let (usual, tcp) = (BTreeSet::from(vipward_config::DEFAULT_PORTS), &self.ports.tcp);
        let may_be_used = |port: &&u16| self.summary.is_none() || tcp.contains(port);

        let ports = usual.iter().filter(may_be_used).chain(tcp.difference(&usual));
        (!tcp.is_subset(&usual)).then(|| ports.copied().take(MAX_BRIDGED_PORTS).collect())
    }

    fn test_requests(&mut self, plan: &Plan, subject: &mut Subject<'_>) -> Result<(), String> {
        self.checks = match &plan.health_url {
            Some(url) => vec![subject.health_check(url)?],
            None => Vec::from_iter(subject.port_check()),
        };
        self.checks.extend(subject.certificate_checks());
        self.checks.dedup_by(|next, previous| next.target() == previous.target());

        self.ports = subject.ports();
        if plan.given_port.is_some() || self.ports.tcp.is_empty() && self.ports.udp.is_empty() {
            self.ports.tcp.insert(plan.port);
        }
        Ok(())
    }

    fn warn_about_instances(&mut self, found: &Discovery, checked: &[&Balancer]) {
        let is_other = |other: &&Balancer| {
            checked.iter().all(|balancer| balancer.files.main != other.files.main)
        };
        for other in found.balancers.iter().filter(is_other).map(fit::headline) {
            self.warnings
                .push(format!("{other} is also running, but is neither checked nor compared"));
        }

        for Balancer { name, .. } in checked.iter().filter(|balancer| balancer.has_own_network()) {
            self.warnings.push(format!(
                "the published ports of {name} are not bridged, so their clients wait for the VIP to move; `seamless` \
                 requires host networking"
            ));
        }
    }

    fn add_second_program(&mut self, balancer: &Balancer, destinations: Vec<IpAddr>) {
        let mut subject = Subject::second(balancer, destinations);
        self.checks.extend(subject.port_check());
        self.checks.extend(subject.certificate_checks());

        let Ports { tcp, udp, peers } = subject.ports();
        self.ports.tcp.extend(tcp);
        self.ports.udp.extend(udp);
        self.ports.peers.extend(peers);

        self.warnings.push(
            "nginx and HAProxy both accept clients, so both are checked; --balancer chooses one"
                .to_owned(),
        );
        self.warnings.extend(fit::second_program_warning(balancer));
        self.warnings.append(&mut subject.warnings);
    }

    fn add_process_checks(&mut self, plan: &Plan, checked: &[&Balancer]) {
        for balancer in checked {
            let is_bridged = balancer.unknown.is_empty()
                && !balancer.has_own_network()
                && self.is_all_bridged(plan);
            self.checks.push(CheckTable::process(balancer.proxy, &balancer.name, is_bridged));
        }
    }

    fn add_assumed_process_check(&mut self, plan: &Plan, proxy: Proxy, passes: bool) {
        let (name, port) = (proxy.name(), plan.port);
        if passes {
            self.checks.push(CheckTable::process(proxy, name, false));
        } else {
            self.warnings.push(format!(
                "port {port} is open, but no process is named {name}, so the process check was omitted; is --balancer right?"
            ));
        }
    }

    /// HAProxy stops accepting connections on purpose at `maxconn`, so its ports never get this check.
    fn add_queue_check(&mut self, plan: &Plan, proxy: Proxy, running: &[Balancer]) {
        let haproxies = running.iter().filter(|it| it.proxy == Proxy::Haproxy);
        let excluded = haproxies.flat_map(|it| &it.listeners).map(|it| it.address.port()).collect();

        // An assumed web server probably has both of the usual ports.
        let usual = BTreeSet::from(vipward_config::DEFAULT_PORTS);
        let is_usual = running.is_empty() && self.ports.tcp.is_subset(&usual);
        let ports = if is_usual { &usual } else { &self.ports.tcp };
        let ports: Vec<_> = ports.difference(&excluded).copied().take(MAX_BRIDGED_PORTS).collect();

        if proxy == Proxy::Nginx && plan.seamless == Some(true) && !ports.is_empty() {
            self.checks.push(CheckTable::accept_queue(&ports));
        }
    }

    /// Replaces the assumed probe of `group` with a tested one, or removes it if it could never pass. Adds the
    /// comparative check with the same request.
    fn test_probe(&mut self, plan: &Plan, group: &Group, mut subject: Subject<'_>) {
        let Some(target) = &group.probe else { return };

        // The user has named two ports, so the probed one may be translated to the other.
        let port = target.port();
        if plan.is_probe_given
            && plan.given_port.is_some_and(|given| given != port)
            && !subject.ports().tcp.contains(&port)
        {
            self.warnings.push(format!(
                "the probe of {target} was not tested, because no listener has its port"
            ));
            return;
        }

        let probe = subject.probe(target);
        if !plan.is_probe_given && !probe.as_ref().is_some_and(Probe::has_passed) {
            return;
        }

        match probe {
            Some(probe) => {
                self.checks.extend(subject.comparative_check(&group.name, &probe));
                self.probes.insert(group.name.clone(), probe)
            }
            None => self.probes.remove(&group.name),
        };
        self.warnings.append(&mut subject.warnings);
    }

    pub(super) fn is_all_bridged(&self, plan: &Plan) -> bool {
        plan.seamless == Some(true)
            && plan.vips().all(Vip::can_be_bridged)
            && self.ports.udp.is_empty()
            && self.ports.tcp.len() <= MAX_BRIDGED_PORTS
    }

    fn state_assumptions(&mut self, proxy: Proxy, reason: &str) {
        let (name, ports) = (proxy.name(), site::port_ranges(&self.ports.tcp).join(", "));
        let pid_file = self
            .files
            .iter()
            .filter_map(|files| files.applied.as_ref()?.pid_file())
            .map(|path| format!(", the pid file {}", path.display()));
        let files = match self.files.as_ref().and_then(|files| files.compared.first()) {
            Some(pattern) => format!("files in {}", pattern.trim_end_matches("/**/*")),
            None => "no files".to_owned(),
        };
        let checks: Vec<_> =
            self.checks.iter().map(|it| format!("{} ({})", it.name, it.target())).collect();

        self.warnings.push(format!(
            "{name} was not examined, because {reason}. The configuration has the checks {}, and assumes \
             {files}{} and port {ports}. `sudo vipward check --cloud` on a load balancer tests these assumptions",
            checks.join(" and "),
            String::from_iter(pid_file)
        ));
    }
}

fn process_check_passes(config: &Config, me: NodeId) -> bool {
    let mut config = config.clone();
    config.checks.retain(|it| matches!(it.kind, CheckKind::Process { .. }));
    config.checks.iter_mut().for_each(|it| it.timeout = PROCESS_SEARCH_TIMEOUT);

    let outcomes = block_on(run_once(&config, me, None)).unwrap_or_default();
    outcomes.iter().all(|(_, outcome)| matches!(outcome, CheckOutcome::Passed))
}
