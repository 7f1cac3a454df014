use serde_json::json;
use vipward_test_support::fuzz::fuzz_parser;

use super::*;

const OWN: &str = r#"cluster = "c"
node = "b" # this machine

[security]
tls = { cert = "/b/cert", key = "/b/key", ca = "/b/ca" }

# The second rack.
[[nodes]]
name = "b"
cloud_id = "2"
links = ["10.0.1.11:7400"]

[[nodes]]
name = "a"
cloud_id = "1"
links = ["10.0.1.10:7400"]

[[nodes]]
name = "w"
role = "witness"
links = ["10.0.1.12:7400"]

[[groups]]
name = "web"
priority = { a = 200, b = 100 }
addresses = [{ kind = "secondary-ip", ip = "10.0.1.50" }]

[limits]
moves_per_hour = 12 # the default

[admin]
listen = "10.0.1.11:7401"
"#;

fn file(text: &str) -> LocalFile {
    LocalFile::parse("/etc/vipward/vipward.toml".into(), text.to_owned()).unwrap()
}

fn synced(own: &LocalFile, peer: &LocalFile) -> LocalFile {
    own.updated(peer.config.canonical.as_bytes()).unwrap()
}

#[test]
fn only_the_changed_values_are_edited() {
    let expected = OWN.replace("b = 100", "b = 90").replace("= 12", "= 20").replace(".12:", ".13:");
    let peer = expected
        .replace("/b/", "/a/")
        .replace("11:7401", "10:7401")
        .replace("second rack", "first rack");

    assert_eq!(synced(&file(OWN), &file(&peer)).text, expected);
}

#[test]
fn every_example_becomes_every_other_and_keeps_its_local_keys() {
    let paths = std::fs::read_dir("config").unwrap().map(|entry| entry.unwrap().path());
    let paths = paths.filter(|path| path.extension().is_some_and(|it| it == "toml"));
    let examples: Vec<_> =
        paths.map(|path| file(&std::fs::read_to_string(path).unwrap())).collect();
    assert!(examples.len() > 10);

    let local_keys = |it: &Config| format!("{:?}", (&it.node, &it.admin, &it.state, &it.tls));
    for own in &examples {
        for peer in &examples {
            let new = synced(own, peer);
            assert_eq!(new.config.digest, peer.config.digest, "{}", new.text);
            assert_eq!(local_keys(&new.config), local_keys(&own.config));
        }
    }
}

#[test]
fn a_peer_cannot_set_a_node_local_or_unknown_key() {
    let own = file(OWN);
    for (key, value) in [
        ("node", json!("a")),
        ("state", json!({"directory": "/srv"})),
        ("admin", json!({"socket": "/srv/admin.sock"})),
        ("security", json!({"tls": {"required": false}})),
        ("newer_feature", json!(true)),
    ] {
        let mut settings = own.shared.clone();
        settings[key] = value;
        assert!(own.updated(settings.to_string().as_bytes()).is_err(), "{key}");
    }
}

#[test]
fn commands_and_patterns_need_consent_and_other_settings_do_not() {
    let keys = |addition: &str| {
        let (own, peer) = (file(OWN), file(&format!("{OWN}{addition}")));
        let changes = own.command_changes(&synced(&own, &peer));
        assert_eq!(peer.command_changes(&synced(&peer, &own)).len(), changes.len());
        changes.into_iter().map(|change| change.key).collect::<Vec<_>>().join(" ")
    };
    let program = "[[groups]]\nname = 'x'\npriority = { a = 1, b = 2 }\n\
                   addresses = [{ kind = 'command', id = 'vip', program = '/bin/x' }]";

    for (addition, expected) in [
        ("[hooks]\non_master = ['/bin/x \"a\\\"]\"']", "hooks.on_master"),
        ("[[checks]]\nname = 'x'\nfatal = true\ncommand = '/bin/x'", "checks[x].command"),
        ("[consistency]\nfiles = ['/etc/**']", "consistency.files"),
        ("[consistency]\npull_reload = '/bin/x'", "consistency.pull_reload"),
        ("[lvs]\nfile = '/etc/x'", "lvs.file"),
        (program, "groups[x].addresses[0].program"),
        ("[[checks]]\nname = 'x'\nfatal = true\ntcp = '127.0.0.1:80'", ""),
        ("[timing]\non_stop = 'hold'\n[consistency]\nlast_resort = true", ""),
    ] {
        assert_eq!(keys(addition), expected);
    }
}

#[test]
#[ignore = "tests/fuzz runs it"]
fn fuzz_settings_of_a_peer() {
    let own = file(OWN);

    fuzz_parser(&[&own.config.canonical], |input| {
        if let Ok(new) = own.updated(input) {
            assert_eq!(
                (&new.config.node, &new.config.admin),
                (&own.config.node, &own.config.admin)
            );
        }
    });
}
