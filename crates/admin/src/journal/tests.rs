use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use vipward_core::{
    AddressId, AlarmName, BootId, CallId, Cause, CheckId, CheckState, DenialReason, Event,
    EventKind, Failover, GroupId, Holder, LinkId, NodeId, OwnershipName, RoleName, Standing, Term,
    Timestamp,
};

use super::read::{CURRENT_FILE, PREVIOUS_FILE};
use super::*;
use crate::names::tests::names;

const TEST_TIMEOUT: Duration = Duration::from_secs(10);

fn open(directory: &Path, size: u64) -> Journal {
    let directory = directory.to_owned();
    Journal::open(JournalSettings { directory, size, node: "lb-a".to_owned(), boot: BootId(7) })
}

fn entries(directory: &Path) -> Vec<Entry> {
    read(directory, None).unwrap().collect()
}

fn all_kinds() -> Vec<EventKind> {
    let failover = Failover {
        group: GroupId(0),
        previous_term: Some(Term(41)),
        term: Term(42),
        from: Some(NodeId(1)),
        to: NodeId(0),
        cause: Some(Cause::MasterSilent),
        detect: Some(Duration::from_micros(640_200)),
        elect: Some(Duration::from_micros(1_400)),
        claim: Some(Duration::from_millis(212)),
        verify: None,
        at: Timestamp::from_millis(1),
    };
    let address = AddressId(0);
    let (peer, link) = (NodeId(1), LinkId(1));

    vec![
        EventKind::StandingChanged {
            from: Standing::Joining,
            to: Standing::Ready,
            reason: "the configuration equals the cluster's".into(),
        },
        EventKind::RoleChanged {
            from: RoleName::Backup,
            to: RoleName::Candidate,
            reason: "the master is silent",
        },
        EventKind::VoteGranted { candidate: peer, exception: None },
        EventKind::VoteDenied {
            candidate: peer,
            reason: DenialReason::PromisedToMaster(NodeId(0)),
        },
        EventKind::CallStarted {
            call: CallId(3),
            operation: "AssociateAddress",
            address: Some(address),
            reason: "takeover",
        },
        EventKind::CallFinished {
            call: CallId(3),
            operation: "AssociateAddress",
            address: Some(address),
            outcome: "ok",
            detail: None,
            request_id: Some("req-1".into()),
            took: Duration::from_micros(212_000),
        },
        EventKind::OwnershipChanged {
            address,
            ownership: OwnershipName::NotOwned,
            holder: Some(Holder::Outside("eni-9".into())),
            reason: "the cloud says so",
        },
        EventKind::PeerUp { peer, boot: BootId(9) },
        EventKind::PeerDown { peer, reason: "silent on every link" },
        EventKind::LinkUp { peer, link },
        EventKind::LinkDown { peer, link },
        EventKind::CheckChanged { check: CheckId(0), state: CheckState::Failing },
        EventKind::ConfigDrift { peer, equal: false },
        EventKind::HandoverRefused { reason: "lb-b is quarantined".into() },
        EventKind::AlarmRaised {
            name: AlarmName::AddressFight(GroupId(0), address),
            message: "something takes it away".into(),
        },
        EventKind::AlarmCleared { name: AlarmName::ConfigDrift(peer) },
        EventKind::FailoverFinished(failover),
        EventKind::MasterElected { from: None, to: peer },
    ]
}

