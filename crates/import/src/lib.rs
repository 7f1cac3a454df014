//! From keepalived.conf to vipward.toml: what keepalived does with its file, in vipward's words.
//!
//! Plain text in, plain text out. No script is run, nothing is asked, and only what a [`Library`]
//! gives is read: [`Files`] is the one on disk.

mod checks;
mod cluster;
mod effects;
mod files;
mod groups;
mod hooks;
mod instance;
mod lex;
mod links;
mod node;
mod note;
mod plan;
mod run;
mod template;
mod tree;
mod units;
mod write;

use std::collections::BTreeMap;
use std::net::IpAddr;

pub use files::{Files, read};
pub use instance::{Address, Instance, Said, Track, Tracked};
pub use note::{Note, Place, Refusal, Weight};
pub use run::{Moment, Notify, Run};

/// The file of one node, or of all.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Source {
    /// Whose it is; none for a file that all nodes share, or whose node nobody named.
    pub node: Option<String>,
    /// The file.
    pub text: Text,
}

/// Who moves the addresses.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Provider {
    /// Amazon EC2.
    Aws,
    /// Nobody: the master's kernel announces them, as keepalived does.
    Announced,
}

/// What no keepalived.conf says.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Nodes' own addresses, by name.
    pub links: BTreeMap<String, IpAddr>,
    /// The address of the third vote.
    pub witness: Option<IpAddr>,
    /// Who moves the addresses.
    pub provider: Option<Provider>,
}

/// What was made of the files.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Import {
    /// vipward.toml.
    pub toml: String,
    /// What was dropped, changed or guessed, and what is to be filled in.
    pub findings: Vec<Note>,
    /// How many things are to be filled in.
    pub gaps: usize,
}

/// Makes one vipward.toml of the files of all nodes.
///
/// # Errors
/// The files are no configuration, or one that vipward cannot have: nothing can be made of them.
pub fn import(
    sources: &[Source],
    library: &dyn Library,
    options: &Options,
) -> Result<Import, Refusal> {
    let plan = cluster::plan(sources, library, options)?;
    let main = sources.first().map_or("", |source| &source.text.name);
    Ok(Import {
        toml: write::toml(&plan, main),
        findings: cluster::findings(&plan),
        gaps: plan.gaps,
    })
}

/// The instances of a file, as keepalived takes them on the node of that name.
///
/// # Errors
/// The file is none that keepalived starts with, or a template.
pub fn instances(text: &Text, node: &str, library: &dyn Library) -> Result<Vec<Instance>, Refusal> {
    Ok(node::node(text, node, library)?.instances)
}

/// A file that was read.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Text {
    /// Its name, for messages.
    pub name: String,
    /// What it says.
    pub text: String,
}

/// Where files are that a configuration names.
pub trait Library {
    /// The files that `include PATTERN` in the file `from` stands for, at least one.
    ///
    /// # Errors
    /// The end of a sentence: why there is none, and what to do.
    fn include(&self, from: &str, pattern: &str) -> Result<Vec<Text>, String>;

    /// What a script says, if it is at hand.
    fn script(&self, path: &str) -> Option<String>;
}

/// No files at all.
#[derive(Clone, Copy, Debug)]
pub struct Nowhere;

impl Library for Nowhere {
    fn include(&self, _: &str, _: &str) -> Result<Vec<Text>, String> {
        Err("there is nothing to include from here".to_owned())
    }

    fn script(&self, _: &str) -> Option<String> {
        None
    }
}
