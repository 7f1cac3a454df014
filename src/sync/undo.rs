//! `vipward sync --undo`: proposes the files that the last sync on this node has replaced.
//!
//! The backup belongs to root, and holds what this node had before. Its commands therefore need no separate consent.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result, anyhow, ensure};
use vipward_admin::api::{Client, ReloadDocument, SyncRequest};
use vipward_host::consistency::Settings;
use vipward_manifest::Hash;
use vipward_manifest::pull::Preview;

use super::balancer::{Balancer, running_instance};
use super::proposal::{Proposal, commands, master_warning, request};
use super::records::Records;
use super::report::{Report, describe};
use super::settings::LocalFile;
use super::{files, trust};
use crate::site::file_list;

/// The digest of each compared file, by path.
pub(super) type FileDigests = BTreeMap<String, Hash>;

impl Proposal {
    /// Proposes to reverse the last sync, and describes the changes in `report`.
    pub(crate) async fn undo(
        client: &Client,
        local: &LocalFile,
        records: &Records,
        report: &mut Report,
    ) -> Result<Self> {
        let status = client.status().await?;
        let (me, _) = local.config.node(&status.node)?;
        report.node.clone_from(&status.node);
        report.from.clone_from(&status.node);

        if records.has_last_sync_failed() {
            let reason = "the last sync has failed and left no change, so an undo would reverse an earlier sync";
            return Err(refusal(&anyhow!(reason), records));
        }

        let context =
            Settings::new(&local.config, me).pull_context(me, records.directory.clone())?;
        let scan_settings = Arc::clone(&context.settings);
        let preview =
            Preview::restoration(context).map_err(|error| refusal(&error.into(), records))?;

        let (own, compared): (Vec<_>, Vec<_>) =
            preview.contents().partition(|(path, _)| *path == local.path);
        let settings = own.first().and_then(|(_, content)| *content);
        if let Some(text) = settings {
            require_reloadable(client, text).await.map_err(|error| refusal(&error, records))?;
        }

        let changed: Vec<PathBuf> = compared.into_iter().map(|(path, _)| path).collect();
        let mut balancer = None;
        if !changed.is_empty() {
            require_unchanged(&scan_settings, records, report)
                .map_err(|error| refusal(&error, records))?;

            let locator = local.config.consistency.applied.as_ref();
            let instance = running_instance(locator, &scan_settings.files);
            trust::require_safe_staging(&preview, instance.as_ref())?;
            let found = Balancer::find(local, instance.as_ref(), &changed, &mut report.warnings);
            balancer = Some(found.context(
                "the command that loads the files is unknown; start the load balancer, or set `consistency.pull_reload`",
            )?);
        }

        let reloads_daemon = settings.is_some();
        report.changes = preview.diff(&status.node, "backup").entries;
        report.commands = commands(balancer.as_ref(), reloads_daemon);
        report.warnings.extend(master_warning(&status));

        Ok(Self {
            from: status.node.clone(),
            node: status.node,
            covers_files: balancer.is_some(),
            scan_settings,
            preview,
            balancer,
            reloads_daemon,
            daemon_boot: status.boot,
            source_failure: None,
            unloaded_edits: None,
        })
    }
}

/// Scans the compared files, except the sync's own `records`. Blocks.
pub(super) fn file_digests(settings: &vipward_manifest::Settings, records: &Path) -> FileDigests {
    let entries = files::scan(settings).entries.into_iter();
    entries
        .filter_map(|(name, entry)| Some((name.path()?.to_owned(), entry.digest)))
        .filter(|(path, _)| !Path::new(path).starts_with(records))
        .collect()
}

/// After a change to a file that the sync did not touch, an undo would load a mixture of files that no node has run,
/// and would leave the latest change in place.
fn require_unchanged(
    settings: &vipward_manifest::Settings,
    records: &Records,
    report: &mut Report,
) -> Result<()> {
    let Some(then) = records.load_result()? else {
        report
            .warnings
            .push("it is unknown whether other files have changed since the sync".into());
        return Ok(());
    };

    let now = file_digests(settings, &records.directory);
    let added = now.keys().filter(|path| !then.contains_key(*path));
    let changed = then.keys().filter(|path| then.get(*path) != now.get(*path)).chain(added);
    match file_list(changed) {
        Some(files) => Err(anyhow!("files have changed since the last sync: {files}")),
        None => Ok(()),
    }
}

async fn require_reloadable(client: &Client, settings: &[u8]) -> Result<()> {
    let text = String::from_utf8(settings.to_vec())?;
    let result: ReloadDocument = request(client, SyncRequest::Validate { text }).await?;

    let problems = result.problems.join("\n");
    ensure!(result.accepted, "a reload would refuse the earlier vipward.toml:\n{problems}");
    Ok(())
}

fn refusal(reason: &anyhow::Error, records: &Records) -> anyhow::Error {
    let backups = records.directory.join("pull/backups");
    let hint = match backups.is_dir() {
        true => format!("; to restore a file manually, copy it from {}", backups.display()),
        false => String::new(),
    };
    anyhow!("{}\nnothing was changed{hint}", describe(reason))
}
