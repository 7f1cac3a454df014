//! Every message survives encoding and decoding, and unknown fields and groups are tolerated.

use proptest::prelude::*;
use serde_json::{Value, json};
use vipward_core::*;

use super::arbitrary::{answer, names, request, vote_request};
use super::*;

fn kind_of(answer: &Answer) -> RequestKind {
    match answer {
        Answer::Heartbeat(_) => RequestKind::Heartbeat,
        Answer::Vote(_) => RequestKind::Vote,
        Answer::WithdrawalAck { .. } => RequestKind::Resign,
        Answer::Operator(_) => RequestKind::Operator,
    }
}

proptest! {
    #[test]
    fn requests_round_trip(request in request()) {
        let body = encode_request(&request, &names()).unwrap();
        let read = decode_request(RequestKind::of(&request), names().me, &body, &names()).unwrap();
        prop_assert_eq!(read, request);
    }

    #[test]
    fn responses_round_trip(answer in answer()) {
        let body = encode_answer(&answer, &names()).unwrap();
        let (read, _) = decode_answer(kind_of(&answer), &body, &names()).unwrap();
        prop_assert_eq!(read, answer);
    }

    #[test]
    fn vote_batches_round_trip(asked in prop::collection::vec(vote_request(), 1..4)) {
        let written = asked.iter().map(|vote| {
            encode_request(&Request::Vote(vote.clone()), &names()).unwrap()
        });
        let list = join(&written.collect::<Vec<_>>());
        prop_assert!(is_batch(&list));
        prop_assert_eq!(decode_votes(names().me, &list, &names()).unwrap(), asked);
    }

    #[test]
    fn decoding_random_bytes_does_not_panic(body in prop::collection::vec(any::<u8>(), 0..200)) {
        for kind in RequestKind::ALL {
            let _ = decode_request(kind, names().me, &body, &names());
            let _ = decode_answer(kind, &body, &names());
        }
        let _ = decode_votes(names().me, &body, &names());
        let _ = decode_vote_answers(&body, &names());
    }

    #[test]
    fn decoding_corrupted_requests_does_not_panic(
        request in request(),
        at in any::<prop::sample::Index>(),
        byte in any::<u8>(),
    ) {
        let mut body = encode_request(&request, &names()).unwrap();
        let at = at.index(body.len());
        body[at] = byte;
        let _ = decode_request(RequestKind::of(&request), names().me, &body, &names());
    }
}

#[test]
fn heartbeat_decoding_skips_unknown_fields_nodes_and_groups() {
    let json = r#"{"send":7,"sent_at_ns":1,"standing":"ready","in_sync":true,"preflight_ok":true,
        "digest":"sha256:00000000000000000000000000000000000000000000000000000000000000ff",
        "hears":["lb-b","newcomer"],"ceiling":9,"a field of the next version":{"x":[1]},
        "groups":[{"group":"web","priority":200,"healthy":true,"holds":false,
            "mastered":{"term":4,"lease_us":600000},"elected":{"term":4,"node":"lb-a"}},
            {"group":"only theirs","priority":1,"healthy":true,"holds":false,
            "mastered":null,"elected":{"term":1,"node":"newcomer"}}],
        "take_backs":[{"group":"only theirs","term":1,"kind":"release"}]}"#;
    let read =
        decode_request(RequestKind::Heartbeat, names().me, json.as_bytes(), &names()).unwrap();
    let Request::Heartbeat(beat) = read else { panic!("{read:?}") };
    assert_eq!(beat.hears, [NodeId(1)]);
    assert_eq!(beat.groups.len(), 1);
    assert_eq!(beat.groups[0].mastered.unwrap().lease, Duration::from_millis(600));
    assert!(beat.withdrawals.is_empty());
}

#[test]
fn decoding_accepts_names_of_replaced_nodes_and_non_members() {
    // The witness has been replaced by a machine with the same name.
    let mut names = names();
    names.nodes.push("witness".into());
    names.addresses[2] = None;
    names.addresses.push(Some("10.0.0.9:7400".into()));
    // The name `witness` resolves to the replacement, and keeps its position among the sorted names.
    assert_eq!(names.node_id("witness").unwrap(), NodeId(3));
    assert_eq!((names.name_rank("witness"), names.name_rank("lb-b")), (NameRank(2), NameRank(1)));
    // A response is decoded even if it names an election winner that was never a member.
    let json =
        br#"{"send":1,"sent_at_ns":1,"muted_us":0,"ceiling":1,"voters":{},"groups":[{"group":"web",
        "renewal":"none","promised":null,"elected":{"term":9,"node":"lb-x"}}]}"#;
    let (read, _) = decode_answer(RequestKind::Heartbeat, json, &names).unwrap();
    let Answer::Heartbeat(HeartbeatAnswer { groups, .. }) = &read else { panic!("{read:?}") };
    let elected = Elected { term: Term(9), node: NodeId::UNLISTED };
    assert_eq!(groups[0].elected, Some(elected));
    // A response whose election winner is not a member can be encoded again, to be passed on.
    let body = encode_answer(&read, &names).unwrap();
    assert_eq!(decode_answer(RequestKind::Heartbeat, &body, &names).unwrap().0, read);
}

