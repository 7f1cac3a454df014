//! Works out everything that a sync would do, without changing anything.

use std::sync::Arc;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use serde::de::DeserializeOwned;
use vipward_admin::api::{Client, ReloadDocument, StatusDocument, SyncManifests, SyncRequest};
use vipward_config::Repair;
use vipward_core::ChangedSide;
use vipward_host::consistency::{PULL_DROP_IN_ADVICE, Settings};
use vipward_manifest::pull::{Plan, Preview, PullContext};
use vipward_manifest::{EntryName, Hash, Manifest};

use super::balancer::{Balancer, running_instance};
use super::objections::{SourceFailure, UnloadedEdits};
use super::records::Records;
use super::report::Report;
use super::settings::LocalFile;
use super::{files, trust};
use crate::site::container;
use crate::site::unlisted_inputs::unequal_inputs;

/// The changes for which the operator's consent is requested.
pub(crate) struct Proposal {
    pub(super) node: String,
    /// The source of the files. For an undo, that is this node.
    pub(super) from: String,
    /// False if either node is a witness, which has only `vipward.toml`.
    pub(super) covers_files: bool,
    /// The settings with which the compared files are found.
    pub(super) scan_settings: Arc<vipward_manifest::Settings>,
    pub(super) preview: Preview,
    /// The load balancer, if it must be reloaded.
    pub(super) balancer: Option<Balancer>,
    pub(super) reloads_daemon: bool,
    pub(super) daemon_boot: String,
    pub(super) source_failure: Option<SourceFailure>,
    /// The source's unloaded edits, if this node would load its files.
    pub(super) unloaded_edits: Option<UnloadedEdits>,
}

