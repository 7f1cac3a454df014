//! The part of `vipward check --cloud` that compares the configuration with the running load balancer and the LAN.

use tokio::task::spawn_blocking;
use vipward_config::{Config, Group};
use vipward_core::{NodeId, WarningName};
use vipward_discovery::{Balancer, Discovery, Files};
use vipward_host::checks::health_listener;
use vipward_host::consistency::Settings;
use vipward_manifest::{EntryName, ExternalInputs, Patterns, Scanner};

use super::{Findings, patterns};
use crate::cli::print::err;
use crate::site::probe::Failure;
use crate::site::{self, fit};

const PACKAGE_FILES: [&str; 2] = ["/etc/nginx/nginx.conf", "/etc/haproxy/haproxy.cfg"];

/// Returns whether the load balancer's listeners were discovered.
pub(super) async fn check(config: &Config, me: NodeId, findings: &mut Findings) -> bool {
    let groups: Vec<&Group> = config.groups.iter().filter(|it| it.includes(me)).collect();
    if groups.is_empty() {
        return false;
    }

    let found = spawn_blocking(Discovery::run).await.unwrap_or_default();
    let mut ineffective = ineffective_comparison(config, me);
    let mut warnings = site::conflicts_on_lan(config, me).await;
    // The results of the tests that the daemon does not repeat.
    let mut remarks = Vec::new();

    let balancer = site::monitored(config, me, &found);
    if let Some(balancer) = balancer {
        findings.good(format_args!("load balancer: {}", fit::headline(balancer)));
        remarks.extend(fit::incomplete(balancer));
        warnings.extend(fit::review_checks(config, me, &balancer.listeners).await);
        warnings.extend(site::gaps(config, me, balancer));
        remarks.extend(site::accepted_gaps(config, me, balancer));

        for check in config.checks_of(me) {
            if let Some(address) = health_listener(check, balancer) {
                findings.good(format_args!(
                    "health listener: the daemon tests {address} with check {}",
                    check.name
                ));
            }
        }

        let destinations: Vec<_> =
            groups.iter().flat_map(|it| site::destinations(config, it, me)).collect();
        let checks: Vec<_> = config.checks_of(me).cloned().collect();
        let survey =
            site::certificates::survey(balancer.clone().into(), &destinations, &checks, None).await;
        remarks.extend([survey.expiring, survey.expiring_with_check].concat());
        let unmonitored = survey.unmonitored.into_iter();
        warnings
            .extend(unmonitored.map(|message| WarningName::CertificateUnmonitored.with(message)));

        for group in groups {
            remarks.extend(try_probe(config, group, me, balancer, findings).await);
        }
    } else if let Some(problem) = unused_files(config, &found).filter(|_| ineffective.is_none()) {
        ineffective = Some(problem);
    } else if !config.consistency.files.is_empty() {
        remarks.push(format!(
            "the load balancer's files and listeners are unknown: {}",
            fit::why_unknown(&found)
        ));
    }

    let unknown = Files::default();
    let files = balancer.map_or(&unknown, |balancer| &balancer.files);
    remarks.extend(patterns::warnings(&config.consistency, files));
    warnings.extend(ineffective.map(|problem| WarningName::ConsistencyIneffective.with(problem)));

    remarks.iter().for_each(|remark| err(format_args!("warning: {remark}")));
    warnings.into_iter().for_each(|warning| findings.warning(warning));
    balancer.is_some_and(|it| !it.listeners.is_empty())
}

/// An error if a package's default configuration is compared, although nothing suggests that a process uses it. A pid
/// file is the operator's evidence for a program that discovery does not recognize.
fn unused_files(config: &Config, found: &Discovery) -> Option<String> {
    if !found.unknown.is_empty() || config.consistency.applied.is_some() {
        return None;
    }

    let patterns = Patterns::parse(&config.consistency.files).ok()?;
    let main = PACKAGE_FILES.into_iter().find(|it| patterns.matches(it.as_ref()))?;
    Some(format!(
        "[consistency] compares {main}, but no running nginx or HAProxy uses that file; start the load balancer, or \
         set `consistency.files` and `consistency.applied.pid_file` to its real paths"
    ))
}

/// Why `[consistency]` could not detect a missed change, whichever software the load balancer is.
fn ineffective_comparison(config: &Config, me: NodeId) -> Option<String> {
    let wanted = Settings::new(config, me).wanted;
    let mut scanner = Scanner::new(vipward_manifest::Settings::parse(&wanted).ok()?);
    let manifest = scanner.scan(&ExternalInputs::default());
    let has_files = manifest.entries.keys().any(|it| matches!(it, EntryName::File(_)));

    let problem = if scanner.is_stopped() {
        "`applied` names no running load balancer; start the load balancer, or correct the path"
    } else if !scanner.settings().files.roots().is_empty() && !has_files {
        "`files` matches no file; list the load balancer's configuration there"
    } else {
        return None;
    };
    Some(format!("[consistency] cannot take effect, because {problem}"))
}

/// Sends the probe's request to this node's load balancer. A failure is only a warning, because a backend may be down.
async fn try_probe(
    config: &Config,
    group: &Group,
    me: NodeId,
    balancer: &Balancer,
    findings: &mut Findings,
) -> Option<String> {
    let (probe, name) = (group.probe.as_ref()?, &group.name);
    match site::probe::send(config, me, group, probe, balancer).await {
        Ok(response) => {
            findings.good(format_args!("probe of group {name}: passes on {}", response.address));
            None
        }
        Err(failure @ Failure::Untested(_)) => Some(format!("probe of group {name}: {failure}")),
        Err(failure @ Failure::Failed(..)) => Some(format!(
            "probe of group {name}: {failure}; if the site is working, set `host` or `status` in `probe.http`, or exempt \
             the nodes from its access and rate limits"
        )),
    }
}

#[cfg(test)]
mod tests {
    use vipward_test_support::sample_config::config_with;

    use super::*;

    #[test]
    fn a_packages_files_are_unused_unless_a_hidden_process_or_a_pid_file_may_explain_them() {
        let mut config =
            vipward_config::parse(&config_with("/healthz", "/"), "vipward.toml").unwrap();
        config.consistency.files = vec!["/etc/nginx/**/*".into()];
        config.consistency.applied = None;
        assert!(unused_files(&config, &Discovery::default()).is_some());

        let hidden = Discovery {
            unknown: vec!["nginx is running in a container".into()],
            ..Discovery::default()
        };
        assert_eq!(unused_files(&config, &hidden), None);

        config.consistency.applied =
            Some(vipward_manifest::Locator::PidFile("/run/edge.pid".into()));
        assert_eq!(unused_files(&config, &Discovery::default()), None);
    }
}
