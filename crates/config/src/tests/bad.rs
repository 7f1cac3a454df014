//! Invalid files: each violation produces one message with its location and remedy.

use super::*;

/// The text to replace, its replacement, the start of the only error (after the file name), and text that it contains.
type Row<'a> = (&'a str, &'a str, &'a str, &'a str);

fn check(rows: &[Row<'_>]) {
    for (old, new, start, end) in rows {
        let errors = bad(&config_with(old, new));
        let [error] = errors.as_slice() else { panic!("{new}: {errors:#?}") };
        let told = error.strip_prefix("vipward.toml:").unwrap_or(error);
        assert!(told.starts_with(start), "{new}:\n  {error}\nis not\n  {start}");
        assert!(told.contains(end), "{new}:\n  {error}\nlacks\n  {end}");
        assert!(!error.contains('\n'), "{error}");
    }
}

#[test]
fn keys_and_types() {
    check(&[
        ("misses = 3", "mises = 3", "5: timing.mises: unknown key", "did you mean \"misses\"?"),
        ("[limits]", "[limit]", "26: limit: unknown key", "did you mean \"limits\"?"),
        ("[limits]\n", "[limits]\nclaim = \"fast\"\n", "27: limits.claim: unknown key", "[cloud]"),
        ("[limits]\n", "[limits]\ncluster = \"a\"\n", "27: limits.cluster:", "above the first"),
        ("misses = 3", "zzz = 3", "5: timing.zzz:", "valid keys: crash_detection, heartbeat_"),
        (
            "name = \"lb-b\"",
            "nam = \"lb-b\"",
            "14: nodes[1].nam: unknown key",
            "did you mean \"name\"?",
        ),
        (
            "misses = 3",
            "misses = \"3\"",
            "5: timing.misses: must be an integer, not the string",
            "",
        ),
        ("misses = 3", "misses = 3.0", "5: timing.misses: must be an integer, not the float", ""),
        ("\"200ms\"", "200", "4: timing.heartbeat_interval: must be a duration in quotes", "200"),
        ("fatal = true", "fatal = \"yes\"", "32: checks[0].fatal: must be a boolean", "\"yes\""),
        ("\"witness\"\nlinks", "\"wittness\"\nlinks", "18: nodes[2].role: must be", "did you mean"),
        ("[[groups]]", "[groups]", "20: groups: is a list", "[[groups]]"),
        ("\"elastic-ip\"", "\"elastic_ip\"", "23: groups[0].addresses[0].kind: must be", "did you"),
        ("kind = \"elastic-ip\", ", "", "23: groups[0].addresses[0].kind: is missing", "\"route\""),
        (
            ", allocation_id = \"eipalloc-0abc\"",
            "",
            "23: groups[0].addresses[0].allocation_id:",
            "",
        ),
        ("cluster = \"web-prod\"\n", "", "1: cluster: is missing", "cluster name"),
        (
            "cluster = \"web-prod\"",
            "cluster = \"\"",
            "1: cluster: \"\" is not a valid name",
            "1 to 63",
        ),
        ("\"web-prod\"", "\"web prod\"", "1: cluster: \"web prod\" is not a valid name", "letters"),
        (
            "name = \"nginx\"",
            "name = \"a/b\"",
            "29: checks[0].name: \"a/b\" is not a valid name",
            "",
        ),
    ]);
}

#[test]
fn text_that_is_not_toml() {
    check(&[
        ("misses = 3", "misses =", "5: invalid TOML: ", ""),
        ("\"web-prod\"", "\"web-prod", "1: invalid TOML: ", ""),
        ("\"web-prod\"", "web-prod\"", "1: invalid TOML: ", ""),
        ("\"web-prod\"", "web-prod", "1: invalid TOML: ", ""),
        ("\"web-prod\"", "“web-prod”", "1: invalid TOML: ", ""),
        ("cluster =", "cluster\u{a0}=", "1: invalid TOML: ", ""),
        ("cluster =", "cluster:", "1: invalid TOML: ", ""),
        ("misses = 3", "misses = 3;", "5: invalid TOML: ", ""),
        ("misses = 3", "misses = 03", "5: invalid TOML: ", ""),
        ("fatal = true", "fatal = True", "32: invalid TOML: ", ""),
        // The follow-on errors of an unbalanced quote are not reported.
        ("\"lb-b\"\nlinks = [\"", "\"lb-b\"\nlinks = [", "15: invalid TOML: ", ""),
        ("misses = 3", "misses = 3\nmisses = 4", "6: invalid TOML: duplicate key", ""),
        ("[limits]", "[limits", "26: invalid TOML: ", ""),
    ]);
}

#[test]
fn a_syntax_error_never_quotes_its_line() {
    for line in
        ["token = hunter2", "token: hunter2", "token = \"hunter2", "hunter2 = 1\nhunter2 = 2"]
    {
        let errors = bad(line).join("\n");
        assert!(errors.contains("invalid TOML: ") && !errors.contains("hunter2"), "{errors}");
    }
}

#[test]
fn a_byte_order_mark_and_crlf_change_nothing() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("vipward.toml");
    let loaded = |text: &str| {
        std::fs::write(&file, text).expect("a file");
        format!("{:?}", load(&file))
    };

    for text in [VALID_CONFIG.to_owned(), config_with("misses = 3", "misses = 03")] {
        assert_eq!(loaded(&format!("\u{feff}{}", text.replace('\n', "\r\n"))), loaded(&text));
    }
}

