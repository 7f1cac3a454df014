//! The trust rules of `vipward sync`. A mock of the daemon supplies the responses that a correct daemon never would.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard};

use axum::routing::{get, post};
use axum::{Json, Router};
use serde_json::{Value, json};
use vipward_admin::api::{ReloadDocument, SyncManifests, SyncRequest};
use vipward_manifest::{Entry, EntryName, FileFacts, Hash, Manifest, Rules, Variables};

use crate::fixture::{Plan, Ran, vipward};

/// The configuration that the mock reports for the master.
#[derive(Default)]
struct Master {
    manifest: Manifest,
    contents: BTreeMap<EntryName, Vec<u8>>,
    /// A local file that is edited after the operator's consent.
    edited_meanwhile: Option<PathBuf>,
    refuses_reload: bool,
    /// The check that fails only on the master.
    own_failure: Option<&'static str>,
}

impl Master {
    fn respond(&mut self, request: SyncRequest) -> Vec<u8> {
        match request {
            SyncRequest::Manifests { .. } => {
                let (own, theirs) = (self.manifest.clone(), self.manifest.clone());
                return serde_json::to_vec(&SyncManifests { own, theirs }).unwrap();
            }
            SyncRequest::Content { name, .. } => return self.contents[&name].clone(),
            SyncRequest::Validate { .. } => return reload_result(true),
            SyncRequest::Begin => {
                // Ignored lines are not hashed, so a second fetch would accept this one.
                let files = self.contents.iter_mut().filter(|(name, _)| name.path().is_some());
                files.for_each(|(_, content)| content.extend(b"#local late\n"));
                self.edited_meanwhile.iter().for_each(|path| fs::write(path, "edited\n").unwrap());
            }
            SyncRequest::End { .. } => {}
        }
        Vec::new()
    }
}

fn reload_result(accepted: bool) -> Vec<u8> {
    serde_json::to_vec(&ReloadDocument { accepted, ..ReloadDocument::default() }).unwrap()
}

/// The standby lb-b, which compares the directory `site`. Its reload command appends `site/main` to `loaded`.
struct Standby {
    plan: Plan,
    master: Arc<Mutex<Master>>,
    _server: tokio::runtime::Runtime,
}

impl Standby {
    fn new() -> Self {
        let mut plan = Plan::new();
        let base = plan.directory.path().display();
        plan.config += &format!(
            "[consistency]\nfiles = ['{base}/site/**/*']\nignore = ['^#local']\npull_test = 'true'\n\
             pull_reload = ['sh', '-c', 'cat {base}/site/main >>{base}/loaded']\n"
        );
        fs::create_dir(plan.path("site")).unwrap();
        fs::write(plan.path("site/main"), "old\n").unwrap();
        plan.file(1);

        let master = Arc::default();
        let standby = Self { _server: serve(plan.path("lb-b/admin.sock"), &master), plan, master };
        standby.offer_settings(&standby.read("lb-b.toml"));
        standby.offer("site/main", "new\n", |_| {});
        standby
    }

