//! Tests of repairs, which copy a peer's files, and restore the previous files after any failure.

use super::*;

impl Running {
    /// Runs a repair, and returns its outcome and the last scan reported before it.
    async fn pull(&mut self, digest: Digest) -> (PullOutcome, Option<ConfigScan>) {
        self.orders.send(ConsistencyCommand::Pull { from: B, digest }).await.unwrap();
        let mut last = None;
        loop {
            match self.next().await {
                Input::Manifest(inventory) => last = Some(inventory),
                Input::PullFinished(outcome) => return (outcome, last),
                other => panic!("{other:?}"),
            }
        }
    }

    /// Why a repair failed.
    async fn pull_fails(&mut self, digest: Digest) -> String {
        match self.pull(digest).await.0 {
            PullOutcome::Failed { what } => what.to_string(),
            PullOutcome::Applied { .. } => panic!("it was applied"),
        }
    }

    /// Aborts the tasks, as the daemon's shutdown does.
    async fn stop(self) {
        for task in &self.tasks {
            task.abort();
        }
        for task in self.tasks {
            let _ = task.await;
        }
    }
}

fn is_old(node: &Node) -> bool {
    node.read("conf/changed") == "# this is a\nold\n"
        && !node.path("conf/missing").exists()
        && node.path("conf/stale").exists()
        && !node.path("conf/.vipward-pull").exists()
}