#[test]
fn bounds() {
    check(&[
        ("200ms", "9ms", "4: timing.heartbeat_interval: must be 10ms to 10s, not \"9ms\"", ""),
        ("200ms", "11s", "4: timing.heartbeat_interval: must be 10ms to 10s, not \"11s\"", ""),
        (
            "200ms",
            "fast",
            "4: timing.heartbeat_interval: \"fast\" is not a valid duration",
            "\"200ms\"",
        ),
        (
            "200ms",
            "200",
            "4: timing.heartbeat_interval: \"200\" is not a valid duration",
            "and a unit",
        ),
        ("misses = 3", "misses = 1", "5: timing.misses: must be 2 to 10, not 1", ""),
        ("misses = 3", "misses = 11", "5: timing.misses: must be 2 to 10, not 11", ""),
        ("misses = 3", "misses = 99999999999999999999", "5: timing.misses: must be 2 to 10", ""),
        ("misses = 3", "reconcile_interval = \"0s\"", "5: timing.reconcile_interval:", "1s to 1h"),
        ("lb-b = 100", "lb-b = 0", "22: groups[0].priority.lb-b: must be 1 to 254, not 0", ""),
        ("lb-b = 100", "lb-b = 255", "22: groups[0].priority.lb-b: must be 1 to 254, not 255", ""),
        ("lb-b = 100", "lb-b = -1", "22: groups[0].priority.lb-b: must be 1 to 254, not -1", ""),
        ("64MiB", "1KiB", "36: state.journal_size: must be 1MiB to 16GiB, not \"1KiB\"", ""),
        (
            "64MiB",
            "64 megs",
            "36: state.journal_size: \"64 megs\" is not a valid size",
            "\"64MiB\"",
        ),
        ("\"64MiB\"", "64", "36: state.journal_size: must be a size in quotes", "the integer 64"),
        ("moves_per_hour = 12", "repairs = 0", "27: limits.repairs: must be 1 to 60, not 0", ""),
        ("provider = \"aws\"", "call_timeout = \"1h\"", "25: cloud.call_timeout:", "100ms to 1min"),
        ("fatal = true", "weight = 254", "32: checks[0].weight: must be 1 to 253, not 254", ""),
        ("fatal = true", "fatal = true\nrise = 0", "33: checks[0].rise: must be 1 to 100", ""),
    ]);
}

#[test]
fn nodes() {
    let two = "[[nodes]]\nname = \"witness\"\nrole = \"witness\"\nlinks = [\"10.0.2.5:7400\"]\n";
    check(&[
        (
            "name = \"witness\"",
            "name = \"lb-b\"",
            "17: nodes[2].name: duplicate lb-b: already used by nodes[1]",
            "own",
        ),
        (
            "\"10.0.1.11:7400\"",
            "\"10.0.1.10:7400\"",
            "15: nodes[1].links[0]: duplicate 10.0.1.10",
            "line 10",
        ),
        (
            "\"10.0.9.10:7400\"",
            "\"10.0.1.10:7400\"",
            "10: nodes[0].links[1]: duplicate 10.0.1.10",
            "links[0]",
        ),
        ("10.0.2.5:7400", "10.0.2.5", "19: nodes[2].links[0]: \"10.0.2.5\" is not IP:port", ""),
        ("10.0.2.5:7400", "10.0.2.5:0", "19: nodes[2].links[0]: \"10.0.2.5:0\" has port 0", ""),
        ("10.0.2.5:7400", "10.0.2.5:70000", "19: nodes[2].links[0]: ", "port above 65535"),
        ("10.0.2.5:7400", "witness:7400", "19: nodes[2].links[0]: ", "no host names"),
        ("10.0.2.5:7400", "0.0.0.0:7400", "19: nodes[2].links[0]: 0.0.0.0:7400 is not a uni", ""),
        ("[\"10.0.2.5:7400\"]", "[]", "19: nodes[2].links: is empty", "length is 1"),
        ("[\"10.0.2.5:7400\"]", "\"10.0.2.5:7400\"", "19: nodes[2].links: must be an array", ""),
        ("[\"10.0.2.5:7400\"]", "[1]", "19: nodes[2].links[0]: must be a string", "integer 1"),
        (
            "\"i-0aaa\"",
            "\"eni-0aaa\"",
            "11: nodes[0].instance_id: \"eni-0aaa\" is not a valid ID",
            "\"i-0abc",
        ),
        (
            "name = \"lb-b\"",
            "name = \"lb-b\"\ninstance_id = \"i-0aaa\"",
            "15: nodes[1].inst",
            "line 11",
        ),
        (
            "node = \"lb-a\"",
            "node = \"lb-c\"",
            "2: node: no such node \"lb-c\"",
            "use lb-a, lb-b or",
        ),
        (two, "", "8: nodes: two voters without an arbiter", "role = \"witness\""),
    ]);

    let errors = bad(&config_with("10.0.2.5:7400", "[2001:db8::5]:7400"));
    assert!(
        errors[0].contains("cannot connect to") && errors[0].contains("same order"),
        "{errors:?}"
    );

    let errors = bad(&config_with("10.0.2.5:7400", "127.0.0.1:7400"));
    assert!(errors[0].contains("127.0.0.1:7400 cannot connect to 10.0."), "{errors:?}");
}

