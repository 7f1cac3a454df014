//! Checks against the local host.

use std::fs::Permissions;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use super::*;

fn auto(nodes: &str) -> Config {
    good(&format!(
        "cluster = \"c\"\nnodes = [{nodes}]\n[[groups]]\nname = \"g\"\npriority = {{ lb-a = 1, \
         \"lb-b.example\" = 2 }}\n"
    ))
}

fn resolve(
    config: &Config,
    hostname: &str,
    addresses: &[[u8; 4]],
    instance: Option<&str>,
) -> Result<String, String> {
    let machine = HostIdentity {
        hostname: hostname.into(),
        addresses: addresses.iter().map(|ip| (*ip).into()).collect(),
        instance_id: instance.map(str::to_owned),
    };
    resolve_auto(config, &machine).map_err(|problem| problem.to_string())
}

#[test]
fn auto_is_the_node_of_this_instance_or_hostname() {
    let config = auto(
        "{ name = \"lb-a\", links = [\"10.0.0.1:1\"], instance_id = \"i-0a\" },\
         { name = \"lb-b.example\", links = [\"10.0.0.2:1\"] },\
         { name = \"w\", role = \"witness\", links = [\"10.0.0.3:1\"] }",
    );
    let resolve =
        |hostname: &str, instance: Option<&str>| resolve(&config, hostname, &[], instance);

    assert_eq!(resolve("ip-10-0-0-1", Some("i-0a")).as_deref(), Ok("lb-a"));
    assert_eq!(resolve("lb-a", None).as_deref(), Ok("lb-a"));
    assert_eq!(resolve("LB-A.eu-west-1.compute.internal", None).as_deref(), Ok("lb-a"));
    assert_eq!(resolve("lb-b.example", None).as_deref(), Ok("lb-b.example"));
    assert_eq!(resolve("lb-b", Some("i-0b")).as_deref(), Ok("lb-b.example"));

    // The instance ID takes precedence over the hostname.
    assert_eq!(resolve("w", Some("i-0a")).as_deref(), Ok("lb-a"));
    let error = resolve("lb-a", Some("i-0c")).expect_err("another instance");
    assert!(error.contains("(instance i-0c, no address, hostname \"lb-a\") matches"), "{error}");
    let error = resolve("other", None).expect_err("no such node");
    assert!(error.contains("lb-a, lb-b.example and w") && error.contains("--node"), "{error}");
}

#[test]
fn auto_does_not_guess_between_two() {
    let config = auto(
        "{ name = \"lb-a\", links = [\"10.0.0.1:1\"] },\
         { name = \"lb-b.example\", links = [\"10.0.0.2:1\"] },\
         { name = \"lb-b.test\", role = \"witness\", links = [\"10.0.0.3:1\"] }",
    );
    let error = resolve(&config, "lb-b", &[], None).expect_err("two fit");
    assert!(error.contains("matches both lb-b.example and lb-b.test"), "{error}");
    assert_eq!(resolve(&config, "lb-b.test", &[], None).as_deref(), Ok("lb-b.test"));
    // A machine with the addresses of two nodes is also ambiguous, unless its hostname matches one of them.
    let two = [[10, 0, 0, 1], [10, 0, 0, 3]];
    let error = resolve(&config, "ip-10-0-0-1", &two, None).expect_err("two fit");
    assert!(error.contains("matches both lb-a and lb-b.test for this machine"), "{error}");
    assert!(error.contains("10.0.0.1 and 10.0.0.3"), "{error}");
    assert_eq!(resolve(&config, "lb-a", &two, None).as_deref(), Ok("lb-a"));
}

#[test]
fn auto_identifies_a_node_by_its_address() {
    let config = auto(
        "{ name = \"lb-a\", links = [\"10.0.0.1:1\", \"10.0.9.1:1\"], instance_id = \"i-0a\" },\
         { name = \"lb-b.example\", links = [\"10.0.0.2:1\"] },\
         { name = \"w\", role = \"witness\", links = [\"10.0.0.3:1\"] }",
    );
    let own = [[172, 17, 0, 1], [10, 0, 9, 1]];
    assert_eq!(resolve(&config, "ip-10-0-9-1", &own, None).as_deref(), Ok("lb-a"));
    // A cloned machine has the original's hostname, but its own address.
    assert_eq!(resolve(&config, "lb-a", &[[10, 0, 0, 2]], None).as_deref(), Ok("lb-b.example"));
    let error = resolve(&config, "x", &own, Some("i-0b")).expect_err("another instance");
    assert!(error.contains("of lb-a, but not its instance_id i-0a"), "{error}");
    assert!(error.contains("instance i-0b"), "{error}");
}

