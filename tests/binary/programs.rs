//! VIPs that an external program moves: a cluster without a built-in provider, and the program for
//! Hetzner Cloud that ships with vipward.

use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::fixture::{ALLOCATION, Asked, Network, Plan, http, serve, wait_until};

/// A provider program that stores the owner of each address in a file.
const PROGRAM: &str = r#"#!/bin/sh
cd "$(dirname "$0")" || exit 1
case $1 in
observe) cat "$2" ;;
claim) echo "held $VIPWARD_CLOUD_ID" >"$2.$$" && mv "$2.$$" "$2" ;;
prove) [ -f "$2" ] || echo "there is no address $2: make it" ;;
*) exit 10 ;;
esac
"#;

/// Installs the program and two addresses in the cluster's directory. Returns the configuration
/// entry of the first address.
fn program(plan: &Plan) -> String {
    let program = plan.path("program");
    std::fs::write(&program, PROGRAM).unwrap();
    std::fs::set_permissions(&program, PermissionsExt::from_mode(0o755)).unwrap();
    for id in ["4711", "4712"] {
        std::fs::write(plan.path(id), "free\n").unwrap();
    }
    format!("kind = \"command\", id = \"4711\", program = {program:?}")
}

/// A cluster whose only address is the file 4711. It has no region, endpoint or EC2 IDs.
pub(crate) fn plan() -> Plan {
    let plan = Plan::new();
    let command = program(&plan);
    let endpoint = format!("endpoint_url = \"http://{}\"\n", plan.endpoint());
    let elastic = format!("kind = \"elastic-ip\", allocation_id = \"{ALLOCATION}\"");
    let ids = |letter: &str| {
        let id = letter.repeat(3);
        format!("instance_id = \"i-0{id}\"\nnetwork_interface_id = \"eni-0{id}\"\n")
    };
    plan.with("provider = \"aws\"\nregion = \"eu-west-1\"\n", "")
        .with(&endpoint, "")
        .with(&ids("a"), "cloud_id = \"42\"\n")
        .with(&ids("b"), "cloud_id = \"43\"\n")
        .with(&elastic, &command)
}

#[test]
fn a_program_fails_the_vip_over_without_calling_aws() {
    let mut cluster = plan().start();
    cluster.wait_leads(0);
    let is = |path: &Path| std::fs::read_to_string(path).unwrap();
    let address = cluster.plan.path("4711");
    assert_eq!(is(&address), "held 42\n");

    cluster.kill(0);
    cluster.wait_leads(1);
    assert_eq!(is(&address), "held 43\n");

    // The status and the event log show it like any other VIP.
    let group = cluster.group(1).unwrap();
    let shown = &group["addresses"][0];
    assert_eq!((&shown["kind"], &shown["id"]), (&json!("command"), &json!("4711")), "{group}");
    assert_eq!((&shown["ownership"], &shown["holder"]), (&json!("owned"), &json!("lb-b")));
    let call = cluster.wait_journal(1, "the end of its call", |entry| {
        entry["event"] == "call-finished" && entry["operation"] == "claim"
    });
    assert_eq!((&call["outcome"], &call["address"]), (&json!("ok"), &json!("4711")), "{call}");

    // An external reassignment is repaired.
    std::fs::write(&address, "held 42\n").unwrap();
    wait_until("it is claimed back", || is(&address) == "held 43\n");

    // `check` reports the owner.
    let checked = cluster.plan.check(1, &["--cloud"]).exits(0);
    assert!(checked.stdout.contains("cloud: 4711 is held by lb-b"), "{checked:#?}");

    // `--try-move` tests the program with an unused address.
    let tried = cluster.plan.check(1, &["--cloud", "--try-move", "4712"]).exits(0);
    assert!(tried.stdout.contains("claim moves it here"), "{tried:#?}");
    assert_eq!(is(&cluster.plan.path("4712")), "held 43\n");
    let serving = cluster.plan.check(1, &["--cloud", "--try-move", "4711"]).exits(2);
    assert!(serving.stderr.contains("would interrupt its clients"), "{serving:#?}");
    assert_eq!(cluster.cloud.record(), Vec::<Value>::new());
}

#[test]
fn a_group_may_have_addresses_of_ec2_and_of_a_program() {
    let plan = Plan::new();
    let more = format!("\"{ALLOCATION}\" }}, {{ {} }}", program(&plan));
    let mut cluster = plan
        .with(&format!("\"{ALLOCATION}\" }}"), &more)
        .with("instance_id = \"i-0aaa\"", "instance_id = \"i-0aaa\"\ncloud_id = \"42\"")
        .with("instance_id = \"i-0bbb\"", "instance_id = \"i-0bbb\"\ncloud_id = \"43\"")
        .start();
    cluster.wait_leads(0);
    cluster.kill(0);
    cluster.wait_leads(1);
    assert_eq!(std::fs::read_to_string(cluster.plan.path("4711")).unwrap(), "held 43\n");
    assert_eq!(cluster.cloud.done("AssociateAddress").len(), 2);
}