#[test]
fn node_count_limits() {
    let node = |i: usize| format!("[[nodes]]\nname = \"n{i}\"\nlinks = [\"10.0.0.{i}:7400\"]\n");
    let file = |count: usize| {
        let nodes: String = (1..=count).map(node).collect();
        format!("cluster = \"c\"\n{nodes}[[groups]]\nname = \"g\"\npriority = {{ n1 = 1 }}\n")
    };
    assert!(bad(&file(1))[0].contains("nodes: a single node"));
    assert!(bad(&file(2))[0].contains("two voters without an arbiter"));
    for count in [3, 4, 9] {
        assert_eq!(good(&file(count)).nodes.len(), count);
    }
    assert!(bad(&file(10))[0].contains("nodes: has 10 entries; the maximum is 9"));
    assert!(bad("cluster = \"c\"\nnodes = []\ngroups = []\n")[0].contains("nodes: is empty"));
}

#[test]
fn groups() {
    let again = "\n[[groups]]\nname = \"b\"\npriority = { lb-b = 1, lb-a = 2 }\n\
                 addresses = [{ kind = \"elastic-ip\", allocation_id = \"eipalloc-0abc\" }]\n[cloud]";
    check(&[
        ("lb-b = 100", "lb-c = 100", "22: groups[0].priority.lb-c: no such node", "use lb-a"),
        ("lb-b = 100", "LB-B = 100", "22: groups[0].priority.LB-B:", "did you mean \"lb-b\"?"),
        ("lb-b = 100", "witnes = 100", "22: groups[0].priority.witnes:", "mean \"witness\"?"),
        (
            "lb-b = 100",
            "lb-b.prod.example = 100",
            "22: groups[0].priority.lb-b: a name with dots must be quoted",
            "\"lb-b.prod.example\"",
        ),
        (
            "lb-b = 100",
            "witness = 9",
            "22: groups[0].priority.witness: witness is a witness",
            "make",
        ),
        ("{ lb-a = 200, lb-b = 100 }", "{}", "22: groups[0].priority: is empty", "lb-a = 200"),
        (
            "[cloud]",
            "[[groups]]\nname=\"web\"\npriority={lb-a=1,lb-b=2}\n[cloud]",
            "25: groups[1].name: duplicate web",
            "",
        ),
        (
            "\n[cloud]",
            again,
            "27: groups[1].addresses[0]: duplicate eipalloc-0abc: already used by groups[0]",
            "once",
        ),
        (
            "\"eipalloc-0abc\"",
            "\"i-0abc\"",
            "23: groups[0].addresses[0].allocation_id: ",
            "eipalloc-",
        ),
        ("[cloud]", "preempt_delay = \"2days\"\n[cloud]", "24: groups[0].preempt_delay: ", "1day"),
    ]);

    // If a typo is too different for a suggestion, the key is also reported as missing.
    let errors = bad(&config_with("priority = {", "prio = {"));
    assert!(errors[0].contains(":20: groups[0].priority: is missing"), "{errors:#?}");
    assert!(errors[1].contains(":22: groups[0].prio: unknown key"), "{errors:#?}");
}

