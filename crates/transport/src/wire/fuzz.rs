//! Fuzz tests: any input from a peer is either decoded or rejected. Run by `tests/fuzz`.

use serde_json::Value;
use vipward_test_support::compat_fixtures::read_interface_fixture;
use vipward_test_support::fuzz::fuzz_parser;

use super::arbitrary::names;
use super::*;

/// The previous release's message bodies stored under `key`.
fn sample_bodies(key: &str) -> Vec<String> {
    let lines = read_interface_fixture("wire.jsonl");
    let lines = lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let bodies = lines.filter_map(|line| {
        let value = line.get(key)?;
        Some(line.get("body").unwrap_or(value).to_string())
    });
    let bodies: Vec<String> = bodies.collect();
    assert!(!bodies.is_empty(), "{key}");
    bodies
}

#[test]
#[ignore = "tests/fuzz runs it"]
fn fuzz_requests() {
    let names = names();
    let mut samples = sample_bodies("request");
    let list = String::from_utf8(join(&samples[samples.len() - 2..])).unwrap();
    samples.push(list);
    fuzz_parser(&samples, |body| {
        for kind in RequestKind::ALL {
            let _ = decode_request(kind, NodeId(1), body, &names);
        }
        let _ = decode_votes(NodeId(1), body, &names);
    });
}

#[test]
#[ignore = "tests/fuzz runs it"]
fn fuzz_answers() {
    let names = names();
    fuzz_parser(&sample_bodies("answer"), |body| {
        for kind in RequestKind::ALL {
            let _ = decode_answer(kind, body, &names);
        }
        let _ = decode_vote_answers(body, &names);
    });
}

#[test]
#[ignore = "tests/fuzz runs it"]
fn fuzz_manifests() {
    let samples = ["page", "chunk", "refused"].map(sample_bodies).concat();
    fuzz_parser(&samples, |body| {
        let _ = (Page::decode(body), Chunk::decode(body), QueryRefusal::read(409, body));
    });
}

#[test]
#[ignore = "tests/fuzz runs it"]
fn fuzz_queries() {
    let samples: Vec<String> =
        sample_bodies("asked").iter().map(|it| it.trim_matches('"').into()).collect();
    fuzz_parser(&samples, |target| {
        let target = String::from_utf8_lossy(target);
        let (path, query) = target.split_once('?').unwrap_or((&target, ""));
        let _ = PeerQuery::read(path, Some(query));
    });
}
