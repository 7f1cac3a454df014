//! The groups, probes and DNS records of `--active-active`.

use super::*;

const ELASTIC_IPS: &str = "--vip eipalloc-0abc --vip eipalloc-0def,10.0.1.20,10.0.1.21";
const SECONDARY_IPS: &str = "--vip secondary-ip=10.0.1.50 --vip secondary-ip=10.0.1.51";
const PROBES: &str = "--probe http://203.0.113.1:80/ --probe http://203.0.113.2:80/";

fn line(options: &str) -> String {
    format!("{NODES} --witness 10.0.3.10 --active-active {options}")
}

/// For each group, the last letters of the load balancers' names, highest priority first.
fn rankings(config: &Config) -> Vec<String> {
    let ranking = |group: &vipward_config::Group| {
        let mut ranked: Vec<_> = group.priorities.iter().flatten().zip('a'..='z').collect();
        ranked.sort();
        ranked.into_iter().rev().map(|(_, letter)| letter).collect()
    };
    config.groups.iter().map(ranking).collect()
}

#[test]
fn each_vip_gets_its_own_master_probe_and_record() {
    let routes = "--vip route=fd12::1,rtb-0a,rtb-0b --vip route=fd12::2,rtb-0a,rtb-0b";
    let announced = "--vip announced=10.0.1.60 --vip announced=10.0.1.61";

    for (options, kind, ips) in [
        (format!("{ELASTIC_IPS} {PROBES} --seamless"), "A", ["203.0.113.1", "203.0.113.2"]),
        (format!("{SECONDARY_IPS} --probe --seamless"), "A", ["10.0.1.50", "10.0.1.51"]),
        (format!("{routes} --probe --seamless"), "AAAA", ["fd12::1", "fd12::2"]),
        (format!("{announced} --probe"), "A", ["10.0.1.60", "10.0.1.61"]),
    ] {
        for tiebreaker in TIEBREAKERS {
            let config =
                validated(&planned(&format!("{NODES} {tiebreaker} --active-active {options}")));
            assert_eq!(config.warnings, [], "{options}");
            assert_eq!(rankings(&config), ["ab", "ba"], "{options}");

            let step = dns::step(&config).unwrap();
            assert_eq!(
                step.contains("loss of its zone"),
                options.contains("secondary-ip"),
                "{step}"
            );

            for ((group, ip), master) in config.groups.iter().zip(ips).zip(["lb-a", "lb-b"]) {
                assert!(group.preempt, "{options}");
                assert_eq!(group.seamless.is_some(), options.contains("--seamless"));
                assert_eq!(group.probe.as_ref().unwrap().target.server_name(), ip);

                let record =
                    step.lines().find(|it| it.contains(&format!("IN {kind} {ip} "))).unwrap();
                assert!(
                    record.ends_with(&format!("{}, normally on {master}", group.name)),
                    "{step}"
                );
            }
        }
    }
}

#[test]
fn each_address_family_is_spread_and_an_idle_node_takes_over_first() {
    for (ips, expected) in [
        ("10.0.1.50 10.0.1.51", &["acb", "bca"][..]),
        ("10.0.1.50 10.0.1.51 10.0.1.52 10.0.1.53", &["abc", "bca", "cab", "abc"]),
        ("10.0.1.50 2001:db8::50 10.0.1.51 2001:db8::51", &["acb", "acb", "bca", "bca"]),
    ] {
        let vips: String = ips.split(' ').map(|ip| format!(" --vip secondary-ip={ip}")).collect();
        let plan = planned(&format!("{NODES} --nodes 10.0.1.12 --active-active{vips}"));

        assert_eq!(rankings(&validated(&plan)), expected, "{ips}");
    }
}

#[test]
fn an_unknown_public_ip_is_not_guessed() {
    for probes in ["", "--probe http://a.example.com/ --probe http://10.0.1.21/"] {
        let config = validated(&planned(&line(&format!("{ELASTIC_IPS} {probes}"))));

        let step = dns::step(&config).unwrap();
        assert_eq!(step.matches("IN A PUBLIC_IP").count(), 2, "{step}");
        assert!(step.contains("--allocation-ids eipalloc-0abc eipalloc-0def"), "{step}");
    }
}

#[test]
fn other_layouts_get_no_records() {
    let one_group = line(SECONDARY_IPS).replace("--active-active", "");
    assert_eq!(dns::step(&validated(&planned(&one_group))), None);

    let mut two_services = validated(&planned(&line(SECONDARY_IPS)));
    two_services.groups[1].name = "mail".to_owned();
    assert_eq!(dns::step(&two_services), None);
}

#[test]
fn unsuitable_options_are_explained() {
    let with = |more: &str| line(&format!("{SECONDARY_IPS} {more}"));

    for (options, expected) in [
        (line("--vip eipalloc-0abc"), "at least two VIPs;"),
        (line("--vip eipalloc-0abc --vip eipalloc-0def"), "eipalloc-ID,IP,IP"),
        (line(&format!("{ELASTIC_IPS} --probe")), "a URL for each VIP"),
        (with("--balancer lvs"), "requires nginx or HAProxy"),
        (with("--vip route=192.168.0.0/24,rtb-0a"), "single address"),
        (with("--vip secondary-ip=2001:db8::50"), "each address family"),
        (with("--vip eipalloc-0abc"), "cannot mix"),
        (with("--vip announced=10.0.1.60"), "announced VIPs and cloud VIPs"),
        (with("--probe http://example.com/"), "each of the 2 VIPs"),
        (with("--probe http://example.com/a --probe http://example.com/b"), "two probes request"),
        (with("--probe http://10.0.1.51/ --probe http://10.0.1.50/"), "a different VIP"),
        (with(PROBES).replace("--active-active", ""), "specify --probe once"),
    ] {
        let args = arguments(&options);
        let error = args.validate().and_then(|()| Plan::new(args, &[])).err().unwrap_or_default();

        assert!(error.contains(expected), "{options}: {error}");
    }
}

#[test]
fn the_dialogue_asks_until_it_has_two_vips_and_a_probe_for_each() {
    let host = HostFacts::default();
    let answers = [
        "eipalloc-0abc",
        "eipalloc-0abc eipalloc-0def,10.0.1.20,10.0.1.21",
        "lvs",
        "nginx",
        "203.0.113.1",
        "203.0.113.1 203.0.113.2",
        "no",
    ];

    assert_eq!(
        answered(&line("--seamless --port 80"), &host, &answers),
        answered(&line(&format!("--seamless {ELASTIC_IPS} {PROBES}")), &host, &[])
    );
}
