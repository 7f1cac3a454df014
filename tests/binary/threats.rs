//! Tests the rows of docs/reference/threat-model.md from each actor's position, as far as that
//! can be automated. `hostile` covers crafted messages, and `tls` covers certificates.

use std::os::unix::fs::{MetadataExt, PermissionsExt};

use rustix::process::Signal;
use serde_json::json;

use crate::fixture::wire::Forger;
use crate::fixture::{Cluster, NAMES, Plan, WITNESS, request, vipward, wait_for, wait_until};

/// Sends a GET as a browser would for a page from `host`. Returns the status and the CORS header.
fn as_page(cluster: &Cluster, node: usize, host: &str, path: &str) -> (u16, Option<String>) {
    let headers = [("host".to_owned(), host.to_owned())];
    let reply = request(cluster.plan.admin(node), "GET", path, &headers, b"").unwrap();
    (reply.status, reply.header("access-control-allow-origin").map(str::to_owned))
}

#[test]
fn the_read_only_port_accepts_no_commands() {
    let mut cluster = Cluster::settled();
    let at = cluster.plan.admin(0);
    let orders = [
        ("/v1/switchover", json!({"group": "web"})),
        ("/v1/maintenance", json!({"on": true})),
        ("/v1/admit", json!({"node": "lb-b"})),
        ("/v1/bootstrap", json!({})),
        ("/v1/lvs/drain", json!({"server": "10.0.2.11", "drain": true})),
        ("/v1/reload", json!({})),
    ];

    for (path, order) in orders {
        for method in ["POST", "PUT", "GET"] {
            let headers = [("content-type".to_owned(), "application/json".to_owned())];
            let reply = request(at, method, path, &headers, order.to_string().as_bytes()).unwrap();
            assert_eq!(reply.status, 404, "{method} {path}: {reply:?}");
        }
    }
    cluster.assert_undisturbed();
}

#[test]
fn requests_for_an_unknown_host_name_are_refused() {
    let cluster = Cluster::settled();
    for path in ["/", "/v1/status", "/v1/events", "/v1/live", "/v1/moves", "/metrics"] {
        assert_eq!(as_page(&cluster, 0, "evil.example:7401", path), (403, None), "{path}");
    }

    // The node responds to its own names, and allows no cross-origin reads.
    for host in ["lb-a", "localhost:7401", "127.0.0.1:7401"] {
        assert_eq!(as_page(&cluster, 0, host, "/v1/status"), (200, None), "{host}");
    }

    // The route for external health checks has no secrets, so it accepts any host name.
    assert_eq!(as_page(&cluster, 0, "www.example.com", "/v1/groups/web/master").0, 200);
    assert_eq!(as_page(&cluster, 1, "www.example.com", "/v1/groups/web/master").0, 503);
}

#[test]
fn the_read_only_port_hides_a_hooks_arguments_and_output() {
    let mut plan = Plan::new();
    plan.config += "\n[hooks]\non_master = [[\"sh\", \"-c\", \"echo 'token=%s'\", \"s3cr3t\"]]\n";
    let plan = plan.with("token=%s", "token=s3cr3t");
    let mut cluster = plan.start();
    cluster.wait_leads(0);

    let ended = |line: &serde_json::Value| line["event"] == "hook-finished";
    let whole = cluster.wait_journal(0, "the hook", ended);
    assert!(whole["output"] == "token=s3cr3t\n" || whole["output"] == "token=s3cr3t", "{whole}");

    // The event stream on the network shows only that the hook ran.
    let line = wait_for("the event", || {
        crate::fixture::stream(cluster.plan.admin(0), "/v1/events?since=1h")
            .find(|line| line.contains("hook-finished"))
    });
    assert!(line.contains("\"command\":\"sh\"") && !line.contains("s3cr3t"), "{line}");

    let told = cluster.ask(0, &["events", "--json"]).exits(0).stdout;
    assert!(told.contains("s3cr3t"), "operators see it whole: {told}");
}