#[test]
fn checks() {
    let http = "http = \"http://127.0.0.1:80/healthz\"\n";
    check(&[
        (http, "", "28: checks[0]: has nothing to check", "http, tcp, command"),
        (
            http,
            "http = \"http://a/\"\ntcp = \"127.0.0.1:80\"\n",
            "31: checks[0].tcp: ",
            "two checks",
        ),
        (
            http,
            "http = \"127.0.0.1/x\"\n",
            "30: checks[0].http: \"127.0.0.1/x\" is not a valid URL",
            "",
        ),
        (http, "http = \"https://user@a/\"\n", "30: checks[0].http: ", ""),
        (http, "tcp = \"localhost:80\"\n", "30: checks[0].tcp: ", "is not IP:port"),
        (http, "command = []\n", "30: checks[0].command: is empty", ""),
        (http, "command = \"a 'b\"\n", "30: checks[0].command: has an unclosed quote", ""),
        (http, "command = \"  \"\n", "30: checks[0].command: is empty", ""),
        (http, "command = 5\n", "30: checks[0].command: must be an array or a string", ""),
        (http, "process = \"\"\n", "30: checks[0].process: is empty", ""),
        (http, "unit = \"\"\n", "30: checks[0].unit: is empty", ""),
        (http, "interface = \"\"\n", "30: checks[0].interface: is empty", ""),
        (http, "interface = \"eth 0\"\n", "30: checks[0].interface: \"eth 0\" is no", "ip link"),
        (http, "interface = \"a234567890123456\"\n", "30: checks[0].interface: ", "15 bytes"),
        ("fatal = true", "", "28: checks[0]: a failure", "weight = 1..253"),
        ("fatal = true", "fatal = true\nweight = 5", "32: checks[0].fatal: ", "not both"),
        ("fatal = true", "fatal = true\ntimeout = \"2s\"", "33: checks[0].timeout: 2s is", "1s"),
        (
            "fatal = true",
            "fatal = true\ngroups = [\"wep\"]",
            "33: checks[0].groups[0]: no such",
            "web",
        ),
        ("fatal = true", "fatal = true\ngroups = []", "33: checks[0].groups: is empty", ""),
        (
            "fatal = true",
            "fatal = true\ngroups = [\"web\", \"web\"]",
            "33: checks[0].groups[1]:",
            "",
        ),
        (
            "[admin]",
            "[[checks]]\nname = \"nginx\"\nprocess = \"x\"\nfatal = true\n[admin]",
            "34: checks[1].name: duplicate nginx: already used by checks[0].name",
            "",
        ),
    ]);
}

#[test]
fn arbiters() {
    let arbiter = |keys: &str| format!("[arbiter]\n{keys}\n[limits]");
    let in_s3 = arbiter("kind = \"s3\"\nbucket = \"records\"");
    // With a third voter, the arbiter would be one vote too many.
    check(&[("[limits]", &in_s3, "26: arbiter: requires exactly two nodes", "has 3")]);

    let witness =
        "[[nodes]]\nname = \"witness\"\nrole = \"witness\"\nlinks = [\"10.0.2.5:7400\"]\n";
    let two = VALID_CONFIG.replace(witness, "");
    let told = |old: &str, new: &str| {
        let errors = bad(&two.replace(old, new));
        let [error] = errors.as_slice() else { panic!("{new}: {errors:#?}") };
        error.clone()
    };

    for (keys, says) in [
        ("kind = \"s3\"", "arbiter.bucket: is missing"),
        ("kind = \"dynamodb\"", "arbiter.table: is missing"),
        ("bucket = \"records\"", "arbiter.kind: is missing"),
        (
            "kind = \"s3\"\nbucket = \"records\"\ntable = \"records\"",
            "arbiter.table: does not apply",
        ),
        ("kind = \"s3\"\nbucket = \"s3://records\"", "arbiter.bucket: must be a name of letters"),
        (
            "kind = \"s3\"\nbucket = \"records\"\nlease = \"500ms\"",
            "arbiter.lease: must be 1s to 1min",
        ),
        ("kind = \"s3\"\nbucket = \"records\"\nprefix = \"/x\"", "arbiter.prefix: may contain"),
        ("kind = \"file\"\nbucket = \"records\"", "arbiter.kind: must be \"s3\" or \"dynamodb\""),
    ] {
        let error = told("[limits]", &arbiter(keys));
        assert!(error.contains(says), "{error}");
    }

    let error = told("[limits]", "[limits]");
    assert!(error.contains("two voters without an arbiter"), "{error}");

    // A witness cannot take over.
    let text = two
        .replace("[limits]", &in_s3)
        .replace("name = \"lb-b\"", "name = \"lb-b\"\nrole = \"witness\"");
    let errors = bad(&text.replace("lb-a = 200, lb-b = 100", "lb-a = 200"));
    assert!(errors[0].contains("one of the two nodes is a witness"), "{errors:?}");
}

