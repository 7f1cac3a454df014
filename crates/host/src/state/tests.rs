use std::os::unix::fs::symlink;

use vipward_core::{
    Admission, Digest, Membership, NodeId, Reference, ReferenceVersion, Term, Voters,
};
use vipward_test_support::compat_fixtures::{
    RELEASES, compat_entries, compat_json, first_incompatibility,
};

use super::*;

const TEST_TIMEOUT: Duration = Duration::from_secs(10);

fn settings(directory: &Path, groups: &[&str]) -> Settings {
    let groups = watch::channel(groups.iter().map(ToString::to_string).collect()).1;
    let nodes = watch::channel(["lb-a", "lb-b"].map(str::to_owned).to_vec()).1;
    Settings { directory: directory.to_owned(), owner: owner("web-prod", "lb-a"), groups, nodes }
}

fn owner(cluster: &str, node: &str) -> StateOwner {
    StateOwner { cluster: cluster.to_owned(), node: node.to_owned(), machine: machine("id", "1") }
}

fn machine(kind: &str, id: &str) -> Option<MachineId> {
    serde_json::from_value(serde_json::json!({"kind": kind, "id": id})).unwrap()
}

/// Opens the directory as that owner.
fn open_as(directory: &Path, owner: StateOwner) -> (StateStore, LoadedState) {
    open(Settings { owner, ..settings(directory, &["web"]) }).unwrap()
}

fn durable(ceiling: u64, elected: &[u64]) -> PersistentState {
    PersistentState {
        ceiling: Term(ceiling),
        elected: elected.iter().copied().map(Term).collect(),
        won: [].into(),
        longest_promise: Duration::from_millis(600),
        reference: None,
        master_contents: None,
        in_service: None,
        loads: vipward_core::Loads::default(),
        history: vipward_core::ChangeHistory::default(),
        admissions: Vec::new(),
        maintenance: false,
        membership: None,
        elsewhere: Voters::default(),
        addresses: None,
        never_served: Vec::new(),
        additions: Vec::new(),
        arbiter: vipward_core::ArbiterBinding::Unknown,
        order: 0,
    }
}

/// Writes one state through `store`, and returns the inputs sent to the core.
async fn write(store: StateStore, order: PersistentState) -> Vec<Input> {
    let (orders, newest) = watch::channel(Some(order));
    let (inputs, mut told) = mpsc::channel(8);
    drop(orders);
    let run = store.run(newest, inputs, CancellationToken::new());
    tokio::time::timeout(TEST_TIMEOUT, run).await.unwrap();
    let mut all = Vec::new();
    while let Some(input) = told.recv().await {
        all.push(input);
    }
    all
}

#[tokio::test]
async fn terms_are_stored_by_group_name() {
    let dir = tempfile::tempdir().unwrap();
    let (store, loaded) = open(settings(dir.path(), &["web", "mail"])).unwrap();
    assert_eq!(loaded, LoadedState::default());
    let order = durable(100, &[42, 7]);
    assert_eq!(write(store, order.clone()).await, [Input::Persisted(Box::new(order))]);

    // The order of groups changes, and one is new.
    let (store, loaded) = open(settings(dir.path(), &["new", "mail"])).unwrap();
    assert_eq!(loaded.durable, Some(durable(100, &[0, 7])));
    let _ = write(store, durable(200, &[1, 8])).await;

    // The group that was temporarily removed still has its term.
    let (_, loaded) = open(settings(dir.path(), &["web", "mail", "new"])).unwrap();
    assert_eq!(loaded.durable, Some(durable(200, &[42, 8, 1])));
}

#[tokio::test]
async fn the_reference_and_admissions_are_stored_by_node_name() {
    // Given a reference, an admission of each node, and maintenance,
    let version = |count| ReferenceVersion { term: Term(7), count };
    let admission = |node, count| Admission {
        version: version(count),
        node: NodeId(node),
        digest: Digest([2; 32]),
        over: Digest([1; 32]),
    };
    let order = PersistentState {
        reference: Some(Reference { version: version(1), digest: Digest([1; 32]) }),
        admissions: vec![admission(0, 2), admission(1, 3)],
        maintenance: true,
        membership: Some(Membership {
            voters: [("lb-a".to_owned(), "10.0.0.1:7400".to_owned())].into_iter().collect(),
            former: vec![Voters::default()],
        }),
        ..durable(100, &[42])
    };

    let dir = tempfile::tempdir().unwrap();
    let (store, _) = open(settings(dir.path(), &["web"])).unwrap();
    let _ = write(store, order.clone()).await;

    // when it is read again, it is the same;
    let (_, loaded) = open(settings(dir.path(), &["web"])).unwrap();
    assert_eq!(loaded.durable, Some(order.clone()));

    // and after the first node's removal, only the second node's admission remains, under its new ID.
    let nodes = watch::channel(vec!["lb-b".to_owned()]).1;
    let settings = Settings { nodes, ..settings(dir.path(), &["web"]) };
    let (_, loaded) = open(settings).unwrap();
    assert_eq!(
        loaded.durable,
        Some(PersistentState { admissions: vec![admission(0, 3)], ..order })
    );
}

