//! A reload refuses every key that the schema marks as requiring a restart.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::fixture::{Cluster, Plan, WITNESS, vipward};

/// A key, a text in the file, and a replacement for that text that changes the key.
type Edit<'a> = (&'static str, &'a str, &'a str);

/// Collects the keys that require a restart. A key without `x-change` inherits the value of its table.
fn collect_marked(schema: &Value, path: &str, inherited: bool, keys: &mut BTreeSet<String>) {
    let is_marked = schema["x-change"].as_str().map_or(inherited, |it| it.contains("restart"));

    let variants = ["oneOf", "anyOf"].into_iter().filter_map(|it| schema[it].as_array()).flatten();
    let mut children: Vec<_> =
        variants.chain(schema.get("items")).map(|it| (path.to_owned(), it)).collect();
    for (name, child) in schema["properties"].as_object().into_iter().flatten() {
        children.push((format!("{path}.{name}"), child));
    }

    if is_marked && children.is_empty() {
        keys.insert(path.trim_start_matches('.').to_owned());
    }
    for (path, child) in children {
        collect_marked(child, &path, is_marked, keys);
    }
}

/// Starts `lb-a`, asserts that it refuses each edit for a `reason`, and returns the edited keys.
fn refused(plan: Plan, reason: impl Fn(&str) -> bool, edits: &[Edit<'_>]) -> Vec<&'static str> {
    let (cloud, running) = (plan.start_cloud(), plan.config.clone());
    let mut cluster = Cluster::new([Some(plan.start_node(0)), None, None], cloud, plan);
    cluster.wait_status(0, "is running", |_| true);
    cluster.ask(0, &["reload"]).exits(0);

    for (key, old, new) in edits {
        cluster.plan.config = running.replace(old, new);
        cluster.plan.file(0);
        let ran = cluster.ask(0, &["reload"]);
        assert!(ran.code == 1 && reason(&ran.stderr), "{key}: {ran:?}");
    }
    edits.iter().map(|(key, ..)| *key).collect()
}

fn refused_with_witness() -> Vec<&'static str> {
    let plan = Plan::new();
    let link = plan.link(0).to_string();
    let other = plan.network.at(50, 7000).to_string();
    let listen = format!("name = \"lb-a\"\nlisten = [\"{other}\"]");
    let collector = format!("[telemetry]\notlp_endpoint = \"http://{other}\"");
    let bound = "private_ip = { lb-a = \"10.0.1.20\", lb-b = \"10.0.1.21\" }, allocation_id";

    let edits = [
        ("cluster", "cluster = \"test\"", "cluster = \"other\""),
        ("node", "[timing]", "node = \"lb-a\"\n[timing]"),
        ("security.key_file", "cluster.key", "other.key"),
        ("nodes.name", "lb-a", "lb-c"),
        ("nodes.role", "role = \"witness\"", ""),
        ("nodes.links", &link, &other),
        ("nodes.listen", "name = \"lb-a\"", &listen),
        ("nodes.network_interface_id", "eni-0aaa", "eni-0aab"),
        ("groups.name", "\"web\"", "\"mail\""),
        ("groups.addresses.private_ip", "allocation_id", bound),
        ("cloud.provider", "\"aws\"", "\"simulated\""),
        ("cloud.region", "eu-west-1", "eu-west-2"),
        ("cloud.endpoint_url", ":4566", ":4567"),
        ("admin.hosts", "[admin]", "[admin]\nhosts = [\"lb.test\"]"),
        ("admin.listen", "ADMIN", &other),
        ("admin.socket", "admin.sock", "other.sock"),
        ("state.directory", "NODE/state", "NODE/other"),
        ("state.journal_size", "[state]", "[state]\njournal_size = \"2MiB\""),
        ("telemetry.level", "[telemetry]", "[telemetry]\nlevel = \"warn\""),
        ("telemetry.log", "\"text\"", "\"json\""),
        ("telemetry.otlp_endpoint", "[telemetry]", &collector),
    ];
    let reason = |it: &str| it.contains("restart the daemon") || it.contains("stop this daemon");
    refused(plan, reason, &edits)
}

/// Like [`refused`], with an arbiter in `store` instead of the witness. Also tries to restore the witness.
fn refused_with_arbiter(store: &str, edits: &[Edit<'_>]) -> Vec<&'static str> {
    let plan = Plan::new();
    let (link, endpoint) = (plan.link(WITNESS), plan.network.at(101, 9000));
    let witness =
        format!("[[nodes]]\nname = \"witness\"\nrole = \"witness\"\nlinks = [\"{link}\"]");
    let arbiter = format!("[arbiter]\n{store}\nendpoint_url = \"http://{endpoint}\"");

    let edits = [edits, &[("arbiter.kind", &arbiter, &witness)]].concat();
    let reason = |it: &str| it.matches("docs/arbiter.md").count() == 1 && !it.contains("restart");
    refused(plan.with(&witness, &arbiter), reason, &edits)
}

#[test]
fn a_reload_refuses_every_key_that_requires_a_restart() {
    let s3 = "kind = \"s3\"\nbucket = \"votes\"";
    let dynamodb = "kind = \"dynamodb\"\ntable = \"votes\"";
    let s3_edits = [
        ("arbiter.kind", s3, dynamodb),
        ("arbiter.bucket", "votes", "other"),
        ("arbiter.endpoint_url", ":9000", ":9001"),
        ("arbiter.lease", "[arbiter]", "[arbiter]\nlease = \"9s\""),
        ("arbiter.prefix", "[arbiter]", "[arbiter]\nprefix = \"other/\""),
    ];
    let tested = [
        refused_with_witness(),
        refused_with_arbiter(s3, &s3_edits),
        refused_with_arbiter(dynamodb, &[("arbiter.table", "votes", "other")]),
    ];

    let mut marked = BTreeSet::new();
    collect_marked(&vipward(["schema"]).exits(0).json(), "", false, &mut marked);
    assert_eq!(marked, tested.concat().into_iter().map(str::to_owned).collect());
}
