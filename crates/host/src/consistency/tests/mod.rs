//! Tests with real files and programs, and an in-memory peer.

#![allow(clippy::wildcard_enum_match_arm, reason = "a test waits for one input of many")]

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::sync::Mutex as StdMutex;

use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};
use vipward_core::ConfigScan;
use vipward_manifest::{ContentError, InotifyHandle, Scanner};

use super::*;

mod repairs;

const TEST_TIMEOUT: Duration = Duration::from_secs(20);
const A: NodeId = NodeId(0);
const B: NodeId = NodeId(1);
const WITNESS: NodeId = NodeId(2);

/// The peer's manifest and contents.
#[derive(Clone, Debug, Default)]
struct PeerState {
    manifest: Manifest,
    contents: BTreeMap<EntryName, Vec<u8>>,
    /// The number of content requests that succeed before the peer stops responding.
    at_most: Option<usize>,
    silent: bool,
}

#[derive(Clone, Debug, Default)]
struct Peer(Arc<StdMutex<PeerState>>);

impl ManifestPeers for Peer {
    type Session = Self;

    fn session(&self, _: NodeId) -> Self {
        self.clone()
    }
}

impl ManifestSession for Peer {
    async fn manifest(&mut self) -> Result<Manifest, PeerFetchError> {
        let says = self.0.lock().unwrap();
        if says.silent {
            Err(PeerFetchError("no link leads there".into()))
        } else {
            Ok(says.manifest.clone())
        }
    }

    async fn content(&mut self, name: &EntryName, _: Hash) -> Result<Vec<u8>, PeerFetchError> {
        let mut says = self.0.lock().unwrap();
        if says.at_most == Some(0) {
            return Err(PeerFetchError("no link leads there".into()));
        }
        says.at_most = says.at_most.map(|left| left - 1);
        says.contents
            .get(name)
            .cloned()
            .ok_or_else(|| PeerFetchError("there is no such entry".into()))
    }
}

/// The scan settings of a witness.
fn nothing() -> RawScanSettings {
    RawScanSettings {
        files: Vec::new(),
        ignore: Vec::new(),
        digest_only: Vec::new(),
        applied: None,
        variables: Variables { node: "witness".into(), links: Vec::new() },
    }
}

/// A node with its files, and a peer that has what these files were a moment ago.
struct Node {
    directory: tempfile::TempDir,
    settings: watch::Sender<Arc<Settings>>,
    peer: Peer,
}

impl Node {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        for name in ["conf", "state", "marks"] {
            fs::create_dir(directory.path().join(name)).unwrap();
        }

        let variables = |node: &str| Variables { node: node.into(), links: Vec::new() };
        let settings = Settings {
            wanted: RawScanSettings {
                files: vec![directory.path().join("conf/**/*").display().to_string()],
                ignore: vec!["^# this is {{node}}$".into()],
                digest_only: vec!["**/*.secret".into()],
                applied: None,
                variables: variables("a"),
            },
            commands: Vec::new(),
            packages: Vec::new(),
            shared: SharedConfigEntry { digest: Hash([1; 32]), text: "shared".into() },
            nodes: vec![variables("a"), variables("b"), variables("witness")],
            me: A,
            witnesses: vec![WITNESS],
            pulls: true,
            pull_test: None,
            pull_reload: None,
            state: directory.path().join("state"),
        };
        let (settings, _) = watch::channel(Arc::new(settings));
        Self { directory, settings, peer: Peer::default() }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap();
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    fn file(&self, name: &str) -> EntryName {
        EntryName::File(self.path(name).display().to_string())
    }

    fn change(&self, change: impl FnOnce(&mut Settings)) {
        self.settings.send_modify(|settings| change(Arc::make_mut(settings)));
    }

    /// Copies this node's current files to the peer, scanned with the rules of node `b`. Returns the peer's digest.
    fn given_to_the_peer(&self) -> Digest {
        let settings = Arc::clone(&self.settings.borrow());
        let outside = ExternalInputs {
            shared: settings.shared.clone(),
            commands: BTreeMap::new(),
            packages: BTreeMap::new(),
        };
        let manifest = Scanner::new(settings.rules(B).unwrap()).scan(&outside);
        let content = |name: &EntryName| match name {
            EntryName::File(path) => Some((name.clone(), fs::read(path).ok()?)),
            _ => None,
        };
        let contents = manifest.entries.keys().filter_map(content).collect();
        let digest = Digest(manifest.digest().0);
        *self.peer.0.lock().unwrap() = PeerState { manifest, contents, ..PeerState::default() };
        digest
    }