#[test]
fn other_users_cannot_open_the_socket_or_the_files() {
    let cluster = Cluster::settled();
    for (node, name) in NAMES.iter().enumerate() {
        let others = |path: std::path::PathBuf| {
            let mode = path.metadata().unwrap_or_else(|it| panic!("{path:?}: {it}")).mode();
            assert_eq!(mode & 0o007, 0, "{path:?} has {mode:o}");
        };
        others(cluster.socket(node));
        others(cluster.plan.path("cluster.key"));
        for file in ["state.json", "journal.jsonl"] {
            others(cluster.plan.path(name).join("state").join(file));
        }
    }
}

/// Follows the manual's steps for a compromised node: the node is isolated, and its key stops
/// working. The other nodes are not disturbed.
#[test]
fn a_compromised_key_is_refused_after_a_rotation() {
    let mut cluster = Cluster::settled();
    let stolen = cluster.plan.key.clone();
    let at = cluster.plan.link(0);
    let mut thief = Forger::new(&stolen, "lb-b", "lb-a");
    cluster.kill(1);
    assert_eq!(thief.post(at, "/v1/vote", b"[]").status, 400, "it is listened to");

    // The new key is the second line, then the first, then the only one.
    let new = vipward(["keygen"]).exits(0).stdout;
    let old = stolen.trim();
    for lines in [format!("{old}\n{new}"), format!("{new}{old}\n"), new.clone()] {
        let path = cluster.plan.path("cluster.key");
        let aside = cluster.plan.path("cluster.key.new");
        std::fs::write(&aside, lines).unwrap();
        std::fs::set_permissions(&aside, PermissionsExt::from_mode(0o600)).unwrap();
        std::fs::rename(&aside, &path).unwrap();

        for node in [0, WITNESS] {
            let before = cluster.node(node).said().matches("configuration reloaded").count();
            cluster.node(node).signal(Signal::HUP);
            wait_until("the key is taken", || {
                cluster.node(node).said().matches("configuration reloaded").count() > before
            });
        }

        let status = cluster.status(0).unwrap();
        assert_eq!(status["groups"][0]["role"], "master", "{status}");
    }

    assert_eq!(thief.say(at, "/v1/vote", b"[]").unwrap().status, 403);
    let terms = [0, WITNESS].map(|node| cluster.group(node).unwrap()["term"].clone());
    assert_eq!(terms[0], terms[1]);

    // A replacement node joins with the new key.
    cluster.start_again(1);
    cluster.wait_leads(0);
}

/// The last recovery step after a node compromise, for a cluster whose terms have been exhausted.
#[test]
fn empty_state_directories_reset_the_terms() {
    let mut cluster = Cluster::settled();
    let all = |cluster: &mut Cluster, harm: &dyn Fn(std::path::PathBuf)| {
        for node in [1, WITNESS, 0] {
            cluster.kill(node);
        }
        for name in NAMES {
            harm(cluster.plan.path(name).join("state"));
        }
        for node in 0..3 {
            cluster.start_again(node);
        }
    };

    all(&mut cluster, &|state| {
        let path = state.join("state.json");
        let mut text: serde_json::Value =
            serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
        text["ceiling"] = ((1_u64 << 53) - 1).into();
        text["groups"]["web"]["elected"] = ((1_u64 << 53) - 1).into();
        std::fs::write(&path, text.to_string()).unwrap();
    });
    let told = cluster.wait_status(0, "says that no term is left", |status| {
        status["alarms"]
            .as_array()
            .is_some_and(|alarms| alarms.iter().any(|alarm| alarm["name"] == "implausible-node"))
    });
    assert!(told["alarms"].to_string().contains("maximum"), "{}", told["alarms"]);

    all(&mut cluster, &|state| {
        std::fs::rename(&state, state.with_extension("old")).unwrap();
        std::fs::create_dir(&state).unwrap();
    });
    cluster.wait_master();
}