impl Proposal {
    /// Fetches the configuration of the node `from`, by default the master, and describes the changes in `report`.
    pub(crate) async fn prepare(
        client: &Client,
        local: &LocalFile,
        from: Option<&str>,
        records: &Records,
        report: &mut Report,
    ) -> Result<Self> {
        let status = client.status().await?;
        let from = choose_source(&status, from)?;
        let ((me, own_node), (peer, _)) =
            (local.config.node(&status.node)?, local.config.node(&from)?);
        report.node.clone_from(&status.node);
        report.from.clone_from(&from);

        let source = Source::fetch(client, &from).await?;
        let new = source.settings(local).await?;
        let is_witness = |file: &LocalFile| file.config.node(&from).is_ok_and(|(_, it)| it.witness);
        let covers_files = !(own_node.witness || is_witness(local) || is_witness(&new));
        if !covers_files && !own_node.witness {
            report.warnings.push(format!("{from} is a witness, so only vipward.toml is compared"));
        }

        let is_edited = new.shared != local.shared;
        let reloads_daemon =
            is_edited || shared_digest(&source.manifests.own) != Some(Hash(new.config.digest.0));
        if reloads_daemon {
            source.require_reloadable(if is_edited { &new } else { local }).await?;
        }

        let context =
            Settings::new(&local.config, me).pull_context(peer, records.directory.clone())?;
        let scan_settings = Arc::clone(&context.settings);
        let (mut preview, balancer) = match covers_files {
            true => source.files(local, &new, context, report).await?,
            false => (no_files(context)?, None),
        };
        if is_edited {
            preview.edit(&local.path, local.text.as_bytes(), new.text.clone().into_bytes())?;
        }

        report.changes = preview.diff(&status.node, &from).entries;
        report.command_changes = local.command_changes(&new);
        report.commands = commands(balancer.as_ref(), reloads_daemon);

        let pulls = |file: &LocalFile| file.config.consistency.repair != Repair::Off;
        if pulls(&new) && !pulls(local) && !own_node.witness {
            report
                .warnings
                .push(format!("`repair = \"pull\"` requires a drop-in: {PULL_DROP_IN_ADVICE}"));
        }

        let source_failure =
            SourceFailure::find(&status, &from).filter(|_| balancer.is_some() || reloads_daemon);
        let unloaded_edits = UnloadedEdits::find(&source.manifests.theirs, &from, local)
            .filter(|_| balancer.is_some());
        report.warnings.extend(source_failure.as_ref().map(SourceFailure::warning));
        report.warnings.extend(unloaded_edits.as_ref().and_then(UnloadedEdits::warning));
        if !report.changes.is_empty() {
            report.warnings.extend(overwrite_warning(&status, &from));
        }
        if !report.commands.is_empty() {
            report.warnings.extend(master_warning(&status));
        }

        Ok(Self {
            node: status.node,
            from,
            covers_files,
            scan_settings,
            preview,
            balancer,
            reloads_daemon,
            daemon_boot: status.boot,
            source_failure,
            unloaded_edits,
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.balancer.is_none() && !self.reloads_daemon
    }

    /// Whether any file would change. Otherwise, the sync only reloads.
    pub(crate) fn changes_files(&self) -> bool {
        self.preview.contents().next().is_some()
    }

    /// Compares the nodes again, and reports each difference and each file that could not be compared.
    pub(crate) async fn verify(&self, client: &Client, report: &mut Report) -> Result<()> {
        let failed = "the sync has finished, but the nodes cannot be compared";
        let source = Source::fetch(client, &self.from).await.context(failed)?;

        let mut differences = files::differences(&source.manifests);
        differences.retain(|it| self.covers_files || it.name == EntryName::Shared);
        report.remaining =
            differences.iter().map(|it| it.sentence(&self.node, &self.from)).collect();

        let unloaded = files::unloaded_here(&source.manifests).filter(|_| self.covers_files);
        report.remaining.extend(
            unloaded.map(|name| format!("{} is not loaded on {}", name.describe(), self.node)),
        );

        report.unverified.extend(files::unverified(&source.manifests));
        for (has_drifted, sentence) in
            unequal_inputs(&client.status().await.context(failed)?, &self.from)
        {
            match has_drifted {
                true => report.remaining.push(format!("{sentence}: copy it manually")),
                false => report.unverified.push(sentence),
            }
        }
        Ok(())
    }
}

/// The commands that test and load the changes, as text for the operator.
pub(super) fn commands(balancer: Option<&Balancer>, reloads_daemon: bool) -> Vec<String> {
    let of_daemon = reloads_daemon.then(|| "vipward reload".to_owned());
    balancer.into_iter().flat_map(Balancer::commands).chain(of_daemon).collect()
}

pub(super) fn master_warning(status: &StatusDocument) -> Option<String> {
    let is_master = status.groups.iter().any(|group| group.role == "master");
    is_master.then(|| "this node is a master, so the changes affect clients".to_owned())
}

/// Warns unless the history shows that this node has no change of its own. A witness keeps no history.
fn overwrite_warning(status: &StatusDocument, from: &str) -> Option<String> {
    status.groups.iter().find_map(|group| group.priority)?;

    // Each side is relative to the master, so the peer's entry applies if this node is in sync with the master.
    let own = status.reference.as_ref()?;
    let (changed, only_source) = match own.consistent {
        Some(true) => {
            (&status.peers.iter().find(|peer| peer.name == from)?.changed, ChangedSide::Node)
        }
        Some(false) | None => (&own.changed, ChangedSide::Master),
    };

    let node = &status.node;
    match changed.as_deref().and_then(ChangedSide::parse) {
        Some(side) if side == only_source => None,
        Some(_) => Some(format!(
            "this overwrites a change that {node} has and {from} lacks; to keep it, make the same change on {from} instead"
        )),
        None => Some(format!("it is unknown whether {node} or {from} has the newer configuration")),
    }
}

/// The peer's configuration, as the daemon relays it. Nothing in it is trusted.
struct Source<'a> {
    client: &'a Client,
    name: &'a str,
    manifests: SyncManifests,
}

impl<'a> Source<'a> {
    async fn fetch(client: &'a Client, name: &'a str) -> Result<Self> {
        let manifests = request(client, SyncRequest::Manifests { node: name.to_owned() }).await?;
        Ok(Self { client, name, manifests })
    }

    async fn content(&self, name: EntryName, digest: Hash) -> Result<Vec<u8>> {
        Ok(self
            .client
            .sync(&SyncRequest::Content { node: self.name.to_owned(), name, digest })
            .await?)
    }

    /// Returns `local` with the peer's shared settings.
    async fn settings(&self, local: &LocalFile) -> Result<LocalFile> {
        let cannot_use = || format!("cannot use the settings of {}", self.name);
        let digest = shared_digest(&self.manifests.theirs).with_context(cannot_use)?;

        local.updated(&self.content(EntryName::Shared, digest).await?).with_context(cannot_use)
    }

