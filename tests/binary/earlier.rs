//! Backward compatibility of options, configuration files, stored state and HTTP routes.
//! `tests/compat` has the output and the stored data of an earlier version.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use rustix::process::{Signal, geteuid};
use serde_json::{Value, json};
use vipward_test_support::compat_fixtures::read_interface_fixture;

use crate::fixture::{
    NAMES, Process, Ran, WITNESS, ask_socket, get, stream, vipward, vipward_with, wait_for,
};

fn compat() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/compat/b801aa4")
}

/// The first key of `old` that `new` lacks.
pub(crate) fn missing(old: &Value, new: &Value) -> Option<String> {
    if let (Some(old), Some(new)) = (old.as_array(), new.as_array()) {
        return missing(old.first()?, new.first()?);
    }
    old.as_object()?.iter().find_map(|(key, value)| match new.get(key) {
        Some(now) => missing(value, now),
        None => Some(key.clone()),
    })
}

/// Extracts the interface from a help text: commands, options with or without a value, and possible and default values.
fn typed(help: &str) -> BTreeSet<String> {
    let mut typed = BTreeSet::new();
    for line in help.lines() {
        let text = line.trim_start();
        let indent = line.len() - text.len();
        let (first, rest) = text.split_once("  ").unwrap_or((text, ""));

        // `  status   Show roles`, `      --to <NODE>  The successor`, `          - crash: Its ...`
        if first.starts_with("- ") {
            typed.extend(text.split_once(':').map(|(word, _)| word.to_owned()));
        } else if first.starts_with('-') {
            let option = first.split_once(" <").map(|(option, _)| format!("{option} VALUE"));
            typed.insert(option.unwrap_or_else(|| first.to_owned()));
        } else if indent == 2 && (first.starts_with(['<', '[']) || !rest.is_empty()) {
            // An argument may become optional.
            typed.insert(first.trim_matches(['<', '>', '[', ']']).to_owned());
        }

        let brackets = text.split('[').skip(1).filter_map(|part| Some(part.split_once(']')?.0));
        typed.extend(brackets.filter(|it| it.contains(": ")).map(str::to_owned));
    }

    typed
}

/// The required arguments: the words of the first usage line that are not in brackets.
fn demanded(help: &str) -> Vec<&str> {
    let usage = help.lines().find(|line| line.starts_with("Usage: ")).expect(help);
    // Of the alternatives in `<NODE|--node <NODE>>`, the first is enough.
    let required = usage.split(' ').filter(|word| !word.starts_with('['));
    required.filter_map(|word| word.trim_matches(['<', '>']).split('|').next()).collect()
}

#[test]
fn every_command_and_option_remains_and_no_new_argument_is_required() {
    let help = read_interface_fixture("help.txt");
    let mut sections = help.split("\n=== ");
    let whole = sections.next().unwrap();
    let now = vipward(["--help"]).exits(0).stdout;
    assert_eq!(typed(whole).difference(&typed(&now)).collect::<Vec<_>>(), Vec::<&String>::new());

    let mut commands = 0;
    for section in sections {
        let (command, then) = section.split_once('\n').unwrap();
        let now = vipward(command.split(' ').chain(["--help"])).exits(0).stdout;
        let (old, new) = (typed(then), typed(&now));
        assert!(old.len() > 1 || ["keygen", "schema", "run"].contains(&command), "{command}");
        let gone: Vec<_> = old.difference(&new).collect();
        assert!(gone.is_empty(), "{command} has no {gone:?}:\n{now}");

        let more: Vec<_> =
            demanded(&now).into_iter().filter(|word| !demanded(then).contains(word)).collect();
        assert!(more.is_empty(), "{command} demands {more:?}");
        commands += 1;
    }
    assert_eq!(commands, 39);
}

#[test]
fn files_with_every_key_are_valid() {
    for name in ["witness", "s3", "dynamodb"] {
        let file = compat().join(format!("config/{name}.toml"));
        let ran = vipward(["check", "--config", file.to_str().unwrap()]).exits(0);
        assert_eq!(ran.stderr, "", "{name}");
    }
}

/// The original location of the files. The stored reference digest covers paths and owners, so the
/// files must be there again, and be owned by root.
const DIRECTORY: &str = "/tmp/vipward-compat";

/// Three nodes with the stored state of an earlier version.
struct Cluster {
    nodes: Vec<Process>,
    cloud: Option<Process>,
    directory: PathBuf,
    /// A machine-wide lock, because the test must also reuse the original IP addresses.
    _alone: TcpListener,
}

