//! Chooses the keys of `[consistency]`, taking the service's access to the files into account.

use std::path::{Path, PathBuf};

use vipward_config::Config;
use vipward_core::NodeId;
use vipward_discovery::{Balancer, is_private, read_regular_file};
use vipward_host::consistency::Settings;
use vipward_manifest::{Recommendation, exclusion, literal_pattern, printable};

use super::Subject;
use super::node_lines::NodeLines;
use crate::site::service_unit::{ServiceUnit, read_access_command};

/// The capacity of `consistency.files`, of which `lvs.file` may need one.
const MAX_PATTERNS: usize = 63;
/// The directories that the service's sandbox hides, and the setting that reveals each.
const SANDBOXED: [(&str, &str); 4] = [
    ("/home", "ProtectHome=read-only"),
    ("/root", "ProtectHome=read-only"),
    ("/tmp", "PrivateTmp=no"),
    ("/var/tmp", "PrivateTmp=no"),
];

impl Subject<'_> {
    /// The files to compare in the cluster `config`, whose own `[consistency]` is ignored.
    pub(crate) fn files(&mut self, config: &Config, me: NodeId) -> Recommendation {
        let discovered =
            self.balancer.and_then(|it| Some((it, it.files.recommendation(it.proxy)?)));
        let mut files = match discovered {
            Some((balancer, files)) => {
                self.warn_about_sandbox(balancer);
                Recommendation {
                    pid_file: balancer.pid_file.clone(),
                    ignore: node_specific_lines(balancer, config, me),
                    ..files
                }
            }
            None => Recommendation::new(self.proxy),
        };

        // A load balancer that is not running yet will create its pid file.
        files.pid_file.take_if(|it| self.is_running() && (!it.exists() || is_private(it)));
        if files.pid_file.is_none() {
            self.warn(
                "no readable pid file was found, so vipward cannot detect a change that has not been loaded; give the \
                 load balancer a pid file in /run, and set `consistency.applied` (docs/consistency.md)",
            );
        }

        self.handle_unreadable(&mut files, Settings::new(config, me));
        files
    }

    /// Excludes the files that the service cannot read, except those that the load balancer uses.
    fn handle_unreadable(&mut self, files: &mut Recommendation, mut settings: Settings) {
        settings.wanted.files = files.patterns();
        let unreadable = ServiceUnit::read().unreadable_files(&settings).unwrap_or_else(|why| {
            self.warn(&format!("the service's access to the files was not tested: {why}"));
            Vec::new()
        });

        let known = self.balancer.map(|it| &it.files).filter(|it| !it.parsed.is_empty());
        let real: Vec<PathBuf> =
            known.iter().flat_map(|it| it.inputs()).flat_map(|it| it.canonicalize()).collect();
        let is_used = |path: &Path| match known {
            Some(known) => known.inputs().chain(&real).any(|it| it.starts_with(path)),
            None => {
                path.ends_with(self.proxy.name())
                    || path.extension().is_some_and(|it| it == "conf" || it == "cfg" || it == "d")
            }
        };
        let (used, others): (Vec<_>, Vec<_>) =
            unreadable.into_iter().partition(|(path, _)| is_used(path));

        if known.is_none() {
            let below = |path: &Path| if path.is_dir() { "/**" } else { "" };
            files.digest_only.extend(used.iter().map(|(it, _)| literal_pattern(it) + below(it)));
        }
        self.warnings.extend(access_warning(&used));

        for (path, message) in
            others.iter().take(MAX_PATTERNS.saturating_sub(settings.wanted.files.len()))
        {
            self.warn(&format!("{message}; it is excluded from `consistency.files`, so differences in it are not detected"));
            files.unreadable.push(exclusion(path));
        }
    }

    fn warn_about_sandbox(&mut self, balancer: &Balancer) {
        for (directory, setting) in SANDBOXED {
            let mut used = balancer.files.inputs().chain(&balancer.pid_file);
            if let Some(file) = used.find(|it| it.starts_with(directory)) {
                self.warn(&format!(
                    "the service's sandbox hides {}; on each load balancer, run `sudo systemctl edit vipward`, and add \
                     `{setting}` under `[Service]`",
                    file.display()
                ));
            }
        }
    }
}

/// The `ignore` expressions for the lines that must differ between the nodes.
fn node_specific_lines(balancer: &Balancer, config: &Config, me: NodeId) -> Vec<String> {
    let address = |node: &vipward_config::Node| Some(node.links.first()?.ip());
    let Some(own) = config.nodes.get(me.index()).and_then(address) else { return Vec::new() };
    let peers: Vec<_> = config.nodes.iter().filter_map(address).filter(|it| *it != own).collect();

    let mut lines = NodeLines::default();
    for content in balancer.files.parsed.iter().flat_map(|it| read_regular_file(it)) {
        lines.read(&content, own, &peers);
    }
    lines.ignore()
}

/// How to let the service read the `unreadable` configuration files, if there are any.
pub(crate) fn access_warning(unreadable: &[(PathBuf, String)]) -> Option<String> {
    let ((first, _), rest) = unreadable.split_first()?;
    let more = if rest.is_empty() { String::new() } else { format!(" and {} more", rest.len()) };

    Some(format!(
        "the service cannot read {}{more}, and raises config-unreadable until it can. Only a hash of the content is \
         transmitted. To grant access without changing any permissions, run this on each load balancer: `{} && sudo \
         systemctl try-restart vipward`",
        printable(&first.to_string_lossy()),
        read_access_command()
    ))
}