#[test]
fn private_addresses() {
    check(&[(
        "\"eipalloc-0abc\" }",
        "\"eipalloc-0abc\", private_ip = { lb-a = \"10.0.1.x\" } }",
        "23: groups[0].addresses[0].private_ip.lb-a: ",
        "is not an IPv4 address",
    )]);
}

#[test]
fn certificates() {
    let tls = "tls = { cert = \"/a\", key = \"/b\" }\n[[nodes]]";
    check(&[("[[nodes]]", tls, "8: security.tls.ca: is missing", "")]);
    let tls = "tls = { cert = \"/a\", key = \"/b\", ca = \"/c\" }\n[[nodes]]";
    let told = bad(&config_with("[[nodes]]", tls).replace("\"witness\"\nrole", "\"5\"\nrole"));
    assert!(told[0].contains("5 is not a valid DNS name"), "{told:?}");
}

#[test]
fn routes() {
    let address = "{ kind = \"elastic-ip\", allocation_id = \"eipalloc-0abc\" }";
    let route = |destination: &str, tables: &str| {
        format!("{{ kind = \"route\", destination = \"{destination}\", route_tables = {tables} }}")
    };
    let refused = |new: &str, start: &str, end: &str| check(&[(address, new, start, end)]);
    let (at, table) = ("23: groups[0].addresses[0]", "[\"rtb-0abc\"]");

    for (destination, told, end) in [
        ("172.31.255.1", "is not a CIDR prefix", "\"172.31.255.1/32\""),
        ("172.31.255.1/24", "has host bits set", "\"172.31.255.0/24\""),
        ("172.31.255.1/33", "is not a valid destination", "\"pl-0abc\""),
        ("overlay", "is not a valid destination", "192.168.255.1/32"),
        ("pl-", "is not a valid ID", "\"pl-0abc\""),
    ] {
        let start = format!("{at}.destination: {destination:?} {told}");
        refused(&route(destination, table), &start, end);
    }

    for (destination, told) in [
        ("127.0.0.2/32", "127.0.0.2/32 is a reserved range"),
        ("224.0.0.0/4", "224.0.0.0/4 is a reserved range"),
        ("10.0.1.11/32", "10.0.1.11 is a link address of lb-b"),
    ] {
        refused(&route(destination, table), &format!("{at}.destination: {told}"), "VPC's range");
    }

    let good = "172.31.255.1/32";
    refused(&route(good, "[]"), &format!("{at}.route_tables: is empty"), "");
    refused(
        &route(good, "[\"tgw-1\"]"),
        &format!("{at}.route_tables[0]: \"tgw-1\" is not a valid ID"),
        "rtb",
    );
    let twice = route(good, "[\"rtb-1\", \"rtb-1\"]");
    refused(&twice, &format!("{at}.route_tables[1]: duplicate rtb-1"), "once");

    // A destination must be listed once, with all of its route tables.
    let again = format!("{}, {}", route(good, table), route(good, "[\"rtb-2\"]"));
    refused(&again, "23: groups[0].addresses[1]: duplicate 172.31.255.1", "once");

    // A route with several tables does not shift the index that is reported for later entries.
    let elastic = |id: &str, more: &str| {
        format!("{{ kind = \"elastic-ip\", allocation_id = \"{id}\"{more} }}")
    };
    let apart = elastic("eipalloc-2", ", private_ip = { lb-b = \"10.0.1.30\" }");
    let all = [route(good, "[\"rtb-1\", \"rtb-2\"]"), elastic("eipalloc-1", ""), apart];
    refused(&all.join(", "), "23: groups[0].addresses[2]: lb-a could own both", "");

    let many: Vec<_> =
        (0..126).map(|n| route(&format!("10.8.{n}.0/24"), "[\"rtb-1\", \"rtb-2\"]")).collect();
    refused(&many.join(", "), "23: groups[0].addresses: contains 252", "limit is 250");
}

#[test]
fn release_on_isolation_is_rejected_for_an_elastic_ip() {
    let address = "{ kind = \"elastic-ip\", allocation_id = \"eipalloc-0abc\" }]";
    let both = "{ kind = \"secondary-ip\", ip = \"10.0.1.50\" }, { kind = \"elastic-ip\", \
                allocation_id = \"eipalloc-0abc\" }]\non_isolation = \"release\"";
    check(&[(address, both, "24: groups[0].on_isolation: ", "a separate group")]);
    check(&[(
        "[cloud]",
        "on_isolation = \"release\"\n[cloud]",
        "24: groups[0].on_isolation: \"release\" would only cause an outage, because an \
         Elastic IP reaches one interface",
        "use \"hold\"",
    )]);
}

