//! Chooses the keys of `[consistency]`, taking the service's access to the files into account.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use vipward_config::Config;
use vipward_core::NodeId;
use vipward_discovery::{Balancer, is_private};
use vipward_host::consistency::{Settings, UnreadableFile, unreadable_files};
use vipward_manifest::{Locator, Manifest, Patterns, Recommendation, exclusion, literal_pattern};
use vipward_sys::file::read_regular;
use vipward_sys::quoting::toml_string;
use vipward_sys::terminal::printable;

use super::Subject;
use super::node_lines::NodeLines;
use super::node_variables::NodeWords;
use crate::site::service_unit::{
    ReadAccess, ServiceUnit, is_closed_mount, needs_access, read_access_command,
    unlisted_certificates_warning,
};
use crate::site::text::MAX_NAMED_FILES;
use crate::site::{container, file_list};

/// The capacity of `consistency.files`, of which `lvs.file` may need one.
const MAX_PATTERNS: usize = 63;

impl Subject<'_> {
    /// The files to compare in the cluster `config`, whose own `[consistency]` is ignored. The operator's `directory`
    /// replaces the discovered files.
    pub(crate) fn files(
        &mut self,
        config: &Config,
        me: NodeId,
        directory: Option<&Path>,
    ) -> Recommendation {
        let mut files = self.select_files(directory);
        if files.compared.is_empty() {
            return self.no_files();
        }

        if let Some(balancer) = self.balancer {
            files.ignore = node_specific_lines(balancer, config, me, &self.local);
            self.warn_about_hidden_files(balancer, directory);
            let compared = Patterns::parse(&files.patterns()).unwrap_or_default();
            self.warnings.extend(container::setup_warnings(balancer, &compared));
            self.warnings
                .extend(omitted_patterns_warning(balancer).filter(|_| directory.is_none()));
        }

        if self.balancer.is_none_or(|balancer| balancer.container.is_none()) {
            files.links = directory_links(&files);
        }

        // A load balancer that is not running yet will create its pid file.
        let is_unusable = |path: &Path| self.is_running() && (!path.exists() || is_private(path));
        files.applied.take_if(|locator| locator.pid_file().is_some_and(is_unusable));
        if files.applied.is_none() {
            self.warn(
                "no readable pid file was found, so vipward cannot detect a change that has not been loaded; give the \
                 load balancer a pid file in /run, and set `consistency.applied` (docs/consistency.md)",
            );
        }

        self.handle_access(&mut files, Settings::new(config, me));
        files
    }

    /// The settings that compare no file.
    pub(crate) fn no_files(&mut self) -> Recommendation {
        if let Some(balancer) = self.balancer {
            self.warnings.extend(container::setup_warnings(balancer, &Patterns::default()));
        }
        Recommendation::default()
    }

    fn select_files(&self, directory: Option<&Path>) -> Recommendation {
        let container = self.balancer.and_then(|balancer| balancer.container.as_ref());
        let applied = self.balancer.and_then(Balancer::locator);

        if let Some(directory) = directory {
            let mount = container.and_then(|container| container.mounts.containing(directory));
            let applied =
                mount.map(|mount| Locator::Container { mount: mount.source.clone() }).or(applied);
            let files = match self.balancer {
                Some(balancer) => balancer.files.recommendation_for(self.proxy, directory),
                None => Recommendation::for_directory(directory, self.proxy.usual_directories()),
            };
            return Recommendation { applied, ..files };
        }

        match self.balancer.and_then(|balancer| balancer.files.recommendation(balancer.proxy)) {
            Some(files) => Recommendation { applied, ..files },
            None if container.is_some() => Recommendation::default(),
            None => Recommendation::new(self.proxy),
        }
    }

    /// Excludes the files that the service cannot read, except those that the load balancer uses, and names the private
    /// files that it can read.
    fn handle_access(&mut self, files: &mut Recommendation, mut settings: Settings) {
        settings.wanted.files = files.patterns();
        settings.wanted.digest_only.clone_from(&files.digest_only);
        settings.wanted.applied.clone_from(&files.applied);
        let manifest = ServiceUnit::read().scan(&settings).unwrap_or_else(|why| {
            self.warn(&format!("the service's access to the files was not tested: {why}"));
            Manifest::default()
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
        let (used, others): (Vec<_>, Vec<_>) = unreadable_files(&manifest)
            .into_iter()
            .partition(|file| is_used(&file.path) || is_closed_mount(&settings, &file.path));

        let (used, beyond_limits): (Vec<_>, Vec<_>) =
            used.into_iter().partition(|file| file.is_denied);
        for UnreadableFile { path, message, .. } in beyond_limits.iter().take(MAX_NAMED_FILES) {
            self.warn(&format!("{message}; the service raises config-unreadable until you correct that, or add {} to `consistency.files`", toml_string(&exclusion(path))));
        }

        if known.is_none() {
            let below = |path: &Path| if path.is_dir() { "/**" } else { "" };
            let private =
                used.iter().map(|file| &file.path).filter(|path| !needs_access(&settings, path));
            files.digest_only.extend(private.map(|path| literal_pattern(path) + below(path)));
        }

        for UnreadableFile { path, message, .. } in
            others.iter().take(MAX_PATTERNS.saturating_sub(settings.wanted.files.len()))
        {
            self.warn(&format!("{message}; it is excluded from `consistency.files`, so differences in it are not detected"));
            files.unreadable.push(exclusion(path));
        }

        let mut unit = ServiceUnit::read();
        if self.grants_access {
            settings.wanted.files = files.patterns();
            unit = unit.with(&unit.narrowest_access(&settings).unwrap_or(ReadAccess::NONE));
        } else {
            self.warnings.extend(access_warning(&used));
        }
        self.warn_about_unlisted_certificates(&unit);
    }

    fn warn_about_hidden_files(
        &mut self,
        Balancer { files, pid_file, .. }: &Balancer,
        directory: Option<&Path>,
    ) {
        let used = files
            .inputs()
            .chain(&files.templates)
            .chain(pid_file)
            .map(PathBuf::as_path)
            .chain(directory);
        ServiceUnit::read().sandbox_warnings(used).iter().for_each(|warning| self.warn(warning));
    }

    /// Warns about the private directories of certificates, unless `unit` can read all files.
    fn warn_about_unlisted_certificates(&mut self, unit: &ServiceUnit) {
        let Some(balancer) = self.balancer.filter(|_| !unit.reads_all_files()) else { return };
        let private = balancer
            .files
            .server_certificates
            .iter()
            .filter(|path| path.is_dir() && is_private(path));
        private.for_each(|path| self.warn(&unlisted_certificates_warning(path)));
    }
}

fn omitted_patterns_warning(balancer: &Balancer) -> Option<String> {
    let patterns = file_list(balancer.files.omitted_patterns())?;
    Some(printable(&format!(
        "the configuration is in too many directories, so {patterns} will not be compared; cover them with a wider pattern \
         in `consistency.files`"
    )))
}

/// The `ignore` expressions for the lines that must differ between the nodes.
fn node_specific_lines(
    balancer: &Balancer,
    config: &Config,
    me: NodeId,
    local: &[IpAddr],
) -> Vec<String> {
    let address = |node: &vipward_config::Node| Some(node.links.first()?.ip());
    let Some(own) = config.nodes.get(me.index()).and_then(address) else { return Vec::new() };
    let peers: Vec<_> = config.nodes.iter().filter_map(address).filter(|it| *it != own).collect();

    let mut lines = NodeLines::default();
    for content in
        balancer.files.parsed.iter().flat_map(|path| read_regular(path, balancer.files.links))
    {
        lines.read(&content, own, &peers);
    }

    let environment =
        balancer.files.environment.iter().flat_map(|path| read_regular(path, balancer.files.links));
    let mut expressions = lines.ignore();
    expressions.extend(
        NodeWords::of(config, me, local).ignore(&environment.collect::<Vec<_>>().join("\n")),
    );
    expressions
}

/// How to let the service read the `unreadable` configuration files, if there are any.
pub(crate) fn access_warning(unreadable: &[UnreadableFile]) -> Option<String> {
    let (first, rest) = unreadable.split_first()?;
    let more = if rest.is_empty() { String::new() } else { format!(" and {} more", rest.len()) };

    Some(format!(
        "the service cannot read {}{more}, and raises config-unreadable until it can. Of the files in `digest_only`, only \
         a hash is transmitted. To grant access without changing any permissions, run this on each load balancer: `{} && sudo \
         systemctl try-restart vipward`",
        printable(&first.path.to_string_lossy()),
        read_access_command()
    ))
}

/// The exclusions of the compared links to directories, whose targets may be named after each node's own deployment.
fn directory_links(files: &Recommendation) -> Vec<String> {
    let patterns = files.patterns();
    let compared = Patterns::parse(&patterns).unwrap_or_default();

    // Leaves room for the exclusions of unreadable files.
    let room = MAX_PATTERNS.saturating_sub(patterns.len()) / 2;
    let links = compared.existing_paths().filter(|path| path.is_symlink() && path.is_dir());
    links.take(room).map(|path| exclusion(&path)).collect()
}