    fn start(&self) -> Running {
        let (mut consistency, tasks) = ConsistencyChecker::new(
            self.settings.subscribe(),
            self.peer.clone(),
            InotifyHandle::open(),
        );
        consistency.timeouts = CommandTimeouts {
            command: Duration::from_secs(2),
            repair: TEST_TIMEOUT,
            reloaded: Duration::from_millis(300),
        };

        let (tell, inputs) = mpsc::channel(64);
        let (orders, of_core) = mpsc::channel(4);
        let tasks = vec![
            tokio::spawn(consistency.clone().run(
                tasks,
                tell.clone(),
                None::<std::future::Ready<()>>,
            )),
            tokio::spawn(consistency.clone().execute(of_core, tell)),
        ];
        Running { consistency, orders, inputs, tasks }
    }

    /// A command that records each of its runs, and then executes `script`.
    fn script(&self, name: &str, script: &str) -> Option<Vec<String>> {
        let marks = self.path("marks").join(name);
        let script = format!("echo >> {}; {script}", marks.display());
        Some(["sh", "-c", &script].map(str::to_owned).to_vec())
    }

    fn marks(&self, name: &str) -> usize {
        fs::read(self.path("marks").join(name)).map_or(0, |marks| marks.len())
    }
}

/// A running consistency check.
struct Running {
    consistency: ConsistencyChecker<Peer>,
    orders: mpsc::Sender<ConsistencyCommand>,
    inputs: mpsc::Receiver<Input>,
    tasks: Vec<JoinHandle<()>>,
}

impl Running {
    async fn next(&mut self) -> Input {
        timeout(TEST_TIMEOUT, self.inputs.recv()).await.expect("nothing is told").expect("it ended")
    }

    async fn inventory(&mut self) -> ConfigScan {
        match self.next().await {
            Input::Manifest(inventory) => inventory,
            other => panic!("{other:?}"),
        }
    }

    async fn quiet(&mut self) {
        let told = timeout(Duration::from_millis(400), self.inputs.recv()).await;
        assert!(told.is_err(), "{told:?}");
    }
}

/// Sets up a changed, a missing and an extra file relative to the peer. Returns the peer's digest.
fn differing(node: &Node) -> Digest {
    node.write("conf/changed", "# this is b\nnew\n");
    node.write("conf/missing", "only there\n");
    node.write("conf/same", "same\n");
    let digest = node.given_to_the_peer();
    node.write("conf/changed", "# this is a\nold\n");
    fs::remove_file(node.path("conf/missing")).unwrap();
    node.write("conf/stale", "only here\n");
    digest
}

// --- scans ---------------------------------------------------------------------------------------

#[tokio::test(flavor = "multi_thread")]
async fn a_change_is_reported_once_and_an_ignored_line_never() {
    let node = Node::new();
    node.write("conf/a", "# this is a\n1\n");
    let mut running = node.start();
    let first = running.inventory().await;
    assert!(first.problems.is_empty() && first.unapplied.is_empty());
    node.write("conf/a", "2\n");
    let second = running.inventory().await;
    assert_ne!(second.digest, first.digest);
    node.write("conf/a", "# this is a\n2\n");
    running.quiet().await;
    node.write("conf/a", "1\n");
    assert_eq!(running.inventory().await.digest, first.digest);
}