#[test]
fn the_bridge_needs_a_peer_and_a_cloud_vip() {
    let seamless = |rest: &str| format!("seamless = true\n{rest}[cloud]");
    check(&[(
        "{ kind = \"elastic-ip\", allocation_id = \"eipalloc-0abc\" }]",
        "{ kind = \"announced\", ip = \"10.0.1.50\" }]\nseamless = true",
        "24: groups[0].seamless: has no effect",
        "remove the key",
    )]);
    check(&[(
        ", lb-b = 100 }",
        " }\nseamless = true",
        "23: groups[0].seamless",
        "two load balancers",
    )]);
    check(&[("[cloud]", &seamless("ports = []\n"), "25: groups[0].ports", "")]);
    check(&[("[cloud]", &seamless("drain = \"0s\"\n"), "25: groups[0].drain", "")]);
}

#[test]
fn addresses_that_a_program_moves() {
    let address = "{ kind = \"elastic-ip\", allocation_id = \"eipalloc-0abc\" }";
    let ids = config_with("name = \"lb-a\"", "name = \"lb-a\"\ncloud_id = \"42\"")
        .replace("name = \"lb-b\"", "name = \"lb-b\"\ncloud_id = \"43\"");
    let refused = |text: &str, locations: &[&str]| {
        let errors = bad(text);
        assert_eq!(errors.len(), locations.len(), "{errors:#?}");
        for (error, place) in errors.iter().zip(locations) {
            assert!(error.contains(place), "{error}\nlacks\n{place}");
        }
    };

    let command = |keys: &str| format!("{{ kind = \"command\"{keys} }}");
    let good = ", id = \"4711\", program = [\"/bin/true\"]";
    for (keys, told) in [
        (", id = \"4711\"", "[0].program: is missing"),
        (", program = [\"/bin/true\"]", "[0].id: is missing"),
        (", id = \"\", program = \"/bin/true\"", "[0].id: \"\" is empty"),
        (", id = \"-x\", program = \"/bin/true\"", "[0].id: \"-x\" begins with '-'"),
        (", id = \"a b\", program = \"/bin/true\"", "[0].id: \"a b\" contains ' '"),
        (", id = \"4711\", program = []", "[0].program: is empty"),
        (", id = \"4711\", program = [\"\"]", "[0].program: has an empty program name"),
        (&format!("{good}, fence = \"two\""), "[0].fence: must be \"none\", \"two-calls\" or"),
        (&format!("{good}, marked = \"yes\""), "[0].marked: must be a boolean"),
        (&format!("{good}, allocation_id = \"eipalloc-0abc\""), "[0].allocation_id: unknown key"),
    ] {
        refused(&ids.replace(address, &command(keys)), &[told]);
    }

    // Every possible owner needs a unique ID for the program.
    let nameless = config_with(address, &command(good));
    refused(&nameless, &["nodes[0].cloud_id: is missing", "nodes[1].cloud_id: is missing"]);
    let same = ids.replace("\"43\"", "\"42\"").replace(address, &command(good));
    refused(&same, &["nodes[1].cloud_id: duplicate 42"]);

    let twice = ids.replace(address, &format!("{0}, {0}", command(good)));
    refused(&twice, &["list each address only once"]);

    let released = ids.replace(
        &format!("[{address}]"),
        &format!("[{}]\non_isolation = \"release\"", command(good)),
    );
    refused(&released, &["a `command` address reaches one"]);
}

#[test]
fn announced_addresses() {
    let address = "[{ kind = \"elastic-ip\", allocation_id = \"eipalloc-0abc\" }]";
    let announced = "{ kind = \"announced\", ip = \"10.0.1.60\" }";
    for (new, start, end) in [
        ("[{ kind = \"announced\" }]".to_owned(), "23: groups[0].addresses[0].ip: is missing", ""),
        (
            format!("[{announced}, {{ kind = \"secondary-ip\", ip = \"10.0.1.61\" }}]"),
            "23: groups[0].addresses: announced addresses cannot be combined",
            "a separate group",
        ),
        (
            format!("[{announced}]\non_isolation = \"hold\""),
            "24: groups[0].on_isolation: \"hold\" would let two nodes answer",
            "remove this key",
        ),
    ] {
        check(&[(address, &new, start, end)]);
    }

    let quick = config_with("heartbeat_interval = \"200ms\"", "heartbeat_interval = \"10ms\"");
    let short = bad(&quick.replace(address, &format!("[{announced}]")));
    assert!(short.iter().any(|it| it.contains("at least 50ms")), "{short:#?}");

    let config = good(&config_with(address, &format!("[{announced}]")));
    assert_eq!(config.groups[0].on_isolation, vipward_core::OnIsolation::Release);
    let kinds = &config.core("lb-a").expect("a node").groups[0].addresses;
    assert_eq!(*kinds, [vipward_core::AddressKind::Announced]);
}

