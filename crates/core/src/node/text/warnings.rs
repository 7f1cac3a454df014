//! The warnings that follow from the nodes' reports, such as responses and certificates that pass, but suggest a problem.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::drift::input_list;
use crate::election::group::Group;
use crate::node::Node;
use crate::protocol::response::AcceptedStatus;
use crate::protocol::supply::SUPPLIED_PREFIX;
use crate::protocol::types::NodeId;
use crate::protocol::warning::{Warning, WarningName};

const MAX_NAMED_CERTIFICATES: usize = 3;

/// The status that each node has got for one request.
type Responses = Vec<(NodeId, AcceptedStatus)>;

impl Node {
    pub(crate) fn warnings(&self) -> Vec<Warning> {
        let mut warnings = self.reboot_warnings();
        warnings.extend(self.unreadable_input_warnings());
        warnings.extend(self.response_warnings());
        warnings.extend(self.certificate_name_warnings());
        warnings.extend(self.certificate_file_warning());
        warnings
    }

    /// Explains why the status of a node with readable `consistency.files` is unknown.
    fn unreadable_input_warnings(&self) -> impl Iterator<Item = Warning> {
        self.shared.config.members().filter_map(|node| {
            let unreadable = self.shared.inputs_of(node)?.hashes.iter().filter(|(_, hash)| hash.is_none());
            let inputs = input_list(&unreadable.map(|(name, _)| Arc::clone(name)).collect::<Vec<_>>())?;
            Some(WarningName::FilesUnreadable.about(node, format!(
                "the daemon on {} cannot read {inputs}, so it is unknown whether the nodes are in sync; grant access, or \
                 add an exclusion (docs/consistency.md, Unreadable files)",
                self.shared.config.name(node)
            )))
        })
    }

    fn response_warnings(&self) -> Vec<Warning> {
        let requests: BTreeMap<String, Responses> =
            self.groups.iter().flat_map(|group| self.responses(group)).collect();
        let mut intercepted = BTreeMap::<u16, Vec<&str>>::new();

        for (request, responses) in &requests {
            if let Some((_, error)) = responses.first()
                && responses.iter().all(|(_, status)| status.is_unexpected_error())
            {
                intercepted.entry(error.code).or_default().push(request);
            }
        }

        let warnings = intercepted.into_iter().map(|(code, requests)| {
            WarningName::BackendUntested.with(format!(
                "{} may not reach the site, because the response is {code}; allow the request or change its URL, or else \
                 add {code} to its `status` as a single code",
                requests.join(" and ")
            ))
        });
        warnings.collect()
    }

    /// The responses to the group's comparative checks and to its probe.
    fn responses(&self, group: &Group) -> BTreeMap<String, Responses> {
        let shared = &self.shared;
        let mut requests = BTreeMap::<String, Responses>::new();

        for node in group.standbys(shared, None) {
            // The operator has not chosen a supplied request, and has no URL to correct.
            let checks = group.comparison_of(shared, node).checks.into_iter();
            let checks = checks.filter(|check| !check.name.starts_with(SUPPLIED_PREFIX));
            for (name, status) in checks.filter_map(|check| Some((check.name, check.status?))) {
                requests.entry(format!("check {name}")).or_default().push((node, status));
            }
        }

        let probes = shared
            .probe_reports(group.id)
            .filter_map(|(node, report)| Some((node, report.status()?)));
        requests.insert(format!("the probe of {}", self.group_name(group)), probes.collect());
        requests
    }

    /// A warning for each pair of load balancers that both lack a name of the other.
    fn certificate_name_warnings(&self) -> Vec<Warning> {
        let shared = &self.shared;
        let balancers = || shared.config.members().filter(|node| shared.config.is_balancer(*node));
        let pairs = balancers().flat_map(|first| balancers().map(move |second| (first, second)));

        let only_on = |node, other| {
            let mut names = shared.names_missing_on(other, node);
            names.truncate(MAX_NAMED_CERTIFICATES);
            let name = shared.config.name(node);
            (!names.is_empty())
                .then(|| format!("only {name} has a certificate {}", names.join(" and ")))
        };
        let warnings =
            pairs.filter(|(first, second)| first < second).filter_map(|(first, second)| {
                Some(WarningName::CertificatesDiffer.with(format!(
                    "{}, and {}; that is harmless only if no client uses these names for a VIP",
                    only_on(first, second)?,
                    only_on(second, first)?
                )))
            });
        warnings.collect()
    }

    /// A file that a standby lacks needs no warning, because the health status names it.
    fn certificate_file_warning(&self) -> Option<Warning> {
        let shared = &self.shared;
        let lists: Vec<_> = shared
            .config
            .members()
            .filter_map(|node| Some((node, shared.certificate_files_of(node)?)))
            .collect();
        if lists.iter().map(|(_, files)| &files.sums).collect::<BTreeSet<_>>().len() < 2 {
            return None;
        }
        let has_defect = |group: &Group| {
            let Some(master) = group.current_master(shared, shared.now) else { return false };
            let mut standbys = group.standbys(shared, Some(master));
            standbys.any(|standby| shared.certificate_file_missing_on(standby, master).is_some())
        };
        if self.groups.iter().any(has_defect) {
            return None;
        }

        let named =
            lists.iter().filter(|(_, files)| !files.unshared.is_empty()).map(|(node, files)| {
                format!(
                    "{} has {}, which a different load balancer lacks",
                    shared.config.name(*node),
                    files.unshared.join(", ")
                )
            });
        let mut problems: Vec<String> = named.collect();
        if problems.is_empty() {
            problems.push(
                "the load balancers have different files in their certificate directories".into(),
            );
        }

        let advice = "clients may get a wrong certificate after a move, so copy the missing files, and reload HAProxy";
        Some(WarningName::CertificatesDiffer.with(format!("{}; {advice}", problems.join("; "))))
    }
}