#[test]
fn every_event_has_the_documented_name_and_fields() {
    let dir = tempfile::tempdir().unwrap();
    let journal = open(dir.path(), 1 << 20);
    for kind in all_kinds() {
        let event = Event { group: Some(GroupId(0)), term: Some(Term(42)), cause: None, kind };
        journal.write(Record::from_event(&event, &names()));
    }
    assert!(journal.flush(TEST_TIMEOUT));

    let lines: Vec<Value> = entries(dir.path())
        .iter()
        .map(|entry| serde_json::from_str(&entry.line).unwrap())
        .collect();
    let expected = [
        json!({"event":"standing-changed","from":"joining","to":"ready","reason":"the configuration equals the cluster's"}),
        json!({"event":"role-changed","from":"backup","to":"candidate","reason":"the master is silent"}),
        json!({"event":"vote-granted","candidate":"lb-b"}),
        json!({"event":"vote-denied","candidate":"lb-b","reason":"promised-to-master","promised_to":"lb-a"}),
        json!({"event":"call-started","call_id":3,"operation":"AssociateAddress","address":"eipalloc-0abc","reason":"takeover"}),
        json!({"event":"call-finished","call_id":3,"operation":"AssociateAddress","address":"eipalloc-0abc","outcome":"ok","request_id":"req-1","ms":212.0}),
        json!({"event":"ownership-changed","address":"eipalloc-0abc","ownership":"not-owned","holder":"eni-9","reason":"the cloud says so"}),
        json!({"event":"peer-up","peer":"lb-b","peer_boot":"00000000000000000000000000000009"}),
        json!({"event":"peer-down","peer":"lb-b","reason":"silent on every link"}),
        json!({"event":"link-up","peer":"lb-b","link":1,"link_address":"10.0.9.11:7400"}),
        json!({"event":"link-down","peer":"lb-b","link":1,"link_address":"10.0.9.11:7400"}),
        json!({"event":"check-changed","check":"nginx","state":"failing"}),
        json!({"event":"config-drift","peer":"lb-b","equal":false}),
        json!({"event":"handover-refused","reason":"lb-b is quarantined"}),
        json!({"event":"alarm-raised","name":"address-fight","address":"eipalloc-0abc","message":"something takes it away","severity":"page"}),
        json!({"event":"alarm-cleared","name":"config-drift","peer":"lb-b"}),
        json!({"event":"failover-finished","from":"lb-b","to":"lb-a","cause":"master-silent","detect_ms":640.2,"elect_ms":1.4,"claim_ms":212.0}),
        json!({"event":"master-elected","to":"lb-b"}),
    ];

    assert_eq!(lines.len(), expected.len());
    for (seq, (line, mut expected)) in (1..).zip(lines.into_iter().zip(expected)) {
        let at = line["at"].as_str().unwrap();
        assert!(at.ends_with('Z') && at.len() == "2026-01-01T00:00:00.000Z".len(), "{at}");
        expected["at"] = json!(at);
        expected["seq"] = json!(seq);
        expected["node"] = json!("lb-a");
        expected["boot"] = json!("00000000000000000000000000000007");
        expected["group"] = json!("web");
        expected["term"] = json!(42);
        assert_eq!(line, expected);
    }
}

#[test]
fn inapplicable_fields_are_omitted() {
    let dir = tempfile::tempdir().unwrap();
    let journal = open(dir.path(), 1 << 20);
    journal.write(Record::stopped("SIGTERM"));
    assert!(journal.flush(TEST_TIMEOUT));
    let fields = entries(dir.path())[0].fields();
    let keys: Vec<_> = fields.keys().map(String::as_str).collect();
    assert_eq!(keys, ["at", "boot", "event", "node", "reason", "seq"]);
}

#[test]
fn numbers_continue_over_restarts_and_torn_lines() {
    let dir = tempfile::tempdir().unwrap();
    let journal = open(dir.path(), 1 << 20);
    journal.write(Record::started("0.1.0"));
    journal.write(Record::stopped("SIGTERM"));
    assert!(journal.flush(TEST_TIMEOUT));
    let path = dir.path().join(CURRENT_FILE);
    let mut text = std::fs::read_to_string(&path).unwrap();
    text.push_str("{\"seq\":3,\"at\":\"20");
    std::fs::write(&path, text).unwrap();

    let journal = open(dir.path(), 1 << 20);
    journal.write(Record::started("0.1.0"));
    assert!(journal.flush(TEST_TIMEOUT));
    let seqs: Vec<_> = entries(dir.path()).iter().map(|entry| entry.seq).collect();
    assert_eq!(seqs, [1, 2, 3]);
}