#[test]
fn secondary_addresses() {
    let address = "{ kind = \"elastic-ip\", allocation_id = \"eipalloc-0abc\" }";
    let secondary = |ip: &str| format!("{{ kind = \"secondary-ip\", ip = \"{ip}\" }}");
    let refused = |new: &str, start: &str, end: &str| check(&[(address, new, start, end)]);
    let at = "23: groups[0].addresses[0]";

    for (ip, told) in [
        ("10.0.1", ".ip: \"10.0.1\" is not an IP address"),
        ("127.0.0.1", ".ip: 127.0.0.1 is a reserved address"),
        ("169.254.1.1", ".ip: 169.254.1.1 is a reserved address"),
        ("224.0.0.1", ".ip: 224.0.0.1 is a reserved address"),
        ("0.0.0.0", ".ip: 0.0.0.0 is a reserved address"),
        ("255.255.255.255", ".ip: 255.255.255.255 is a reserved address"),
        ("10.0.1.11", ".ip: 10.0.1.11 is a link address of lb-b"),
        ("10.0.9.10", ".ip: 10.0.9.10 is a link address of lb-a"),
        ("10.0.2.5", ".ip: 10.0.2.5 is a link address of witness"),
    ] {
        refused(&secondary(ip), &format!("{at}{told}"), "");
    }

    refused("{ kind = \"secondary-ip\" }", &format!("{at}.ip: is missing"), "");
    for name in ["eth 0", "a234567890123456", "eth0:1", ".."] {
        let new =
            format!("{{ kind = \"secondary-ip\", ip = \"10.0.1.50\", interface = {name:?} }}");
        refused(
            &new,
            &format!("{at}.interface: {name:?} is not a valid interface name"),
            "ip link",
        );
    }

    // An address must be listed once, in one group.
    let twice = format!("{}, {}", secondary("10.0.1.50"), secondary("10.0.1.50"));
    let second =
        "23: groups[0].addresses[1]: duplicate 10.0.1.50: already used by groups[0].addresses[0]";
    refused(&twice, second, "once");
    let again = format!(
        "\n[[groups]]\nname = \"b\"\npriority = {{ lb-b = 1, lb-a = 2 }}\naddresses = [{}]\n[cloud]",
        secondary("10.0.1.50")
    );
    let text = config_with(address, &secondary("10.0.1.50")).replace("\n[cloud]", &again);
    let errors = bad(&text);
    assert!(errors[0].contains(":27: groups[1].addresses[0]: duplicate 10.0.1.50"), "{errors:?}");

    // A VIP cannot also be the private IP of an Elastic IP.
    let bound = "{ kind = \"elastic-ip\", allocation_id = \"eipalloc-0abc\", \
                 private_ip = { lb-a = \"10.0.1.50\" } }";
    let both = format!("{}, {bound}", secondary("10.0.1.50"));
    refused(&both, &format!("{at}.ip: 10.0.1.50 is a VIP, but"), "eipalloc-0abc on lb-a");
}

#[test]
fn cloud_admin_and_telemetry() {
    let long = format!("socket = \"/{}\"", "a".repeat(107));
    check(&[
        ("\"aws\"", "\"simulated\"", "24: cloud.endpoint_url: is missing", "simulated-cloud"),
        (
            "\"aws\"",
            "\"gcp\"",
            "25: cloud.provider: must be \"aws\", \"alibaba\" or \"simulated\"",
            "",
        ),
        (
            "\"aws\"",
            "\"aws\"\nclaim = \"fence\"",
            "26: cloud.claim: must be",
            "did you mean \"fenced\"",
        ),
        (
            "\"aws\"",
            "\"aws\"\nendpoint_url = \"localhost\"",
            "26: cloud.endpoint_url: ",
            "valid URL",
        ),
        ("127.0.0.1:7401", "localhost:7401", "34: admin.listen: ", "is not IP:port"),
        (
            "127.0.0.1:7401",
            "10.0.1.10:7400",
            "34: admin.listen: 10.0.1.10:7400 conflicts with the link",
            "lb-a",
        ),
        ("log = \"json\"", "level = \"loud\"", "38: telemetry.level: must be \"error\", ", ""),
        ("log = \"json\"", "otlp_endpoint = \"x:1\"", "38: telemetry.otlp_endpoint: ", ""),
        ("/etc/vipward/cluster.key", "", "7: security.key_file: \"\" is not a valid path", ""),
    ]);

    let errors = bad(&config_with("listen = \"127.0.0.1:7401\"", &long));
    assert!(errors[0].contains(":34: admin.socket: has 108 bytes"), "{errors:?}");
}

