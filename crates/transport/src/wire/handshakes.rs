//! Wire format of the results of handshakes with a load balancer.

use std::collections::BTreeMap;

use vipward_core::{CertificateState, Handshakes};

use super::sanitize_text;

/// Limit on the results decoded from one heartbeat.
const MAX_RESULTS: usize = 128;

/// The state of each server name, as a word.
pub(super) type WireResults = BTreeMap<String, String>;

/// Returns the results for the heartbeat's `handshakes`, and those for its `chains`.
pub(super) fn encode(results: &Handshakes) -> (WireResults, WireResults) {
    let word = |state: &CertificateState| match state {
        CertificateState::Valid => "valid",
        CertificateState::Unverified => "unverified",
        CertificateState::Untrusted => "untrusted",
        CertificateState::Wrong => "wrong",
        CertificateState::Expired => "expired",
    };
    let words = results.iter().map(|(name, state)| (name.to_string(), word(state).to_owned()));
    words.partition(|(_, word)| !matches!(word.as_str(), "unverified" | "untrusted"))
}

/// A state that a later release has added counts as unknown.
pub(super) fn decode(handshakes: &WireResults, chains: &WireResults) -> Handshakes {
    let state = |word: &str| match word {
        "valid" => Some(CertificateState::Valid),
        "unverified" => Some(CertificateState::Unverified),
        "untrusted" => Some(CertificateState::Untrusted),
        "wrong" => Some(CertificateState::Wrong),
        "expired" => Some(CertificateState::Expired),
        _ => None,
    };
    let results = handshakes.iter().chain(chains);
    let known = results.filter_map(|(name, word)| Some((sanitize_text(name), state(word)?)));
    known.take(MAX_RESULTS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_state_is_transmitted_and_an_unknown_one_is_ignored() {
        use CertificateState::{Expired, Untrusted, Unverified, Valid, Wrong};
        let states = [Valid, Unverified, Untrusted, Wrong, Expired];
        let results: Handshakes = states.map(|state| (format!("{state:?}").into(), state)).into();

        let (mut handshakes, chains) = encode(&results);
        assert_eq!(Vec::from_iter(handshakes.values()), ["expired", "valid", "wrong"]);

        handshakes.insert("later".into(), "revoked".into());
        assert_eq!(decode(&handshakes, &chains), results);
    }
}
