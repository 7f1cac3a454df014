//! `[lvs]`: the choice of directors, and the files that are compared.

use std::path::Path;

use vipward_core::{GroupId, OnStop};

use super::*;
use crate::{LvsOnDown, LvsProbe, LvsServiceName};

fn with_lvs(text: &str) -> String {
    config_with("[limits]", &format!("[lvs]\n{text}\n[limits]"))
}

#[test]
fn the_first_groups_two_nodes_are_the_directors() {
    let config = good(&with_lvs("sync = true\nfile = \"/etc/ipvsadm.rules\""));
    let lvs = config.lvs.as_ref().unwrap();
    assert_eq!((lvs.group, lvs.sync, lvs.port, lvs.any_scheduler), (GroupId(0), true, 4789, false));
    // The LVS file is added to `consistency.files`, without creating a duplicate.
    assert_eq!(lvs.file.as_deref(), Some(Path::new("/etc/ipvsadm.rules")));
    assert_eq!(config.consistency.files, ["/etc/ipvsadm.rules"]);
    assert!(config.scans(&config.nodes[0]) && !config.scans(&config.nodes[2]));
    let twice = "file = \"/etc/x\"\n[consistency]\nfiles = [\"/etc/x\"]";
    assert_eq!(good(&with_lvs(twice)).consistency.files, ["/etc/x"]);
    assert_eq!(good(VALID_CONFIG).lvs, None);
}

