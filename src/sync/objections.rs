//! The reasons not to copy from a source. Only a person at the prompt can overrule them.

use anyhow::{Result, bail};
use vipward_admin::api::StatusDocument;
use vipward_manifest::{EntryName, Manifest};

use super::balancer::running_instance;
use super::settings::LocalFile;
use crate::site::{file_list, may_need_reload};

const OVERRULE: &str = "to copy the files anyway, repeat the command on a terminal, without --yes";

/// Who has accepted the changes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Consent {
    /// A person, who has seen the warnings.
    Prompt,
    /// `--yes`.
    Unattended,
}

/// A check or certificate that fails only on the source.
pub(super) struct SourceFailure(String);

impl SourceFailure {
    pub(super) fn find(status: &StatusDocument, from: &str) -> Option<Self> {
        let failure = status.peers.iter().find(|peer| peer.name == from)?.own_failure.as_ref()?;
        let node = &status.node;
        Some(Self(format!(
            "only {from} {failure}; its files may break {node} too, so consider undoing the change on {from} instead"
        )))
    }

    pub(super) fn warning(&self) -> String {
        self.0.clone()
    }

    pub(super) fn refuse(&self) -> Result<()> {
        bail!("{}\n{OVERRULE}\nnothing was changed", self.0)
    }
}

/// The files that have changed on the source since its load balancer's last reload. They may be a draft.
pub(super) struct UnloadedEdits {
    from: String,
    files: Vec<String>,
    /// The settings that identify this node's load balancer.
    local: vipward_config::Consistency,
}

impl UnloadedEdits {
    pub(super) fn find(source: &Manifest, from: &str, local: &LocalFile) -> Option<Self> {
        let files: Vec<_> =
            source.unapplied().filter_map(EntryName::path).map(str::to_owned).collect();
        let local = local.config.consistency.clone();
        (!files.is_empty()).then(|| Self { from: from.to_owned(), files, local })
    }

    pub(super) fn warning(&self) -> Option<String> {
        self.describe(self.files.iter())
    }

    /// Fails if `wait` would report one of the files on the source. The source's configuration decides which files a
    /// reload reads, so this node's files must have been replaced already. Blocks.
    pub(super) fn require_none_to_load(&self) -> Result<()> {
        let instance = running_instance(self.local.applied.as_ref(), &self.local.patterns());
        match self.describe(may_need_reload(instance.as_ref(), &self.files).into_iter()) {
            Some(edits) => bail!("{edits}; reload it, or undo that change\n{OVERRULE}"),
            None => Ok(()),
        }
    }

    fn describe<'a>(&self, files: impl Iterator<Item = &'a String>) -> Option<String> {
        let (from, files) = (&self.from, file_list(files)?);
        Some(format!(
            "the load balancer on {from} has not been reloaded since the change to {files}"
        ))
    }
}