#[test]
fn rotation_keeps_the_size_and_the_order() {
    let dir = tempfile::tempdir().unwrap();
    let journal = open(dir.path(), 4096);
    for _ in 0..100 {
        journal.write(Record::stopped("a reason of some length"));
        assert!(journal.flush(TEST_TIMEOUT));
    }
    let size = |name| std::fs::metadata(dir.path().join(name)).unwrap().len();
    assert!(size(CURRENT_FILE) <= 2048 && size(PREVIOUS_FILE) <= 2048);
    let seqs: Vec<_> = entries(dir.path()).iter().map(|entry| entry.seq).collect();
    assert_eq!(*seqs.last().unwrap(), 100);
    assert!(seqs.len() > 15 && seqs.windows(2).all(|pair| pair[1] == pair[0] + 1));
}

#[test]
fn writing_continues_in_the_current_file_after_external_rotation() {
    let rotations: [fn(&Path); 4] = [
        |path| std::fs::rename(path, path.with_extension("old")).unwrap(),
        |path| std::fs::remove_file(path).unwrap(),
        |path| {
            std::fs::rename(path, path.with_extension("old")).unwrap();
            std::fs::write(path, "").unwrap();
        },
        |path| std::fs::write(path, "").unwrap(),
    ];

    for rotate in rotations {
        let dir = tempfile::tempdir().unwrap();
        // One file has room for the records of one round, but not of all.
        let journal = open(dir.path(), 2048);
        for seq in 1..=20 {
            journal.write(Record::stopped("SIGTERM"));
            assert!(journal.flush(TEST_TIMEOUT));
            let seqs: Vec<_> = entries(dir.path()).iter().map(|entry| entry.seq).collect();
            assert_eq!(seqs, [seq]);
            assert!(!dir.path().join(PREVIOUS_FILE).exists());
            rotate(&dir.path().join(CURRENT_FILE));
        }
    }
}

#[test]
fn lines_lost_to_a_failing_disk_are_reported_later() {
    let dir = tempfile::tempdir().unwrap();
    let state = dir.path().join("state");
    let journal = open(&state, 1 << 20);
    for _ in 0..3 {
        journal.write(Record::started("0.1.0"));
    }
    assert!(journal.flush(TEST_TIMEOUT));
    std::fs::create_dir(&state).unwrap();
    journal.write(Record::stopped("SIGTERM"));
    assert!(journal.flush(TEST_TIMEOUT));
    let entries = entries(&state);
    let fields = entries[0].fields();
    assert_eq!((&fields["event"], &fields["lost"]), (&json!("journal-gap"), &json!(3)));
    assert_eq!(entries.iter().map(|entry| entry.seq).collect::<Vec<_>>(), [3, 4]);
}

#[test]
fn lines_lost_to_a_full_disk_are_reported_later() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join(CURRENT_FILE);
    std::os::unix::fs::symlink("/dev/full", &path).unwrap();
    let journal = open(dir.path(), 1 << 20);
    journal.write(Record::started("0.1.0"));
    journal.write(Record::stopped("SIGTERM"));
    assert!(journal.flush(TEST_TIMEOUT));
    std::fs::remove_file(&path).unwrap();
    journal.write(Record::started("0.1.0"));
    assert!(journal.flush(TEST_TIMEOUT));
    let events: Vec<_> =
        entries(dir.path()).iter().map(|entry| entry.fields()["event"].clone()).collect();
    assert_eq!(events, ["journal-gap", "started"]);
}

#[test]
fn a_queue_that_overflows_is_a_gap() {
    let dir = tempfile::tempdir().unwrap();
    // Given a queue that accepts no records,
    let journal = open(dir.path(), 1 << 20);
    let held = journal.inner.queue.lock().unwrap().sender.take();
    journal.write(Record::started("0.1.0"));
    journal.write(Record::started("0.1.0"));
    journal.inner.queue.lock().unwrap().sender = held;
    journal.write(Record::stopped("SIGTERM"));
    assert!(journal.flush(TEST_TIMEOUT));
    assert_eq!(journal.lost_records(), 2);
    let entries = entries(dir.path());
    assert_eq!(entries[0].fields()["lost"], json!(2));
    assert_eq!(entries.iter().map(|entry| entry.seq).collect::<Vec<_>>(), [2, 3]);
}

