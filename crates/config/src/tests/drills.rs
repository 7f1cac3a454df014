//! The defaults of `[drills]`.

use std::time::Duration;

use super::*;

fn with_drills(text: &str, keys: &str) -> Config {
    good(&format!("{text}\n[drills]\nprobe = \"http://198.51.100.10/\"\n{keys}\n"))
}

#[test]
fn the_default_of_max_outage_allows_for_a_slow_cloud() {
    let max_outage = |text: &str, keys: &str| with_drills(text, keys).drills.unwrap().max_outage;
    assert_eq!(max_outage(VALID_CONFIG, ""), Duration::from_secs(15));
    assert_eq!(max_outage(VALID_CONFIG, "max_outage = \"5s\""), Duration::from_secs(5));
    let no_addresses = include_str!("../../../../config/no-addresses.toml");
    assert_eq!(max_outage(no_addresses, ""), Duration::from_secs(5));
}

#[test]
fn max_outage_affects_the_digest_as_in_earlier_versions() {
    let digest = |keys: &str| with_drills(VALID_CONFIG, keys).digest;
    assert_eq!(digest(""), digest("max_outage = \"5s\""));
    assert_ne!(digest(""), digest("max_outage = \"15s\""));
}