#[test]
fn the_preflight_reports_a_program_that_cannot_move_the_vip() {
    let plan = plan();
    std::fs::remove_file(plan.path("4711")).unwrap();
    let mut cluster = plan.start_together();
    let alarm = cluster.wait_journal(0, "the alarm", |entry| {
        entry["event"] == "alarm-raised" && entry["name"] == "preflight"
    });
    assert!(alarm["message"].as_str().unwrap().contains("prove` reports a problem"), "{alarm}");
    let checked = cluster.plan.check(0, &["--cloud"]);
    assert!(checked.stderr.contains("no address 4711: make it"), "{checked:#?}");
    assert!(cluster.node(0).is_alive());
}

#[test]
fn an_unproven_permission_is_reported_and_does_not_block_a_switchover() {
    let plan = plan();
    let program = PROGRAM.replace("prove) ", "prove) echo unproven there is no dry run; ");
    std::fs::write(plan.path("program"), program).unwrap();
    let mut cluster = plan.start();
    cluster.wait_leads(0);

    cluster.wait_status(1, "the note", |status| {
        status["preflight"]["unproven"].to_string().contains("4711")
    });
    let status = cluster.ask(1, &["status", "--json"]).json();
    assert_eq!(status["preflight"]["unproven"], json!(["4711: there is no dry run"]));
    let page = cluster.ask(1, &["status"]).stdout;
    assert!(page.contains("unproven") && !page.contains("permitted"), "{page}");

    let checked = cluster.plan.check(1, &["--cloud"]).exits(0);
    assert!(
        checked.stderr.contains("permission-unproven: 4711: there is no dry run"),
        "{checked:#?}"
    );
    assert!(!checked.stdout.contains("is permitted"), "{checked:#?}");

    cluster.ask(0, &["switchover", "web"]).exits(0);
    cluster.wait_leads(1);
}

/// Hetzner's API, as far as the program uses it: the floating IP 4711, and actions that take a while.
struct Hetzner {
    at: SocketAddr,
    server: Arc<Mutex<Option<u64>>>,
    credentials: TempDir,
}

impl Hetzner {
    fn start() -> Self {
        let at = Network::draw().at(1, 8080);
        let server = Arc::new(Mutex::new(Some(43)));
        let (holder, running) = (Arc::clone(&server), Mutex::new(None));
        serve(at, move |asked| {
            let (status, body) = answer(asked, &holder, &running);
            // Pretty-printed, because the program must not depend on whitespace.
            http(status, "connection: close\r\n", &format!("{body:#}"))
        });
        let credentials = TempDir::new().unwrap();
        std::fs::write(credentials.path().join("hcloud"), "good-token\n").unwrap();
        Self { at, server, credentials }
    }

    /// Runs the program, and returns its exit code and stdout.
    fn run(&self, verb: &str, id: &str) -> (i32, String) {
        let program = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("config/hetzner");
        let ran = Command::new(program)
            .args([verb, id])
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap())
            .env("HCLOUD_ENDPOINT", format!("http://{}", self.at))
            .env("CREDENTIALS_DIRECTORY", self.credentials.path())
            .env("VIPWARD_CLOUD_ID", "42")
            .output()
            .unwrap();
        let said = String::from_utf8(ran.stdout).unwrap();
        eprintln!("{verb} {id}: {} {said}{}", ran.status, String::from_utf8_lossy(&ran.stderr));
        (ran.status.code().unwrap(), said)
    }
}

