//! Installs a configuration and its key on this node, or writes them to a directory.

use std::path::{Path, PathBuf};

use vipward_config::{self as config, Config, ConfigProblem, NodeChoice};
use vipward_sys::accounts::Accounts;
use vipward_transport::Keys;

use super::files::{self, NewFile};
use super::token::Token;
use super::tracking_table;
use super::{Failure, access, certbot, instance_ids, restart, site, system};
use crate::cli::block_on;
use crate::cli::prerequisites::{POLICY_FILE, SCRIPT_FILE};
use crate::daemon::{self, NodeIdentity};
use crate::site::service_unit::{ReadAccess, SERVICE_USER};

pub(super) const CONFIG_FILE: &str = "vipward.toml";
pub(super) const KEY_FILE: &str = "cluster.key";
pub(super) const SYSTEM_DIRECTORY: &str = "/etc/vipward";

/// Where the files are written.
pub(super) enum Target {
    /// The system directories of this machine, which is one of the nodes.
    Node { service_user: u32, service_group: u32 },
    /// A directory, for installation by other means.
    Directory(PathBuf),
}

/// The result of [`Target::install`].
pub(super) struct Installation {
    /// This node's identity, if the target is a node.
    pub(super) node: Option<NodeIdentity>,
    /// The paths of the new files.
    pub(super) files: Vec<String>,
    /// The configuration's own warnings, and where it does not fit this node.
    pub(super) warnings: Vec<String>,
    /// The next step for certbot, if it runs on this node.
    pub(super) certbot_step: Option<String>,
}

impl Target {
    pub(super) fn new(directory: Option<PathBuf>) -> Result<Self, Failure> {
        if let Some(directory) = directory {
            return Ok(Self::Directory(directory));
        }

        if !rustix::process::geteuid().is_root() {
            return Err(Failure::Failed(format!(
                "writing to {SYSTEM_DIRECTORY} requires root; use sudo, or choose a directory with --dir"
            )));
        }
        let accounts = Accounts::read();
        let missing = |kind: &str| {
            Failure::Failed(format!(
                "the {kind} {SERVICE_USER} does not exist; install the package first, or only write the \
                 files with --dir"
            ))
        };
        Ok(Self::Node {
            service_user: accounts.uid(SERVICE_USER).ok_or_else(|| missing("user"))?,
            service_group: accounts.gid(SERVICE_USER).ok_or_else(|| missing("group"))?,
        })
    }

    pub(super) fn is_node(&self) -> bool {
        matches!(self, Self::Node { .. })
    }

    pub(super) fn path(&self, file: &str) -> PathBuf {
        match self {
            Self::Node { .. } => Path::new(SYSTEM_DIRECTORY).join(file),
            Self::Directory(directory) => directory.join(file),
        }
    }

    /// Fails if a cluster has been configured here. The error covers all files that depend on the options.
    pub(super) fn require_unconfigured(&self) -> Result<(), Failure> {
        let mut paths = [CONFIG_FILE, KEY_FILE].map(|file| self.path(file)).to_vec();
        if !paths.iter().any(|path| files::exists(path)) {
            return Ok(());
        }

        paths.extend([POLICY_FILE, SCRIPT_FILE].map(|file| self.path(file)));
        paths.extend(self.is_node().then(|| system::SYSCTL_PATH.into()));
        paths.retain(|path| files::exists(path));
        self.refuse_to_overwrite(&paths)
    }