fn is_new(node: &Node) -> bool {
    node.read("conf/changed") == "# this is a\nnew\n"
        && node.read("conf/missing") == "only there\n"
        && !node.path("conf/stale").exists()
        && !node.path("conf/.vipward-pull").exists()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_copies_the_masters_files_and_reports_the_scan_before_the_result() {
    let node = Node::new();
    let digest = differing(&node);
    node.change(|settings| {
        settings.pull_test = node.script("test", "true");
        settings.pull_reload = node.script("reload", "true");
    });
    let mut running = node.start();
    assert_ne!(running.inventory().await.digest, digest);
    let (outcome, last) = running.pull(digest).await;
    assert_eq!(outcome, PullOutcome::Applied { files: 3 });
    assert_eq!(last.unwrap().digest, digest);
    assert!(is_new(&node));
    assert_eq!((node.marks("test"), node.marks("reload")), (1, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn files_that_fail_the_test_are_not_kept_and_not_loaded() {
    let node = Node::new();
    let digest = differing(&node);
    node.change(|settings| {
        settings.pull_test = node.script("test", "echo directive; echo test failed; exit 1");
        settings.pull_reload = node.script("reload", "true");
    });
    let mut running = node.start();
    let before = running.inventory().await;

    let why = running.pull_fails(digest).await;
    assert!(
        !why.contains("directive")
            && why.ends_with("files were restored; the daemon's log has the details"),
        "{why}"
    );
    assert!(is_old(&node));
    assert_eq!(node.marks("reload"), 0);
    assert_eq!(running.consistency.scan_now().await.unwrap().digest.0, before.digest.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn files_that_are_not_loaded_are_not_kept_and_the_old_ones_are_loaded_again() {
    let node = Node::new();
    let digest = differing(&node);
    let (new, fails) = (node.path("conf/missing"), "exit 1");
    let script = format!("if [ -e {} ]; then {fails}; fi", new.display());
    node.change(|settings| settings.pull_reload = node.script("reload", &script));
    let mut running = node.start();
    running.inventory().await;
    let why = running.pull_fails(digest).await;
    assert!(
        why.contains("the fetched files could not be loaded")
            && why.contains("the previous files were restored"),
        "{why}"
    );
    assert!(is_old(&node));
    assert_eq!(node.marks("reload"), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn old_files_that_cannot_be_loaded_do_not_block_the_next_repair() {
    let node = Node::new();
    let digest = differing(&node);
    let (new, broken) = (node.path("conf/missing"), node.path("broken"));
    let script = format!("test -e {} && test ! -e {}", new.display(), broken.display());
    node.write("broken", "");
    node.change(|settings| settings.pull_reload = node.script("reload", &script));
    let mut running = node.start();
    running.inventory().await;
    let why = running.pull_fails(digest).await;
    assert!(why.contains("the restored files could not be loaded"), "{why}");
    std::fs::remove_file(broken).unwrap();
    assert_eq!(running.pull(digest).await.0, PullOutcome::Applied { files: 3 });
    assert!(is_new(&node));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_that_leaves_a_difference_is_rolled_back() {
    let node = Node::new();
    let digest = differing(&node);
    let spoil = format!("echo spoilt > {}", node.path("conf/same").display());
    node.change(|settings| settings.pull_test = node.script("test", &spoil));
    let mut running = node.start();
    running.inventory().await;
    let why = running.pull_fails(digest).await;
    assert!(why.contains("conf/same"), "{why}");
    assert!(is_old(&node));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manifest_that_differs_from_the_heartbeats_digest_is_rejected() {
    let node = Node::new();
    let digest = differing(&node);
    let mut running = node.start();
    running.inventory().await;
    let why = running.pull_fails(Digest([9; 32])).await;
    assert!(why.contains("the configuration of b has just changed"), "{why}");
    // Contents that do not match the manifest are rejected too.
    let changed = node.file("conf/changed");
    node.peer.0.lock().unwrap().contents.insert(changed, b"# this is b\nevil\n".to_vec());
    let why = running.pull_fails(digest).await;
    assert!(why.contains("conf/changed"), "{why}");
    assert!(is_old(&node));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_peer_that_stops_responding_during_a_repair_changes_nothing() {
    let node = Node::new();
    let digest = differing(&node);
    let mut running = node.start();
    running.inventory().await;
    for at_most in [0, 1] {
        node.peer.0.lock().unwrap().at_most = Some(at_most);
        assert_eq!(running.pull_fails(digest).await, "no link leads there");
        assert!(is_old(&node));
    }
    node.peer.0.lock().unwrap().at_most = None;
    assert_eq!(running.pull(digest).await.0, PullOutcome::Applied { files: 3 });
    assert!(is_new(&node));
}

/// Starts a repair that hangs in `stage` with the new files installed. Also returns the old and the new digest.
async fn hanging(node: &Node, stage: &str) -> (Running, Digest, Digest) {
    let digest = differing(node);
    let marks = node.path("marks").join(stage);
    let hangs = format!("if [ $(wc -l < {}) -eq 1 ]; then sleep 60; fi", marks.display());
    let script = |name| node.script(name, if name == stage { &hangs } else { "true" });
    node.change(|settings| {
        settings.pull_test = script("test");
        settings.pull_reload = script("reload");
    });

    let mut running = node.start();
    let old = running.inventory().await.digest;
    running.orders.send(ConsistencyCommand::Pull { from: B, digest }).await.unwrap();

    let begun = async {
        while node.marks(stage) == 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(TEST_TIMEOUT, begun).await.unwrap();
    assert!(is_new_in_place(node));
    (running, old, digest)
}

fn is_new_in_place(node: &Node) -> bool {
    node.path("conf/missing").exists() && !node.path("conf/stale").exists()
}

/// Asserts that the next process has the old files, reloaded if the new ones may have been loaded, and can repeat the
/// repair.
async fn lives_on(node: &Node, old: Digest, digest: Digest, reloads: usize) {
    let mut running = node.start();
    assert_eq!(running.inventory().await.digest, old);
    assert!(is_old(node));
    assert_eq!(node.marks("reload"), reloads);
    assert_eq!(running.pull(digest).await.0, PullOutcome::Applied { files: 3 });
    assert!(is_new(node));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_repair_is_undone_at_the_next_start_before_the_first_report() {
    for (stage, reloads) in [("test", 0), ("reload", 2)] {
        let node = Node::new();
        // The first checker is blocked on its command, which simulates a killed process.
        let (_killed, old, digest) = hanging(&node, stage).await;
        lives_on(&node, old, digest, reloads).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_repair_is_undone_immediately_and_reloaded_at_the_next_start() {
    for (stage, reloads) in [("test", 0), ("reload", 2)] {
        let node = Node::new();
        let (running, old, digest) = hanging(&node, stage).await;
        running.stop().await;
        assert!(is_old(&node), "{stage}");
        lives_on(&node, old, digest, reloads).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_names_a_digest_only_file_that_it_cannot_copy() {
    let node = Node::new();
    node.write("conf/key.secret", "b's\n");
    let digest = differing(&node);
    node.write("conf/key.secret", "a's\n");
    let mut running = node.start();
    running.inventory().await;
    let why = running.pull_fails(digest).await;
    assert!(why.contains("conf/key.secret"), "{why}");
    assert!(is_old(&node));
}
