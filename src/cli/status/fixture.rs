//! Builds status documents for tests from JSON that has only the keys that a test is about.

use serde_json::{Value, json};
use vipward_admin::api::StatusDocument;

/// Adds the required keys that `partial` lacks, and parses the result.
pub(in crate::cli) fn document(partial: &Value) -> StatusDocument {
    let mut status = partial.clone();
    fill(
        &mut status,
        json!({"cluster": "-", "node": "-", "links": [], "version": "-", "boot": "", "standing": "-", "muted_ms": 0,
        "digest": "-", "reboot_warnings": [], "groups": [], "pending": [], "peers": [], "checks": [], "preflight": {},
        "alarms": [], "cloud": "", "remarks": [], "site_warnings": [], "ignored_facts": [], "bridges": [], "drains": []}),
    );
    fill(
        &mut status["preflight"],
        json!({"ok": true, "problems": [], "unproven": [], "warnings": []}),
    );
    fill(&mut status["reference"], json!({"digest": "-", "version": "-"}));
    fill(&mut status["last_failover"], json!({"group": "-", "term": 0}));

    let verdict = || json!({"clearance": "granted", "commands": [], "able": []});
    fill(&mut status["verdict"], verdict());
    for group in items(&mut status["groups"]) {
        fill(
            group,
            json!({"role": "-", "term": 0, "lease_left_ms": 0, "quorum": false, "on_isolation": "", "addresses": []}),
        );
        fill(&mut group["verdict"], verdict());
    }

    for peer in items(&mut status["peers"]) {
        fill(peer, json!({"weakened": false, "alarms": []}));
        items(&mut peer["links"]).for_each(|link| fill(link, json!({"address": "-"})));
    }
    for check in items(&mut status["checks"]) {
        fill(
            check,
            json!({"name": "-", "target": "", "since": "-", "fatal": false, "comparative": false, "runs": true}),
        );
    }
    for alarm in items(&mut status["alarms"]) {
        fill(alarm, json!({"since": "-", "severity": "", "explained": false}));
    }
    fill_lvs(&mut status["lvs"]);

    serde_json::from_value(status).unwrap()
}

fn fill_lvs(lvs: &mut Value) {
    if lvs.is_null() {
        return;
    }

    for side in ["followed", "delivered"] {
        fill(&mut lvs[side], json!({"standby": "", "standby_uptime_ms": 0, "lags": false}));
    }
    for service in items(&mut lvs["services"]) {
        fill(service, json!({"managed": false, "too_few": false}));
        for server in items(&mut service["servers"]) {
            fill(server, json!({"drained": false, "checked": false}));
        }
    }
}

/// Copies the missing keys into `value` if it is an object. Null stays null.
fn fill(value: &mut Value, defaults: Value) {
    if let (Value::Object(object), Value::Object(defaults)) = (value, defaults) {
        for (key, default) in defaults {
            object.entry(key).or_insert(default);
        }
    }
}

fn items(array: &mut Value) -> impl Iterator<Item = &mut Value> {
    array.as_array_mut().into_iter().flatten()
}
