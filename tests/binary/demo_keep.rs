//! `vipward demo --keep` and `localstack/demo`: the printed commands work as printed, and a signal removes everything.

use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

use crate::fixture::{Process, command, get, now, vipward, wait_until};

/// Longer than the demo's own limit, so that a failure shows the demo's message.
const START_TIMEOUT: Duration = Duration::from_secs(90);

struct Demo {
    process: Process,
    /// Contains the output, and `temporary`.
    root: TempDir,
    /// The demo's `TMPDIR`.
    temporary: PathBuf,
}

impl Demo {
    fn start(mut command: Command) -> Self {
        let root = tempfile::tempdir().unwrap();
        let temporary = root.path().join("a b"); // The printed commands must quote it.
        std::fs::create_dir(&temporary).unwrap();
        command.env("TMPDIR", &temporary).stdin(Stdio::null());
        let process = Process::spawn(command, &root.path().join("output"));
        let mut demo = Self { process, root, temporary };

        let deadline = now() + START_TIMEOUT;
        while !demo.process.said().contains("Press Ctrl-C") {
            assert!(demo.process.is_alive() && now() < deadline, "the demo did not start");
            std::thread::sleep(Duration::from_millis(50));
        }
        demo
    }

    /// Returns the address in the URL that follows `label` in the output.
    fn address(&self, label: &str) -> SocketAddr {
        let output = self.process.said();
        let url = output.split_once(label).unwrap().1.split_whitespace().next().unwrap();
        url.trim_start_matches("http://").trim_end_matches('/').parse().unwrap()
    }

    /// Returns the printed steps, each with its comment and commands.
    fn steps(&self) -> Vec<String> {
        let output = self.process.said();
        let (instructions, _) = output.split_once("Press Ctrl-C").unwrap();
        instructions.split("\n  # ").skip(1).map(|step| format!("# {step}")).collect()
    }

    fn directory(&self) -> PathBuf {
        let mut entries = std::fs::read_dir(&self.temporary).unwrap().map(|it| it.unwrap().path());
        entries.find(|path| path.join("demo.sock").exists()).unwrap()
    }

