mod active_active;
mod examples;
mod lvs;
mod screens;

use std::collections::BTreeSet;
use std::fs;
use std::net::Ipv4Addr;

use clap::Parser;
use serde_json::{Value, json};
use vipward_aws::ec2::LocalInstance;
use vipward_config::Config;
use vipward_core::NodeId;

use super::files::NewFile;
use super::*;

const NODES: &str = "--nodes 10.0.1.10,10.0.1.11 --region eu-west-1";
/// Each kind of VIP, and whether it is configured in the kernel.
const VIPS: [(&str, bool); 6] = [
    ("elastic-ip=eipalloc-0abc", false),
    ("secondary-ip=10.0.1.50", true),
    ("route=172.31.255.1,rtb-0aaa,rtb-0bbb", true),
    ("announced=10.0.1.60", true),
    ("secondary-ip=2001:db8:0:1::50", true),
    ("route=fd12:3456::1,rtb-0aaa", true),
];
const TIEBREAKERS: [&str; 3] =
    ["--witness 10.0.3.10", "--arbiter s3=votes", "--arbiter dynamodb=votes"];

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    args: InitArgs,
}

fn arguments(line: &str) -> ClusterArgs {
    Line::try_parse_from(["init"].into_iter().chain(line.split_whitespace())).unwrap().args.cluster
}

fn planned(line: &str) -> Plan {
    let args = arguments(line);
    args.validate().unwrap();
    Plan::new(args, &[]).unwrap()
}

fn token_of(plan: &Plan) -> Token {
    Token {
        configuration: configuration::render(plan),
        key: Keys::generate().unwrap(),
        access: None,
    }
}

fn validated(plan: &Plan) -> Config {
    let token = token_of(plan);
    install::validate(&token).unwrap_or_else(|why| panic!("{why}\n{}", token.configuration))
}

fn policy_of(plan: &Plan) -> Option<Value> {
    Prerequisites { config: &validated(plan), interfaces: &[] }.policy()
}

fn actions(policy: &Value) -> BTreeSet<String> {
    let statements = policy["Statement"].as_array().unwrap();
    let actions = statements.iter().flat_map(|it| it["Action"].as_array().unwrap());
    actions.map(|it| it.as_str().unwrap().to_owned()).collect()
}

#[test]
fn every_combination_is_valid_without_warnings() {
    for (vip, is_in_kernel) in VIPS {
        for tiebreaker in TIEBREAKERS {
            let lvs = if vip.contains(':') {
                "lvs --real-servers 2001:db8:0:2::11,[2001:db8:0:2::12]:8080"
            } else {
                "lvs --real-servers 10.0.2.11,10.0.2.12:8080"
            };
            for balancer in ["nginx", "haproxy", lvs] {
                let is_lvs = balancer.starts_with("lvs");
                let mut line = format!("{NODES} {tiebreaker} --vip {vip} --balancer {balancer}");
                if is_lvs && !vip.starts_with("announced") {
                    line.push_str(" --route-tables rtb-0ccc");
                }
                assert!(arguments(&line).missing().is_empty(), "{line}");

                let config = validated(&planned(&line));
                assert!(config.warnings.is_empty(), "{line}: {:?}", config.warnings);
                assert!(system::needs_capabilities(&config), "{line}");
                let unbridged = validated(&planned(&format!("{line} --no-seamless")));
                assert_eq!(
                    system::needs_capabilities(&unbridged),
                    is_in_kernel || is_lvs,
                    "{line}"
                );
                assert_eq!(config.lvs.is_some(), is_lvs, "{line}");
                let addresses = &config.groups[0].addresses;
                assert!(addresses.iter().all(|it| it.is_ipv6() == vip.contains(':')), "{line}");
                let pid_file = (!is_lvs).then(|| PathBuf::from(format!("/run/{balancer}.pid")));
                assert_eq!(config.consistency.pid_file(), pid_file.as_deref(), "{line}");
            }
        }
    }
}

