//! IPv6 secondary addresses and routes.

use vipward_core::AddressKind;

use super::*;

const ELASTIC_IP: &str = "{ kind = \"elastic-ip\", allocation_id = \"eipalloc-0abc\" }";

fn secondary(ip: &str) -> String {
    format!("{{ kind = \"secondary-ip\", ip = \"{ip}\" }}")
}

fn route(destination: &str) -> String {
    format!("{{ kind = \"route\", destination = \"{destination}\", route_tables = [\"rtb-1\"] }}")
}

fn with(addresses: &[String]) -> String {
    config_with(ELASTIC_IP, &addresses.join(", "))
}

#[test]
fn two_spellings_are_one_address() {
    let file = |ip, host| good(&with(&[secondary(ip), route(host), route("::/0")]));
    let short = file("2001:db8:0:1::50", "fd12:3456::1/128");
    let long = file("2001:DB8:0:1:0:0:0:0050", "FD12:3456:0::0001/128");
    assert_eq!(long.digest, short.digest);
    assert!(long.warnings.is_empty(), "{:?}", long.warnings);

    let reloaded = long.with_ids_of(&short);
    assert_eq!(reloaded.groups, short.groups);
    let core = reloaded.core("lb-a").unwrap();
    let names: Vec<String> = reloaded.groups[0].addresses.iter().map(Address::name).collect();
    assert_eq!(names, ["2001:db8:0:1::50", "rtb-1_fd12:3456::1/128", "rtb-1_::/0"]);
    let routed = |in_kernel| AddressKind::Route { in_kernel };
    assert_eq!(core.groups[0].addresses, [AddressKind::SecondaryIpv6, routed(true), routed(false)]);
}

#[test]
fn a_check_of_the_vip_is_directed_to_the_ipv6_loopback() {
    let check = "[[checks]]\nname = \"vip\"\ntcp = \"[2001:db8::50]:80\"\nfatal = true\n";
    let config = good(&format!("{}\n{check}", with(&[secondary("2001:db8::50")])));
    let warnings = format!("{:?}", config.warnings);
    assert!(warnings.contains("connect to [::1]"), "{warnings}");
}

#[test]
fn duplicates_are_found_in_any_spelling() {
    for pair in [
        [secondary("2001:db8::50"), secondary("2001:DB8:0::50")],
        [secondary("2001:db8::50"), route("2001:db8:0::50/128")],
        [route("fd12::/64"), route("FD12:0::/64")],
    ] {
        let errors = bad(&with(&pair));
        assert!(errors[0].contains("addresses[1]: duplicate"), "{errors:?}");
    }
    // Unlike in IPv4, a /32 is not a single address.
    let config = good(&with(&[route("2001:db8::/32"), route("2001:db8::/128")]));
    assert_eq!(config.vips().count(), 1);
}

#[test]
fn unusable_addresses_are_rejected_with_an_alternative() {
    let refused = |text: &str, key: &str, alternative: &str| {
        let errors = bad(text);
        assert!(errors.iter().any(|it| it.contains(key) && it.contains(alternative)), "{errors:?}");
    };
    for ip in ["fd00:ec2::254", "fe80::1", "ff02::1", "::ffff:10.0.1.50", "::1", "::"] {
        refused(&with(&[secondary(ip)]), "addresses[0].ip:", "2001:db8:0:1::50");
        refused(&with(&[route(&format!("{ip}/128"))]), ".destination:", "fd12:3456::1/128");
    }
    refused(&with(&[route("fd00:ec2::/32")]), ".destination:", "fd12:3456::1/128");
    refused(&with(&[route("fd12::1")]), ".destination:", "\"fd12::1/128\"");
    refused(&with(&[route("fd12::1/64")]), ".destination:", "\"fd12::/64\"");
    refused(&with(&[route("fd12::1/32")]), ".destination:", "\"fd12::1/128\"");
    for ip in ["2001:db8::50/128", "[2001:db8::50]"] {
        refused(&with(&[secondary(ip)]), "addresses[0].ip:", "without a prefix length or brackets");
    }

    let bound = ELASTIC_IP.replace(" }", ", private_ip = { lb-a = \"2001:db8::20\" } }");
    refused(&with(&[bound]), "private_ip.lb-a:", "secondary-ip");

    let mut over_ipv6 = with(&[secondary("2001:db8:0::1:11")]);
    for subnet in ["1", "2", "9"] {
        for host in ["5", "10", "11"] {
            let link = format!("[2001:db8::{subnet}:{host}]:");
            over_ipv6 = over_ipv6.replace(&format!("10.0.{subnet}.{host}:"), &link);
        }
    }
    refused(&over_ipv6, "is a link address of lb-b", "use a free address");
}