#[test]
fn second_machine_using_a_members_name_is_detected_by_its_different_addresses() {
    let request = Request::Withdrawal(Withdrawals { send: SendNumber(1), list: Vec::new() });
    let body = encode_request(&request, &names()).unwrap();
    let read = |from, body: &[u8]| decode_request(RequestKind::Resign, from, body, &names());
    assert_eq!(read(NodeId(0), &body).unwrap(), request);
    let duplicate_addresses = |body: &[u8]| match read(NodeId(1), body) {
        Err(WireError::DuplicateNode { at }) => at,
        other => panic!("expected DuplicateNode, got {other:?}"),
    };
    assert_eq!(duplicate_addresses(&body), "10.0.0.1:7400");
    // The sender's addresses are shown to the operator, so they are truncated and limited to printable characters.
    let strange = json!({"at": "1.2.3.4:5\u{1b}[2J\n\u{202e} x", "send": 1, "list": []});
    assert_eq!(duplicate_addresses(strange.to_string().as_bytes()), "1.2.3.4:5[2Jx");
    let long = json!({"at": "1".repeat(50_000), "send": 1, "list": []});
    assert_eq!(duplicate_addresses(long.to_string().as_bytes()).len(), 400);
    // A sender that omits its addresses is identified by name alone.
    assert_eq!(read(NodeId(1), br#"{"send":1,"list":[]}"#).unwrap(), request);
}

#[test]
fn vote_batch_skips_unknown_groups() {
    let vote_json = |group: &str| {
        format!(
            r#"{{"send":1,"group":"{group}","term":4,"lease_us":1,"cause":"startup","evidence":null,
            "rank":{{"reference":true,"standing":"ready","preflight_ok":true,"holds":false,
                "priority":1,"name":"lb-a"}},"a field of the next version":1,
            "digest":"sha256:00000000000000000000000000000000000000000000000000000000000000ff"}}"#
        )
    };
    let list = join(&[vote_json("web"), vote_json("only theirs"), vote_json("api")]);
    let read = decode_votes(names().me, &list, &names()).unwrap();
    assert_eq!(read.iter().map(|vote| vote.group).collect::<Vec<_>>(), [GroupId(1), GroupId(0)]);
}

#[test]
fn commands_for_unknown_nodes_or_groups_are_rejected() {
    let json = br#"{"send":1,"command":{"switchover":{"group":"web","to":"lb-c","force":false}}}"#;
    let error = decode_request(RequestKind::Operator, names().me, json, &names()).unwrap_err();
    assert!(matches!(&error, WireError::UnknownNode(name) if name == "lb-c"), "{error}");
    let json = br#"{"send":1,"command":{"offer":{"group":"db","term":1,"force":false}}}"#;
    let error = decode_request(RequestKind::Operator, names().me, json, &names()).unwrap_err();
    assert!(matches!(&error, WireError::UnknownGroup(name) if name == "db"), "{error}");
}

/// Collects the JSON pointers of all numbers in `value`.
fn numbers(value: &Value, at: &str, found: &mut Vec<String>) {
    match value {
        Value::Number(_) => found.push(at.to_owned()),
        Value::Array(list) => {
            (0..).zip(list).for_each(|(index, it)| numbers(it, &format!("{at}/{index}"), found));
        }
        Value::Object(map) => {
            map.iter().for_each(|(key, it)| numbers(it, &format!("{at}/{key}"), found));
        }
        Value::Null | Value::Bool(_) | Value::String(_) => {}
    }
}

/// The highest value accepted at the JSON pointer `at`, if that field is bounded.
fn upper_bound(at: &str) -> Option<u64> {
    match at.rsplit('/').next().unwrap() {
        "term" | "count" | "seen" | "ceiling" | "elected_term" => Some((1 << 53) - 1),
        "lease_us" => Some(100_000_000),
        "left_us" if at.contains("/promised/") => Some(100_000_000),
        "left_us" if at.contains("/hold/") => Some(3_600_000_000),
        _ => None,
    }
}

