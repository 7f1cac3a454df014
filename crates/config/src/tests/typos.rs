//! Common typos: each produces one error, with its line and a suggested fix.

use super::*;

#[track_caller]
fn one(old: &str, new: &str, says: &[&str]) {
    let errors = bad(&config_with(old, new));
    let [error] = errors.as_slice() else { panic!("{new}: {errors:#?}") };
    for part in says {
        assert!(error.contains(part), "{part:?} is not in {error}");
    }
}

#[test]
fn a_syntax_error_causes_one_error_with_the_parsers_message() {
    for (old, new) in [
        ("{ lb-a = 200, lb-b", "{ lb-a = 200 lb-b"),
        ("{ lb-a = 200, lb-b = 100 }", "{ lb-a: 200, lb-b: 100 }"),
        ("[\"10.0.2.5:7400\"]", "[10.0.2.5:7400]"),
        ("\"200ms\"", "200ms # Bob’s value"),
        ("[[groups]]", "[[groups]"),
        ("[limits]", "; limits\n[limits]"),
    ] {
        one(old, new, &["vipward.toml:", ": invalid TOML: "]);
    }
}

#[test]
fn a_typo_causes_one_error_with_the_correction() {
    one("[cloud]", "[[cloud]]", &["write it as [cloud]"]);
    one("[timing]", "[timing]\nrole = 1", &["unknown key"]);
    one(
        "cluster = \"web-prod\"\nnode = \"lb-a\"\n[timing]",
        "[timing]\ncluster = \"web-prod\"",
        &["above the first"],
    );
    one("10.0.2.5:7400", "10.0.2.5:74000", &["port above 65535"]);
    one("10.0.2.5:7400", "10.0.02.5:7400", &["leading zero"]);
    one("\"web-prod\"", "\"web\u{2011}prod\"", &["U+2011"]);
    one(
        "\"http://127.0.0.1:80/healthz\"",
        "\"127.0.0.1:80/healthz\"",
        &["write it like \"http://"],
    );
}

#[test]
fn keys_below_a_nested_table_header_are_reported_as_misplaced() {
    let text = config_with(
        "priority = { lb-a = 200, lb-b = 100 }\n",
        "[groups.priority]\nlb-a = 200\nlb-b = 100\n",
    );
    let errors = bad(&text.replace("addresses = [", "preempt = true\naddresses = ["));
    assert!(errors.iter().all(|it| it.contains("belongs in [[groups]]")), "{errors:#?}");
}

#[test]
fn a_check_that_can_never_pass_causes_a_warning_with_a_remedy() {
    for (new, says) in [
        ("command = \"killall -0 nginx || exit 1\"", "process = \"nginx\""),
        ("command = \"sh -c 'killall -0 nginx'\"", "process = \"nginx\""),
        ("command = \"killall -s 0 nginx\"", "process = \"nginx\""),
        ("command = \"kill -0 1234\"", "process = \"NAME\""),
        ("command = [\"nginx -t\"]", "write \"nginx -t\""),
        ("command = \"sudo nginx -t\"", "no new privileges"),
        ("process = \"/usr/sbin/\"", "not a process name"),
        ("process = \"nginx -g daemon\"", "not a process name"),
        ("http = \"http://127.0.0.1:0/\"", "port from 1 to 65535"),
    ] {
        let warnings = good(&config_with("http = \"http://127.0.0.1:80/healthz\"", new)).warnings;
        assert!(warnings.iter().any(|it| it.message().contains(says)), "{new}: {warnings:#?}");
    }

    let ignored = config_with("[cloud]", "[consistency]\nignore = [\".*\"]\n[cloud]");
    assert!(good(&ignored).warnings.iter().any(|it| it.message().contains("matches every line")));
}

#[test]
fn every_link_listens_on_a_port_of_its_own() {
    let listen = |on: &str| {
        config_with(
            "\"10.0.2.5:7400\"]",
            &format!("\"10.0.2.5:7400\", \"10.0.9.5:7400\"]\nlisten = {on}"),
        )
    };
    assert!(good(&listen("[\"0.0.0.0:7400\", \"0.0.0.0:7402\"]")).warnings.is_empty());
    for on in ["[\"10.1.0.5:7400\", \"10.1.0.5:7400\"]", "[\"0.0.0.0:7400\", \"10.1.0.5:7400\"]"] {
        assert!(bad(&listen(on))[0].contains("its own port"), "{on}");
    }
    assert!(
        bad(&listen("[\"0.0.0.0:7401\", \"0.0.0.0:7402\"]"))[0].contains("conflicts with the link")
    );
}

#[test]
fn signals_and_kinds_of_drill_are_not_mistaken_for_misplaced_keys() {
    for signal in crate::prevention::Signal::ALL {
        good(&format!("{VALID_CONFIG}\n[prevention.signals]\n{} = \"off\"\n", signal.as_str()));
    }

    let drills = format!("{VALID_CONFIG}\n[drills]\nprobe = \"http://198.51.100.10/\"");
    for kind in vipward_core::DrillKind::ALL {
        good(&format!("{drills}\n[drills.alerts]\n{} = [\"Down\"]\n", kind.as_str()));
    }
}

#[test]
fn only_a_table_header_captures_misplaced_keys() {
    let probe = format!("{VALID_CONFIG}\n[drills.probe]\nurl = \"http://198.51.100.10/\"");
    good(&format!("{probe}\nheaders = {{ region = \"eu\" }}\n"));

    let errors = bad(&format!("{probe}\n[drills.probe.headers]\nmax_outage = \"5s\"\n"));
    assert!(errors.concat().contains("belongs in [drills]"), "{errors:#?}");
}