    fn master(&self) -> MutexGuard<'_, Master> {
        self.master.lock().unwrap()
    }

    fn name(&self, path: &str) -> EntryName {
        EntryName::File(self.plan.path(path).display().to_string())
    }

    fn offer_entry(&self, name: EntryName, content: &str, mut entry: Value) {
        entry["size"] = content.len().into();
        let entry: Entry = serde_json::from_value(entry).unwrap();

        self.master().manifest.entries.insert(name.clone(), entry);
        self.master().contents.insert(name, content.into());
    }

    fn offer_settings(&self, text: &str) {
        let config = vipward_config::parse(text, "vipward.toml").unwrap();
        self.offer_entry(
            EntryName::Shared,
            &config.canonical,
            json!({"digest": Hash(config.digest.0)}),
        );
    }

    fn offer(&self, path: &str, content: &str, change: impl FnOnce(&mut FileFacts)) {
        let variables = Variables { node: "lb-a".to_owned(), links: Vec::new() };
        let owner = self.plan.path("site").metadata().unwrap();
        let mut facts = FileFacts {
            content: Rules::parse(&["^#local".to_owned()], &variables)
                .unwrap()
                .hash(content.as_bytes()),
            mode: 0o644,
            owner: owner.uid().to_string().into(),
            group: owner.gid().to_string().into(),
            link: None,
            relies_on_acl: false,
            relies_on_directory: false,
            is_restricted: false,
        };
        change(&mut facts);

        self.offer_entry(
            self.name(path),
            content,
            json!({"digest": facts.digest(), "file": facts}),
        );
    }

    fn sync(&self, options: &[&str]) -> Ran {
        let config = self.plan.path("lb-b.toml");
        vipward(
            [&["sync", "--from", "lb-a", "--config", config.to_str().unwrap()], options].concat(),
        )
    }

    /// Runs a sync on a terminal, and confirms its prompt.
    fn sync_at_prompt(&self) -> String {
        let (program, config) = (env!("CARGO_BIN_EXE_vipward"), self.plan.path("lb-b.toml"));
        let sync = format!("{program} sync --from lb-a --config {}", config.display());
        let script = ["-c", r#"echo y | script -qec "$0" /dev/null"#, &sync];
        String::from_utf8(Command::new("sh").args(script).output().unwrap().stdout).unwrap()
    }

    fn read(&self, path: &str) -> String {
        fs::read_to_string(self.plan.path(path)).unwrap()
    }

    fn has(&self, path: &str) -> bool {
        self.plan.path(path).symlink_metadata().is_ok()
    }

    #[track_caller]
    fn assert_refused(&self, options: &[&str], reason: &str) {
        let before = self.read("lb-b.toml");
        let ran = self.sync(options).exits(1);

        assert!(ran.stderr.contains(reason), "{ran:?}");
        assert_eq!((self.read("site/main"), self.read("lb-b.toml")), ("old\n".to_owned(), before));
        assert!(!self.has("site/.vipward-pull"));
    }
}

fn serve(socket: PathBuf, master: &Arc<Mutex<Master>>) -> tokio::runtime::Runtime {
    let for_status = Arc::clone(master);
    let status = move || {
        let peer = json!({
            "name": "lb-a", "role": "balancer", "links": [], "own_failure": for_status.lock().unwrap().own_failure,
            "weakened": false, "alarms": [],
        });
        std::future::ready(Json(json!({
            "cluster": "test", "node": "lb-b", "version": "-", "standing": "quarantined", "digest": "-",
            "groups": [], "peers": [peer], "checks": [], "alarms": [], "links": [], "boot": "", "muted_ms": 0, "cloud": "",
            "preflight": {"ok": true, "problems": [], "unproven": [], "warnings": []}, "reboot_warnings": [],
            "pending": [], "remarks": [], "site_warnings": [], "bridges": [], "drains": [],
        })))
    };
    let (for_sync, for_reload) = (Arc::clone(master), Arc::clone(master));
    let routes = Router::new()
        .route("/v1/status", get(status))
        .route(
            "/v1/sync",
            post(|Json(request)| async move { for_sync.lock().unwrap().respond(request) }),
        )
        .route(
            "/v1/reload",
            post(|| async move { reload_result(!for_reload.lock().unwrap().refuses_reload) }),
        );

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let listener = runtime.block_on(async { tokio::net::UnixListener::bind(socket).unwrap() });
    runtime.spawn(axum::serve(listener, routes).into_future());
    runtime
}

#[test]
fn only_a_person_can_accept_a_source_that_alone_fails_a_check() {
    let standby = Standby::new();
    standby.master().own_failure = Some("is failing check site");

    standby.assert_refused(&["--yes"], "only lb-a is failing check site");
    standby.assert_refused(&["--yes", "--json", "--accept-commands"], "on a terminal");
    assert!(!standby.has("loaded"));

    let shown = standby.sync_at_prompt();
    assert!(shown.contains("only lb-a is failing check site"), "{shown}");
    assert_eq!(standby.read("loaded"), "new\n");
}

#[test]
fn only_a_person_can_accept_edits_that_the_source_has_not_loaded() {
    let with_draft = || {
        let standby = Standby::new();
        let name = standby.name("site/main");
        standby.master().manifest.entries.get_mut(&name).unwrap().unapplied = true;
        standby
    };

    let standby = with_draft();
    standby.assert_refused(&["--yes"], "on lb-a has not been reloaded since the change to");
    assert!(!standby.has("loaded"));

    let standby = with_draft();
    let shown = standby.sync_at_prompt();
    assert!(shown.contains("on lb-a has not been reloaded"), "{shown}");
    assert_eq!(standby.read("loaded"), "new\n");
}

