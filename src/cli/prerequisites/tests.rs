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

    let mut steps = vec![prerequisites.firewall_step(&Ports::default())];
    steps.extend(prerequisites.cloud_steps(Path::new(SCRIPT_FILE)));
    steps.extend(prerequisites.script(&Ports::default(), &SiteFacts::default()));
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
        "find_node a eni-0a",
        "find_node b 10.0.1.11",
        "plan_private_ip a 10.0.1.20",
        "plan_api_access b ''",
        "plan_return eipalloc-0a",
        "list_node_leftovers b 10.0.1.21",
        "plan_tags b",
        "plan_forwarding b",
        "plan_traffic tcp 7500 10.0.1.11 10.0.1.10",
        "plan_tunnel 7601 a b",
        "plan_route main rtb-0a fd12::1/128 a",
        "plan_bucket votes --endpoint-url https://store.example:9000",
    ] {
        assert_eq!(steps.matches(expected).count(), 1, "{expected}\n{steps}");
    }
}

#[test]
fn the_script_allows_the_traffic_between_haproxy_peers() {
    let config = config::parse(EDITED, "vipward.toml").unwrap();
    let ports = Ports { peers: [10000].into(), ..Ports::default() };
    let script =
        Prerequisites { config: &config, interfaces: &[] }.script(&ports, &SiteFacts::default());

    assert!(script.unwrap().contains("plan_traffic tcp 10000 10.0.1.11 10.0.1.10"));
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
    let count = |text: &str| steps_and_policy(text).0.matches("    plan_forwarding ").count();

    assert_eq!(count(&text), 0);
    assert_eq!(count(&format!("{text}[lvs]\n")), 2);
}

#[test]
fn a_group_without_vips_needs_the_port_for_external_health_checks() {
    let (steps, _) = steps_and_policy(include_str!("../../../config/no-addresses.toml"));
    assert!(steps.contains("TCP 7401 from the external health checks"), "{steps}");
}

#[test]
fn the_script_looks_up_no_instance_if_the_vips_are_not_on_ec2() {
    let (nodes, _) = EDITED.split_once("[[groups]]").unwrap();
    let group = "[[groups]]\nname = 'web'\npriority = { a = 1, b = 2 }\n\
                 addresses = [{ kind = 'announced', ip = '10.0.1.60' }]";
    let (steps, _) = steps_and_policy(&format!("{nodes}{group}"));

    assert!(
        steps.contains("    plan_bucket votes") && !steps.contains("    find_node "),
        "{steps}"
    );
}

#[test]
fn user_text_stays_text_in_the_script() {
    let text = EDITED.replace(":9000", ":9000/$(false)'");
    let config = config::parse(&text, "vipward.toml").unwrap();
    let facts = SiteFacts { vpc: Some("`false` \"$x"), ..SiteFacts::default() };
    let script = Prerequisites { config: &config, interfaces: &[] }
        .script(&Ports::default(), &facts)
        .unwrap();

    let (cluster, _) = script.split_once("# --- Calls").unwrap();
    let report =
        "command_not_found_handle() { echo \"$*\"; }; plan; echo \"$vpc\"; echo \"$policy\"";
    let output = std::process::Command::new("bash")
        .args(["-c", &format!("{cluster}{report}")])
        .output()
        .unwrap();

    let output = String::from_utf8(output.stdout).unwrap();
    for expected in [":9000/$(false)'\n", "\n`false` \"$x\n", "${aws:PrincipalAccount}"] {
        assert!(output.contains(expected), "{expected}\n{output}");
    }
}
