//! Changing the voters of a running cluster (rule: joint quorum).

use rustix::process::Signal;
use serde_json::Value;

use crate::fixture::{Cluster, Process};

/// The nodes of a voters-changed line, without their links.
fn names(list: &Value) -> Vec<&str> {
    let voters = list.as_array().into_iter().flatten().filter_map(Value::as_str);
    voters.filter_map(|voter| voter.split(' ').next()).collect()
}

/// Reloads the new file on every node except those in `without`, one at a time.
fn reload_all(cluster: &mut Cluster, without: &[usize]) {
    for node in (0..3).filter(|node| !without.contains(node)) {
        cluster.plan.file(node);
        cluster.node(node).signal(Signal::HUP);
    }
}

/// Waits until `node` has completed a membership change to `count` voters.
fn wait_voters(cluster: &Cluster, node: usize, count: usize) {
    cluster.wait_journal(node, "the end of the change", |entry| {
        entry["event"] == "voters-changed"
            && entry["former"].is_null()
            && names(&entry["voters"]).len() == count
    });
}

/// Starts a node that the fixture does not manage, with the cluster's current configuration.
fn start_new(cluster: &Cluster, name: &str, place: &str, host: u8) -> Process {
    let plan = &cluster.plan;
    let directory = plan.path(place);
    std::fs::create_dir_all(directory.join("state")).unwrap();
    let file = plan.path(&format!("{place}.toml"));
    let text = plan.config.replace("/NODE", &format!("/{place}"));
    let admin = plan.network.at(host, 7401).to_string();
    std::fs::write(&file, text.replace("ADMIN", &admin)).unwrap();

    let args = ["run", "--config", file.to_str().unwrap(), "--node", name];
    let environment = crate::fixture::Plan::environment(2);
    Process::start_in(&directory, args, &environment, &plan.path(&format!("{place}.log")))
}

#[test]
fn a_witness_is_replaced_by_one_at_another_address_and_nothing_moves() {
    let mut cluster = Cluster::settled();

    // Given a replacement with the same name, which starts first and reports what it is waiting for,
    let (old, new) = (cluster.plan.link(2).to_string(), cluster.plan.network.at(14, 7400));
    cluster.plan.config = cluster.plan.config.replace(&old, &new.to_string());
    let _witness = start_new(&cluster, "witness", "witness-2", 14);
    let status = |host| {
        let reply = crate::fixture::get(cluster.plan.network.at(host, 7401), "/v1/status")?;
        (reply.status == 200).then(|| reply.json())
    };
    crate::fixture::wait_until("it says why it waits", || {
        let reason = status(14).map(|status| status["standing_reason"].clone());
        let reason = reason.as_ref().and_then(Value::as_str).unwrap_or_default();
        reason.contains("does not list this node")
    });

    // when the other nodes reload, one at a time,
    reload_all(&mut cluster, &[2]);

    // then the membership change completes,
    for node in [0, 1] {
        wait_voters(&cluster, node, 3);
    }
    crate::fixture::wait_until("the new witness votes", || {
        let status = crate::fixture::get(cluster.plan.network.at(14, 7401), "/v1/status");
        status.is_some_and(|reply| reply.status == 200 && reply.json()["standing"] == "ready")
    });

    // the VIP has not moved, and the old witness reports that it was removed.
    cluster.assert_undisturbed();
    cluster.wait_status(2, "is told", |status| {
        let alarms = status["alarms"].as_array().into_iter().flatten();
        alarms.into_iter().any(|alarm| alarm["name"] == "unlisted")
    });

    // The new witness preserves the quorum without the old witness and the standby.
    cluster.kill(2);
    cluster.kill(1);
    std::thread::sleep(std::time::Duration::from_secs(2));
    let group = cluster.group(0).unwrap();
    assert_eq!(group["role"], "master", "{group}");
}

#[test]
fn a_balancer_is_added_and_removed_and_nothing_moves() {
    let mut cluster = Cluster::settled();
    let before = cluster.plan.config.clone();
    let link = cluster.plan.network.at(14, 7400);
    let node = format!("[[nodes]]\nname = \"lb-0\"\nlinks = [\"{link}\"]\n\n[[groups]]");
    let with =
        before.replacen("[[groups]]", &node, 1).replace("lb-b = 100", "lb-b = 100, lb-0 = 50");
    cluster.plan.config = with;

    let mut added = start_new(&cluster, "lb-0", "lb-0", 14);
    reload_all(&mut cluster, &[]);
    for node in 0..3 {
        wait_voters(&cluster, node, 4);
    }
    cluster.wait_status(0, "hears the new node, ready", |status| {
        let mut peers = status["peers"].as_array().into_iter().flatten();
        peers.any(|peer| peer["name"] == "lb-0" && peer["standing"] == "ready")
    });

    // Stop the new node, and remove it again.
    added.signal(Signal::TERM);
    added.wait_end();
    cluster.plan.config = before;
    reload_all(&mut cluster, &[]);
    for node in 0..3 {
        cluster.wait_status(node, "has three voters", |status| {
            status["peers"].as_array().is_some_and(|peers| peers.len() == 2)
        });
        wait_voters(&cluster, node, 3);
    }

    cluster.wait_leads(0);
    cluster.assert_undisturbed();
}

#[test]
fn two_membership_changes_in_one_reload_are_refused() {
    let mut cluster = Cluster::settled();
    let text = cluster.plan.config.clone();
    let other = |node, host| {
        let new = cluster.plan.network.at(host, 7400).to_string();
        (cluster.plan.link(node).to_string(), new)
    };
    let ((b, new_b), (witness, new_witness)) = (other(1, 15), other(2, 14));
    cluster.plan.config = text.replace(&b, &new_b).replace(&witness, &new_witness);

    cluster.plan.file(0);
    cluster.node(0).signal(Signal::HUP);
    let refused = cluster.wait_journal(0, "the refusal", |it| it["event"] == "reload-refused");
    let reason = refused["reason"].as_str().unwrap();
    assert!(reason.contains("lb-b has different links, witness has different links"), "{reason}");
    cluster.assert_undisturbed();
}

#[test]
fn bootstrap_requires_confirmation_while_a_master_is_reachable() {
    let mut cluster = Cluster::settled();
    for node in 0..3 {
        let refused = cluster.ask(node, &["bootstrap"]).exits(1);
        let sentence = refused.sentence();
        assert!(sentence.contains("lb-a is master") && sentence.contains("--yes"), "{sentence}");
        cluster.ask(node, &["bootstrap", "--yes"]).exits(0);
    }
    cluster.assert_undisturbed();
}
