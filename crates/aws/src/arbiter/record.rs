//! The JSON encoding of a group's record. Others may have write access to the store, so every record is validated when
//! it is read.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use vipward_core::{ArbiterRecord, ArbiterVote, BootId, Reference, ReferenceVersion, Term, Voters};

use super::store::EncodedRecord;

/// The format version. It increases when a field changes its meaning, but not when a field is added.
const FORMAT: u32 = 1;
/// The longest lease that any configuration can have.
const MAX_LEASE: Duration = Duration::from_secs(600);
/// The exclusive upper bound for terms. They grow by a thousand per restart, so elections cannot reach it.
const TERM_LIMIT: u64 = Term::END.0;
/// The maximum length of a node name.
const MAX_NAME_LEN: usize = 63;

/// The JSON representation of a record.
#[derive(Deserialize, Serialize)]
struct Form {
    format: u32,
    cluster: String,
    group: String,
    /// `null`: the vote is free.
    holder: Option<HolderForm>,
    term: u64,
    lease_ms: u64,
    reference: Option<ReferenceForm>,
    /// Each voter's name and listening addresses. Absent until a membership has been recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    voters: Option<BTreeMap<String, String>>,
    /// Whether the holder resigns if a standby asks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    yields: bool,
    nonce: String,
}

#[derive(Deserialize, Serialize)]
struct HolderForm {
    node: String,
    boot: String,
}

#[derive(Deserialize, Serialize)]
struct ReferenceForm {
    term: u64,
    count: u64,
    digest: String,
}

/// Why a record is unusable. The message completes a sentence whose subject is the record.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub(super) enum RecordError {
    #[error("was not written by vipward ({0})")]
    Malformed(String),
    #[error("has format {0}, from a different version of vipward")]
    Format(u32),
    #[error("belongs to the group {group:?} of the cluster {cluster:?}")]
    Foreign { cluster: String, group: String },
    #[error("has an invalid {0}")]
    OutOfRange(&'static str),
}

/// Encodes a record as JSON.
pub(super) fn write(record: &ArbiterRecord, cluster: &str, group: &str) -> EncodedRecord {
    let nonce = format!("{:016x}", record.nonce);
    let form = Form {
        format: FORMAT,
        cluster: cluster.to_owned(),
        group: group.to_owned(),
        holder: match &record.vote {
            ArbiterVote::Free => None,
            ArbiterVote::Held { node, boot } => {
                Some(HolderForm { node: node.to_string(), boot: boot.to_string() })
            }
        },
        term: record.term.0,
        lease_ms: u64::try_from(record.lease.as_millis()).unwrap_or(u64::MAX),
        reference: record.reference.map(|reference| ReferenceForm {
            term: reference.version.term.0,
            count: reference.version.count,
            digest: reference.digest.to_string(),
        }),
        voters: record.voters.as_ref().map(Voters::to_map),
        yields: record.yields,
        nonce: nonce.clone(),
    };

    // Text and numbers always serialise; an empty text would be refused by every reader.
    EncodedRecord { text: serde_json::to_string(&form).unwrap_or_default(), nonce }
}

/// Parses and validates a record.
pub(super) fn read(text: &str, cluster: &str, group: &str) -> Result<ArbiterRecord, RecordError> {
    let malformed = |error: &dyn std::fmt::Display| RecordError::Malformed(error.to_string());
    let form: Form = serde_json::from_str(text).map_err(|error| malformed(&error))?;
    if form.format != FORMAT {
        return Err(RecordError::Format(form.format));
    }
    if form.cluster != cluster || form.group != group {
        return Err(RecordError::Foreign { cluster: form.cluster, group: form.group });
    }

    let lease = Duration::from_millis(form.lease_ms);
    if lease > MAX_LEASE {
        return Err(RecordError::OutOfRange("lease"));
    }

    let term = |term: u64| {
        (term < TERM_LIMIT).then_some(Term(term)).ok_or(RecordError::OutOfRange("term"))
    };
    let hex = |text: &str| u128::from_str_radix(text, 16).map_err(|error| malformed(&error));

    let vote = match form.holder {
        None => ArbiterVote::Free,
        Some(holder) if holder.node.is_empty() || holder.node.len() > MAX_NAME_LEN => {
            return Err(RecordError::OutOfRange("name"));
        }
        Some(holder) => {
            ArbiterVote::Held { boot: BootId(hex(&holder.boot)?), node: Arc::from(holder.node) }
        }
    };

    let reference = match form.reference {
        None => None,
        Some(reference) => Some(Reference {
            version: ReferenceVersion {
                term: term(reference.term)?,
                count: term(reference.count)?.0,
            },
            digest: reference.digest.parse().map_err(|error| malformed(&error))?,
        }),
    };

    let nonce = u64::from_str_radix(&form.nonce, 16).map_err(|error| malformed(&error))?;
    let voters = form.voters.map(Voters::from_iter);
    Ok(ArbiterRecord {
        vote,
        term: term(form.term)?,
        lease,
        reference,
        voters,
        yields: form.yields,
        nonce,
    })
}