#[test]
fn since_is_a_time_or_a_duration() {
    let day: Since = "2026-01-01T00:00:00Z".parse().unwrap();
    assert_eq!(parse_since("2026-01-01T01:00:00+01:00").unwrap(), day);
    let ago = jiff::Timestamp::now().duration_since(parse_since("10m").unwrap());
    assert!((599..610).contains(&ago.as_secs()));
    assert!(parse_since("last week").unwrap_err().to_string().contains("last week"));
    assert!(parse_since("999999999999y").is_err());
}

#[test]
fn since_omits_earlier_records() {
    let dir = tempfile::tempdir().unwrap();
    let line = |seq, at| format!("{{\"seq\":{seq},\"at\":\"{at}\",\"event\":\"started\"}}\n");
    let text =
        line(1, "2026-01-01T00:00:00.000Z") + "nonsense\n" + &line(2, "2026-01-02T00:00:00.000Z");
    std::fs::write(dir.path().join(CURRENT_FILE), text).unwrap();
    let since = parse_since("2026-01-01T12:00:00Z").unwrap();
    let seqs: Vec<_> = read(dir.path(), Some(since)).unwrap().map(|entry| entry.seq).collect();
    assert_eq!(seqs, [2]);
}

#[test]
fn no_journal_is_an_error_with_its_path() {
    let dir = tempfile::tempdir().unwrap();
    let error = read(dir.path(), None).err().unwrap().to_string();
    assert!(error.contains("journal.jsonl") && error.contains("state.directory"), "{error}");
}

#[tokio::test]
async fn a_follower_gets_each_line_once() {
    let dir = tempfile::tempdir().unwrap();
    let journal = open(dir.path(), 1 << 20);
    for _ in 0..50 {
        journal.write(Record::started("0.1.0"));
    }

    let query =
        JournalQuery { since: Some("1h".to_owned()), follow: true, ..JournalQuery::default() };
    let mut lines = journal.stream(&query).unwrap();
    for _ in 0..50 {
        journal.write(Record::started("0.1.0"));
    }
    for seq in 1..=100 {
        let (cursor, line) =
            tokio::time::timeout(TEST_TIMEOUT, lines.recv()).await.unwrap().unwrap();
        assert_eq!(Entry::parse(&line).unwrap().cursor().to_string(), cursor);
        assert_eq!(cursor.parse::<JournalCursor>().unwrap().seq, seq);
    }

    // Without following, the stream ends.
    let mut lines = journal.stream(&JournalQuery::default()).unwrap();
    let mut count = 0;
    while tokio::time::timeout(TEST_TIMEOUT, lines.recv()).await.unwrap().is_some() {
        count += 1;
    }
    assert_eq!(count, 100);

    let wrong = JournalQuery { since: Some("x".to_owned()), ..JournalQuery::default() };
    assert!(journal.stream(&wrong).is_err());
}

#[test]
fn records_are_selected_by_time_even_if_the_clock_was_set_back() {
    let dir = tempfile::tempdir().unwrap();
    let line = |(seq, minute): (u64, u8)| {
        format!("{{\"seq\":{seq},\"at\":\"2026-12-18T21:{minute:02}:00.000Z\"}}\n")
    };
    for (name, records) in
        [(PREVIOUS_FILE, [(1, 10), (2, 40), (3, 5)]), (CURRENT_FILE, [(4, 30), (5, 29), (6, 31)])]
    {
        std::fs::write(dir.path().join(name), records.map(line).concat() + "{\"seq\":7,").unwrap();
    }

    let since = "2026-12-18T21:30:00Z".parse().ok();
    let numbers = |entries: Vec<Entry>| Vec::from_iter(entries.iter().map(|entry| entry.seq));
    assert_eq!(numbers(read(dir.path(), since).unwrap().collect()), [2, 4, 6]);
    assert_eq!(numbers(read_last(dir.path(), since, 9).unwrap()), [2, 4, 6]);
    assert_eq!(numbers(read_last(dir.path(), None, 4).unwrap()), [3, 4, 5, 6]);
}