#[tokio::test(flavor = "multi_thread")]
async fn constantly_changing_files_cause_a_limited_number_of_scans() {
    let node = Node::new();
    node.change(|settings| settings.commands = node.script("scans", "true").into_iter().collect());
    let mut running = node.start();
    running.inventory().await;

    let before = node.marks("scans");
    let until = Instant::now() + Duration::from_secs(1);
    for turn in 0.. {
        node.write("conf/a", &format!("{turn}\n"));
        if Instant::now() > until {
            break;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }

    let scans = node.marks("scans") - before;
    assert!((1..=10).contains(&scans), "{scans} scans in a second");

    // The last change is not lost.
    let last = running.consistency.scan_now().await.unwrap();
    loop {
        if running.inventory().await.digest.0 == last.digest.0 {
            break;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_that_hangs_or_fails_is_reported_by_name() {
    let node = Node::new();
    node.write("conf/a", "1\n");
    node.change(|settings| {
        let scripts =
            [("hangs", "sleep 60"), ("fails", "echo broken >&2; exit 3"), ("well", "echo")];
        settings.commands = scripts.iter().flat_map(|it| node.script(it.0, it.1)).collect();
    });

    let mut running = node.start();
    let inventory = running.inventory().await;
    let told: Vec<&str> = inventory.problems.iter().map(|problem| &**problem).collect();
    assert_eq!(told.len(), 2, "{told:?}");
    assert!(told.iter().any(|it| it.ends_with("sh ...`: it timed out after 2s")), "{told:?}");
    assert!(told.iter().any(|it| it.ends_with("sh ...`: it failed (exit status: 3)")), "{told:?}");

    // The other entries are still scanned.
    node.write("conf/a", "2\n");
    assert_ne!(running.inventory().await.digest, inventory.digest);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreadable_file_is_reported_by_name() {
    let node = Node::new();
    // Reading this file fails even for root.
    symlink("/proc/self/mem", node.path("conf/unreadable")).unwrap();
    let mut running = node.start();
    let inventory = running.inventory().await;
    assert_eq!(inventory.problems.len(), 1);
    assert!(inventory.problems.iter().all(|it| it.contains("conf/unreadable")), "{inventory:?}");
    fs::remove_file(node.path("conf/unreadable")).unwrap();
    assert!(running.inventory().await.problems.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn new_settings_apply_immediately_and_pending_requests_are_answered() {
    let node = Node::new();
    node.write("conf/a", "1\n");
    node.write("marks/b", "2\n");
    let mut running = node.start();
    let first = running.inventory().await;
    let marks = node.path("marks/*").display().to_string();
    node.change(|settings| settings.wanted.files.push(marks));
    let asked = running.consistency.scan_now().await.unwrap();
    let second = running.inventory().await;
    assert_ne!(second.digest, first.digest);
    assert!(asked.digest.0 == second.digest.0 || asked.digest.0 == first.digest.0);
    node.write("marks/b", "3\n");
    assert_ne!(running.inventory().await.digest, second.digest);
}

/// A late scan makes a node that has reloaded with its peers appear to have drifted.
#[tokio::test(flavor = "multi_thread")]
async fn the_scan_after_a_reload_does_not_wait_for_earlier_reloads() {
    let node = Node::new();
    let mut running = node.start();
    running.inventory().await;

    // The watcher thread accepts new patterns once per second, so waiting for it would take twice the timeout.
    let reloads = async {
        for number in 2..42 {
            node.change(|settings| settings.shared.digest = Hash([number; 32]));
            assert_eq!(running.inventory().await.shared, Digest([number; 32]));
        }
    };
    timeout(TEST_TIMEOUT, reloads).await.expect("the scans have waited for the watcher thread");
}

// --- comparisons ---------------------------------------------------------------------------------

#[tokio::test(flavor = "multi_thread")]
async fn differing_entries_are_named_and_their_lines_are_shown() {
    let node = Node::new();
    node.write("conf/key.secret", "b's\n");
    differing(&node);
    node.write("conf/key.secret", "a's\n");
    let mut running = node.start();
    running.inventory().await;

    running.orders.send(ConsistencyCommand::Compare { with: B }).await.unwrap();
    let Input::Compared { with: B, differences } = running.next().await else { panic!() };
    assert_eq!(differences.total, 4);
    let named = differences.named.join(", ");
    for name in ["conf/changed", "conf/missing", "conf/stale", "conf/key.secret"] {
        assert!(named.contains(name), "{named}");
    }

    let document = running.consistency.diff(B, DiffReader::Privileged).await.unwrap();
    let shown = serde_json::to_string(&document).unwrap();
    for (text, is_shown) in [("old", true), ("new", true), ("only there", true), ("b's", false)] {
        assert_eq!(shown.contains(text), is_shown, "{text}: {shown}");
    }
    assert!(running.consistency.diff(A, DiffReader::Privileged).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unprivileged_reader_sees_no_file_that_is_private_on_either_node() {
    use std::os::unix::fs::PermissionsExt as _;

    let node = Node::new();
    let write = |name: &str, text: &str, mode| {
        node.write(name, text);
        fs::set_permissions(node.path(name), fs::Permissions::from_mode(mode)).unwrap();
    };
    fs::set_permissions(node.path(""), fs::Permissions::from_mode(0o755)).unwrap();
    for (name, mode) in [("public", 0o644), ("here", 0o644), ("there", 0o640), ("new", 0o600)] {
        write(&format!("conf/{name}"), &format!("b: {name}\n"), mode);
    }
    node.given_to_the_peer();
    fs::remove_file(node.path("conf/new")).unwrap();
    for (name, mode) in [("public", 0o644), ("here", 0o600), ("there", 0o644)] {
        write(&format!("conf/{name}"), &format!("a: {name}\n"), mode);
    }
    let mut running = node.start();
    running.inventory().await;

    let operator = DiffReader::Unprivileged { is_own_configuration_public: true };
    for reader in [DiffReader::Privileged, operator] {
        let shown = running.consistency.diff(B, reader).await.unwrap().render(false);
        for line in
            ["a: public", "b: public", "a: here", "b: here", "a: there", "b: there", "b: new"]
        {
            let may_see = reader == DiffReader::Privileged || line.ends_with("public");
            assert_eq!(shown.contains(line), may_see, "{line}: {shown}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_comparison_reports_no_result() {
    let node = Node::new();
    let mut running = node.start();
    running.inventory().await;
    node.peer.0.lock().unwrap().silent = true;
    running.orders.send(ConsistencyCommand::Compare { with: B }).await.unwrap();

    // Commands run in order, so the repair ends after the comparison's last attempt.
    let repair = ConsistencyCommand::Pull { from: B, digest: Digest([0; 32]) };
    running.orders.send(repair).await.unwrap();
    let next = running.next().await;
    assert!(matches!(next, Input::PullFinished(_)), "{next:?}");
    assert_eq!(
        running.consistency.diff(B, DiffReader::Privileged).await.unwrap_err().to_string(),
        "no link leads there"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_comparison_is_retried_soon() {
    let node = Node::new();
    differing(&node);
    let mut running = node.start();
    running.inventory().await;
    node.peer.0.lock().unwrap().silent = true;
    running.orders.send(ConsistencyCommand::Compare { with: B }).await.unwrap();
    running.quiet().await;
    node.peer.0.lock().unwrap().silent = false;
    let told = timeout(Duration::from_secs(5), running.next()).await.expect("soon");
    assert!(matches!(told, Input::Compared { with: B, .. }), "{told:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scan_without_a_daemon_reports_problems_and_warnings() {
    let node = Node::new();
    node.write("conf/a", "1\n");
    symlink("/proc/self/mem", node.path("conf/unreadable")).unwrap();
    let absent = node.path("absent/*").display().to_string();
    node.change(|settings| {
        settings.wanted.files.push(absent.clone());
        settings.wanted.applied = Some(vipward_manifest::Locator::PidFile(node.path("no.pid")));
    });
    let settings = Arc::clone(&node.settings.borrow());
    let ScanSummary { entries, unreadable, failures, remarks, .. } =
        scan_once(&settings).await.unwrap();
    let remarks: Vec<String> =
        unreadable.into_iter().map(|file| file.message).chain(failures).chain(remarks).collect();
    assert_eq!((entries, remarks.len()), (3, 3), "{remarks:?}");
    for (remark, says) in remarks.iter().zip(["unreadable", &absent, "no.pid"]) {
        assert!(remark.contains(says), "{remark}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_witness_differs_in_the_shared_part_only() {
    let node = Node::new();
    node.write("conf/a", "1\n");
    let shared = |byte| {
        let shared = SharedConfigEntry { digest: Hash([byte; 32]), text: "shared".into() };
        let outside =
            ExternalInputs { shared, commands: BTreeMap::new(), packages: BTreeMap::new() };
        Scanner::new(vipward_manifest::Settings::parse(&nothing()).unwrap()).scan(&outside)
    };

    let mut running = node.start();
    running.inventory().await;
    for (byte, total) in [(1, 0), (2, 1)] {
        node.peer.0.lock().unwrap().manifest = shared(byte);
        running.orders.send(ConsistencyCommand::Compare { with: WITNESS }).await.unwrap();
        let Input::Compared { differences, .. } = running.next().await else { panic!() };
        assert_eq!(differences.total, total);
    }
}

// --- contents for peers --------------------------------------------------------------------------

#[tokio::test(flavor = "multi_thread")]
async fn content_is_served_only_if_it_matches_the_manifest() {
    let node = Node::new();
    node.write("conf/a", "1\n");
    node.write("conf/key.secret", "a's\n");
    let running = node.start();
    let known = running.consistency.scan_now().await.unwrap();
    let digest = |name: &EntryName| known.manifest.entries.get(name).unwrap().digest;
    let (file, secret) = (node.file("conf/a"), node.file("conf/key.secret"));

    let content = ContentCache::default();
    assert_eq!(**content.get(&known, &file, digest(&file)).await.unwrap(), *b"1\n");
    let told = content.get(&known, &secret, digest(&secret)).await;
    assert!(matches!(told, Err(ContentError::DigestOnly)), "{told:?}");
    let told = content.get(&known, &node.file("state/x"), Hash([0; 32])).await;
    assert!(matches!(told, Err(ContentError::Gone)), "{told:?}");

    // No transfer starts for a file that has changed since the scan.
    node.write("conf/a", "2\n");
    let other = ContentCache::default();
    let told = other.get(&known, &file, digest(&file)).await;
    assert!(matches!(told, Err(ContentError::Changed | ContentError::Gone)), "{told:?}");
}