/// Returns the HTTP status and the body. `running` has the pending action's target server, and the
/// number of polls until the action completes.
fn answer(
    asked: &Asked,
    holder: &Mutex<Option<u64>>,
    running: &Mutex<Option<(u64, u32)>>,
) -> (u16, Value) {
    let error =
        |code: &str| json!({ "error": { "code": code, "message": format!("it is {code}") } });
    let action = |status: &str| {
        let resources =
            json!([{ "id": 42, "type": "server" }, { "id": 4711, "type": "floating_ip" }]);
        json!({ "action": { "id": 13, "status": status, "resources": resources, "error": null } })
    };

    match (asked.header("authorization"), asked.method.as_str()) {
        ("Bearer good-token", "PUT") => assert_eq!(asked.body, "{}"),
        ("Bearer good-token", _) | ("Bearer read-only" | "Bearer no-empty-updates", "GET") => {}
        ("Bearer read-only", _) => return (403, error("token_readonly")),
        ("Bearer no-empty-updates", _) => return (400, error("invalid_input")),
        _ => return (401, error("unauthorized")),
    }

    // Every request for an address such as `423-locked` fails with that status and error code.
    let address = asked.path.split('/').nth(2).unwrap_or_default();
    if let Some((status, code)) = address.split_once('-') {
        return (status.parse().unwrap(), error(code));
    }

    match asked.path.as_str() {
        "/floating_ips/4711" => {
            let server = *holder.lock().unwrap();
            let labels = json!({ "server": "none", "id": "5" });
            (200, json!({ "floating_ip": { "id": 4711, "server": server, "labels": labels } }))
        }
        "/floating_ips/4711/actions/assign" => {
            let wanted: Value = serde_json::from_str(&asked.body).unwrap();
            let server = wanted["server"].as_u64().unwrap();
            if *holder.lock().unwrap() == Some(server) {
                return (422, error("floating_ip_assigned"));
            }
            *running.lock().unwrap() = Some((server, 2));
            (201, action("running"))
        }
        "/actions/13" => {
            let mut running = running.lock().unwrap();
            let (server, looks) = running.unwrap();
            if looks > 0 {
                *running = Some((server, looks - 1));
                return (200, action("running"));
            }
            *holder.lock().unwrap() = Some(server);
            (200, action("success"))
        }
        _ => (404, error("not_found")),
    }
}

#[test]
fn the_program_for_hetzner_keeps_the_contract() {
    if Command::new("curl").arg("--version").output().is_err() {
        vipward_test_support::skip("curl is not installed");
        return;
    }

    let cloud = Hetzner::start();
    let said = |text: &str| (0, text.to_owned());

    // Claim an address from a different server, and then repeat the claim.
    assert_eq!(cloud.run("observe", "4711"), said("held 43\n"));
    assert_eq!(cloud.run("prove", "4711"), said(""));
    assert_eq!(cloud.run("claim", "4711"), said(""));
    assert_eq!(cloud.run("observe", "4711"), said("held 42\n"));
    assert_eq!(cloud.run("claim", "4711"), said(""));
    *cloud.server.lock().unwrap() = None;
    assert_eq!(cloud.run("observe", "4711"), said("free\n"));

    // An unknown address, and an unsupported operation.
    for verb in ["observe", "claim", "prove"] {
        assert_eq!(cloud.run(verb, "4712"), (10, String::new()));
    }
    assert_eq!(cloud.run("release", "4711"), (10, String::new()));

    // Reading alone proves nothing.
    std::fs::write(cloud.credentials.path().join("hcloud"), "read-only").unwrap();
    assert_eq!(cloud.run("observe", "4711"), said("free\n"));
    assert_eq!(cloud.run("prove", "4711"), (11, String::new()));
    std::fs::write(cloud.credentials.path().join("hcloud"), "no-empty-updates").unwrap();
    let (status, output) = cloud.run("prove", "4711");
    assert!(status == 0 && output.starts_with("unproven "), "{status} {output}");

    // An invalid token, and a missing one.
    std::fs::write(cloud.credentials.path().join("hcloud"), "bad-token").unwrap();
    assert_eq!(cloud.run("claim", "4711"), (11, String::new()));
    std::fs::remove_file(cloud.credentials.path().join("hcloud")).unwrap();
    assert_eq!(cloud.run("observe", "4711"), (11, String::new()));

    // If the API is unreachable, the outcome is unknown.
    std::fs::write(cloud.credentials.path().join("hcloud"), "good-token").unwrap();
    let gone = Hetzner { at: Network::draw().at(1, 8080), ..cloud };
    for verb in ["observe", "claim", "prove"] {
        assert_eq!(gone.run(verb, "4711"), (1, String::new()));
    }
}

#[test]
fn the_program_for_hetzner_classifies_the_documented_errors() {
    if Command::new("curl").arg("--version").output().is_err() {
        vipward_test_support::skip("curl is not installed");
        return;
    }

    let cloud = Hetzner::start();
    for (error, status) in [
        ("423-locked", 13),
        ("409-conflict", 13),
        ("429-rate_limit_exceeded", 12),
        ("401-unauthorized", 11),
        ("403-forbidden", 11),
        ("403-maintenance", 10),
        ("403-resource_limit_exceeded", 10),
        ("410-deprecated_api_endpoint", 10),
        ("412-resource_unavailable", 10),
        ("422-invalid_input", 10),
        ("423-protected", 10),
        ("422-service_error", 1),
        ("500-server_error", 1),
        ("504-timeout", 1),
    ] {
        assert_eq!(cloud.run("claim", error), (status, String::new()), "{error}");
    }
}