#[tokio::test]
async fn a_follower_sees_no_gap_after_the_records_that_it_has_left_out() {
    let dir = tempfile::tempdir().unwrap();
    let journal = open(dir.path(), 1 << 20);
    (0..5).for_each(|_| journal.write(Record::started("0.1.0")));

    let last = JournalQuery { last: Some(2), ..JournalQuery::default() };
    assert_eq!(numbers(&journal, &last, 5).await, [4, 5]);

    let since = Some("2999-01-01".to_owned());
    let mut lines = journal.stream(&JournalQuery { since, follow: true, ..last }).unwrap();
    let first_line = async {
        loop {
            tokio::select! {
                line = lines.recv() => break line.unwrap().1,
                () = tokio::time::sleep(Duration::from_millis(200)) => journal.write(Record::started("0.1.0")),
            }
        }
    };
    let line = tokio::time::timeout(TEST_TIMEOUT, first_line).await.unwrap();
    assert!(line.contains("\"started\""), "{line}");
}

#[tokio::test]
async fn a_slow_follower_receives_a_gap_record() {
    let dir = tempfile::tempdir().unwrap();
    let journal = open(dir.path(), 1 << 20);
    let mut lines =
        journal.stream(&JournalQuery { follow: true, ..JournalQuery::default() }).unwrap();
    tokio::task::yield_now().await;

    let sent = (FOLLOWER_CAPACITY + AHEAD_AND_MORE) as u64;
    for _ in 0..sent {
        journal.write(Record::started("0.1.0"));
    }

    let (mut seen, mut lost) = (0, 0);
    while seen + lost < sent {
        let (_, line) = tokio::time::timeout(TEST_TIMEOUT, lines.recv()).await.unwrap().unwrap();
        match Entry::parse(&line).unwrap().fields().get("lost").and_then(Value::as_u64) {
            Some(missed) => lost += missed,
            None => seen += 1,
        }
    }
    assert!(lost > 0);
}

/// More than the capacity of a follower's own channel.
const AHEAD_AND_MORE: usize = 500;

/// Collects a stream's sequence numbers up to `until`.
async fn numbers(journal: &Journal, query: &JournalQuery, until: u64) -> Vec<u64> {
    let mut lines = journal.stream(query).unwrap();
    let mut numbers = Vec::new();
    while numbers.last().is_none_or(|last| *last < until) {
        let (cursor, line) =
            tokio::time::timeout(TEST_TIMEOUT, lines.recv()).await.unwrap().unwrap();
        assert_eq!(Entry::parse(&line).unwrap().cursor().to_string(), cursor);
        numbers.push(cursor.parse::<JournalCursor>().unwrap().seq);
    }
    numbers
}

#[tokio::test]
async fn a_disconnected_reader_resumes_at_its_cursor() {
    let dir = tempfile::tempdir().unwrap();
    let journal = open(dir.path(), 4096);
    for _ in 0..20 {
        journal.write(Record::stopped("a reason of some length"));
        assert!(journal.flush(TEST_TIMEOUT)); // So that some records are in the rotated file.
    }
    assert!(std::fs::metadata(dir.path().join(PREVIOUS_FILE)).is_ok());

    let query = |seq, boot: u128| {
        let cursor: JournalCursor = format!("{seq}-{}", BootId(boot)).parse().unwrap();
        JournalQuery { after: Some(cursor), follow: true, ..JournalQuery::default() }
    };
    assert_eq!(numbers(&journal, &query(17, 7), 20).await, [18, 19, 20]);

    // Resuming also works after a daemon restart, and new records follow.
    drop(journal);
    let next_life = |directory: &Path| {
        let (directory, node) = (directory.to_owned(), "lb-a".to_owned());
        Journal::open(JournalSettings { directory, size: 4096, node, boot: BootId(8) })
    };
    let journal = next_life(dir.path());
    let following = tokio::spawn({
        let (journal, query) = (journal.clone(), query(19, 7));
        async move { numbers(&journal, &query, 22).await }
    });
    journal.write(Record::started("0.1.0"));
    journal.write(Record::started("0.1.0"));
    assert_eq!(following.await.unwrap(), [20, 21, 22]);

    // A killed process may not have written its last lines, so their sequence numbers are reused.
    assert_eq!(numbers(&journal, &query(21, 7), 22).await, [21, 22]);
    assert_eq!(numbers(&journal, &query(21, 8), 22).await, [22]);

    // A boot ID without any records on disk is older than all records.
    let all: Vec<u64> = entries(dir.path()).iter().map(|entry| entry.seq).collect();
    assert_eq!(numbers(&journal, &query(999, 1), 22).await, all);
}