    /// Runs `script` in a shell in `directory`, and returns its output.
    fn paste(directory: &Path, script: &str) -> String {
        let output =
            Command::new("sh").args(["-ec", script]).current_dir(directory).output().unwrap();
        assert!(output.status.success(), "{script}\n{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Returns the name of the host that serves a client of the VIP.
    fn server(&self) -> Option<String> {
        get(self.address("VIP:"), "/").map(|reply| reply.text())
    }

    fn wait_served_by(&self, node: &str) {
        wait_until(&format!("{node} serves the VIP"), || self.server().as_deref() == Some(node));
    }

    fn wait_status(&self, node: &str, what: &str, condition: impl Fn(&Value) -> bool) {
        let socket = self.directory().join(node).join("admin.sock");
        wait_until(&format!("{node} {what}"), || {
            let ran = vipward(["status", "--json", "--socket", socket.to_str().unwrap()]);
            serde_json::from_str::<Value>(&ran.stdout).is_ok_and(|status| condition(&status))
        });
    }

    fn wait_printed(&self, text: &str) {
        wait_until(&format!("the demo prints {text:?}"), || self.process.said().contains(text));
    }

    fn stop_and_assert_clean(mut self, signal: Signal) {
        let vip = self.address("VIP:");
        self.process.signal(signal);
        assert_eq!(self.process.wait_end(), Some(0));

        let files: Vec<_> = std::fs::read_dir(&self.temporary).unwrap().collect();
        assert!(files.is_empty(), "{files:?}");
        assert!(TcpStream::connect(vip).is_err());

        // A daemon's command line names the directory, and a web server's an address in the VIP's network.
        let directory = self.root.path().to_str().unwrap();
        let network = format!("--listen\0{}.", vip.ip().to_string().rsplit_once('.').unwrap().0);
        wait_until("no process of the demo is left", || {
            let processes = std::fs::read_dir("/proc").unwrap().flatten();
            processes.filter_map(|it| std::fs::read_to_string(it.path().join("cmdline")).ok()).all(
                |line| {
                    !(line.contains(directory)
                        || line.contains("demo-service") && line.contains(&network))
                },
            )
        });
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        // After a failed assertion, SIGKILL alone would leave the script's demo running.
        if self.process.is_alive() {
            self.process.signal(Signal::TERM);
            let deadline = now() + Duration::from_secs(20);
            while self.process.is_alive() && now() < deadline {
                std::thread::sleep(Duration::from_millis(50));
            }
        }
    }
}

fn has_curl() -> bool {
    let found = Command::new("curl").arg("--version").output().is_ok();
    if !found {
        vipward_test_support::skip("curl is not installed");
    }
    found
}

/// Follows the steps that move the VIP. Returns the master and the killed node.
fn switch_over_and_kill(demo: &Demo) -> (&'static str, &'static str) {
    let [show, switch, kill, ..]: [String; 7] = demo.steps().try_into().unwrap();
    let directory = demo.directory();
    let paste = |script: &str| Demo::paste(&directory, script);
    assert_eq!(get(demo.address("Status page:"), "/").unwrap().status, 200);

    let shown = Demo::paste(Path::new("/"), &show);
    let (first, second) =
        if shown.ends_with("lb-a\n") { ("lb-a", "lb-b") } else { ("lb-b", "lb-a") };
    assert_eq!(shown.lines().last(), Some(first), "{shown}");
    demo.wait_served_by(first);

    paste(&switch);
    demo.wait_served_by(second);
    demo.wait_printed(&format!("served by {second}"));

    paste(&kill);
    demo.wait_served_by(first);
    demo.wait_printed("not running");
    (first, second)
}

fn follow_the_printed_steps(demo: &Demo) {
    let (first, second) = switch_over_and_kill(demo);
    let [.., restart, edit, quarantine, undo]: [String; 7] = demo.steps().try_into().unwrap();
    let directory = demo.directory();
    let paste = |script: &str| Demo::paste(&directory, script);
    let is_ready = |status: &Value| status["standing"] == "ready";

    paste(&restart);
    demo.wait_status(second, "rejoins", is_ready);

    let diff = paste(&edit);
    assert!(diff.contains("\"moves_per_hour\": 24"), "{diff}");
    demo.wait_printed("config-drift");

    paste(&quarantine);
    demo.wait_status(second, "is quarantined", |status| status["standing"] == "quarantined");
    demo.wait_served_by(first);

    paste(&undo);
    demo.wait_status(second, "rejoins again", is_ready);
    demo.wait_served_by(first);
}

#[test]
fn the_printed_commands_work_and_ctrl_c_cleans_up() {
    if has_curl() {
        let demo = Demo::start(command(["demo", "--keep"], &[]));
        follow_the_printed_steps(&demo);
        demo.stop_and_assert_clean(Signal::INT);
    }
}

#[test]
#[ignore = "needs LocalStack: tests/run arbiter"]
fn the_vip_moves_with_localstack() {
    if has_curl() {
        let mut script = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/localstack/demo"));
        script.env("VIPWARD", env!("CARGO_BIN_EXE_vipward"));
        script.arg(std::env::var("VIPWARD_LOCALSTACK_PORT").expect("tests/arbiter/run sets this"));
        let demo = Demo::start(script);
        switch_over_and_kill(&demo);
        demo.stop_and_assert_clean(Signal::TERM);
    }
}

#[test]
fn nodes_ignore_the_users_aws_settings_and_sigterm_stops_one_that_the_user_started() {
    let environment = [("AWS_PROFILE", "production"), ("AWS_EC2_METADATA_DISABLED", "true")];
    let demo = Demo::start(command(["demo", "--keep", "--cloud", "instant"], &environment));
    let directory = demo.directory();

    let mut daemons = 0;
    for process in std::fs::read_dir("/proc").unwrap().flatten() {
        let read = |name: &str| std::fs::read_to_string(process.path().join(name));
        let config = format!("--config\0{}", directory.display());
        if read("cmdline").is_ok_and(|line| line.contains(&config)) {
            assert!(!read("environ").unwrap().contains("AWS_PROFILE"));
            daemons += 1;
        }
    }
    assert!(daemons >= 3, "{daemons}");
    demo.wait_status("lb-a", "uses no AWS credentials", |status| status["cloud"] == "simulated");

    let again =
        command(["demo", "start", "witness"], &[]).current_dir(&directory).output().unwrap();
    assert_eq!(again.status.code(), Some(1), "it is already running: {again:?}");

    Demo::paste(&directory, "./vipward demo kill witness");
    let mut witness = Process::start_in(
        &directory,
        ["run", "--config", "witness.toml"],
        &[("AWS_EC2_METADATA_DISABLED", "true")],
        &demo.root.path().join("witness.log"),
    );
    demo.wait_status("witness", "runs again", |status| status["node"] == "witness");
    demo.stop_and_assert_clean(Signal::TERM);
    assert_eq!(witness.wait_end(), None);
}

#[test]
fn bad_input_is_explained() {
    assert!(vipward(["demo", "kill", "lb-a"]).exits(1).sentence().contains("demo --keep"));
    vipward(["demo", "kill", "lb-c"]).exits(2);
    vipward(["demo", "--keep", "--json"]).exits(2);
    vipward(["demo", "--resources", "resources.json"]).exits(2);

    let file = tempfile::NamedTempFile::new().unwrap();
    let machine = serde_json::json!({"instance_id": "i-0a", "network_interface_id": "eni-0a"});
    for (endpoint, region, reason) in
        [("nowhere", "eu-west-1", "loopback"), ("http://127.0.0.1:0", "\"", "not a valid")]
    {
        let resources = serde_json::json!({
            "endpoint": endpoint, "region": region, "lb-a": machine, "lb-b": machine,
            "address": {"allocation_id": "eipalloc-0a"},
        });
        std::fs::write(file.path(), resources.to_string()).unwrap();
        let ran =
            vipward(["demo", "--keep", "--resources", file.path().to_str().unwrap()]).exits(1);
        assert!(ran.sentence().contains(reason), "{ran:?}");
    }
}