/// A state with a reference, an admission, maintenance mode and a membership change.
fn whole() -> PersistentState {
    let version = ReferenceVersion { term: Term(7), count: 1 };
    let (digest, over) = (Digest([2; 32]), Digest([1; 32]));
    let list = |at: &str| -> Voters { [("lb-a".to_owned(), at.to_owned())].into_iter().collect() };
    PersistentState {
        reference: Some(Reference { version, digest }),
        admissions: vec![Admission { version, node: NodeId(1), digest, over }],
        maintenance: true,
        membership: Some(Membership {
            voters: list("10.0.0.1:7400"),
            former: vec![list("10.0.0.2:7400"), list("10.0.0.3:7400")],
        }),
        elsewhere: list("10.0.0.4:7400"),
        ..durable(100, &[42])
    }
}

#[tokio::test]
async fn the_state_of_a_different_cluster_is_set_aside_and_does_not_count_as_lost() {
    // Given the state of a different cluster, from an image or an old directory,
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = open_as(dir.path(), owner("web-test", "lb-a"));
    let _ = write(store, whole()).await;
    let before = std::fs::read(dir.path().join("state.json")).unwrap();

    // when the daemon starts,
    let (store, loaded) = open_as(dir.path(), owner("web-prod", "lb-a"));

    // then the state is ignored with a message, and the file is kept.
    assert_eq!((loaded.durable, loaded.lost), (None, None));
    let told = loaded.foreign.unwrap();
    for part in ["\"web-test\"", "\"web-prod\"", "moved to", "state.json.other"] {
        assert!(told.contains(part), "{part}: {told}");
    }
    let _ = write(store, durable(1, &[0])).await;
    assert_eq!(std::fs::read(dir.path().join("state.json.other")).unwrap(), before);

    // The next start reads this cluster's own state.
    let (_, loaded) = open_as(dir.path(), owner("web-prod", "lb-a"));
    assert_eq!((loaded.durable, loaded.foreign), (Some(durable(1, &[0])), None));
}

#[tokio::test]
async fn a_copy_of_another_node_or_machine_joins_as_a_new_node() {
    let elsewhere = StateOwner { machine: machine("id", "2"), ..owner("web-prod", "lb-a") };
    for (other, who) in [(elsewhere, "machine (id 1"), (owner("web-prod", "lb-b"), "\"lb-a\"")] {
        // Given the state of one node,
        let dir = tempfile::tempdir().unwrap();
        let (store, _) = open_as(dir.path(), owner("web-prod", "lb-a"));
        let _ = write(store, whole()).await;

        // when a different node or machine starts with it,
        let (store, loaded) = open_as(dir.path(), other.clone());

        // then the cluster's state is kept, and the first node's own state is discarded.
        let elsewhere = Voters::default();
        let kept = PersistentState { maintenance: false, membership: None, elsewhere, ..whole() };
        assert_eq!((loaded.durable.as_ref(), loaded.lost), (Some(&kept), None));
        let told = loaded.foreign.unwrap();
        assert!(told.contains(who) && told.contains("joins as a new node"), "{told}");

        // After its first write, the file belongs to the new node.
        let _ = write(store, whole()).await;
        let (_, loaded) = open_as(dir.path(), other);
        assert_eq!((loaded.durable, loaded.foreign), (Some(whole()), None));
    }
}

#[tokio::test]
async fn machines_without_comparable_ids_are_not_compared() {
    for (before, now) in [
        (None, machine("id", "1")),
        (machine("id", "1"), None),
        (machine("dmi", "1"), machine("id", "2")),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let of = |machine| StateOwner { machine, ..owner("web-prod", "lb-a") };
        let (store, _) = open_as(dir.path(), of(before));
        let _ = write(store, whole()).await;
        let (_, loaded) = open_as(dir.path(), of(now));
        assert_eq!((loaded.durable, loaded.foreign), (Some(whole()), None));
    }
}

