//! Plants a secret in each place that can hold one, and searches everything that is public for them: the traffic between the
//! nodes, the webhook and the read-only port. The checks of LVS servers need IPVS, so `src/daemon/lvs/status.rs` has their test.

use std::collections::BTreeSet;
use std::fs;
use std::sync::{Arc, Mutex};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use serde_json::Value;

use crate::fixture::{
    ALLOCATION, Capture, Cluster, NAMES, Plan, Ran, command, get, http, serve, stream, vipward,
    wait_until,
};

/// Each secret is this word, followed by the name of its place.
const SECRET: &str = "s3cr3t0";
const STANDBY: usize = 1;
const PUBLIC_PATHS: [&str; 7] =
    ["/v1/status", "/v1/moves", "/v1/signals", "/v1/tuning", "/v1/drills", "/metrics", "/readyz"];

/// Each daemon runs in its own directory, where a file such as `fail-check` makes one command fail.
const SETTINGS: &str = r#"
[[checks]]
name = "page"
weight = 1
http = { url = "http://SITE/?key=s3cr3t0checkquery", headers = { Authorization = "s3cr3t0checkheader" } }

[[checks]]
name = "script"
fatal = true
timeout = "1s"
command = ["sh", "-c", "echo s3cr3t0checkoutput >&2; test ! -e fail-check", "s3cr3t0checkargument"]

[[checks]]
name = "pipeline"
weight = 1
command = "false s3cr3t0pipeline | true"

[[checks]]
name = "unsplit"
weight = 1
command = ["curl -u admin:s3cr3t0unsplitcheck"]

[hooks]
on_alarm = [["sh", "-c", "echo s3cr3t0hookoutput; false", "s3cr3t0hookargument"]]
on_backup = [["curl -u admin:s3cr3t0unsplithook"]]

[consistency]
files = ["/proc/self/cwd/site/*"]
commands = [["sh", "-c", "cat version; test ! -e fail-command", "s3cr3t0commandargument"]]
repair = "pull"
pull_test = ["sh", "-c", "echo s3cr3t0pulloutput; test ! -e fail-pull", "s3cr3t0pullargument"]
pull_reload = ["true", "s3cr3t0reloadargument"]

[prevention]
balancer = "http://SITE/status?key=s3cr3t0statusquery"

[drills]
probe = "http://SITE/?key=s3cr3t0drillquery"
"#;

const PROBE: &str = r#"probe = { http = { url = "http://SITE/?key=s3cr3t0probequery", headers = { Cookie = "s3cr3t0probeheader" } } }"#;

/// A provider program, whose first argument is the file with the owner of the address.
const PROVIDER: &str = r#"
test ! -e fail-provider || { echo s3cr3t0providererror >&2; exit 11; }
test ! -e confuse-provider || { echo s3cr3t0provideroutput; exit; }
case $3 in
observe) cat "$1" ;;
claim) echo "held $VIPWARD_CLOUD_ID" >"$1.$$" && mv "$1.$$" "$1" ;;
prove) echo unproven s3cr3t0unproven ;;
esac
"#;

/// Edits that a reload refuses.
const MISTAKES: [&str; 4] = [
    "[[checks]]\nname = 'a'\nweight = 1\nhttp = 'http://admin:s3cr3t0password@127.0.0.1/'",
    "[[checks]]\nname = 'a'\nweight = 's3cr3t0type'\ntcp = 's3cr3t0value'",
    "[[checks]]\nname = 'a'\nweight = 1\nhttp = { url = 'http://127.0.0.1/', headers = { 'Key: s3cr3t0name' = '' } }",
    "token = s3cr3t0syntax",
];

/// A cluster, and everything that its nodes have published.
struct Observed {
    cluster: Cluster,
    capture: Capture,
    webhook: Arc<Mutex<String>>,
    port: String,
}