#[test]
fn nothing_is_written_outside_this_nodes_patterns() {
    let standby = Standby::new();
    symlink(standby.plan.path("lb-a"), standby.plan.path("site/linked")).unwrap();
    standby.offer("site/linked", "", |it| it.link = Some("../lb-a".to_owned()));

    let paths =
        ["outside", "site/../above", "site/linked/below", "site/.vipward-pull/0", "site/tls.key"];
    for path in paths {
        standby.offer(path, "x\n", |_| {});
    }
    standby.offer("site/setuid", "x\n", |it| it.mode = 0o4755);
    standby.offer("site/link", "", |it| it.link = Some("../outside".to_owned()));
    standby.offer("site/detour", "", |it| it.link = Some("linked/../main".to_owned()));

    let result = standby.sync(&["--yes", "--json"]).json();

    assert_eq!(standby.read("site/main"), "old\n", "{result}");
    for path in paths.into_iter().chain(["site/setuid", "site/link", "site/detour"]) {
        assert!(!standby.has(path), "{path}");
        assert!(result["not_copied"].to_string().contains(&format!("{path} ")), "{path}: {result}");
    }
}

#[test]
fn no_compared_file_is_installed_or_loaded_until_all_can_be_copied() {
    let standby = Standby::new();
    standby.offer_settings(&standby.read("lb-b.toml").replace("lb-b = 100", "lb-b = 90"));
    fs::write(standby.plan.path("site/obsolete.key"), "x\n").unwrap();

    let shown = standby.sync(&["--yes"]).stdout;

    assert!(
        shown.contains("obsolete.key is a private key") && shown.contains("resolve those first"),
        "{shown}"
    );
    assert!(standby.read("lb-b.toml").contains("lb-b = 90") && !standby.has("loaded"));
    assert_eq!(standby.read("site/main"), "old\n");

    fs::remove_file(standby.plan.path("site/obsolete.key")).unwrap();
    standby.offer("site/main", "new\n", |_| {});
    standby.sync(&["--yes"]).exits(0);
    assert_eq!(standby.read("loaded"), "new\n");
}

#[test]
fn each_sync_names_a_backup_that_outlasts_the_next_sync() {
    let standby = Standby::new();
    let saved = |backup: &str| {
        fs::read_to_string(format!("{backup}/files{}", standby.plan.path("site/main").display()))
            .unwrap()
    };

    let first = standby.sync(&["--yes", "--json"]).exits(0).json();
    standby.offer("site/main", "newer\n", |_| {});
    let shown = standby.sync(&["--yes"]).exits(0).stdout;
    let second =
        shown.lines().find_map(|line| line.strip_prefix("the replaced files are saved in "));

    assert_eq!(saved(first["backup"].as_str().unwrap()), "old\n");
    assert_eq!(saved(second.unwrap()), "new\n");
}

#[test]
fn the_bytes_that_were_shown_are_applied_including_ignored_lines() {
    let standby = Standby::new();
    standby.offer("site/added", "#local lb-a\nred \x1b[31m\n", |it| it.mode = 0o640);

    let shown = standby.sync(&["--yes"]).exits(0).stdout;

    assert!(
        shown.contains("+#local lb-b\n+red \\x1b[31m\n") && shown.contains("added (0640 "),
        "{shown}"
    );
    assert_eq!(standby.read("site/added"), "#local lb-b\nred \x1b[31m\n");
}

#[test]
fn content_that_does_not_match_its_hash_is_refused() {
    let standby = Standby::new();
    standby.master().contents.insert(standby.name("site/main"), b"bad\n".into());

    standby.assert_refused(&["--yes"], "does not match the manifest");
}

#[test]
fn a_file_that_was_edited_after_it_was_shown_is_kept() {
    let standby = Standby::new();
    standby.offer("site/other", "x\n", |_| {});
    standby.master().edited_meanwhile = Some(standby.plan.path("site/other"));

    standby.assert_refused(&["--yes"], "was changed by another process");
    assert_eq!(standby.read("site/other"), "edited\n");
}

