//! Starts and reloads the configuration consistency check.

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::sync::{mpsc, watch};
use vipward_config::{self as config, Config};
use vipward_core::NodeId;
use vipward_manifest::{Hash, InotifyHandle, RawScanSettings, SharedConfigEntry, Variables};

use super::{ConsistencyChecker, ConsistencyCommand, ManifestPeers, Settings, restart};
use crate::{Context, json_file};

/// The running consistency check.
pub struct Handle<P> {
    settings: watch::Sender<Arc<Settings>>,
    /// Answers questions about this node's configuration.
    pub checker: ConsistencyChecker<P>,
}

/// Starts scanning this node's configuration, and executing the core's comparisons and repairs. The core
/// learns of no scan until `unfinished_sync` has ended.
#[must_use]
pub fn spawn<P: ManifestPeers>(
    context: &Context,
    config: &Config,
    peers: P,
    notifier: InotifyHandle,
    orders: mpsc::Receiver<ConsistencyCommand>,
    unfinished_sync: Option<impl Future<Output = ()> + Send + 'static>,
) -> Handle<P> {
    let (settings, current) = watch::channel(Arc::new(Settings::new(config, context.me)));
    let (checker, tasks) = ConsistencyChecker::new(current, peers, notifier);
    tasks.history.send_replace(checker.settings().stored_history());
    let path = config.state.directory.join(restart::HISTORY_FILE);
    context.spawn(json_file::store(path, tasks.history.subscribe()));
    context.spawn(checker.clone().run(tasks, context.inputs.clone(), unfinished_sync));
    context.spawn(checker.clone().execute(orders, context.inputs.clone()));
    Handle { settings, checker }
}

impl<P> Handle<P> {
    /// Applies `config`, and starts a scan.
    pub fn reload(&self, config: &Config) {
        self.settings
            .send_modify(|settings| *settings = Arc::new(Settings::new(config, settings.me)));
    }
}

impl Settings {
    /// What is compared on the node `me`. On a witness that is only vipward's own configuration.
    #[must_use]
    pub fn new(config: &Config, me: NodeId) -> Self {
        let variables = |node: &config::Node| Variables {
            node: node.name.clone(),
            links: node.links.iter().map(SocketAddr::ip).collect(),
        };
        let nodes: Vec<Variables> = config.nodes.iter().map(variables).collect();
        let own = nodes.get(me.index()).cloned();
        let unnamed = || Variables { node: String::new(), links: Vec::new() };

        let ids = (0..).map(NodeId).zip(&config.nodes);
        let witnesses: Vec<NodeId> =
            ids.filter(|(_, node)| node.witness).map(|(id, _)| id).collect();
        let none = config::Consistency::default();
        let section = if witnesses.contains(&me) { &none } else { &config.consistency };
        let (pull_test, pull_reload) = match &section.repair {
            config::Repair::Off => (None, None),
            config::Repair::Pull { test, reload } => (test.clone(), reload.clone()),
        };

        Self {
            wanted: RawScanSettings {
                files: section.files.clone(),
                ignore: section.ignore.clone(),
                digest_only: section.digest_only.clone(),
                applied: section.applied.clone(),
                variables: own.unwrap_or_else(unnamed),
            },
            commands: section.commands.clone(),
            packages: section.packages.clone(),
            shared: SharedConfigEntry {
                digest: Hash(config.digest.0),
                text: config.canonical.clone(),
            },
            nodes,
            me,
            witnesses,
            pulls: matches!(section.repair, config::Repair::Pull { .. }),
            pull_test,
            pull_reload,
            state: config.state.directory.clone(),
        }
    }
}
