//! `[lvs]`: the choice of directors, and the files that are compared.

use std::path::Path;

use vipward_core::GroupId;

use super::*;

fn with_lvs(text: &str) -> String {
    config_with("[limits]", &format!("[lvs]\n{text}\n[limits]"))
}

#[test]
fn the_first_groups_two_nodes_are_the_directors() {
    let config = good(&with_lvs("sync = true\nfile = \"/etc/ipvsadm.rules\""));
    let lvs = config.lvs.as_ref().unwrap();
    assert_eq!((lvs.group, lvs.sync, lvs.port, lvs.any_scheduler), (GroupId(0), true, 4789, false));
    // Its file is compared like those that are named for it, and once.
    assert_eq!(lvs.file.as_deref(), Some(Path::new("/etc/ipvsadm.rules")));
    assert_eq!(config.consistency.files, ["/etc/ipvsadm.rules"]);
    assert!(config.scans(&config.nodes[0]) && !config.scans(&config.nodes[2]));
    let twice = "file = \"/etc/x\"\n[consistency]\nfiles = [\"/etc/x\"]";
    assert_eq!(good(&with_lvs(twice)).consistency.files, ["/etc/x"]);
    assert_eq!(good(VALID_CONFIG).lvs, None);
}

#[test]
fn what_cannot_be_guarded_is_refused() {
    for (text, start, end) in [
        ("group = \"wbe\"", "lvs.group: no group is named \"wbe\"", "did you mean \"web\"?"),
        ("file = \"ipvsadm.rules\"", "lvs.file: ipvsadm.rules is not an absolute path", "with /"),
        ("port = 0", "lvs.port:", "1"),
    ] {
        let errors = bad(&with_lvs(text));
        let [error] = errors.as_slice() else { panic!("{text}: {errors:#?}") };
        assert!(error.contains(start) && error.contains(end), "{text}: {error}");
    }
    let alone = with_lvs("sync = true").replace("lb-a = 200, lb-b = 100", "lb-a = 200");
    let errors = bad(&alone);
    assert!(errors[0].contains("two directors, but web has 1: lb-a"), "{errors:?}");
}