impl Cluster {
    fn new() -> Self {
        let alone = wait_for("no other run of this test", || {
            TcpListener::bind((Ipv4Addr::new(127, 88, 99, 2), 7400)).ok()
        });

        let directory = PathBuf::from(DIRECTORY);
        let _ = fs::remove_dir_all(&directory); // A killed test may have left it behind.
        fs::create_dir(&directory).unwrap();
        copy(&compat().join("state"), &directory);

        let key = directory.join("cluster.key");
        fs::write(&key, vipward(["keygen"]).exits(0).stdout).unwrap();
        fs::set_permissions(&key, Permissions::from_mode(0o600)).unwrap();
        Self { nodes: Vec::new(), cloud: None, directory, _alone: alone }
    }

    fn file(&self, node: usize) -> PathBuf {
        let text = fs::read_to_string(self.directory.join("cluster.toml")).unwrap();
        let text = text
            .replace("@DIR@", DIRECTORY)
            .replace("@NODE@", NAMES[node])
            .replace("@ADMIN@", &format!("{}:7401", address(node)))
            // lb-a had rejoined with a different configuration, and had been admitted with it.
            .replace("@MOVES@", if node == 0 { "999" } else { "1000" });
        let path = self.directory.join(format!("{}.toml", NAMES[node]));
        fs::write(&path, text).unwrap();
        path
    }

    fn start(&mut self) {
        let start = |args: &[&str], environment: &[_], log: &str| {
            let log = self.directory.join(log);
            Process::start_in(&self.directory, args, environment, &log)
        };

        let cloud = start(
            &[
                "simulated-cloud",
                "--listen=127.88.99.1:4566",
                "--allocation=eipalloc-0demo",
                "--interface=eni-0demo0=i-0demo0",
                "--interface=eni-0demo1=i-0demo1",
            ],
            &[],
            "cloud.log",
        );

        let environment = [
            ("PATH", "/usr/bin:/bin"),
            ("AWS_ENDPOINT_URL_EC2", "http://127.88.99.1:4566"),
            ("AWS_ACCESS_KEY_ID", "test"),
            ("AWS_SECRET_ACCESS_KEY", "test"),
            ("AWS_EC2_METADATA_DISABLED", "true"),
            ("AWS_CONFIG_FILE", "/dev/null"),
            ("AWS_SHARED_CREDENTIALS_FILE", "/dev/null"),
        ];
        let nodes = (0..3).map(|node| {
            let file = self.file(node);
            let args = ["run", "--config", file.to_str().unwrap(), "--node", NAMES[node]];
            start(&args, &environment, &format!("{}.log", NAMES[node]))
        });
        (self.nodes, self.cloud) = (nodes.collect(), Some(cloud));
    }

    fn socket(&self, node: usize) -> PathBuf {
        self.directory.join(NAMES[node]).join("admin.sock")
    }

    fn wait_status(&self, node: usize, what: &str, fits: impl Fn(&Value) -> bool) -> Value {
        let at = format!("{}:7401", address(node)).parse().unwrap();
        let mut last = Value::Null;
        let status = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            wait_for(&format!("{}: {what}", NAMES[node]), || {
                last = get(at, "/v1/status")?.json();
                fits(&last).then(|| last.clone())
            })
        }));
        status.unwrap_or_else(|panic| {
            eprintln!("last status: {last:#}");
            std::panic::resume_unwind(panic)
        })
    }

    fn events(&self, node: usize) -> Ran {
        let (file, socket) = (self.file(node), self.socket(node));
        let [file, socket] = [&file, &socket].map(|path| path.to_str().unwrap());
        vipward_with(["events", "--json", "--config", file, "--socket", socket], &[]).exits(0)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.nodes.clear();
        self.cloud = None;
        let _ = fs::remove_dir_all(&self.directory);
    }
}

fn address(node: usize) -> String {
    format!("127.88.99.{}", 11 + node)
}

fn copy(from: &Path, to: &Path) {
    for entry in fs::read_dir(from).unwrap() {
        let (from, to) = (entry.as_ref().unwrap().path(), to.join(entry.unwrap().file_name()));
        if from.is_dir() {
            fs::create_dir(&to).unwrap();
            copy(&from, &to);
        } else {
            fs::write(&to, fs::read(&from).unwrap()).unwrap();
            fs::set_permissions(&to, Permissions::from_mode(0o644)).unwrap();
        }
    }
}