#[test]
fn a_file_that_names_no_owner_is_this_nodes() {
    // As vipward 0.1.0 wrote it.
    let content = r#"{"version": 1, "ceiling": 100, "longest_promise_ns": 600000000,
        "groups": {"web": {"elected": 42}}, "maintenance": true,
        "voters": {"lb-a": "10.0.0.1:7400"}}"#;
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("state.json"), content).unwrap();
    let (_, loaded) = open_as(dir.path(), owner("web-prod", "lb-a"));
    let voters = [("lb-a".to_owned(), "10.0.0.1:7400".to_owned())].into_iter().collect();
    let membership = Some(Membership { voters, former: Vec::new() });
    let expected = PersistentState { maintenance: true, membership, ..durable(100, &[42]) };
    assert_eq!((loaded.durable, loaded.foreign), (Some(expected), None));
}

#[test]
fn a_corrupt_file_is_set_aside_and_counts_as_lost() {
    for content in ["", "{\"version\":1,\"ceil", "[]", "{\"version\":0}"] {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("state.json"), content).unwrap();
        let (_, loaded) = open(settings(dir.path(), &["web"])).unwrap();
        assert_eq!(loaded.durable, None);
        let lost = loaded.lost.unwrap();
        assert!(lost.contains("state.json.corrupt"), "{lost}");
        let kept = std::fs::read_to_string(dir.path().join("state.json.corrupt")).unwrap();
        assert_eq!(kept, content);
    }
}

#[test]
fn only_one_daemon_can_use_a_directory() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = open(settings(dir.path(), &["web"])).unwrap();
    let other = dir.path().with_extension("link");
    symlink(dir.path(), &other).unwrap();
    let refused = open(settings(&other, &["web"])).unwrap_err();
    std::fs::remove_file(&other).unwrap();
    assert!(matches!(refused, StateError::InUse(_)), "{refused}");
    drop(store);
    assert!(open(settings(dir.path(), &["web"])).is_ok());
}

#[test]
fn a_missing_directory_is_named_with_the_remedy() {
    let dir = tempfile::tempdir().unwrap();
    let refused = open(settings(&dir.path().join("gone"), &[])).unwrap_err().to_string();
    assert!(refused.contains("gone does not exist") && refused.contains("[state]"), "{refused}");
}

#[tokio::test]
async fn a_disk_that_fails_is_reported_and_tried_again() {
    let dir = tempfile::tempdir().unwrap();
    let state = dir.path().join("state");
    std::fs::create_dir(&state).unwrap();
    let (store, _) = open(settings(&state, &["web"])).unwrap();
    let away = dir.path().join("away");
    std::fs::rename(&state, &away).unwrap();

    let (orders, newest) = watch::channel(Some(durable(100, &[1])));
    let (inputs, mut told) = mpsc::channel(8);
    let stop = CancellationToken::new();
    let running = tokio::spawn(store.run(newest, inputs, stop.clone()));
    let first = tokio::time::timeout(TEST_TIMEOUT, told.recv()).await.unwrap();
    assert_eq!(first, Some(Input::PersistFailed));

    // Only the newest is written once the disk is back.
    orders.send_replace(Some(durable(200, &[2])));
    std::fs::rename(&away, &state).unwrap();
    let second = tokio::time::timeout(TEST_TIMEOUT, told.recv()).await.unwrap();
    assert_eq!(second, Some(Input::Persisted(Box::new(durable(200, &[2])))));
    stop.cancel();
    tokio::time::timeout(TEST_TIMEOUT, running).await.unwrap().unwrap();
}