fn in_directory(path: &Path) -> Config {
    let text = config_with("/etc/vipward/cluster.key", &path.join("key").display().to_string())
        .replace("[state]", &format!("[state]\ndirectory = \"{}\"", path.join("state").display()))
        .replace("[admin]", &format!("[admin]\nsocket = \"{}\"", path.join("admin").display()));
    good(&text)
}

fn key_syntax(text: &str) -> Result<(), String> {
    if text.starts_with("good") { Ok(()) } else { Err("line 1 is no base64".to_owned()) }
}

#[test]
fn key_file_and_state_directory() {
    let directory = tempfile::tempdir().expect("a directory");
    let config = in_directory(directory.path());
    let told = || -> Vec<String> {
        file_problems(&config, &key_syntax, crate::FullDisk::Tolerated)
            .iter()
            .map(ToString::to_string)
            .collect()
    };
    let (key, state) = (directory.path().join("key"), directory.path().join("state"));

    let problems = told();
    assert_eq!(problems.len(), 2, "{problems:#?}");
    assert!(problems[0].starts_with("vipward.toml:7: security.key_file: "), "{problems:#?}");
    assert!(problems[0].contains("does not exist") && problems[0].contains("keygen"));
    assert!(problems[1].contains(": state.directory: ") && problems[1].contains("install -d"));

    std::fs::create_dir(&state).expect("a directory");
    std::fs::write(&key, "good").expect("a key");
    for (mode, who) in [(0o644, "all users"), (0o640, "its group"), (0o602, "all users")] {
        std::fs::set_permissions(&key, Permissions::from_mode(mode)).expect("a mode");
        let problems = told();
        assert_eq!(problems.len(), 1, "{problems:#?}");
        assert!(problems[0].contains(&format!("able by {who} (mode {mode:04o})")), "{problems:?}");
        assert!(problems[0].contains("chmod 600"), "{problems:?}");
    }
    std::fs::set_permissions(&key, Permissions::from_mode(0o600)).expect("a mode");
    assert_eq!(told(), [""; 0]);
    assert_eq!(std::fs::read_dir(&state).expect("a directory").count(), 0, "nothing is left");

    std::fs::write(&key, "bad").expect("a key");
    assert!(told()[0].ends_with("key: line 1 is no base64"));
    std::fs::remove_dir(&state).expect("removed");
    std::fs::write(&state, "").expect("a file");
    assert!(told()[1].contains("is not a directory"));
}

/// `/proc` is a directory in which not even root can make a file.
#[test]
fn a_directory_that_cannot_be_written() {
    let config = good(&config_with("[state]", "[state]\ndirectory = \"/proc\""));
    let problems = file_problems(&config, &key_syntax, crate::FullDisk::Tolerated);
    let problem = problems.iter().find(|problem| problem.path() == "state.directory");
    assert!(problem.is_some_and(|problem| problem.message().contains("/proc")), "{problems:?}");
}

#[test]
fn ports_in_use_and_addresses_of_other_machines() {
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let taken = (taken.local_addr().expect("an address"), taken);
    let text = config_with("127.0.0.1:7401", &taken.0.to_string())
        .replace("\"10.0.1.10:7400\", \"10.0.9.10:7400\"", "\"192.0.2.1:7400\"");
    let config = good(&text);
    let (_, me) = config.node("lb-a").expect("a node");
    let problems: Vec<_> = port_problems(&config, me).iter().map(ToString::to_string).collect();
    assert_eq!(problems.len(), 2, "{problems:#?}");
    assert!(
        problems[0].starts_with("vipward.toml:10: nodes[0].links[0]: 192.0.2.1 is not an address")
    );
    assert!(problems[1].starts_with("vipward.toml:34: admin.listen: port "), "{problems:#?}");
    assert!(problems[1].contains("is in use by another process"), "{problems:#?}");
}