#[test]
fn a_cursor_is_a_sequence_number_and_a_boot_id() {
    let cursor = JournalCursor { seq: 7, boot: "ab".to_owned() };
    assert_eq!(cursor.to_string(), "7-ab");
    assert_eq!("7-ab".parse::<JournalCursor>().unwrap(), cursor);
    for wrong in ["", "7", "x-ab", "-ab"] {
        assert!(wrong.parse::<JournalCursor>().is_err(), "{wrong}");
    }
}

#[tokio::test]
async fn a_rotation_disturbs_neither_a_follower_nor_a_file_reader() {
    let dir = tempfile::tempdir().unwrap();
    let journal = open(dir.path(), 4096);
    let write = |count| {
        for _ in 0..count {
            journal.write(Record::stopped("a reason of some length"));
        }
        assert!(journal.flush(TEST_TIMEOUT));
    };
    write(10);

    // Given a reader that has started to read the files,
    let mut reading = read(dir.path(), None).unwrap();
    assert_eq!(reading.next().unwrap().seq, 1);
    // and a follower,
    let query =
        JournalQuery { since: Some("1h".to_owned()), follow: true, ..JournalQuery::default() };
    let following = tokio::spawn({
        let journal = journal.clone();
        async move { numbers(&journal, &query, 200).await }
    });

    // when the journal is rotated several times,
    for _ in 0..19 {
        write(10);
        tokio::time::sleep(Duration::from_millis(1)).await; // The follower has its turn.
    }

    // then the reader gets all records that existed when it started, the follower gets each line once,
    assert!(reading.map(|entry| entry.seq).take(9).eq(2..=10));
    let followed = following.await.unwrap();
    assert!(followed.windows(2).all(|pair| pair[1] == pair[0] + 1), "{followed:?}");

    // there are two files, and a query by time returns records from both.
    let names = std::fs::read_dir(dir.path()).unwrap().count();
    assert_eq!(names, 2);
    let all = entries(dir.path());
    let since: Vec<u64> =
        read(dir.path(), Some(all[3].at)).unwrap().map(|entry| entry.seq).collect();
    let wanted: Vec<u64> =
        all.iter().filter(|entry| entry.at >= all[3].at).map(|entry| entry.seq).collect();
    assert_eq!(since, wanted);
    let previous = std::fs::read_to_string(dir.path().join(PREVIOUS_FILE)).unwrap();
    let in_previous = previous.lines().filter_map(Entry::parse).any(|it| it.seq == since[0]);
    assert!(in_previous, "{} is in the file before", since[0]);
}

#[tokio::test]
async fn a_hung_disk_blocks_no_writer_and_lost_lines_are_counted_exactly() {
    let dir = tempfile::tempdir().unwrap();
    // Given a disk that hangs,
    let (release, hung) = mpsc::sync_channel::<()>(0);
    let journal = Journal::start(
        JournalSettings {
            directory: dir.path().to_owned(),
            size: 64 << 20,
            node: "lb-a".to_owned(),
            boot: BootId(7),
        },
        move |writer, items| {
            let _ = hung.recv();
            writer.run(items);
        },
    );

    // when far more is written than the queue can hold, while a follower is subscribed,
    let mut live =
        journal.stream(&JournalQuery { follow: true, ..JournalQuery::default() }).unwrap();
    let all = QUEUE_CAPACITY as u64 + 1_000;
    for _ in 0..all {
        journal.write(Record::started("0.1.0"));
    }
    assert!(!journal.flush(Duration::from_millis(20)));

    // then all writes have returned while the disk still hangs, and the follower has its first line,
    let first = tokio::time::timeout(TEST_TIMEOUT, live.recv()).await.unwrap().unwrap();
    assert!(first.0.ends_with(&BootId(7).to_string()), "{first:?}");
    assert_eq!(journal.lost_records(), 1_000);

    // and when the disk recovers, the journal reports how many lines it lost.
    drop(release);
    assert!(journal.flush(TEST_TIMEOUT));
    journal.write(Record::stopped("SIGTERM"));
    assert!(journal.flush(TEST_TIMEOUT));
    let entries = entries(dir.path());
    let lost: Vec<_> = entries.iter().filter_map(|it| it.fields().get("lost")?.as_u64()).collect();
    assert_eq!(lost, [1_000]);
    assert_eq!(entries.len(), QUEUE_CAPACITY + 2);
    let last_two: Vec<_> = entries.iter().rev().take(2).map(|entry| entry.seq).collect();
    assert_eq!(last_two, [all + 1, all]);
}