#[test]
fn a_changed_command_needs_separate_consent_and_is_not_run() {
    let standby = Standby::new();
    standby.offer_settings(&standby.read("lb-b.toml").replace("/loaded", "/by-new-command"));

    standby.assert_refused(&["--yes"], "consistency.pull_reload");
    standby.assert_refused(&["--accept-commands"], "--yes");
    standby.sync(&["--yes", "--accept-commands"]).exits(0);

    assert!(
        standby.read("lb-b.toml").contains("/by-new-command") && !standby.has("by-new-command")
    );
    assert_eq!(standby.read("loaded"), "new\n");
}

#[test]
fn a_changed_pattern_needs_separate_consent_and_applies_to_the_next_sync() {
    let standby = Standby::new();
    let more = format!("files = ['{}/*', ", standby.plan.path("lb-a").display());
    standby.offer_settings(&standby.read("lb-b.toml").replace("files = [", &more));
    standby.offer("lb-a/extra", "x\n", |_| {});

    standby.assert_refused(&["--yes"], "consistency.files");
    assert!(standby.sync(&["--yes", "--accept-commands"]).stdout.contains("sync` again"));
    assert!(!standby.has("lb-a/extra"));

    standby.offer("site/main", "new\n", |_| {});
    standby.offer("lb-a/extra", "x\n", |_| {});
    standby.sync(&["--yes"]).exits(0);
    assert_eq!(standby.read("lb-a/extra"), "x\n");
}

#[test]
fn a_pattern_that_matches_the_configuration_or_the_records_does_not_bypass_consent() {
    let standby = Standby::new();
    let config = standby.read("lb-b.toml").replace("/site/**/*", "/{site/*,*.toml,*.sync/*}");
    fs::write(standby.plan.path("lb-b.toml"), &config).unwrap();
    standby.offer_settings(&config);
    standby.offer("lb-b.toml", &config.replace("/loaded", "/by-new-command"), |_| {});
    standby.offer("lb-b.toml.sync/extra", "x\n", |_| {});

    standby.sync(&["--yes"]);

    assert_eq!(
        (standby.read("site/main"), standby.read("lb-b.toml")),
        ("new\n".to_owned(), config)
    );
    assert!(!standby.has("lb-b.toml.sync/extra"));
}

#[test]
fn a_refused_reload_of_the_daemon_restores_the_load_balancer_too() {
    let standby = Standby::new();
    standby.offer_settings(&standby.read("lb-b.toml").replace("lb-b = 100", "lb-b = 90"));
    standby.master().refuses_reload = true;

    standby.assert_refused(&["--yes"], "every file is as it was");
    assert_eq!(standby.read("loaded"), "new\nold\n");
}

#[test]
fn files_in_a_directory_that_the_master_cannot_read_are_not_removed() {
    let standby = Standby::new();
    fs::create_dir(standby.plan.path("site/private")).unwrap();
    for path in ["site/private/users", "site/obsolete"] {
        fs::write(standby.plan.path(path), "x\n").unwrap();
    }
    let mut unreadable = json!({"digest": Hash::default(), "problem": "permission denied"});
    standby.offer_entry(standby.name("site/private"), "", unreadable.clone());

    standby.sync(&["--yes"]);
    assert!(standby.has("site/private/users") && standby.has("site/obsolete"));

    // With the same metadata on both nodes, the directory is not known to differ.
    unreadable["metadata"] = json!(Hash::default());
    standby.offer_entry(standby.name("site/private"), "", unreadable);

    standby.sync(&["--yes"]);
    assert!(standby.has("site/private/users") && !standby.has("site/obsolete"));
}

#[test]
fn a_directory_in_place_of_a_file_is_refused_with_advice_that_works() {
    let standby = Standby::new();
    fs::create_dir(standby.plan.path("site/allow")).unwrap();
    standby.offer("site/allow", "all\n", |_| {});

    standby.assert_refused(&["--yes"], "move the local one away");

    fs::remove_dir(standby.plan.path("site/allow")).unwrap();
    standby.sync(&["--yes"]);
    assert_eq!(standby.read("site/allow"), "all\n");
}

#[test]
fn local_files_that_other_users_can_change_are_not_trusted() {
    for path in ["lb-b.toml", "lb-b.toml.sync", "site", ""] {
        let standby = Standby::new();
        fs::create_dir(standby.plan.path("lb-b.toml.sync")).unwrap();
        fs::set_permissions(standby.plan.path(path), fs::Permissions::from_mode(0o777)).unwrap();

        standby.assert_refused(&["--yes"], &format!("{path}, and could"));
    }
}