#[test]
fn maintenance_mode_survives_an_unusable_file() {
    for (text, newer, maintenance) in [
        (r#"{"version": 2, "maintenance": true, "groups": []}"#, true, true),
        (r#"{"version": 2, "groups": []}"#, true, false),
        (r#"{"version": 1, "maintenance" : true, "ceili"#, false, true),
        (r#"{"version": 1, "maintenance": false, "ceili"#, false, false),
        ("", false, false),
    ] {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(file::NAME), text).unwrap();
        let (_, loaded) = open(settings(dir.path(), &["web"])).unwrap();
        assert_eq!((loaded.durable, loaded.maintenance), (None, maintenance), "{text}");

        // A later version's file does not indicate a disk fault, and is kept for that version.
        let lost = loaded.lost.unwrap();
        assert_eq!(lost.contains("check the disk"), !newer, "{lost}");
        assert_eq!(dir.path().join("state.json.newer").exists(), newer, "{text}");
    }
}

#[tokio::test]
async fn fields_of_a_different_version_are_preserved() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join(file::NAME);
    let text = r#"{"version": 1, "ceiling": 7, "longest_promise_ns": 0, "later": {"a": [1]},
        "groups": {"web": {"elected": 3, "since": "x"}, "old": {"elected": 2, "since": "y"}}}"#;
    std::fs::write(&path, text).unwrap();

    let (store, loaded) = open(settings(dir.path(), &["web"])).unwrap();
    write(
        store,
        PersistentState { ceiling: Term(9), elected: vec![Term(5)], ..loaded.durable.unwrap() },
    )
    .await;

    let written: serde_json::Value =
        serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    assert_eq!(written["later"], serde_json::json!({"a": [1]}));
    assert_eq!(written["groups"]["web"], serde_json::json!({"elected": 5, "since": "x"}));
    assert_eq!(written["groups"]["old"], serde_json::json!({"elected": 2, "since": "y"}));
}

#[test]
#[ignore = "tests/fuzz runs it"]
fn fuzz_states() {
    let samples = ["lb-a", "lb-b", "witness"].map(|node| {
        vipward_test_support::compat_fixtures::read_compat_fixture(&format!(
            "state/{node}/state.json"
        ))
    });
    let (groups, nodes) = (["web".to_owned()], ["lb-a", "lb-b", "witness"].map(str::to_owned));
    vipward_test_support::fuzz::fuzz_parser(&samples, |bytes| {
        let _ = StateFile::shows_maintenance(bytes);
        if let Ok(file) = StateFile::parse(bytes) {
            let durable = file.durable(&groups, &nodes);
            assert!(durable.ceiling < Term::END, "{durable:?}");
        }
    });
}

/// An out-of-range term would prevent all elections if every start loaded it again.
#[test]
fn a_file_with_out_of_range_numbers_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let text = vipward_test_support::compat_fixtures::read_compat_fixture("state/lb-a/state.json");
    let mut file: serde_json::Value = serde_json::from_str(&text).unwrap();
    for path in ["/ceiling", "/groups/web/elected", "/reference/term", "/reference/count"] {
        let before = std::mem::replace(file.pointer_mut(path).unwrap(), Term::END.0.into());
        std::fs::write(dir.path().join("state.json"), file.to_string()).unwrap();
        let (_, loaded) = open_as(dir.path(), owner("web-prod", "lb-a"));
        assert_eq!(loaded.durable, None, "{path}");
        let lost = loaded.lost.unwrap();
        assert!(lost.contains("9007199254740992"), "{lost}");
        *file.pointer_mut(path).unwrap() = before;
    }
}

#[tokio::test]
async fn being_in_service_survives_a_restart_but_not_a_reboot_or_an_earlier_release() {
    let dir = tempfile::tempdir().unwrap();
    let reopen = || open_as(dir.path(), owner("web-test", "lb-a"));
    let master_contents = whole().reference.map(|it| Reference { digest: Digest([3; 32]), ..it });
    let in_service =
        Some(vipward_core::InService { digest: Digest([4; 32]), reference: Digest([5; 32]) });
    let loads = vipward_core::Loads {
        own: Some(Digest([6; 32])),
        reload_id: Some(Digest([8; 32])),
        master: Some(Digest([7; 32])),
        master_loadable: Some(Digest([9; 32])),
        is_ahead: true,
        running: Some(vipward_core::RunningConfig {
            digest: Digest([10; 32]),
            shared: Digest([11; 32]),
        }),
    };
    let _ =
        write(reopen().0, PersistentState { master_contents, in_service, loads, ..whole() }).await;
    assert_eq!(reopen().1.durable.unwrap().loads, loads);

    let evidence = || {
        let state = reopen().1.durable.unwrap();
        (state.master_contents, state.in_service)
    };
    let edit = |pointer: &str, value: serde_json::Value| {
        let path = dir.path().join("state.json");
        let mut file: serde_json::Value =
            serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
        *file.pointer_mut(pointer).unwrap() = value;
        std::fs::write(&path, file.to_string()).unwrap();
    };

    assert_eq!(evidence(), (master_contents, in_service));
    edit("/rejoin/in_service/machine_boot", "an earlier boot".into());
    assert_eq!(evidence(), (master_contents, None));
    edit("/ceiling", 1_100.into());
    assert_eq!(evidence(), (None, None));
}