    /// Fails if there is any `existing` file.
    fn refuse_to_overwrite(&self, existing: &[PathBuf]) -> Result<(), Failure> {
        let Some(first) = existing.first() else { return Ok(()) };
        if !self.is_node() {
            return Err(Failure::Failed(format!(
                "{} already exists, and `vipward init` never overwrites a file; move it away, or write to a \
                 different directory with --dir",
                first.display()
            )));
        }

        let arguments = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned());
        Err(Failure::Failed(restart::refusal(existing, &arguments.collect::<Vec<_>>())))
    }

    /// Validates and writes the files. `aws_files` are names and contents.
    pub(super) fn install(
        &self,
        token: &Token,
        aws_files: Vec<(&str, String)>,
    ) -> Result<Installation, Failure> {
        let config = validate(token).map_err(Failure::Usage)?;
        let mut warnings: Vec<String> = config.warnings.iter().map(describe).collect();

        let (node, owner, group) = match self {
            Self::Node { service_user, service_group } => {
                (Some(self.identify(&config)?), Some(*service_user), Some(*service_group))
            }
            Self::Directory(_) => (None, None, None),
        };
        let access = match &node {
            Some(node) => access::to_grant(&config, node.me, token.access.as_ref())
                .map_err(Failure::Failed)?,
            None => token.access.clone().unwrap_or(ReadAccess::NONE),
        };
        let examination = node.as_ref().map(|node| site::examine(node, &access));
        let examination = examination.transpose()?.unwrap_or_default();

        let key = NewFile {
            path: self.path(KEY_FILE),
            contents: token.key.clone(),
            mode: 0o600,
            owner,
            group: None,
        };
        let mut new = vec![key];
        new.extend(
            aws_files.into_iter().map(|(name, text)| NewFile::public(self.path(name), text)),
        );
        let system_files = system::files(&config, node.as_ref().map(|it| it.me)).into_iter();
        let system_files = system_files.map(|(path, contents)| (path.to_owned(), contents));
        for (path, contents) in system_files.chain(access.drop_in()) {
            if path == Path::new(super::pull_drop_in::PATH) {
                warnings.push(super::pull_drop_in::WARNING.to_owned());
            }
            let path = match self {
                Self::Node { .. } => path,
                Self::Directory(directory) => directory.join(path.file_name().unwrap_or_default()),
            };
            new.push(NewFile::public(path, contents));
        }
        let table_size = node.as_ref().and_then(|node| tracking_table::settings(&config, node.me));
        new.extend(table_size.map(|text| NewFile::public(tracking_table::PATH.into(), text)));
        new.extend(examination.ordering);
        warnings.extend(examination.warnings);
        let certbot =
            node.as_ref().map(|node| certbot::examine(&config, node.me)).unwrap_or_default();
        new.extend(certbot.hooks);
        // Last, because the unit does not start without this file. Its URLs, headers and commands may contain secrets.
        let (path, contents) = (self.path(CONFIG_FILE), token.configuration.clone());
        new.push(NewFile { path, contents, mode: 0o640, owner: None, group });

        let blocked = new.iter().filter(|file| file.is_blocked()).map(|file| file.path.clone());
        self.refuse_to_overwrite(&blocked.collect::<Vec<_>>())?;
        let created = files::create_all(&new).map_err(Failure::Failed)?;
        Ok(Installation {
            node,
            warnings,
            certbot_step: certbot.step,
            files: created.iter().map(|it| it.path.display().to_string()).collect(),
        })
    }

    /// Determines which node this machine is, as the daemon will.
    pub(super) fn identify(&self, config: &Config) -> Result<NodeIdentity, Failure> {
        let stale = block_on(instance_ids::stale(config)).unwrap_or_default();
        if !stale.is_empty() {
            return Err(Failure::Usage(stale.join("\n")));
        }

        let path = self.path(CONFIG_FILE);
        let identity = block_on(daemon::identify_in(config.clone(), &path, None))
            .map_err(|error| Failure::Failed(error.to_string()))?;
        identity.map_err(|error| {
            let local = block_on(crate::site::local_addresses()).unwrap_or_default();
            if config.nodes.iter().flat_map(|it| &it.links).any(|it| local.contains(&it.ip())) {
                return Failure::Usage(error.to_string().trim_start_matches("error: ").to_owned());
            }

            let summary = |node: &config::Node| {
                let links: Vec<String> = node.links.iter().map(|link| link.ip().to_string()).collect();
                format!("{}={}", node.name, links.join("+"))
            };
            let nodes: Vec<String> = config.nodes.iter().map(summary).collect();
            let local: Vec<String> = local.iter().map(ToString::to_string).collect();
            Failure::Usage(format!(
                "this machine's addresses ({}) are not in the links of any node ({}); if it replaces a node, follow \
                 docs/replace.md; to only write the files, use --dir",
                local.join(", "),
                nodes.join(", ")
            ))
        })
    }
}

/// Checks that the daemon accepts the token's files, and that they suit every node.
pub(super) fn validate(token: &Token) -> Result<Config, String> {
    let config = config::parse(&token.configuration, CONFIG_FILE)
        .map_err(|errors| errors.problems().iter().map(describe).collect::<Vec<_>>().join("\n"))?;
    daemon::check_startable(&config)?;
    Keys::parse(&token.key).map_err(|error| format!("{KEY_FILE}: {error}"))?;

    let has_default_key = config.key_file == Path::new(SYSTEM_DIRECTORY).join(KEY_FILE);
    if config.node != NodeChoice::Auto || !has_default_key || config.tls.is_some() {
        return Err(
            "a join token cannot carry a configuration that names its node, sets security.tls, or \
             changes security.key_file; copy the files to each node instead"
                .to_owned(),
        );
    }
    Ok(config)
}

/// Identifies a problem by its key if it has one, because the file may not exist yet.
fn describe(problem: &ConfigProblem) -> String {
    match problem.path() {
        "" => problem.to_string(),
        key => format!("{key}: {}", problem.message()),
    }
}