#[test]
fn a_failed_rotation_loses_lines_but_keeps_the_size_limit() {
    let dir = tempfile::tempdir().unwrap();
    // Given a directory in which the full file cannot be renamed,
    let obstacle = dir.path().join(PREVIOUS_FILE);
    std::fs::create_dir_all(obstacle.join("x")).unwrap();
    let journal = open(dir.path(), 4096);
    for _ in 0..100 {
        journal.write(Record::stopped("a reason of some length"));
    }
    assert!(journal.flush(TEST_TIMEOUT));
    let current = dir.path().join(CURRENT_FILE);
    assert!(std::fs::metadata(&current).unwrap().len() <= 2048);

    // when rotation works again, then the earlier records are intact, and the lost ones are counted.
    std::fs::remove_dir_all(obstacle).unwrap();
    journal.write(Record::stopped("SIGTERM"));
    assert!(journal.flush(TEST_TIMEOUT));

    let entries = entries(dir.path());
    let mut expected = 1;
    for entry in &entries {
        let lost = entry.fields().get("lost").and_then(Value::as_u64).unwrap_or(1);
        assert_eq!(entry.seq, expected + lost - 1);
        expected += lost;
    }
    assert_eq!(expected, 102);
    let gaps = entries.iter().filter(|entry| entry.fields()["event"] == "journal-gap");
    assert_eq!(gaps.count(), 1);
}

#[test]
fn the_journal_shows_whether_the_node_was_in_maintenance() {
    let line = |seq: u32, to: &str| {
        format!(
            "{{\"seq\":{seq},\"at\":\"2026-01-01T00:00:00Z\",\"node\":\"a\",\"boot\":\"1\",\
             \"event\":\"standing-changed\",\"from\":\"ready\",\"to\":\"{to}\"}}\n"
        )
    };

    for (lines, expected) in [
        (String::new(), false),
        (line(1, "ready"), false),
        (line(1, "ready") + &line(2, "maintenance"), true),
        (line(1, "maintenance") + "{\"torn", true),
        (line(1, "maintenance") + &line(2, "joining"), false),
    ] {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("journal.jsonl"), &lines).unwrap();
        assert_eq!(ends_in_maintenance(dir.path()), expected, "{lines}");
    }
    assert!(!ends_in_maintenance(Path::new("/nonexistent")));
}

#[test]
#[ignore = "tests/fuzz runs it"]
fn fuzz_journals() {
    let lines = ["lb-a", "lb-b", "witness"]
        .map(|node| {
            vipward_test_support::compat_fixtures::read_compat_fixture(&format!(
                "state/{node}/journal.jsonl"
            ))
        })
        .concat();
    let samples: Vec<&str> = lines.lines().collect();
    let known: Vec<Entry> = samples.iter().filter_map(|line| Entry::parse(line)).collect();
    vipward_test_support::fuzz::fuzz_parser(&samples, |line| {
        let line = String::from_utf8_lossy(line);
        let _ = parse_since(&line);
        if let Some(entry) = Entry::parse(&line) {
            let mut entries = known.clone();
            entries.push(entry);
            let _ = summarize_failovers(&entries);
        }
    });
}
