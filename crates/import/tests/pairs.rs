//! Pairs of inconsistent or misleading files: each is translated as keepalived reads it, or produces a warning.
#![allow(clippy::unwrap_used, clippy::panic)] // Helpers outside #[test].
use vipward_import::{
    ConfFile, ConfLocation, ImportOptions, ImportOutput, ImportProvider, NodeConf, NoteKind,
    NullResolver, import,
};

fn of(files: [&str; 2], options: &ImportOptions) -> Result<ImportOutput, String> {
    let source = |(name, text): (&str, &str)| NodeConf {
        node: Some(name.to_owned()),
        text: ConfFile { name: format!("{name}.conf"), text: text.to_owned() },
    };
    let sources: Vec<NodeConf> = ["lb-a", "lb-b"].into_iter().zip(files).map(source).collect();
    import(&sources, &NullResolver, options).map_err(|refusal| refusal.to_string())
}

fn options() -> ImportOptions {
    ImportOptions {
        witness: Some("10.0.3.10".parse().unwrap()),
        provider: Some(ImportProvider::Announced),
        ..ImportOptions::default()
    }
}

/// One instance, with the additional directives in `more`.
fn instance(name: &str, id: u8, own: u8, priority: u8, more: &str) -> String {
    format!(
        "vrrp_instance {name} {{\n interface eth0\n virtual_router_id {id}\n priority {priority}\n unicast_src_ip \
         10.0.1.{own}\n unicast_peer {{\n  10.0.1.{}\n }}\n{more}}}\n",
        21 - own
    )
}

const VIP: &str = " virtual_ipaddress {\n  10.0.1.50\n }\n";

#[track_caller]
fn made(a: &str, b: &str) -> ImportOutput {
    let made = of([a, b], &options()).unwrap();
    assert_eq!(made.gaps, 0, "{}", made.toml);
    made
}

fn gap_lines(made: &ImportOutput) -> Vec<usize> {
    let gaps = made.findings.iter().filter(|it| matches!(it.kind, NoteKind::Gap(_)));
    gaps.map(|it| it.at.as_ref().unwrap().line).collect()
}

/// Asserts that a warning refers to this line of lb-a's file, and mentions `name`.
#[track_caller]
fn warns(made: &ImportOutput, line: usize, name: &str) {
    let at = Some(ConfLocation { file: "lb-a.conf".into(), line });
    let mut warnings = made.findings.iter().filter(|it| it.kind == NoteKind::Warning);
    assert!(warnings.any(|it| it.at == at && it.text.contains(name)), "{:#?}", made.findings);
}

#[test]
fn a_check_that_one_node_has_is_a_gap() {
    let script = "vrrp_script gw {\n script \"/bin/true\"\n}\n";
    let tracks = format!("{VIP} track_script {{\n  gw\n }}\n");
    let a = format!("{script}{}", instance("VI", 5, 10, 150, &tracks));
    let made = of([&a, &instance("VI", 5, 11, 100, VIP)], &options()).unwrap();
    assert_eq!(gap_lines(&made), [1, 15]);
}

#[test]
fn a_tracked_process_keeps_its_terminate_delay_as_the_grace_period() {
    for (keys, expected) in [
        ("", Some("0s")),
        ("delay 0", Some("0s")),
        ("delay 2", Some("2s")),
        ("fork_delay 2", Some("0s")),
        ("terminate_delay 0.25", Some("250ms")),
        ("delay 2\n weight 0 reverse", None),
    ] {
        let process = format!("vrrp_track_process lb {{\n process nginx\n {keys}\n}}\n");
        let tracks = format!("{VIP} track_process {{\n  lb\n }}\n");
        let file = |own, priority| process.clone() + &instance("VI", 5, own, priority, &tracks);
        let toml = made(&file(10, 150), &file(11, 100)).toml;
        let grace = toml.lines().find(|line| line.starts_with("grace "));
        assert_eq!(grace.and_then(|line| line.split('"').nth(1)), expected, "{keys}");
    }
}

#[test]
fn instances_are_matched_by_their_router_id() {
    let vip = |host: u8| format!(" virtual_ipaddress {{\n  10.0.1.{host}\n }}\n");
    let a = instance("VI_1", 5, 10, 100, &vip(50)) + &instance("VI_2", 6, 10, 90, &vip(60));
    let b = instance("VI_1", 6, 11, 110, &vip(60)) + &instance("VI_2", 5, 11, 80, &vip(50));
    let toml = made(&a, &b).toml;
    let place = |text: &str| toml.find(text).unwrap_or_else(|| panic!("no {text} in\n{toml}"));
    assert!(place("{ lb-a = 100, lb-b = 80 }") < place("10.0.1.50"), "{toml}");
    assert!(place("{ lb-a = 90, lb-b = 110 }") < place("10.0.1.60"), "{toml}");
}

#[test]
fn addresses_and_networks_that_only_one_node_has_are_warned_of() {
    let both = " virtual_ipaddress {\n  10.0.1.50\n  203.0.113.10/28 dev eth0\n }\n";
    let made = made(&instance("VI", 5, 10, 150, both), &instance("VI", 5, 11, 100, VIP));
    warns(&made, 11, "lb-b");
    warns(&made, 11, "203.0.113.10/28");
}

