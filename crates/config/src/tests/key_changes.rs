//! The keys that `vipward reload` reports as changed.

use super::*;

fn changes(before: &str, after: &str) -> Vec<String> {
    let changes = good(after).changes_since(&good(before));
    changes.iter().map(|(key, change)| format!("{} {key}", change.as_str())).collect()
}

#[test]
fn each_changed_key_is_named_without_its_value() {
    for (old, new, expected) in [
        ("lb-a = 200", "lb-a = 150", "changed groups[web].priority.lb-a"),
        ("/healthz", "/healthz?token=secret", "changed checks[nginx].http"),
        ("127.0.0.1:7401", "127.0.0.1:7402", "changed admin.listen"),
        ("eipalloc-0abc", "eipalloc-0def", "changed groups[web].addresses"),
        ("instance_id = \"i-0aaa\"\n", "", "removed nodes[lb-a].instance_id"),
        (
            "[[checks]]",
            "[[checks]]\nname = \"db\"\ntcp = \"127.0.0.1:5432\"\nfatal = true\n[[checks]]",
            "added checks[db]",
        ),
    ] {
        assert_eq!(changes(VALID_CONFIG, &config_with(old, new)), [expected]);
    }
}

#[test]
fn spelling_comments_and_explicit_defaults_are_not_changes() {
    for (old, new) in [("\"1s\"", "\"1000ms\" # one second"), ("misses = 3\n", "")] {
        assert_eq!(changes(VALID_CONFIG, &config_with(old, new)), [""; 0]);
    }
}

#[test]
fn a_different_order_of_groups_is_a_change() {
    let mail = "[[groups]]\nname = \"mail\"\npriority = { lb-a = 2, lb-b = 1 }\n";
    let first = config_with("[[groups]]", &format!("{mail}[[groups]]"));
    let last = config_with("[cloud]", &format!("{mail}[cloud]"));
    assert_eq!(changes(&first, &last), ["changed groups"]);
}