#[tokio::test]
async fn change_history_survives_a_restart_but_not_a_copy_to_a_different_node() {
    use vipward_core::{
        Base, ChangeHistory, EqualInput, NodeId, OwnRevision, PlannedAbsence, Revision,
    };

    let [digest, contents] = [Digest([1; 32]), Digest([2; 32])];
    for absence in
        [None, Some(PlannedAbsence::Maintenance), Some(PlannedAbsence::Stop { contents })]
    {
        let directory = tempfile::tempdir().unwrap();
        let reopen = |node| open_as(directory.path(), owner("web-test", node));
        let history = ChangeHistory {
            own: Some(OwnRevision { revision: Revision(u64::MAX), digest, contents }),
            bases: vec![Base { peer: NodeId(1), revision: Revision(7), contents }],
            current_under: whole().reference,
            absence,
            successors: vec![(NodeId(1), Revision(8))],
            has_protected_change: true,
            equal_inputs: [EqualInput::new(NodeId(1), NodeId(0), "/srv/users".into())].into(),
        };

        let _ =
            write(reopen("lb-a").0, PersistentState { history: history.clone(), ..whole() }).await;
        assert_eq!(reopen("lb-a").1.durable.unwrap().history, history);
        assert_eq!(reopen("lb-b").1.durable.unwrap().history, ChangeHistory::default());
    }
}

#[tokio::test]
async fn active_addresses_are_kept_unless_an_earlier_version_has_run_since() {
    let dir = tempfile::tempdir().unwrap();
    let reopen = || open_as(dir.path(), owner("web-test", "lb-a"));
    let active = vipward_core::Assignment { address: "10.0.0.60".into(), group: "web".into() };
    let state = PersistentState {
        addresses: Some(vec![active].into()),
        never_served: vec!["eipalloc-0abc".into()],
        additions: vec!["10.0.0.60".into()],
        ..whole()
    };
    let _ = write(reopen().0, state.clone()).await;
    assert_eq!(reopen().1.durable.unwrap().addresses, state.addresses);
    assert_eq!(reopen().1.durable.unwrap().additions, state.additions);

    // An earlier version reserves more terms, and copies the entry that it does not know.
    let path = dir.path().join("state.json");
    let mut file: serde_json::Value =
        serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    file["ceiling"] = 1_100.into();
    std::fs::write(&path, file.to_string()).unwrap();
    assert_eq!(reopen().1.durable.unwrap().addresses, None);
}

#[tokio::test]
async fn term_that_this_node_won_is_stored_under_the_name_of_its_group() {
    let dir = tempfile::tempdir().unwrap();
    let won_in = |group| [(vipward_core::GroupId(group), Term(5))].into();
    let (store, _) = open(settings(dir.path(), &["web", "api"])).unwrap();
    write(store, PersistentState { won: won_in(1), ..durable(9, &[3, 5]) }).await;

    let (_, loaded) = open(settings(dir.path(), &["api", "web"])).unwrap();
    assert_eq!(loaded.durable.unwrap().won, won_in(0));
}

#[tokio::test]
async fn the_arbiter_binding_survives_a_restart() {
    use vipward_core::ArbiterBinding::{Bound, Released, Unknown};

    for arbiter in [Bound(vipward_core::Digest([7; 32])), Released, Unknown] {
        let dir = tempfile::tempdir().unwrap();
        let reopen = || open_as(dir.path(), owner("web-test", "lb-a"));

        let _ = write(reopen().0, PersistentState { arbiter, ..whole() }).await;
        assert_eq!(reopen().1.durable.unwrap().arbiter, arbiter);
    }
}

#[test]
fn state_files_of_every_release_reach_the_core_completely() {
    let nodes = ["lb-a", "lb-b", "witness", "pair-a", "pair-b"].map(str::to_owned);
    let directories =
        RELEASES.iter().flat_map(|release| compat_entries(&format!("{release}/state")));
    let paths: Vec<_> =
        directories.map(|it| it.join(file::NAME)).filter(|it| it.exists()).collect();
    assert!(paths.len() >= RELEASES.len(), "{paths:?}");

    for path in paths {
        // As in an upgrade, the machine has not rebooted since the file was written.
        let mut stored = compat_json(&path);
        if let Some(boot) = stored.pointer_mut("/rejoin/in_service/machine_boot") {
            *boot = vipward_sys::machine_boot::id().unwrap().into();
        }

        let groups: Vec<String> = stored["groups"].as_object().unwrap().keys().cloned().collect();
        let parsed = StateFile::parse(stored.to_string().as_bytes()).unwrap();
        let state = parsed.durable(&groups, &nodes);

        // Starting from an empty file ensures that no field is merely copied as an unknown key.
        let writer = StateOwner {
            cluster: stored["cluster"].as_str().unwrap_or_default().to_owned(),
            node: stored["node"].as_str().unwrap_or_default().to_owned(),
            machine: serde_json::from_value(stored["machine"].clone()).unwrap(),
        };
        let rewritten = StateFile::default().with(&state, &writer, &groups, &nodes);
        let rewritten = serde_json::to_value(rewritten).unwrap();
        assert_eq!(first_incompatibility(&stored, &rewritten), None, "{}", path.display());
    }
}