impl Observed {
    fn start() -> Self {
        let (mut plan, capture) = (Plan::new(), Capture::default());
        for (node, name) in NAMES.into_iter().enumerate() {
            let (link, mut listen) = (plan.link(node), plan.link(node));
            listen.set_port(7402);
            capture.relay(link, listen);
            let links = format!("links = [\"{link}\"]");
            let cloud_id =
                if name == "witness" { String::new() } else { format!("cloud_id = '{name}'") };
            plan = plan.with(&links, &format!("{links}\nlisten = ['{listen}']\n{cloud_id}"));

            fs::create_dir(plan.path(name).join("site")).unwrap();
            fs::write(plan.path(name).join("site/main"), "token s3cr3t0oldfile\n").unwrap();
            fs::write(plan.path(name).join("version"), "s3cr3t0commandoutput\n").unwrap();
        }

        let (site, receiver) = (plan.network.at(80, 8080), plan.network.at(90, 8080));
        serve(site, |request| http(500, "", &request.path));
        let webhook = Arc::<Mutex<String>>::default();
        let bodies = Arc::clone(&webhook);
        serve(receiver, move |request| {
            bodies.lock().unwrap().push_str(&request.body);
            http(200, "", "")
        });

        let [provider, owner, url_file] = ["provider", "owner", "url"].map(|name| plan.path(name));
        fs::write(&provider, PROVIDER).unwrap();
        fs::write(&owner, "free\n").unwrap();
        fs::write(&url_file, format!("http://{receiver}/?key=s3cr3t0webhook")).unwrap();

        let program = format!("['sh', {provider:?}, {owner:?}, 's3cr3t0providerargument']");
        let addresses =
            format!("{ALLOCATION}\" }}, {{ kind = 'command', id = '4711', program = {program} }}]");
        let mut plan = plan
            .with(&format!("{ALLOCATION}\" }}]"), &format!("{addresses}\n{PROBE}"))
            .with("endpoint_url = \"http://", "endpoint_url = \"http://user:s3cr3t0endpoint@")
            .with(
                "[timing]",
                "[timing]\nprobation = '1s'\nrestart_grace = '1s'\nreconcile_interval = '1s'",
            );
        plan.config +=
            &format!("{SETTINGS}\n[[webhooks]]\nname = 'chat'\nurl_file = {url_file:?}\n");
        plan.config = plan.config.replace("SITE", &site.to_string());

        // A relay accepts connections, so a new cluster waits for every node.
        let mut cluster = plan.start_together();
        if cluster.wait_master() == STANDBY {
            cluster.wait_leads(STANDBY);
            cluster.ask(STANDBY, &["switchover"]).exits(0);
        }
        cluster.wait_leads(0);
        Self { cluster, capture, webhook, port: String::new() }
    }

    fn write(&self, node: usize, name: &str, text: &str) {
        fs::write(self.cluster.plan.path(NAMES[node]).join(name), text).unwrap();
    }

    fn remove(&self, node: usize, name: &str) {
        fs::remove_file(self.cluster.plan.path(NAMES[node]).join(name)).unwrap();
    }

    fn restart_standby(&mut self, while_stopped: impl FnOnce(&Self)) {
        self.cluster.kill(STANDBY);
        while_stopped(self);
        self.cluster.start_again(STANDBY);
    }

    /// Waits for an alarm, and then reads the ports.
    fn expect_alarm(&mut self, node: usize, name: &str) {
        self.cluster.wait_status(node, name, |status| {
            status["alarms"].as_array().unwrap().iter().any(|alarm| alarm["name"] == name)
        });
        self.read_ports();
    }

    /// Requires that the secrets of `places` are in the node's log. That also shows that the test has exercised them.
    fn expect_in_log(&self, node: usize, places: &[&str]) {
        let log = self.cluster.plan.path(&format!("{}.log", NAMES[node]));
        for place in places {
            let is_logged =
                || fs::read_to_string(&log).unwrap().contains(&format!("{SECRET}{place}"));
            wait_until(&format!("{place} in the log of {}", NAMES[node]), is_logged);
        }
    }

