use super::*;

/// A file that `init` could not have written: it has no region, two groups, other ports and a prefix.
const EDITED: &str = r#"cluster = "shop"
nodes = [
  { name = "a", links = ["10.0.1.10:7500"], instance_id = "i-0a", network_interface_id = "eni-0a" },
  { name = "b", links = ["10.0.1.11:7500"] },
]
arbiter = { kind = "s3", bucket = "votes", prefix = "prod/", endpoint_url = "https://store.example:9000" }
[[groups]]
name = "web"
priority = { a = 1, b = 2 }
seamless = true
addresses = [{ kind = "elastic-ip", allocation_id = "eipalloc-0a", private_ip = { a = "10.0.1.20", b = "10.0.1.21" } }]
[[groups]]
name = "mail"
priority = { a = 2, b = 1 }
addresses = [{ kind = "route", destination = "fd12::1/128", route_tables = ["rtb-0a"] }]
"#;

fn steps_and_policy(text: &str) -> (String, Option<String>) {
    let config = config::parse(text, "vipward.toml").unwrap();
    let prerequisites = Prerequisites { config: &config, interfaces: &[] };

    let steps = prerequisites.steps(&Ports::default(), Path::new("my policy.json"));
    (steps.join("\n"), prerequisites.policy().as_ref().map(policy::render))
}

#[test]
fn the_steps_follow_an_edited_file() {
    let (steps, _) = steps_and_policy(EDITED);

    for expected in [
        "TCP 7500 between",
        "UDP 7601",
        "TCP 443 from the load balancers to the AWS API",
        "TCP 9000 from the load balancers to store.example",
        "Values=10.0.1.11 ",
        "eni-0a --private-ip-addresses 10.0.1.20  # a",
        "Value=shop --resources INSTANCE_ID INTERFACE_ID  # b",
        "'file://my policy.json'",
        "INTERFACE_ID --no-source-dest-check  # b",
        "eni-0a --route-table-id rtb-0a --destination-ipv6-cidr-block fd12::1/128",
        "aws s3 mb s3://votes --endpoint-url",
    ] {
        assert_eq!(steps.matches(expected).count(), 1, "{expected}\n{steps}");
    }
}

#[test]
fn the_policy_follows_an_edited_file() {
    let policy = steps_and_policy(EDITED).1.unwrap();

    for expected in
        ["ec2:*:*:route-table/rtb-0a", "instance/i-0a", "ResourceTag", "s3:::votes/prod/shop/*"]
    {
        assert!(policy.contains(expected), "{expected}\n{policy}");
    }
    assert!(!policy.contains("RequestedRegion"), "{policy}");
}

#[test]
fn other_platforms_need_nothing_from_aws() {
    for text in [
        include_str!("../../../config/alibaba.toml"),
        include_str!("../../../config/no-addresses.toml"),
    ] {
        let (steps, policy) = steps_and_policy(text);

        assert!(steps.contains("TCP 7400") && !steps.to_lowercase().contains("aws"), "{steps}");
        assert_eq!(policy, None);
    }
}

#[test]
fn lvs_directors_need_forwarding_even_without_a_route() {
    let (without_route, _) = EDITED.rsplit_once("[[groups]]").unwrap();
    let text = without_route.replace("seamless = true\n", "");
    let count = |text: &str| steps_and_policy(text).0.matches("--no-source-dest-check").count();

    assert_eq!(count(&text), 0);
    assert_eq!(count(&format!("{text}[lvs]\n")), 2);
}

#[test]
fn a_group_without_vips_needs_the_port_for_external_health_checks() {
    let (steps, _) = steps_and_policy(include_str!("../../../config/no-addresses.toml"));
    assert!(steps.contains("TCP 7401 from the external health checks"), "{steps}");
}