#[test]
fn lvs_moves_the_return_route_and_prepares_only_the_directors() {
    let lvs = "--vip eipalloc-0abc --balancer lvs --real-servers 10.0.2.11";
    let line = format!("{NODES} --witness 10.0.3.10 {lvs}");
    let plan = planned(&format!("{line} --route-tables rtb-0ccc"));
    assert!(actions(&policy_of(&plan).unwrap()).contains("ec2:ReplaceRoute"));
    let config = validated(&plan);
    assert_eq!(config.groups[0].addresses.len(), 2);

    let (director, witness) = (NodeId(0), NodeId(2));
    let files = system::files(&config, Some(director));
    let (path, sysctls) = files.iter().find(|(path, _)| path.starts_with("/etc/sysctl.d")).unwrap();
    assert!(sysctls.contains("net.ipv4.ip_forward = 1"));
    let commands = system::start_commands(&config, director, false);
    assert!(commands.iter().any(|it| it.ends_with(path.to_str().unwrap())), "{commands:?}");
    assert!(system::files(&config, Some(witness)).is_empty());
    assert_eq!(system::start_commands(&config, witness, false), ["systemctl enable --now vipward"]);
}

#[test]
fn lvs_moves_a_route_for_each_client_subnet() {
    let lvs = "--balancer lvs --real-servers 10.0.2.11 --route-tables rtb-0ccc";
    let line = format!("{NODES} --witness 10.0.3.10 --vip secondary-ip=10.0.1.50 {lvs}");
    assert!(arguments(&line).lacks_client_subnets());
    let config = validated(&planned(&format!("{line} --client-subnets 10.0.8.0/24,10.0.9.0/24")));
    let names: Vec<String> = config.groups[0].addresses.iter().map(|it| it.name()).collect();
    assert_eq!(names[1..], ["rtb-0ccc_0.0.0.0/0", "rtb-0ccc_10.0.8.0/24", "rtb-0ccc_10.0.9.0/24"]);
}