#[test]
fn a_cluster_resumes_from_the_state_of_an_earlier_version() {
    if !geteuid().is_root() {
        vipward_test_support::skip("only root can own the files as they were owned then");
        return;
    }

    // Given the state of three nodes, one of which was admitted with a different configuration and
    // then put into maintenance,
    let mut cluster = Cluster::new();
    let journal = |node: usize| {
        fs::read_to_string(compat().join("state").join(NAMES[node]).join("journal.jsonl")).unwrap()
    };
    for node in 0..3 {
        assert_eq!(cluster.events(node).stdout, journal(node));
    }

    // when this version starts with it,
    cluster.start();

    // then the node with the reference configuration becomes master, without a quarantine,
    let status = cluster.wait_status(1, "leads", |status| {
        let group = &status["groups"][0];
        group["role"] == "master" && group["addresses"][0]["ownership"] == "owned"
    });
    assert_eq!(status["standing"], "ready");
    let reference = "sha256:f6e240d260757905ca55e318493b2460e549b27665fa9e165b4dbd1ef9ceacd6";
    assert_eq!(
        (&status["digest"], &status["reference"]["digest"]),
        (&reference.into(), &reference.into())
    );
    // in a term above all that were used or promised;
    assert!(status["groups"][0]["term"].as_u64() > Some(3000), "{status}");

    // the other load balancer is in maintenance, and its admission still applies afterwards.
    cluster.wait_status(0, "in maintenance", |status| status["standing"] == "maintenance");
    answers_at_every_address(&cluster);
    cluster.wait_status(0, "may lead", |status| {
        assert_ne!(status["standing"], "quarantined", "{status}");
        status["standing"] == "ready"
    });

    for node in 0..3 {
        let status = cluster.wait_status(node, "answers", |_| true);
        let alarms = status["alarms"].as_array().unwrap();
        assert!(alarms.iter().all(|alarm| alarm["name"] != "voters-changing"), "{status}");
        assert!(!cluster.socket(node).with_file_name("state.json.corrupt").exists());

        // New events are appended to the existing event log.
        let (before, now) = (journal(node), cluster.events(node));
        let new = now.stdout.strip_prefix(&before).expect("what was there is still there");
        let first: Value = serde_json::from_str(new.lines().next().unwrap()).unwrap();
        assert_eq!(first["seq"].as_u64().unwrap() as usize, before.lines().count() + 1);
        assert_eq!(first["event"], "started");
    }

    cluster.nodes.iter().for_each(|node| node.signal(Signal::TERM));
    assert!(cluster.nodes.iter_mut().all(|node| node.wait_end() == Some(0)));
}

/// Sends the requests of clients written for the earlier version. The last command ends the maintenance.
fn answers_at_every_address(cluster: &Cluster) {
    let at = format!("{}:7401", address(1)).parse().unwrap();
    for (path, kind) in [
        ("/", "text/html; charset=utf-8"),
        ("/healthz", "text/plain; charset=utf-8"),
        ("/readyz", "text/plain; charset=utf-8"),
        ("/v1/status", "application/json"),
        ("/v1/groups/web/master", "text/plain; charset=utf-8"),
        ("/metrics", "text/plain; version=0.0.4; charset=utf-8"),
    ] {
        let reply = get(at, path).unwrap();
        assert_eq!((reply.status, reply.header("content-type")), (200, Some(kind)), "{path}");
    }

    let mut events = stream(at, "/v1/events?since=1h");
    assert!(events.any(|line| line.starts_with("data: {\"seq\":")));

    let ask = |method, path, body: &Value| ask_socket(&cluster.socket(1), method, path, body);
    for (path, key) in
        [("/v1/status", "groups"), ("/v1/diff/lb-a", "entries"), ("/v1/check", "findings")]
    {
        let reply = ask("GET", path, &Value::Null);
        assert!(reply.status == 200 && reply.json()[key].is_array(), "{path}: {reply:?}");
    }
    for path in ["/v1/events", "/metrics"] {
        assert_eq!(ask("GET", path, &Value::Null).status, 200, "{path}");
    }

    for (path, order, status) in [
        ("/v1/switchover", json!({"group": "web", "to": "lb-b", "force": false}), 200),
        ("/v1/switchover", json!({"group": "web", "to": NAMES[WITNESS]}), 409),
        ("/v1/admit", json!({"node": "lb-x"}), 409),
        ("/v1/maintenance", json!({"node": "lb-a", "on": false}), 200),
    ] {
        let reply = ask("POST", path, &order);
        assert!(reply.status == status && reply.json()["message"].is_string(), "{path}: {reply:?}");
    }
}