    fn read_ports(&mut self) {
        for node in 0..NAMES.len() {
            let port = self.cluster.plan.admin(node);
            for path in PUBLIC_PATHS {
                self.port += &get(port, path).unwrap().text();
            }
            self.port.extend(stream(port, "/v1/live").find(|line| line.starts_with("data:")));

            // The stream never ends, so read as many records as the node has written.
            let lines = stream(port, "/v1/events?since=1h");
            let records = lines.filter(|line| line.starts_with("data:"));
            self.port.extend(records.take(self.cluster.journal(node).len()));
        }
    }

    fn reload_all(&self) {
        for node in 0..NAMES.len() {
            self.cluster.ask(node, &["reload"]).exits(0);
        }
    }
}

#[track_caller]
fn assert_shows(ran: &Ran, places: &[&str]) {
    for place in places {
        let output = format!("{}{}", ran.stdout, ran.stderr);
        assert!(output.contains(&format!("{SECRET}{place}")), "{place} is missing: {ran:#?}");
    }
}

/// The secrets in `text`, which may also be in Base64, like the chunks of a file.
fn leaks(text: &str, keys: &[&str]) -> BTreeSet<String> {
    let words = text
        .split(|character: char| !character.is_ascii_alphanumeric() && !"+/".contains(character));
    let decoded = words.filter_map(|word| STANDARD_NO_PAD.decode(word).ok());
    let decoded: Vec<u8> = decoded.flatten().collect();
    let all = format!("{text}\n{}", String::from_utf8_lossy(&decoded));

    let places = all
        .split(SECRET)
        .skip(1)
        .map(|rest| rest.chars().take_while(char::is_ascii_lowercase).collect());
    let keys =
        keys.iter().filter(|key| all.contains(key.trim())).map(|_| "a cluster key".to_owned());
    places.chain(keys).collect()
}

fn fail_a_check(observed: &mut Observed) {
    observed.write(STANDBY, "fail-check", "");
    let is_reported =
        |status: &Value| status["peers"][0]["failing"].to_string().contains("exit status: 1");
    observed.cluster.wait_status(0, "reports the standby's check", is_reported);
    observed.read_ports();

    let local = observed.cluster.ask(STANDBY, &["status", "--json"]).stdout;
    assert!(local.contains("s3cr3t0checkoutput"), "{local}");
    observed.expect_in_log(STANDBY, &["checkoutput"]);
    observed.remove(STANDBY, "fail-check");
}

fn fail_the_provider_program(observed: &mut Observed) {
    for (switch, place) in
        [("fail-provider", "providererror"), ("confuse-provider", "provideroutput")]
    {
        // The master verifies its address, and the standby runs its preflight.
        observed.write(0, switch, "");
        observed.expect_in_log(0, &[place]);
        observed.remove(0, switch);

        observed.restart_standby(|observed| observed.write(STANDBY, switch, ""));
        observed.expect_alarm(STANDBY, "preflight");
        observed.expect_in_log(STANDBY, &[place]);
        observed.remove(STANDBY, switch);
    }
}

fn pull(observed: &mut Observed) {
    observed.restart_standby(|observed| {
        observed.write(0, "site/main", "token s3cr3t0pulledfile\n");
        observed.write(STANDBY, "fail-pull", "");
    });
    observed.expect_alarm(STANDBY, "pull-failed");
    observed.expect_in_log(STANDBY, &["pullargument", "pulloutput"]);
    assert_shows(&observed.cluster.ask(STANDBY, &["diff", "lb-a"]), &["oldfile", "pulledfile"]);

    observed.restart_standby(|observed| observed.remove(STANDBY, "fail-pull"));
    observed.expect_alarm(STANDBY, "config-pulled");
    observed.cluster.wait_leads(0);
}