#[test]
fn all_errors_are_reported_together_in_line_order() {
    let text = config_with("misses = 3", "mises = 3")
        .replace("200ms", "1ms")
        .replace("lb-b = 100", "lb-x = 100")
        .replace("10.0.2.5:7400", "10.0.2.5")
        .replace("fatal = true", "fatal = true\nweight = 3");
    let errors = bad(&text);

    let starts =
        [":4: timing.h", ":5: timing.m", ":19: nodes[2].l", ":22: groups[0].p", ":32: checks"];
    assert_eq!(errors.len(), starts.len(), "{errors:#?}");
    for (error, start) in errors.iter().zip(starts) {
        assert!(
            error.strip_prefix("vipward.toml").is_some_and(|e| e.starts_with(start)),
            "{error}"
        );
    }

    let shown = parse(&text, "vipward.toml").expect_err("it has faults").to_string();
    assert!(shown.lines().all(|line| line.starts_with("error: vipward.toml:")), "{shown}");
}

#[test]
fn one_wrong_value_makes_no_further_errors() {
    // A node's invalid name does not also cause an error for its priority.
    let errors = bad(&config_with("name = \"lb-b\"", "name = \"lb b\""));
    assert_eq!(errors.len(), 1, "{errors:#?}");
    let errors = bad(&config_with("lb-a = 200, lb-b = 100", "lb-a = 900"));
    assert_eq!(errors.len(), 1, "{errors:#?}");
}

#[test]
fn hostile_text_is_truncated_and_escaped() {
    let long = "x".repeat(100_000);
    let errors = bad(&config_with("web-prod", &format!("\\u001b[31m{long}")));
    assert!(errors[0].len() < 300 && !errors[0].contains('\u{1b}'), "{}", errors[0]);
    let nested = format!("x = {}{}", "[".repeat(10_000), "]".repeat(10_000));
    assert!(!bad(&nested).is_empty());
}

#[test]
fn files_that_cannot_be_read() {
    let directory = tempfile::tempdir().expect("a directory");
    let told = |path: &std::path::Path| load(path).expect_err("it has a fault").to_string();
    assert!(told(&directory.path().join("none.toml")).contains("none.toml: does not exist"));
    assert!(told(directory.path()).contains("is not a regular file"));
    let file = directory.path().join("vipward.toml");
    std::fs::write(&file, b"node = \"a\"\n# caf\xe9").expect("a file");
    assert!(told(&file).contains("vipward.toml:2: incomplete utf-8"), "{}", told(&file));
    std::fs::write(&file, b"\xff\xfen\0").expect("a file");
    assert!(told(&file).contains("vipward.toml:1: invalid utf-8"), "{}", told(&file));
    std::fs::write(&file, vec![b'\n'; 2 << 20]).expect("a file");
    assert!(told(&file).contains("is larger than 1048576 bytes"));
    std::fs::write(&file, "").expect("a file");
    assert!(told(&file).contains("vipward.toml:1: nodes: is missing"));
    std::fs::write(&file, VALID_CONFIG).expect("a file");
    assert!(load(&file).is_ok());
}

#[test]
fn invalid_consistency_settings() {
    let consistency = |text: &str| format!("[consistency]\n{text}\n[limits]");
    let rows = [
        ("files = [\"etc/nginx/**\"]", "consistency.files[0]: ", ""),
        ("files = [\"/etc/**\"]\nignore = [\"(\"]", "consistency.ignore[0]: ", "unclosed"),
        ("files = [\"/etc/x\"]\napplied = { pid_file = \"nginx.pid\" }", "consistency.", "pid"),
        ("applied = { container_mount = 'edge' }", "consistency.", "absolute"),
        ("applied = { pid_file = '/a', container_mount = '/b' }", "consistency.", "exactly one"),
        ("applied = {}", "consistency.", "exactly one"),
        ("repair = \"pull\"", "consistency.repair: ", "list the files"),
        ("commands = [\"nginx '-V\"]", "consistency.commands[0]: ", ""),
    ];
    for (text, start, end) in rows {
        let errors = bad(&config_with("[limits]", &consistency(text)));
        let [error] = errors.as_slice() else { panic!("{text}: {errors:#?}") };
        assert!(error.contains(start) && error.contains(end), "{text}: {error}");
    }
}
