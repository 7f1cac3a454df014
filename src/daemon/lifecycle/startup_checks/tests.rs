//! Property tests on generated files: `vipward check` never accepts a configuration that `vipward run` rejects.

use proptest::prelude::*;
use vipward_config::parse;
use vipward_test_support::sample_config::{VALID_CONFIG, config_with};

use super::check_startable;

/// Valid and invalid settings that users may write. Each replaces a piece of [`VALID_CONFIG`].
const PIECES: [(&str, &[&str]); 14] = [
    (
        "http = \"http://127.0.0.1:80/healthz\"",
        &[
            "http = \"http://user:pw@127.0.0.1/healthz\"",
            "http = \"http://127.0.0.1:99999/\"",
            "http = \"http://[::1]:8080/a?b=c\"",
            "http = \"http:///healthz\"",
            "http = \"http://a b/\"",
            "http = \"HTTP://localhost\"",
            "http = \"localhost:80\"",
            "http = \"http://lb-a.example.com\"",
            "tcp = \"127.0.0.1:80\"",
            "tcp = \"localhost:80\"",
            "process = \"/usr/sbin/nginx\"",
            "unit = \"nginx\"",
            "interface = \"eth0\"",
            "command = \"killall -0 nginx\"",
            "command = \"test -e /run/ok && true\"",
            "command = \"'\"",
            "command = []",
            "command = [\"\"]",
        ],
    ),
    (
        "provider = \"aws\"",
        &[
            "provider = \"aws\"\nregion = \"eu-west-1 \"",
            "provider = \"aws\"\nregion = \"Ireland\"",
            "provider = \"aws\"\nregion = \"eu_west\"",
            "provider = \"aws\"\nregion = \"\"",
            "provider = \"aws\"\nendpoint_url = \"http://127.0.0.1:4566\"",
            "provider = \"aws\"\nendpoint_url = \"http://127.0.0.1:70000\"",
            "provider = \"aws\"\nendpoint_url = \"https://user:pw@ec2.example.com\"",
            "provider = \"aws\"\nendpoint_url = \"ec2.eu-west-1.amazonaws.com\"",
            "provider = \"aws\"\nendpoint_url = \"ftp://127.0.0.1\"",
            "provider = \"simulated\"",
            "provider = \"simulated\"\nendpoint_url = \"http://127.0.0.1:4566\"",
            "provider = \"simulated\"\nendpoint_url = \"http://\"",
        ],
    ),
    (
        "log = \"json\"",
        &[
            "log = \"text\"\nlevel = \"debug\"",
            "log = \"text\"\nlevel = \"loud\"",
            "otlp_endpoint = \"http://127.0.0.1:4317\"",
            "otlp_endpoint = \"127.0.0.1:4317\"",
            "otlp_endpoint = \"https://collector.example.com:4317\"",
            "otlp_endpoint = \"http://\"",
            "otlp_endpoint = \"unix:/run/otel.sock\"",
        ],
    ),
    ("node = \"lb-a\"", &["node = \"auto\"", "node = \"LB-A\"", "node = \"lb-c\"", ""]),
    ("name = \"web\"", &["name = \"WEB\"", "name = \"a b\"", "name = \"\"", "name = \"w.e-b_1\""]),
    ("lb-b = 100", &["lb-b = 0", "lb-b = 255", "LB-B = 100", "\"lb-b\" = 254", "lb-b = \"100\""]),
    ("misses = 3", &["misses = 2", "misses = 1", "misses = 10", "misses = 3.5"]),
    ("\"200ms\"", &["\"10ms\"", "\"9ms\"", "\"10s\"", "200", "\"0.2s\"", "\"1h\""]),
    ("interval = \"1s\"", &["interval = \"50ms\"", "interval = \"1ms\"", "timeout = \"2s\""]),
    (
        "listen = \"127.0.0.1:7401\"",
        &[
            "listen = \"0.0.0.0:7401\"",
            "listen = \"0.0.0.0:7400\"",
            "listen = \":7401\"",
            "socket = \"/run/x\"",
        ],
    ),
    ("\"64MiB\"", &["\"1KiB\"", "\"64 MB\"", "64", "\"1TiB\""]),
    (
        "\"10.0.1.11:7400\", ",
        &["", "\"10.0.1.10:7400\", ", "\"[2001:db8::1]:7400\", ", "\"lb-b:7400\", "],
    ),
    (
        "\"10.0.2.5:7400\"]",
        &[
            "\"10.0.2.5:7400\"]\nlisten = [\"0.0.0.0:7400\"]",
            "\"10.0.2.5:7400\"]\nlisten = [\"172.31.0.5:7400\", \"172.31.1.5:7400\"]",
            "\"0.0.0.0:7400\"]",
        ],
    ),
    (
        "{ kind = \"elastic-ip\", allocation_id = \"eipalloc-0abc\" }",
        &[
            "{ kind = \"route\", destination = \"172.31.255.010/32\", route_tables = [\"rtb-0a\"] }",
            "{ kind = \"route\", destination = \"172.31.255.1/32\", route_tables = [\"rtb-0a\"] }",
            "{ kind = \"route\", destination = \"pl-0a\", route_tables = [] }",
            "{ kind = \"secondary-ip\", ip = \"10.0.1.50\", interface = \"eth1\" }",
            "{ kind = \"secondary-ip\", ip = \"10.0.1.10\" }",
            "{ kind = \"elastic-ip\", allocation_id = \"eipalloc-0abc\", private_ip = { lb-a = \"10.0.1.50\" } }",
            "{ kind = \"vip\" }",
        ],
    ),
];

prop_compose! {
    /// [`VALID_CONFIG`] with up to three pieces replaced.
    fn written()(
        changes in prop::collection::vec((0..PIECES.len(), any::<prop::sample::Index>()), 0..4),
    ) -> String {
        changes.into_iter().fold(VALID_CONFIG.to_owned(), |text, (piece, which)| {
            let (old, others) = PIECES[piece];
            text.replacen(old, others[which.index(others.len())], 1)
        })
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, failure_persistence: None, ..<_>::default() })]

    #[test]
    fn every_valid_configuration_is_startable(text in written()) {
        if let Ok(config) = parse(&text, "vipward.toml") {
            prop_assert_eq!(check_startable(&config), Ok(()), "{}", text);
        }
    }
}

#[test]
fn each_piece_alone_is_valid_or_refused_with_its_line() {
    let (mut valid, mut refused) = (0, 0);
    for (old, others) in PIECES {
        for new in others {
            match parse(&config_with(old, new), "vipward.toml") {
                Ok(config) => {
                    assert_eq!(check_startable(&config), Ok(()), "{new}");
                    valid += 1;
                }
                Err(errors) => {
                    assert!(
                        errors.problems().iter().all(|it| it.line().is_some()),
                        "{new}: {errors}"
                    );
                    refused += 1;
                }
            }
        }
    }

    assert!(valid > 20 && refused > 20, "{valid} valid, {refused} refused: the pieces show little");
}