#[test]
fn invalid_lvs_settings_are_refused() {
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

fn with_service(text: &str) -> String {
    with_lvs(&format!("[[lvs.services]]\n{text}"))
}

#[test]
fn servers_inherit_from_their_service_unless_they_override_it() {
    let config = good(&with_service(
        r#"address = "self:80"
on_down = "quiesce"
on_server_up = "/bin/up now"
checks = [{ https = "/healthz", port = 8443, insecure = true, status = [301, "200-299"] }]
sorry_server = { address = "10.0.2.99" }
servers = [
  { address = "10.0.2.11" },
  { address = "10.0.2.12:81", weight = 0, on_down = "remove", checks = [{ tcp = true }] },
]"#,
    ));

    let service = &config.lvs.as_ref().unwrap().services[0];
    assert_eq!(service.name.on_director([10, 0, 1, 10].into()).to_string(), "tcp 10.0.1.10:80");
    assert_eq!((service.scheduler.as_str(), service.flags), ("mh", [true, true, false]));
    assert_eq!(service.sorry_server.as_ref().unwrap().address.port(), 80);

    let [first, second] = service.servers.as_slice() else { panic!("{service:?}") };
    assert_eq!(
        (first.address.port(), first.weight, first.when_unused),
        (80, 1, LvsOnDown::Quiesce)
    );
    let LvsProbe::Http(target) = &first.checks[0].probe else { panic!("{first:?}") };
    assert_eq!(target.url().full(), "https://10.0.2.11:8443/healthz");

    assert_eq!((second.weight, second.when_unused), (0, LvsOnDown::Remove));
    assert_eq!(second.checks[0].probe, LvsProbe::Tcp(second.address));
    assert_eq!(second.on_up.as_deref().unwrap(), ["/bin/up", "now"]);
}

#[test]
fn a_firewall_mark_has_the_family_of_its_first_server() {
    let config = good(&with_service("fwmark = 7\nservers = [{ address = \"2001:db8::1\" }]"));
    let service = &config.lvs.as_ref().unwrap().services[0];
    assert_eq!((service.name, service.persistence_prefix), (LvsServiceName::Mark6(7), 128));
}

#[test]
fn each_error_in_a_service_is_reported_once_at_its_key() {
    let servers = "servers = [{ address = \"10.0.2.11\" }, { address = \"10.0.2.12\" }]";
    let web = |text: &str| format!("address = \"10.0.1.50:80\"\n{text}");

    for (text, key) in [
        (String::new(), "address"),
        ("address = \"0.0.0.0:80\"".to_owned(), "address"),
        ("address = \"10.0.1.50:0\"".to_owned(), "address"),
        ("fwmark = 1\nchecks = [{ tcp = true }]".to_owned(), "checks[0].port"),
        (web("fwmark = 1"), "fwmark"),
        ("fwmark = 1\nforward = 'full-nat'".to_owned(), "forward"),
        (web("protocol = 'sctp'\nforward = 'full-nat'"), "forward"),
        (web("sorry_server = { address = '10.0.2.9', forward = 'full-nat' }"), "forward"),
        (web("flags = [\"sh-port\"]"), "flags"),
        (web("min_servers = 3"), "min_servers"),
        (web("one_packet = true"), "one_packet"),
        (web("persistence = \"1500ms\""), "persistence"),
        (web("persistence = \"1s\"\npersistence_prefix = 33"), "persistence_prefix"),
        (web("sorry_server = { address = \"10.0.2.11\" }"), "sorry_server.address"),
        (web("sorry_server = { address = \"::1\" }"), "sorry_server.address"),
        (web("checks = [{ tcp = true, http = \"/\" }]"), "checks[0]"),
        (web("checks = [{ http = \"@example.com/\" }]"), "checks[0].http"),
        (web("checks = [{ http = \"/\", status = [\"299-200\"] }]"), "checks[0].status"),
        (web("checks = [{ tcp = true, body = \"ok\" }]"), "checks[0].body"),
    ] {
        let errors = bad(&with_service(&format!("{text}\n{servers}")));
        let [error] = errors.as_slice() else { panic!("{text}: {errors:#?}") };
        assert!(error.contains(&format!("lvs.services[0].{key}:")), "{text}: {error}");
    }
}

#[test]
fn full_nat_is_refused_for_ipv6() {
    let service = "address = '[2001:db8::50]:80'\nforward = 'full-nat'\nservers = [{ address = '2001:db8::11' }]";
    assert!(bad(&with_service(service)).concat().contains("only IPv4"));
}

#[test]
fn a_director_with_full_nat_keeps_its_role_for_a_restart() {
    for (forward, expected) in [("full-nat", OnStop::HoldForRestart), ("nat", OnStop::Handover)] {
        let config = good(&with_service(&format!(
            "address = '10.0.1.50:80'\nforward = '{forward}'\nservers = [{{ address = '10.0.2.11' }}]"
        )));
        assert_eq!(config.core(&config.nodes[0].name).unwrap().on_stop, expected);
    }
}

#[test]
fn a_service_that_the_kernel_cannot_serve_loads_with_a_warning() {
    let director = good(&with_lvs("")).nodes[0].links[0];
    let (own, heartbeat_port) = (director.ip(), director.port());
    let one_packet = "protocol = 'udp'\none_packet = true";

    for (address, server, keys, expected) in [
        ("10.0.1.50:53", "10.0.2.11", one_packet, Some("no replies")),
        ("10.0.1.50:514", "10.0.2.11", one_packet, None),
        ("10.0.1.50:5140", "10.0.2.11:514", one_packet, None),
        ("10.0.1.50:53", "10.0.2.11", &format!("{one_packet}\nforward = 'direct'"), None),
        ("10.0.1.50:80", "127.0.0.1", "", Some("loopback")),
        ("self:80", &own.to_string(), "", Some("balanced again")),
        ("self:80", &format!("{own}:8080"), "", None),
        ("10.0.1.50:80", &own.to_string(), "", None),
        ("self:22", "10.0.2.11", "", Some("SSH")),
        (&format!("self:{heartbeat_port}"), "10.0.2.11", "", Some("heartbeats")),
        ("10.0.1.50:22", "10.0.2.11", "", None),
    ] {
        let text = format!("address = '{address}'\nservers = [{{ address = '{server}' }}]\n{keys}");
        let config = good(&with_service(&text));
        let defects = config.lvs.unwrap().defects;

        assert_eq!(defects.len(), usize::from(expected.is_some()), "{text}: {defects:?}");
        for (defect, expected) in defects.iter().zip(expected) {
            assert!(defect.contains(expected), "{text}: {defect}");
            assert!(config.warnings.iter().any(|warning| warning.message() == defect));
        }
    }
}
