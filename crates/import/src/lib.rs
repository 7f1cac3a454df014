//! Translates `keepalived.conf` into `vipward.toml`, following keepalived's actual behaviour.
//!
//! Input and output are plain text. No script is run and no service is queried. Other files are read only through a
//! [`FileResolver`], such as [`DiskResolver`].
//!
//! [`virtual_servers()`] is for the daemon: it lists the LVS servers of the local file and of the files it includes.

mod arbiter;
mod checks;
mod cluster;
mod command;
mod differences;
mod dropped;
mod files;
mod groups;
mod host_files;
mod instance;
mod lex;
mod links;
mod lvs;
mod merge;
mod moves;
mod node;
mod note;
mod notify;
mod plan;
mod review;
mod sandbox;
mod scripts;
mod secrets;
mod shell;
mod startup_values;
mod template;
mod tracking;
mod tree;
mod virtual_servers;
mod watchdog;
mod write;

use std::collections::BTreeMap;
use std::net::IpAddr;

pub use arbiter::ImportArbiter;
pub use command::{Notify, NotifyEvent, ScriptCommand};
pub use files::{ConfReadError, DiskResolver, IncludeError, read_conf};
pub use instance::{Located, Track, TrackKind, VirtualAddress, VrrpInstance};
pub use note::{ConfLocation, ImportError, Note, NoteKind};
pub use virtual_servers::{VirtualProtocol, VirtualServer, VirtualService, virtual_servers};

/// The `keepalived.conf` of one node, or one that all nodes share.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct NodeConf {
    /// The node's name. `None` if the file is shared or its node was not named.
    pub node: Option<String>,
    /// The file's name and content.
    pub text: ConfFile,
}

/// The mechanism that moves the virtual IPs (VIPs).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ImportProvider {
    /// The Amazon EC2 API.
    Aws,
    /// Gratuitous ARP from the master, as with keepalived.
    Announced,
}

/// Settings that `keepalived.conf` does not contain.
#[derive(Clone, Debug, Default)]
pub struct ImportOptions {
    /// Each node's own IP address, by node name.
    pub links: BTreeMap<String, IpAddr>,
    /// The IP address of the witness.
    pub witness: Option<IpAddr>,
    /// The storage that provides the third vote instead of a witness.
    pub arbiter: Option<ImportArbiter>,
    /// The mechanism that moves the VIPs, if known.
    pub provider: Option<ImportProvider>,
    /// The settings for the load balancer that is running on this node, if there is one.
    pub discovered: Option<DiscoveredSettings>,
}

/// The settings that the caller has derived from a running load balancer.
#[derive(Clone, Debug, Default)]
pub struct DiscoveredSettings {
    /// Further lines of TOML for each group, by the group's name.
    pub group_lines: BTreeMap<String, Vec<String>>,
    /// Further `[[checks]]` tables, as TOML.
    pub checks: Vec<String>,
    /// The keys of `[consistency]`.
    pub files: vipward_manifest::Recommendation,
}

/// The result of [`import`].
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ImportOutput {
    /// The generated `vipward.toml`.
    pub toml: String,
    /// Notes on settings that were dropped, changed or guessed, and on values to fill in.
    pub findings: Vec<Note>,
    /// The number of gaps that the operator must resolve.
    pub gaps: usize,
}

/// Translates the files of all nodes into one `vipward.toml`.
///
/// # Errors
///
/// The files are not a keepalived configuration, or describe a cluster that vipward does not support.
pub fn import(
    sources: &[NodeConf],
    resolver: &dyn FileResolver,
    options: &ImportOptions,
) -> Result<ImportOutput, ImportError> {
    let plan = cluster::plan(sources, resolver, options)?;
    let main = sources.first().map_or("", |source| &source.text.name);
    Ok(ImportOutput {
        toml: write::toml(&plan, main, options.discovered.as_ref()),
        findings: cluster::findings(&plan),
        gaps: plan.gaps,
    })
}

/// Parses the `vrrp_instance` blocks of a file as keepalived does on the named node.
///
/// # Errors
///
/// The file is a template, or keepalived would not start with it.
pub fn instances(
    text: &ConfFile,
    node: &str,
    resolver: &dyn FileResolver,
) -> Result<Vec<VrrpInstance>, ImportError> {
    Ok(node::node(text, node, resolver)?.instances)
}

/// A configuration file in memory.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ConfFile {
    /// The file's name, used in messages and to resolve relative includes.
    pub name: String,
    /// The file's content.
    pub text: String,
}

/// Provides the included files and scripts that a configuration refers to.
pub trait FileResolver {
    /// The files that `include PATTERN` selects in the file named `from`.
    ///
    /// # Errors
    ///
    /// The pattern cannot be resolved, or a matching file cannot be read.
    fn include(&self, from: &str, pattern: &str) -> Result<Vec<ConfFile>, IncludeError>;

    /// The script at `path` on the node whose configuration is the file named `from`, if available.
    fn script(&self, from: &str, path: &str) -> Option<ConfFile>;
}

/// A [`FileResolver`] that finds no files.
#[derive(Clone, Copy, Debug)]
pub struct NullResolver;

impl FileResolver for NullResolver {
    fn include(&self, _: &str, _: &str) -> Result<Vec<ConfFile>, IncludeError> {
        Err(IncludeError::Unsupported)
    }

    fn script(&self, _: &str, _: &str) -> Option<ConfFile> {
        None
    }
}
