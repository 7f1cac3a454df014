//! Checks that messages of the previous release are still decoded, and encoded again without loss.

use serde_json::Value;
use vipward_manifest::Manifest;
use vipward_test_support::compat_fixtures::{first_incompatibility, read_interface_fixture};

use super::arbitrary::names;
use super::*;

/// Decodes and re-encodes one line of the fixture. Returns the original message and the new encoding.
fn reencode(line: &Value) -> (&Value, Vec<u8>) {
    let names = names();
    let kind = |path: &Value| RequestKind::of_path(path.as_str().unwrap()).unwrap();
    let (label, body) = line.as_object().unwrap().iter().find(|(key, _)| *key != "body").unwrap();
    let sent = line.get("body").unwrap_or(body);
    let text = sent.to_string().into_bytes();

    let written = match label.as_str() {
        "request" => {
            let request = decode_request(kind(body), names.me, &text, &names).unwrap();
            encode_request(&request, &names)
        }
        "answer" => encode_answer(&decode_answer(kind(body), &text, &names).unwrap().0, &names),
        "asked" => {
            let (path, query) = match body.as_str().unwrap().split_once('?') {
                Some((path, query)) => (path, Some(query)),
                None => (body.as_str().unwrap(), None),
            };
            let target = PeerQuery::read(path, query).unwrap().target().unwrap();
            Ok(Value::from(target).to_string().into_bytes())
        }
        "page" => {
            let Page { digest, start, entries, more } = Page::decode(&text).unwrap();
            assert!(start == 0 && !more && entries.len() == 5);
            let manifest = Manifest { entries: entries.into_iter().collect() };
            Page::encode(&manifest, digest, start, MAX_CHUNK_BYTES).map(Option::unwrap)
        }
        "chunk" => {
            let Chunk { offset, total, bytes } = Chunk::decode(&text).unwrap();
            Chunk::encode(offset, total, &bytes)
        }
        "refused" => {
            let status = body.as_u64().unwrap().try_into().unwrap();
            let refusal = QueryRefusal::read(status, &text).unwrap();
            assert_eq!(refusal.status(), status);
            Ok(refusal.body())
        }
        other => panic!("unknown fixture label {other}"),
    };

    (sent, written.unwrap())
}

#[test]
fn messages_of_the_previous_release_round_trip() {
    let lines = read_interface_fixture("wire.jsonl");
    for line in lines.lines() {
        let line = serde_json::from_str(line).unwrap();
        let (sent, written) = reencode(&line);
        assert_eq!(
            first_incompatibility(sent, &serde_json::from_slice(&written).unwrap()),
            None,
            "{line}"
        );
    }
    assert_eq!(lines.lines().count(), 96);
}