    async fn require_reloadable(&self, file: &LocalFile) -> Result<()> {
        let text = file.text.clone();
        let result: ReloadDocument = request(self.client, SyncRequest::Validate { text }).await?;
        if result.accepted {
            return Ok(());
        }

        let problems = result.problems.join("\n");
        let changes = |table: &str| result.changes.iter().any(|it| it.key.starts_with(table));
        let procedure = if changes("arbiter") {
            "docs/arbiter.md, Changing the arbiter"
        } else if changes("nodes") {
            "docs/reference/membership.md"
        } else if result.changes.iter().all(|change| change.key.starts_with("groups")) {
            "docs/changes.md, Groups and addresses"
        } else {
            "docs/changes.md, Settings that require a restart"
        };

        bail!(
            "a reload would refuse the settings of {}:\n{problems}\nnothing was changed; see {procedure}",
            self.name
        )
    }

    /// Fetches the files that differ. Also returns the load balancer, if it must be reloaded.
    async fn files(
        &self,
        local: &LocalFile,
        new: &LocalFile,
        context: PullContext,
        report: &mut Report,
    ) -> Result<(Preview, Option<Balancer>)> {
        // The peer's list of files was made with its patterns, which this node has not accepted yet.
        if !local.has_same_patterns(new) {
            report.not_copied.push(
                "the compared files, because their patterns have changed: run `sudo vipward sync` again afterwards"
                    .to_owned(),
            );
            return Ok((no_files(context)?, None));
        }

        let scanned = files::scan(&context.settings);
        let (plan, omitted) =
            files::plan(scanned, &self.manifests, &context, &local.path, self.name)?;
        let is_whole = omitted.is_empty();
        report.not_copied = files::differing_packages(&self.manifests, self.name);
        report.not_copied.extend(omitted);

        let compared = &context.settings.files;
        let instance = running_instance(local.config.consistency.applied.as_ref(), compared);
        if let Some(instance) = &instance {
            report.warnings.extend(files::uncompared_warning(&instance.files, compared));
        }

        if plan.is_empty() && files::unloaded_here(&self.manifests).next().is_none() {
            return Ok((no_files(context)?, None));
        }

        // Even a reload alone would load a mixture of files that neither node has run.
        if !is_whole {
            report.not_copied.push(
                "the other compared files, because they may depend on the files above: resolve those first, and run \
                 `sudo vipward sync` again"
                    .to_owned(),
            );
            return Ok((no_files(context)?, None));
        }

        let changed = files::to_load(&self.manifests);
        let Some(balancer) =
            Balancer::find(local, instance.as_ref(), &changed, &mut report.warnings)
        else {
            let alternative = if instance.is_none() { "start the load balancer or " } else { "" };
            report.not_copied.push(format!(
                "the compared files, because the command that loads them is unknown: {alternative}set \
                 `consistency.pull_reload`, and run `sudo vipward sync` again"
            ));

            let advice = instance.and_then(|instance| container::sync_advice(&instance, compared));
            report.warnings.extend(advice.unwrap_or_default().lines().map(str::to_owned));
            return Ok((no_files(context)?, None));
        };

        let mut preview = Preview::new(plan, context);
        while let Some(item) = preview.next_wanted()? {
            preview.add(&self.content(item.name, item.digest).await?)?;
        }

        trust::require_safe_staging(&preview, instance.as_ref())?;
        Ok((preview, Some(balancer)))
    }
}

fn choose_source(status: &StatusDocument, from: Option<&str>) -> Result<String> {
    let node = &status.node;
    if let Some(from) = from {
        ensure!(from != node, "{node} is this node; give --from a different node");
        return Ok(from.to_owned());
    }

    let master = status.groups.first().and_then(|group| group.master.clone());
    let master = master
        .ok_or_else(|| anyhow!("no master is known; choose the node to copy from with --from"))?;
    ensure!(
        master != *node,
        "{node} is the master; run this command on the node that differs, or choose a source with --from"
    );
    Ok(master)
}

fn shared_digest(manifest: &Manifest) -> Option<Hash> {
    manifest.entries.get(&EntryName::Shared).map(|entry| entry.digest)
}

fn no_files(context: PullContext) -> Result<Preview> {
    let plan = Plan::new(&Manifest::default(), &Manifest::default(), &context.settings)?;
    Ok(Preview::new(plan, context))
}

pub(super) async fn request<T: DeserializeOwned>(
    client: &Client,
    request: SyncRequest,
) -> Result<T> {
    serde_json::from_slice(&client.sync(&request).await?)
        .context("the daemon's response is invalid")
}