fn sync(observed: &mut Observed) {
    observed.write(0, "site/main", "token s3cr3t0syncedfile\n");
    let plan = &mut observed.cluster.plan;
    plan.config = plan.config.replace("checkheader", "syncedheader");
    plan.file(0);
    observed.cluster.ask(0, &["reload"]).exits(0);

    let plan = &observed.cluster.plan;
    let mut sync =
        command(["sync", "--yes", "--accept-commands", "--config"], &[("PATH", "/usr/bin:/bin")]);
    let output = sync.arg(plan.path("lb-b.toml")).current_dir(plan.path("lb-b")).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(fs::read_to_string(plan.path("lb-b/site/main")).unwrap().contains("syncedfile"));
    assert!(fs::read_to_string(plan.path("lb-b.toml")).unwrap().contains("syncedheader"));
}

fn compare_a_command(observed: &mut Observed) {
    observed.restart_standby(|observed| observed.write(STANDBY, "version", "s3cr3t0otheroutput\n"));
    let is_named = |status: &Value| status.to_string().contains("output of `sh ...` differs");
    observed.cluster.wait_status(STANDBY, "names the command", is_named);
    observed.read_ports();
    assert_shows(
        &observed.cluster.ask(STANDBY, &["diff", "lb-a"]),
        &["commandargument", "commandoutput"],
    );

    observed.restart_standby(|observed| observed.write(STANDBY, "fail-command", ""));
    observed.expect_alarm(STANDBY, "config-unreadable");
    observed.expect_in_log(STANDBY, &["commandargument", "otheroutput"]);
}

fn refuse_reloads(observed: &mut Observed) {
    let file = observed.cluster.plan.file(0);
    let valid = fs::read_to_string(&file).unwrap();
    for mistake in MISTAKES {
        fs::write(&file, format!("{valid}\n{mistake}\n")).unwrap();
        let refused = observed.cluster.ask(0, &["reload"]);
        assert_ne!(refused.code, 0, "{refused:#?}");
        if mistake.contains("password") {
            assert_shows(&refused, &["password"]);
        }
        observed.expect_alarm(0, "reload-refused");
    }

    fs::write(&file, valid).unwrap();
    observed.expect_in_log(0, &["password"]);
    let is_notified = || observed.webhook.lock().unwrap().contains("checks[4].http: rejected");
    wait_until("the webhook has the key of the rejected value", is_notified);
}

fn rotate_the_key(observed: &Observed, new: &str) {
    let (old, file) = (&observed.cluster.plan.key, observed.cluster.plan.path("cluster.key"));
    for keys in [format!("{old}{new}"), format!("{new}{old}"), new.to_owned()] {
        fs::write(&file, keys).unwrap();
        observed.reload_all();

        let events = observed.cluster.ask(STANDBY, &["events", "--all", "--since", "1h"]).exits(0);
        assert_shows(&events, &["hookargument", "hookoutput", "password"]);
    }
}

#[test]
fn no_secret_reaches_the_network_the_webhook_or_the_port() {
    let mut observed = Observed::start();
    fail_a_check(&mut observed);
    fail_the_provider_program(&mut observed);
    pull(&mut observed);
    sync(&mut observed);
    compare_a_command(&mut observed);
    refuse_reloads(&mut observed);

    let new_key = vipward(["keygen"]).exits(0).stdout;
    rotate_the_key(&observed, &new_key);
    observed.read_ports();

    let keys = [observed.cluster.plan.key.as_str(), &new_key];
    let (traffic, webhook) = (observed.capture.text(), observed.webhook.lock().unwrap().clone());
    assert!(traffic.contains("exit status: 1"), "the capture lacks the heartbeats");
    let found = [("traffic", traffic), ("webhook", webhook), ("port", observed.port.clone())]
        .map(|(channel, text)| (channel, leaks(&text, &keys)));
    assert!(found.iter().all(|(_, leaks)| leaks.is_empty()), "{found:#?}");
}