#[test]
fn lvs_requests_the_health_url_from_the_real_servers() {
    let lvs = "--vip announced=10.0.1.60 --balancer lvs --real-servers 10.0.2.11:8080";
    for (url, expected) in [
        ("http://127.0.0.1/healthz", r#"[{ http = "/healthz", timeout = "5s" }, "#),
        (
            "https://example.com/up?full",
            r#"[{ https = "/up?full", port = 443, host = "example.com", timeout = "5s" }, "#,
        ),
    ] {
        let plan = planned(&format!("{NODES} --witness 10.0.3.10 {lvs} --health-url {url}"));
        assert!(configuration::render(&plan).contains(expected), "{url}");
        assert!(validated(&plan).checks.is_empty(), "{url}");
    }
}

#[test]
fn user_text_cannot_add_keys() {
    let mut plan =
        planned("--nodes a.example=10.0.1.10,10.0.1.11,10.0.1.12 --vip announced=10.0.1.60");
    assert_eq!(validated(&plan).nodes[0].name, "a.example");
    plan.cluster = "web\"\nnode = \"auto".to_owned();
    assert!(install::validate(&token_of(&plan)).unwrap_err().starts_with("cluster: "));
}

#[test]
fn the_policies_allow_the_same_actions_as_the_examples_and_the_terraform_module() {
    let mut generated = BTreeSet::new();
    for (vip, _) in VIPS {
        for tiebreaker in TIEBREAKERS {
            let policy = policy_of(&planned(&format!("{NODES} {tiebreaker} --vip {vip}")));
            generated.extend(policy.iter().flat_map(actions));
        }
    }
    let vips = "--vip secondary-ip=2001:db8::50 --vip secondary-ip=2001:db8::51";
    let policy = policy_of(&planned(&format!("{NODES} --witness 10.0.3.10 {vips}"))).unwrap();
    generated.extend(actions(&serde_json::from_str(&policy::render(&policy)).unwrap()));

    let examples = [
        include_str!("../../../../config/iam-policy.json"),
        include_str!("../../../../config/iam-policy-arbiter.json"),
    ];
    let examples = examples.map(|text| actions(&serde_json::from_str::<Value>(text).unwrap()));
    // Only a bucket with a customer managed key requires KMS.
    let examples = examples.into_iter().flatten().filter(|it| !it.starts_with("kms:"));
    assert_eq!(generated, examples.collect::<BTreeSet<_>>());

    let module = include_str!("../../../../terraform/permissions.tf");
    let (_, daemon) = module.split_once("data \"aws_iam_policy_document\" \"daemon\"").unwrap();
    let lines = daemon.lines().take_while(|line| *line != "}");
    let strings = lines.filter(|line| !line.contains("variable")).flat_map(|line| line.split('"'));
    let is_action =
        |it: &&str| ["ec2:", "s3:", "dynamodb:"].iter().any(|name| it.starts_with(*name));
    assert_eq!(generated, strings.filter(is_action).map(str::to_owned).collect::<BTreeSet<_>>());
}

#[test]
fn a_policy_names_the_load_balancers_by_id_or_by_tag() {
    let interfaces = [("a", 10), ("b", 11), ("c", 12)].map(|(id, host)| PrimaryInterface {
        instance_id: format!("i-0{id}"),
        interface_id: format!("eni-0{id}"),
        private_ip: Ipv4Addr::new(10, 0, 1, host),
        account: "111122223333".to_owned(),
    });
    let line = "--nodes i-0a,i-0b --witness i-0c --vip secondary-ip=10.0.1.50 --region cn-north-1";
    let config = validated(&Plan::new(arguments(line), &interfaces).unwrap());
    let by_id = Prerequisites { config: &config, interfaces: &interfaces }.policy().unwrap();

    let prefix = "arn:aws-cn:ec2:cn-north-1:111122223333:network-interface";
    let expected = [format!("{prefix}/eni-0a"), format!("{prefix}/eni-0b")];
    assert_eq!(by_id["Statement"][1]["Resource"], json!(expected));
    assert_eq!(by_id["Statement"][2]["Resource"], json!([format!("{prefix}/*")]));

    let line = format!("{NODES} --witness 10.0.3.10 --vip eipalloc-0abc --cluster shop");
    let by_tag = policy_of(&planned(&line)).unwrap();
    let (address, nodes) = (&by_tag["Statement"][1], &by_tag["Statement"][2]);
    assert_eq!(address["Resource"], json!(["arn:aws:ec2:eu-west-1:*:elastic-ip/eipalloc-0abc"]));
    assert_eq!(nodes["Condition"]["StringEquals"]["aws:ResourceTag/vipward:cluster"], "shop");
    for statement in [address, nodes] {
        let account = &statement["Condition"]["StringEqualsIfExists"]["aws:ResourceAccount"];
        assert_eq!(account.as_str(), Some("${aws:PrincipalAccount}"));
    }
}

/// Runs the dialogue, which must read exactly these answers, and returns the configuration.
fn answered(options: &str, host: &HostFacts, answers: &[&str]) -> String {
    let text: String = answers.iter().map(|it| format!("{it}\n")).collect();
    let (mut args, mut input) = (arguments(options), text.as_bytes());
    questions::complete(&mut args, host, &mut input, &mut io::sink()).unwrap();
    assert!(input.is_empty());
    configuration::render(&Plan::new(args, &[]).unwrap())
}

#[test]
fn each_invalid_answer_is_asked_again_and_the_defaults_are_the_recommendations() {
    let host = HostFacts {
        balancer: Some(values::Balancer::Haproxy),
        instance: Some(LocalInstance { public_ip: "192.0.2.7".parse().ok(), ..Default::default() }),
        ..HostFacts::default()
    };
    let answers: [&[&str]; 11] = [
        &[
            "lb-a",
            "10.0.1.10",
            "10.0.1.10,10.0.1.10",
            "a b=10.0.1.10,10.0.1.11",
            "10.0.1.10, 10.0.1.11",
        ],
        &["10.0.1.11", "s3=", "s3=votes"],
        &["no"],
        &[
            "elastic-ip=203.0.113.1",
            "route=10.9.9.9,main",
            "secondary-ip=10.0.1.10",
            "eipalloc-0abc",
        ],
        &["eu-west-1a", "eu-west-1"],
        &["apache", ""],
        &["0", ""],
        &["", "10.0.1.20", "10.0.1.20,10.0.1.11", "10.0.1.20, 10.0.1.21"],
        &["maybe", ""],
        &["example.com", "203.0.113.1"],
        &[""],
    ];

    let options = "--vip eipalloc-0abc,10.0.1.20,10.0.1.21 --arbiter s3=votes --balancer HAProxy --seamless \
                   --probe http://203.0.113.1:80/";
    let expected = answered(&format!("{NODES} {options}"), &host, &[]);
    assert_eq!(answered("", &host, &answers.concat()), expected);
    assert!(
        questions::complete(&mut arguments(""), &host, &mut io::empty(), &mut io::sink()).is_err()
    );
}

fn live_site() -> HostFacts {
    let instance = LocalInstance {
        id: Some("i-0a".to_owned()),
        region: Some("eu-west-1".to_owned()),
        vpc: None,
        private_ip: "10.0.1.10".parse().ok(),
        public_ip: "203.0.113.1".parse().ok(),
    };
    HostFacts {
        balancer: Some(values::Balancer::Nginx),
        port: Some(80),
        instance: Some(instance),
        addresses: vec![[10, 0, 1, 10].into()],
        ..HostFacts::default()
    }
}

#[test]
fn a_live_site_needs_only_the_peer_the_allocation_and_the_secondary_addresses() {
    let options = "--vip eipalloc-0abc,10.0.1.20,10.0.1.21 --arbiter s3=votes --seamless \
                   --probe http://203.0.113.1:80/ --expose-metrics";
    let expected = answered(&format!("{NODES} {options}"), &live_site(), &[]);
    assert!(expected.contains("self:7401"), "{expected}");

    for nodes in ["10.0.1.11", "10.0.1.10,10.0.1.11"] {
        let vip = ["", "203.0.113.1", "eipalloc-0abc"];
        let rest = ["", "10.0.1.20,10.0.1.21", "", "", "yes"];
        let answers = [&[nodes, "s3=votes"][..], &vip, &rest].concat();
        assert_eq!(answered("", &live_site(), &answers), expected);
    }
}

#[test]
fn the_suggested_bucket_has_a_random_suffix() {
    let answers = ["10.0.1.11", "", "no", "secondary-ip=10.0.1.50", "", "", "", ""];
    let [first, second] = [(); 2].map(|()| answered("", &live_site(), &answers));

    assert!(first.contains("bucket = \"vipward-") && !first.contains("[admin]"), "{first}");
    assert_ne!(first, second);
}

#[test]
fn a_scripted_call_enables_the_bridge_and_recommends_an_untested_probe() {
    let line = format!("{NODES} --witness 10.0.3.10 --vip secondary-ip=10.0.1.50");
    let scripted = answered(&line, &HostFacts::default(), &[]);
    assert!(scripted.contains("seamless = true") && !scripted.contains("probe"), "{scripted}");
    assert!(next_steps::recommendation(&planned(&line)).unwrap().contains("--probe"));

    for option in ["--probe", "--no-probe"] {
        assert_eq!(next_steps::recommendation(&planned(&format!("{line} {option}"))), None);
    }
}

#[test]
fn the_opposite_options_equal_the_negative_answers() {
    let answers = ["10.0.3.10", "secondary-ip=10.0.1.50", "nginx", "", "no", "N", ""];
    let declined = answered(NODES, &HostFacts::default(), &answers);
    assert!(!declined.contains("seamless") && !declined.contains("probe"), "{declined}");

    let line = format!(
        "{NODES} --witness 10.0.3.10 --vip secondary-ip=10.0.1.50 --no-seamless --no-probe"
    );
    assert_eq!(answered(&line, &HostFacts::default(), &[]), declined);
}

#[test]
fn several_vips_share_one_group_and_one_policy() {
    let vips =
        "--vip eipalloc-0abc --vip eipalloc-0def,10.0.1.20,10.0.1.21 --vip secondary-ip=10.0.1.50";
    let plan =
        planned(&format!("{NODES} --witness 10.0.3.10 {vips} --seamless --probe --port 8443"));
    let config = validated(&plan);
    assert!(config.warnings.is_empty(), "{:?}", config.warnings);
    assert_eq!(config.groups[0].addresses.len(), 3);
    assert_eq!(config.groups[0].seamless.as_ref().unwrap().ports, [80, 443, 8443]);

    let policy = policy_of(&plan).unwrap().to_string();
    assert!(policy.contains("eipalloc-0def") && policy.contains("AssignPrivateIpAddresses"));

    let prerequisites = Prerequisites { config: &config, interfaces: &[] };
    let steps = next_steps::firewall(&plan, &prerequisites).rules
        + &next_steps::preparations(&plan, &prerequisites, Path::new(SCRIPT_FILE)).concat();
    for expected in ["TCP 7400", "UDP 7601", "TCP 8443", "bash prepare-aws.sh"] {
        assert!(steps.contains(expected), "{steps}");
    }
}

#[test]
fn a_check_that_cannot_detect_a_frozen_load_balancer_causes_a_warning() {
    let plan = planned(&format!("{NODES} --witness 10.0.3.10 --vip eipalloc-0abc --port 5432"));
    let warnings = Service::fitted(&plan, &validated(&plan), None).unwrap().warnings.concat();
    assert!(warnings.contains("frozen") && warnings.contains("/run/nginx.pid"), "{warnings}");
    assert!(configuration::render(&plan).contains("tcp = \"127.0.0.1:5432\""));
    assert!(!arguments("--vip secondary-ip=10.0.1.50 --port 5432").has_default_probes());
}

#[test]
fn a_token_tolerates_surrounding_text_but_no_missing_line() {
    let token = token_of(&planned(&format!("{NODES} --witness 10.0.3.10 --vip eipalloc-0abc")));
    let text = token.encode();

    let pasted = format!("Paste this token.\n{text}\nmore").replace('\n', " \r\n");
    let decoded = Token::decode(pasted.as_bytes()).unwrap();
    assert_eq!((decoded.configuration, decoded.key), (token.configuration, token.key));
    // An unquoted shell variable joins the lines.
    assert!(Token::decode(text.replace('\n', " ").as_bytes()).is_ok());

    for lost in 1..text.lines().count() {
        let mut lines: Vec<&str> = text.lines().collect();
        lines.remove(lost);
        assert!(Token::decode(lines.join("\n").as_bytes()).is_err(), "line {lost}");
    }
}

#[test]
fn a_token_cannot_carry_the_settings_of_one_node() {
    let plan = planned(&format!("{NODES} --witness 10.0.3.10 --vip eipalloc-0abc"));
    for setting in ["node = \"lb-a\"", "security = { key_file = \"/srv/key\" }"] {
        let mut token = token_of(&plan);
        token.configuration = format!("{setting}\n{}", token.configuration);
        assert!(install::validate(&token).unwrap_err().contains("join token"), "{setting}");
    }
}

#[test]
fn a_failed_write_removes_the_earlier_files_and_their_directories() {
    let directory = tempfile::tempdir().unwrap();
    let file = |name: &str| NewFile::public(directory.path().join(name), "text".to_owned());
    // The parent of the second file is the first file.
    assert!(files::create_all(&[file("a/b/first"), file("a/b/first/second")]).is_err());
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
}