#[test]
fn nopreempt_on_the_better_node_alone_lets_a_weight_move_the_address() {
    let script = "vrrp_script up {\n script \"/bin/true\"\n weight -20\n}\n";
    let tracks = format!("{VIP} track_script {{\n  up\n }}\n");
    let a = format!("{script}{}", instance("VI", 5, 10, 101, &format!(" nopreempt\n{tracks}")));
    let b = format!("{script}{}", instance("VI", 5, 11, 100, &tracks));
    let toml = made(&a, &b).toml;
    assert!(toml.contains("preempt  = false") && toml.contains("fatal    = true"), "{toml}");
}

#[test]
fn each_of_several_interfaces_gets_a_check() {
    let other = instance("VI_2", 6, 10, 150, &VIP.replace("50", "60")).replace("eth0", "eth1");
    let a = instance("VI_1", 5, 10, 150, VIP) + &other;
    let b = a.replace("unicast_src_ip 10.0.1.10", "unicast_src_ip 10.0.1.11");
    let toml = made(&a, &b.replace("  10.0.1.11\n", "  10.0.1.10\n")).toml;
    assert!(
        toml.contains("interface = \"eth0\"\n") && toml.contains("interface = \"eth1\"\n"),
        "{toml}"
    );
    let renamed = b.replace("  10.0.1.11\n", "  10.0.1.10\n").replace("eth", "ens");
    let made = of([&a, &renamed], &options()).unwrap();
    assert_eq!(gap_lines(&made), [1, 13]);
    assert!(!made.toml.contains("[[checks]]"), "{}", made.toml);
}

#[test]
fn a_part_of_a_programs_name_stays_a_command() {
    let script = |line: &str| format!("vrrp_script up {{\n script \"{line}\"\n}}\n");
    let tracks = format!("{VIP} track_script {{\n  up\n }}\n");
    for (line, expected) in [
        ("pgrep mysql", "command  = [\"pgrep\", \"mysql\"]"),
        ("pgrep -x mysql", "process  = \"mysql\""),
        ("pgrep haproxy", "process  = \"haproxy\""),
        ("[[ -f /run/down ]] && exit 1", "command  = [\"/bin/bash\", \"-c\""),
    ] {
        let of = |own| format!("{}{}", script(line), instance("VI", 5, own, own + 90, &tracks));
        let toml = made(&of(10), &of(11)).toml;
        assert!(toml.contains(expected), "{line}: {toml}");
    }
}

#[test]
fn invalid_input_is_refused_with_its_reason() {
    let (a, b) = (instance("VI", 5, 10, 150, VIP), instance("VI", 5, 11, 100, VIP));
    for (witness, why) in [
        ("10.0.1.11", "load balancer"),
        ("10.0.1.50", "VIP"),
        ("2001:db8::7", "IP version"),
        ("0.0.0.0", "host address"),
    ] {
        let options = ImportOptions { witness: Some(witness.parse().unwrap()), ..options() };
        let refused = of([&a, &b], &options).unwrap_err();
        assert!(refused.starts_with("--witness ") && refused.contains(why), "{refused}");
    }
    let refused = of([&a, "! nothing yet\n"], &options()).unwrap_err();
    assert!(refused.contains("lb-b.conf") && refused.contains("vrrp_instance"), "{refused}");
}

#[test]
fn a_condition_that_names_no_node_is_reported() {
    let more = format!("@edge1 priority 200\n@lb-b priority 90\n{VIP}");
    let made = made(&instance("VI", 5, 10, 150, &more), &instance("VI", 5, 11, 100, &more));

    warns(&made, 9, "edge1");
    assert_eq!(
        made.findings.iter().filter(|note| note.text.contains("no node is named")).count(),
        1
    );
}

#[test]
fn a_node_that_lists_itself_as_a_peer_is_not_a_further_node() {
    let file = |priority: u8| {
        format!(
            "vrrp_instance VI {{\n interface eth0\n virtual_router_id 5\n priority {priority}\n \
             unicast_peer {{\n  10.0.1.10\n  10.0.1.11\n }}\n{VIP}}}\n"
        )
    };
    let (a, b) = (file(150), file(100));

    // The files do not show which address belongs to which node.
    let unlinked = of([&a, &b], &options()).unwrap();
    assert!(unlinked.gaps == 2 && !unlinked.toml.contains("lb-c"), "{}", unlinked.toml);

    let links = [("lb-a", "10.0.1.10"), ("lb-b", "10.0.1.11")];
    let links = links.map(|(node, ip)| (node.to_owned(), ip.parse().unwrap())).into();
    let options = ImportOptions { links, ..options() };
    let linked = of([&a, &b], &options).unwrap();
    assert!(linked.gaps == 0 && !linked.toml.contains("lb-c"), "{}", linked.toml);

    // A third address is a node without a file.
    let [a, b] = [a, b].map(|file| file.replace("10.0.1.11\n", "10.0.1.11\n  10.0.1.12\n"));
    let three = of([&a, &b], &options).unwrap();
    assert!(three.gaps == 1 && three.toml.contains("10.0.1.12:7400"), "{}", three.toml);
}