/// Checks that each bounded number in `body` is accepted at its bound and rejected above it. Returns their count.
fn check_bounds(body: &Value, read: impl Fn(&[u8]) -> Option<WireError>) -> usize {
    let mut found = Vec::new();
    numbers(body, "", &mut found);
    let bounded = found.iter().filter_map(|at| Some((at, upper_bound(at)?)));
    let try_one = |(at, max): (&String, u64)| {
        let with = |value: u64| {
            let mut body = body.clone();
            *body.pointer_mut(at).unwrap() = value.into();
            read(body.to_string().as_bytes())
        };
        assert!(with(max).is_none(), "{at} at its bound: {:?}", with(max));
        let error = with(max + 1);
        assert!(matches!(error, Some(WireError::OutOfRange { .. })), "{at} above: {error:?}");
    };
    bounded.map(try_one).count()
}

#[test]
fn out_of_range_numbers_are_rejected() {
    let digest = Digest([7; 32]).to_string();
    let reference = json!({"term": 1, "count": 1, "digest": digest});
    let admission =
        json!({"term": 1, "count": 1, "node": "lb-a", "digest": digest, "over": digest});
    let elected = json!({"term": 1, "node": "lb-a"});
    let hold = json!({"term": 1, "node": "lb-a", "left_us": 1});
    let withdrawal = json!({"group": "web", "term": 1, "kind": "release"});
    let rank = json!({"reference": true, "standing": "ready", "preflight_ok": true, "holds": true,
        "priority": 1, "name": "lb-a"});

    // Each sample message is paired with the number of its numeric fields that have an upper bound.
    let requests = [
        (
            RequestKind::Heartbeat,
            13,
            json!({"send": 1, "sent_at_ns": 1, "standing": "ready", "in_sync": true,
            "digest": digest, "reference": reference, "admissions": [admission],
            "preflight_ok": true, "hears": [], "ceiling": 1, "take_backs": [withdrawal],
            "groups": [{"group": "web", "priority": 1, "healthy": true, "holds": true, "seen": 1,
                "mastered": {"term": 1, "lease_us": 1}, "elected": elected, "elected_term": 1,
                "hold": hold}]}),
        ),
        (
            RequestKind::Vote,
            4,
            json!({"send": 1, "group": "web", "term": 1, "lease_us": 1, "rank": rank,
            "digest": digest, "reference": reference, "cause": "startup"}),
        ),
        (RequestKind::Resign, 1, json!({"send": 1, "list": [withdrawal]})),
        (
            RequestKind::Operator,
            1,
            json!({"send": 1,
            "command": {"offer": {"group": "web", "term": 1, "force": false}}}),
        ),
    ];
    let answers = [
        (
            RequestKind::Heartbeat,
            10,
            json!({"send": 1, "sent_at_ns": 1, "muted_us": 1, "ceiling": 1, "voters": {},
            "reference": reference, "admissions": [admission],
            "groups": [{"group": "web", "renewal": "none", "elected": elected, "hold": hold,
                "promised": {"node": "lb-a", "term": 1, "left_us": 1}}]}),
        ),
        (
            RequestKind::Vote,
            2,
            json!({"send": 1, "group": "web", "term": 1,
            "vote": {"denied": {"reason": "muted", "seen": 1, "left_us": 1}}}),
        ),
    ];

    // Each bounded number is accepted at its bound, and rejected above it.
    for (kind, count, body) in requests {
        let read = |body: &[u8]| decode_request(kind, names().me, body, &names()).err();
        assert_eq!(check_bounds(&body, read), count, "{kind:?}");
    }
    for (kind, count, body) in answers {
        let read = |body: &[u8]| decode_answer(kind, body, &names()).err();
        assert_eq!(check_bounds(&body, read), count, "the answer to {kind:?}");
    }
}

#[test]
fn wire_limit_for_restart_grace_matches_the_config_schema() {
    let schema = vipward_config::schema();
    let longest = &schema["properties"]["timing"]["properties"]["restart_grace"]["x-maximum"];
    let longest = vipward_sys::duration::parse(longest.as_str().unwrap()).unwrap();
    assert_eq!(bounds::MAX_RESERVATION_PERIOD, longest);
}

#[test]
fn durations_round_up_to_microseconds() {
    assert_eq!(micros(Duration::from_nanos(1)), 1);
    assert_eq!(micros(Duration::from_millis(600)), 600_000);
}

#[test]
fn a_boot_id_is_32_hex_digits() {
    let id = BootId(0x0123_4567_89ab_cdef);
    assert_eq!(BootResponse::decode(&BootResponse::encode(id)).unwrap(), id);
    assert!(boot("+0000000000000000123456789abcdef").is_err());
    assert!(boot("12").is_err());
}