#[cfg(test)]
mod tests {
    use vipward_core::Digest;
    use vipward_test_support::compat_fixtures::{assert_preserved, compat_path};

    use super::super::store::MAX_RECORD_BYTES;
    use super::*;

    fn held() -> ArbiterRecord {
        ArbiterRecord {
            vote: ArbiterVote::Held { node: "lb-a".into(), boot: BootId(u128::MAX - 5) },
            term: Term(42),
            lease: Duration::from_secs(5),
            reference: Some(Reference {
                version: ReferenceVersion { term: Term(41), count: 3 },
                digest: Digest([7; 32]),
            }),
            voters: Some(
                ["lb-a", "lb-b", "#arbiter"].map(|it| (it.into(), at(it))).into_iter().collect(),
            ),
            yields: false,
            nonce: u64::MAX,
        }
    }

    fn at(name: &str) -> String {
        format!("{name}:7400,{name}:7401")
    }

    #[test]
    fn a_record_survives_a_round_trip() {
        let free =
            ArbiterRecord { vote: ArbiterVote::Free, reference: None, voters: None, ..held() };
        for record in [held(), free, ArbiterRecord { yields: true, ..held() }] {
            let draft = write(&record, "web-prod", "web");
            assert_eq!(read(&draft.text, "web-prod", "web"), Ok(record), "{}", draft.text);
            assert!(draft.text.contains(&draft.nonce) && draft.text.len() < MAX_RECORD_BYTES / 4);
        }
    }

    /// The other load balancer may run that version, and must be able to read the record too.
    #[test]
    fn the_record_of_an_earlier_version_is_read_and_written_as_before() {
        let text = vipward_test_support::compat_fixtures::read_compat_fixture("arbiter.json");
        let record = read(&text, "demo", "web").unwrap();
        let again = write(&record, "demo", "web").text;
        let [old, new] = [text, again].map(|text| serde_json::from_str(&text).unwrap());
        assert_eq!(vipward_test_support::compat_fixtures::first_incompatibility(&old, &new), None);
        let free = ArbiterRecord { vote: ArbiterVote::Free, ..record };
        assert!(write(&free, "demo", "web").text.contains("\"holder\":null"));
    }

    #[test]
    fn a_field_of_a_later_version_is_ignored() {
        let text = write(&held(), "c", "g").text.replacen('{', r#"{"later":[1],"#, 1);
        assert_eq!(read(&text, "c", "g"), Ok(held()));
    }

    #[test]
    fn a_foreign_or_invalid_record_is_rejected() {
        let text = write(&held(), "c", "g").text;
        let with = |from: &str, to: &str| {
            assert!(text.contains(from), "{from}");
            read(&text.replace(from, to), "c", "g").unwrap_err().to_string()
        };

        for (from, to, reason) in [
            ("\"format\":1", "\"format\":2", "format 2"),
            ("\"cluster\":\"c\"", "\"cluster\":\"d\"", "the cluster \"d\""),
            ("\"group\":\"g\"", "\"group\":\"h\"", "the group \"h\""),
            ("\"lease_ms\":5000", "\"lease_ms\":999999999", "lease"),
            ("\"term\":42", "\"term\":18446744073709551615", "term"),
            ("\"term\":41", "\"term\":9007199254740992", "term"),
            ("\"count\":3", "\"count\":9007199254740992", "term"),
            ("\"node\":\"lb-a\"", "\"node\":\"\"", "name"),
            ("ffff", "zz", "not written by vipward"),
            ("sha256:", "md5:", "not written by vipward"),
        ] {
            let error = with(from, to);
            assert!(error.contains(reason), "{to}: {error}");
        }
        assert!(read("", "c", "g").is_err());
    }

    #[test]
    #[ignore = "tests/fuzz runs it"]
    fn fuzz_records() {
        let samples = [
            write(&held(), "c", "g").text,
            vipward_test_support::compat_fixtures::read_compat_fixture("arbiter.json"),
        ];
        vipward_test_support::fuzz::fuzz_parser(&samples, |text| {
            let _ = read(&String::from_utf8_lossy(text), "c", "g");
        });
    }

    #[test]
    fn released_records_with_voters_are_read_completely() {
        for release in ["83b0ec1", "41a9ede", "797e796", "e71af961"] {
            let path = compat_path(release).join("arbiter.json");
            let record = read(&std::fs::read_to_string(&path).unwrap(), "pair", "web").unwrap();

            let rewritten = write(&record, "pair", "web").text;
            assert_preserved(&path, &serde_json::from_str(&rewritten).unwrap());
        }
    }
}
