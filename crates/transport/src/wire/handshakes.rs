//! Wire format of the results of handshakes with a load balancer.

use std::collections::BTreeMap;

use vipward_core::{CertificateState, Handshakes};

use super::sanitize_text;

/// Limit on the results decoded from one heartbeat.
const MAX_RESULTS: usize = 128;

pub(super) fn encode(results: &Handshakes) -> BTreeMap<String, String> {
    let word = |state: &CertificateState| match state {
        CertificateState::Valid => "valid",
        CertificateState::Unverified => "unverified",
        CertificateState::Untrusted => "untrusted",
        CertificateState::Wrong => "wrong",
        CertificateState::Expired => "expired",
    };
    results.iter().map(|(name, state)| (name.to_string(), word(state).to_owned())).collect()
}

/// A state that a later release has added counts as unknown.
pub(super) fn decode(results: &BTreeMap<String, String>) -> Handshakes {
    let state = |word: &str| match word {
        "valid" => Some(CertificateState::Valid),
        "unverified" => Some(CertificateState::Unverified),
        "untrusted" => Some(CertificateState::Untrusted),
        "wrong" => Some(CertificateState::Wrong),
        "expired" => Some(CertificateState::Expired),
        _ => None,
    };
    let known = results.iter().filter_map(|(name, word)| Some((sanitize_text(name), state(word)?)));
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

        let mut encoded = encode(&results);
        encoded.insert("later".into(), "revoked".into());
        assert_eq!(decode(&encoded), results);
    }
}
