//! The access to private files that `init` and `init --join` grant to the service.

use std::fs;
use std::os::unix::fs::MetadataExt as _;

use super::{ENVIRONMENT, LAN, Node, on_node};
use crate::fixture::command;

const DROP_INS: &str = "/etc/systemd/system/vipward.service.d";
const GROUPS: &str = "root:x:0:\nvipward:x:4711:\nweb:x:4712:\nsecrets:x:4713:\n";

/// Starts nginx with a password file, and replaces `/etc`, so that `init` can configure this machine.
fn prepare(node: &mut Node, permissions: &str) {
    node.write("private/users", "alice:x\n");
    node.start_nginx("server { listen 80; auth_basic_user_file ROOT/private/users; return 200; }");

    node.write("etc/group", GROUPS);
    node.shell(&format!(
        "cp /etc/passwd ROOT/etc; mount --bind ROOT/etc /etc; cd ROOT/private; {permissions}"
    ));
}

fn init(node: &Node) -> String {
    let ran =
        node.run(&format!("init --nodes 10.0.1.10,10.0.1.16 --witness 10.0.1.17 {LAN}")).exits(0);
    ran.stdout + &ran.stderr
}

/// Makes this machine a new one, which joins with the token of the former. Returns its success and its warnings.
fn join_again(node: &Node, change: &str) -> (bool, String) {
    node.write("token", &node.run("init --print-token").exits(0).stdout);
    node.shell(&format!("rm -r ROOT/etc/vipward ROOT/etc/systemd; cd ROOT/private; {change}"));

    let token = fs::File::open(node.expand("ROOT/token")).unwrap();
    let joined = command(["init", "--join"], &ENVIRONMENT).stdin(token).output().unwrap();
    (joined.status.success(), String::from_utf8(joined.stderr).unwrap())
}

/// The assignments of the drop-ins that grant read access.
fn granted() -> Vec<String> {
    let read = |name| fs::read_to_string(format!("{DROP_INS}/{name}")).unwrap_or_default();
    let text = read("read-groups.conf") + &read("read-files.conf");
    let is_grant = |line: &&str| line.starts_with("Supplementary") || line.starts_with("Ambient");
    text.lines().filter(is_grant).map(str::to_owned).collect()
}

#[test]
fn init_grants_the_narrowest_access_that_works_and_a_joining_node_gets_the_same() {
    const ALL_FILES: &[&str] = &["AmbientCapabilities=CAP_DAC_READ_SEARCH"];
    let cases: [(&str, &[&str]); 6] = [
        ("chmod 644 users", &[]),
        ("chgrp web users; chmod 640 users", &["SupplementaryGroups=web"]),
        (
            "chgrp web users; chgrp secrets .; chmod 640 users; chmod 750 .",
            &["SupplementaryGroups=secrets web"],
        ),
        ("chgrp web users; chmod 600 users", ALL_FILES),
        ("chgrp web users; chmod 640 users; chmod 700 .", ALL_FILES),
        ("chmod 640 users", ALL_FILES),
    ];

    on_node(|node| {
        prepare(node, "true");
        for (permissions, expected) in cases {
            node.shell(&format!(
                "rm -rf ROOT/etc/vipward ROOT/etc/systemd; cd ROOT/private; chgrp 0 . users; chmod 755 .; {permissions}"
            ));
            let output = init(node);
            assert_eq!(granted(), expected, "{permissions}");
            assert!(!output.contains("cannot read"), "{output}");

            // The new node need not have the file yet.
            let (has_joined, warnings) = join_again(node, "mv users ROOT/users");
            assert!(has_joined, "{warnings}");
            assert_eq!(granted(), expected, "{permissions}");
            node.shell("mv ROOT/users ROOT/private");
        }
    });
}

#[test]
fn a_joining_node_gets_no_access_that_the_first_node_lacks() {
    on_node(|node| {
        prepare(node, "chmod 600 users");
        init(node);
        node.shell("rm ROOT/etc/systemd/system/vipward.service.d/read-files.conf");

        let (has_joined, warnings) = join_again(node, "true");
        assert!(has_joined && granted().is_empty(), "{warnings}");
        node.assert_has(&warnings, &["cannot read ROOT/private/users"]);
    });
}

#[test]
fn a_node_without_the_group_cannot_join_because_its_service_would_not_start() {
    on_node(|node| {
        prepare(node, "chgrp web users; chmod 640 users");
        init(node);

        let (has_joined, error) = join_again(node, "sed -i /^web/d ROOT/etc/group");
        assert!(!has_joined && error.contains("\"web\", which does not exist"), "{error}");
        assert!(fs::metadata("/etc/vipward").is_err());
    });
}

#[test]
fn only_root_and_the_service_can_read_a_new_configuration() {
    on_node(|node| {
        let access = || {
            let file = fs::metadata("/etc/vipward/vipward.toml").unwrap();
            (file.mode() & 0o7777, file.uid(), file.gid())
        };
        prepare(node, "chmod 644 users");
        init(node);
        assert_eq!(access(), (0o640, 0, 4711));
        assert!(join_again(node, "true").0);
        assert_eq!(access(), (0o640, 0, 4711));

        let (has_joined, error) = join_again(node, "sed -i /vipward/d ROOT/etc/group");
        assert!(!has_joined && error.contains("the group vipward does not exist"), "{error}");
    });
}
