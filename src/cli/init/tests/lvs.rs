//! Full NAT, the servers' checks and the return routes of `init --balancer lvs`.

use vipward_config::{LvsOnDown, LvsProbe};

use super::*;
use crate::site::return_routes::captured;

fn line(options: &str) -> String {
    format!(
        "--nodes 10.0.1.10,10.0.1.11 --region eu-west-1 --balancer lvs --real-servers 10.0.2.11,10.0.2.12 {options}"
    )
}

#[test]
fn without_route_tables_every_port_gets_full_nat_and_nothing_else_changes_in_the_vpc() {
    for vip in ["eipalloc-0abc", "eipalloc-0abc,10.0.1.20,10.0.1.21", "secondary-ip=10.0.1.50"] {
        let line = line(&format!("--witness 10.0.3.10 --vip {vip} --port 80,443"));
        assert!(arguments(&line).missing().is_empty() && !arguments(&line).lacks_client_subnets());

        let plan = planned(&line);
        let config = validated(&plan);
        let lvs = config.lvs.as_ref().unwrap();
        assert!(lvs.uses_only_full_nat() && !lvs.sync && config.warnings.is_empty(), "{vip}");
        assert_eq!((lvs.services.len(), config.groups[0].addresses.len()), (2, 1));

        let files = format!("{:?}", system::files(&config, Some(NodeId(0))));
        assert!(files.contains("vs.conntrack = 1") && !files.contains("sloppy_tcp"), "{files}");
        let prerequisites = Prerequisites { config: &config, interfaces: &[] };
        let steps = prerequisites.firewall_step(&plan.service.ports);
        assert!(steps.contains("FORWARD"), "{steps}");

        let script = prerequisites.script(&plan.service.ports, &SiteFacts::default()).unwrap();
        assert!(!script.contains("plan_forwarding lb-a"), "{script}");
    }
}

#[test]
fn an_ipv6_vip_still_requires_route_tables() {
    let line = line("--witness 10.0.3.10 --vip secondary-ip=2001:db8::50");
    assert_eq!(arguments(&line).missing(), ["--route-tables"]);
}

/// For each port and server, the ports of its HTTP and TCP checks, and whether it is quiesced.
fn checks_of(plan: &Plan) -> Vec<String> {
    let services = validated(plan).lvs.unwrap().services;
    let servers = services.iter().flat_map(|service| &service.servers);

    let descriptions = servers.map(|server| {
        let checks = server.checks.iter().map(|check| match &check.probe {
            LvsProbe::Http(target) => format!(" http {} {:?}", target.port(), check.timeout),
            LvsProbe::Tcp(address) => format!(" tcp {}", address.port()),
            LvsProbe::Command(..) => unreachable!(),
        });
        let quiesce = if server.when_unused == LvsOnDown::Quiesce { " quiesce" } else { "" };
        format!("{}:{}{quiesce}", server.address.port(), checks.collect::<String>())
    });
    descriptions.collect()
}

#[test]
fn the_web_ports_of_a_server_that_has_passed_the_http_check_share_it() {
    let mut plan = planned(&line("--witness 10.0.3.10 --vip eipalloc-0abc --port 80,443,5432"));
    plan.service.http_servers.insert("10.0.2.11".to_owned());

    let expected = [
        "80: http 80 5s tcp 80 quiesce",
        "80: tcp 80 quiesce",
        "443: http 80 5s tcp 443 quiesce",
        "443: tcp 443 quiesce",
        "5432: tcp 5432",
        "5432: tcp 5432",
    ];
    assert_eq!(checks_of(&plan), expected);
}

#[test]
fn every_port_gets_the_health_url_and_keeps_its_own_check() {
    let options =
        "--witness 10.0.3.10 --vip eipalloc-0abc --port 443,80,3306 --health-url /healthz";
    let mut checks = checks_of(&planned(&line(options)));
    checks.dedup();

    let expected = [
        "80: http 80 5s tcp 80 quiesce",
        "443: http 80 5s tcp 443 quiesce",
        "3306: http 80 5s tcp 3306 quiesce",
    ];
    assert_eq!(checks, expected);
}

#[test]
fn a_return_route_is_an_error_only_if_it_takes_heartbeats() {
    for (witness, clients, is_error) in [
        ("10.0.2.13", "10.0.1.0/24", true),
        ("10.0.2.13", "10.0.9.0/24", false),
        ("10.0.9.13", "10.0.9.0/24", false),
    ] {
        let options = format!(
            "--witness {witness} --vip secondary-ip=10.0.1.50 --route-tables rtb-0ccc --client-subnets {clients}"
        );
        let captured = captured(&validated(&planned(&line(&options))));
        assert_eq!(!captured.errors.is_empty(), is_error, "{options}");
        assert!(captured.warnings.iter().any(|warning| warning.contains("source NAT")));
    }
}
