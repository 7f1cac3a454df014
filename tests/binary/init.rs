//! `vipward init`: its files, its errors, and a cluster that runs on its output.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;

use serde_json::{Value, json};

use crate::fixture::{
    ALLOCATION, Cloud, Cluster, NAMES, Plan, Ran, WITNESS, command, request, vipward_with,
    wait_for, wait_until,
};

const LAN: &str = "--nodes 10.0.1.10,10.0.2.10 --witness 10.0.3.10 --vip announced=10.0.1.60";
/// The EC2 actions of the simulated cloud that vipward might call.
const ACTIONS: [&str; 9] = [
    "AssignPrivateIpAddresses",
    "AssociateAddress",
    "DescribeAddresses",
    "DescribeInstances",
    "DescribeNetworkInterfaces",
    "DescribeRouteTables",
    "DisassociateAddress",
    "ReplaceRoute",
    "UnassignPrivateIpAddresses",
];

fn init(directory: &Path, options: &str) -> Ran {
    let args = ["init", "--dir", directory.to_str().unwrap()];
    vipward_with(args.into_iter().chain(options.split_whitespace()), &Plan::environment(0))
}

fn names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).unwrap();
    let mut names: Vec<String> =
        entries.map(|it| it.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

/// Starts a cloud whose instances have the nodes' link addresses.
fn start_cloud(plan: &Plan, more: &[&str]) -> Cloud {
    let interfaces = [0, 1, WITNESS].map(|n| format!("eni-0{n}=i-0{n},{}", plan.link(n).ip()));
    let mut args: Vec<&str> =
        interfaces.iter().flat_map(|it| ["--interface", it.as_str()]).collect();
    args.extend(more);
    Cloud::start(plan.endpoint(), plan.directory.path(), &args)
}

/// Runs `init` with instance IDs, makes `plan` use the result, and denies every action that its policy does not allow.
fn configure(plan: &mut Plan, cloud: &Cloud, vip: &str) {
    let (output, url) = (plan.path("output"), format!("http://{}", plan.endpoint()));
    let nodes = "--nodes i-00,i-01 --witness i-02 --region eu-west-1";
    // The simulated cloud also serves as the load balancer's health endpoint.
    let api = format!("--endpoint-url {url} --health-url {url}/_vipward/holders");
    init(&output, &format!("{nodes} {api} --vip {vip}")).exits(0);

    let policy = fs::read_to_string(output.join("iam-policy.json")).unwrap();
    let denied: Vec<&str> =
        ACTIONS.into_iter().filter(|it| !policy.contains(&format!("\"ec2:{it}\""))).collect();
    cloud.faults(&json!({ "deny": denied }));

    // The nodes share a machine without nginx. tests/installed/new_user.py runs the unchanged file.
    let text = fs::read_to_string(output.join("vipward.toml")).unwrap();
    let (text, _) = text.split_once("[[checks]]\nname = \"nginx-process\"").unwrap();
    let (_, local) = plan.config.split_once("[admin]").unwrap();
    let key = output.join("cluster.key");
    // The default lease is shorter than a second, and these tests are not about timing.
    let timing = "[timing]\nmisses = 10\n";
    plan.config =
        format!("{text}{timing}[security]\nkey_file = \"{}\"\n[admin]{local}", key.display());
}

#[test]
fn a_cluster_from_instance_ids_fails_over_with_only_the_generated_permissions() {
    let mut plan = Plan::new();
    let cloud = start_cloud(&plan, &[]);
    configure(&mut plan, &cloud, ALLOCATION);
    let nodes = [0, 1, WITNESS].map(|node| Some(plan.start_node(node)));
    let mut cluster = Cluster::new(nodes, cloud, plan);

    let holds =
        |cluster: &Cluster, node: usize| cluster.cloud.holder() == Some(format!("eni-0{node}"));
    let master = wait_for("an owner", || (0..WITNESS).find(|n| holds(&cluster, *n)));
    cluster.wait_status(1 - master, "passes its preflight", |status: &Value| {
        status["preflight"]["ok"] == true && !status["preflight"]["checked_ms_ago"].is_null()
    });
    for node in [1 - master, WITNESS] {
        cluster.wait_status(node, "knows the master", |status: &Value| {
            status["groups"][0]["master"] == NAMES[master] && status["standing"] != "joining"
        });
    }

    cluster.kill(master);
    wait_until("the standby owns the VIP", || holds(&cluster, 1 - master));
}

#[test]
fn check_cloud_passes_with_only_the_generated_permissions() {
    for is_route in [false, true] {
        let mut plan = Plan::new();
        let cloud = start_cloud(&plan, &["--route-table", "rtb-0aaa=172.31.255.1/32=eni-00"]);
        let vip = if is_route {
            // A route requires a load balancer without the source/destination check.
            let call = b"Action=ModifyNetworkInterfaceAttribute&NetworkInterfaceId=eni-00&SourceDestCheck.Value=false";
            assert_eq!(request(cloud.at, "POST", "/", &[], call).unwrap().status, 200);
            "route=172.31.255.1,rtb-0aaa"
        } else {
            "secondary-ip=10.0.1.50"
        };

        configure(&mut plan, &cloud, vip);
        let ran = plan.check(0, &["--cloud"]).exits(0);
        assert!(ran.stdout.lines().next_back().unwrap().starts_with("READY TO START"), "{ran:?}");
    }
}

#[test]
fn check_cloud_ends_with_its_result_also_for_an_invalid_file() {
    let ran = Plan::new().with("[limits]", "[limits").check(0, &["--cloud"]).exits(2);
    assert!(ran.stderr.lines().next_back().unwrap().starts_with("FAILED"), "{ran:?}");
}

#[test]
fn a_joined_node_gets_the_same_files_and_they_stay_private() {
    let work = tempfile::tempdir().unwrap();
    let [first, second, token] = ["first", "second", "token"].map(|name| work.path().join(name));
    let ran = init(&first, LAN).exits(0);
    let key = fs::read_to_string(first.join("cluster.key")).unwrap();
    assert!(!ran.stdout.contains(key.trim()) && !ran.stdout.contains("BEGIN"), "{ran:?}");

    fs::write(&token, init(&first, "--print-token").exits(0).stdout).unwrap();
    // Joining again changes nothing, and is no error.
    for _ in 0..2 {
        let mut join = command(["init", "--join", "--dir", second.to_str().unwrap()], &[]);
        let joined = join.stdin(fs::File::open(&token).unwrap()).output().unwrap();
        assert!(joined.status.success(), "{joined:?}");
    }

    for directory in [&first, &second] {
        assert_eq!(names(directory), ["cluster.key", "kernel-addresses.conf", "vipward.toml"]);
        let mode = |name| fs::metadata(directory.join(name)).unwrap().permissions().mode() & 0o7777;
        assert_eq!(["cluster.key", "vipward.toml"].map(mode), [0o600, 0o640]);
    }
    for name in names(&first) {
        assert_eq!(fs::read(first.join(&name)).unwrap(), fs::read(second.join(&name)).unwrap());
    }

    // The daemon would reject this key file, although its contents are right.
    fs::set_permissions(second.join("cluster.key"), fs::Permissions::from_mode(0o644)).unwrap();
    let mut join = command(["init", "--join", "--dir", second.to_str().unwrap()], &[]);
    let refused = join.stdin(fs::File::open(&token).unwrap()).output().unwrap();
    assert_eq!(refused.status.code(), Some(1), "{refused:?}");
}

#[test]
fn an_active_active_cluster_prints_its_dns_records_on_every_node() {
    let work = tempfile::tempdir().unwrap();
    let [first, second, token] = ["first", "second", "token"].map(|name| work.path().join(name));
    let created =
        init(&first, &format!("{LAN} --vip announced=10.0.1.61 --active-active --probe")).exits(0);

    fs::write(&token, init(&first, "--print-token").exits(0).stdout).unwrap();
    let mut join = command(["init", "--join", "--json", "--dir", second.to_str().unwrap()], &[]);
    let joined = join.stdin(fs::File::open(&token).unwrap()).output().unwrap();
    let joined: Value = serde_json::from_slice(&joined.stdout).unwrap();

    let text = fs::read_to_string(second.join("vipward.toml")).unwrap();
    for (ip, group, node) in [("10.0.1.60", "web-1", "lb-a"), ("10.0.1.61", "web-2", "lb-b")] {
        let record = format!("IN A {ip}  ; group {group}, normally on {node}");
        assert!(created.stdout.contains(&record), "{created:?}");
        assert!(joined["next_steps"].to_string().contains(&record), "{joined}");
        assert!(text.contains(&format!("name = \"{group}\"")), "{text}");
    }
}

#[test]
fn an_existing_file_is_kept_and_nothing_is_written() {
    for name in ["vipward.toml", "cluster.key", "kernel-addresses.conf"] {
        let work = tempfile::tempdir().unwrap();
        let path = work.path().join(name);
        fs::write(&path, "mine").unwrap();
        assert!(init(work.path(), LAN).exits(1).sentence().contains(name));
        assert_eq!(fs::read_to_string(&path).unwrap(), "mine");

        fs::remove_file(&path).unwrap();
        symlink(work.path().join("elsewhere"), &path).unwrap();
        init(work.path(), LAN).exits(1);
        assert_eq!(names(work.path()), [name]);
    }
}

#[test]
fn bad_input_is_explained_and_nothing_is_written() {
    let work = tempfile::tempdir().unwrap();
    let with = |old: &str, new: &str| LAN.replace(old, new);
    for (options, expected) in [
        (String::new(), "--nodes"),
        (with("--witness 10.0.3.10", ""), "--witness or --arbiter"),
        (with(",10.0.2.10", ""), "2 to 9 load balancers"),
        (with("10.0.2.10", "lb.example.com"), "neither an IP address nor an instance ID"),
        (with("10.0.2.10", "lb-a=10.0.2.10"), "lb-a"),
        (with("10.0.3.10", "10.0.1.10"), "10.0.1.10"),
        (with("10.0.1.60", "10.0.1.10"), "unused address"),
        (with("announced=", ""), "secondary-ip=IP"),
        (with("announced", "secondary-ip"), "--region"),
        (with("announced=10.0.1.60", "elastic-ip=203.0.113.1 --region eu-west-1"), "eipalloc-"),
        (with("--witness 10.0.3.10", "--arbiter s3=*"), "s3=BUCKET"),
        (format!("{LAN} --balancer lvs"), "--real-servers"),
        (format!("{LAN} --cluster a/b"), "cluster: "),
        (format!("{LAN} --active-active"), "at least two VIPs"),
        (format!("{LAN} --join"), "--join"),
        ("--join".to_owned(), "--print-token"),
    ] {
        let ran = init(&work.path().join("output"), &options).exits(2);
        assert!(ran.stderr.contains(expected), "{options}: {ran:?}");
        assert!(names(work.path()).is_empty(), "{options}");
    }
}

#[test]
fn instance_ids_are_stored_only_for_an_api_without_metadata() {
    let plan = Plan::new();
    let _cloud = start_cloud(&plan, &[]);
    let url = format!("http://{}", plan.endpoint());
    let cluster =
        format!("init --nodes i-00,i-01 --witness i-02 --vip {ALLOCATION} --region eu-west-1");

    for (name, option) in [("ec2", String::new()), ("compatible", format!("--endpoint-url {url}"))]
    {
        let mut init =
            command(format!("{cluster} {option} --dir").split_whitespace(), &Plan::environment(0));
        let ran = init.arg(plan.path(name)).env("AWS_ENDPOINT_URL", &url).output().unwrap();
        assert!(ran.status.success(), "{ran:?}");

        let script = fs::read_to_string(plan.path(name).join("prepare-aws.sh")).unwrap();
        assert!(script.contains("find_node lb-b eni-01"), "{script}");

        let text = fs::read_to_string(plan.path(name).join("vipward.toml")).unwrap();
        for key in ["instance_id", "network_interface_id"] {
            assert_eq!(text.contains(key), !option.is_empty(), "{text}");
        }
    }
}

#[test]
fn a_failed_lookup_is_explained() {
    let plan = Plan::new();
    let cloud = start_cloud(&plan, &[]);
    let api = format!("--region eu-west-1 --endpoint-url http://{}", plan.endpoint());
    let options = format!("--nodes i-00,i-0fff --witness i-02 --vip {ALLOCATION} {api}");
    let output = plan.path("output");

    assert!(init(&output, &options).exits(2).sentence().contains("i-0fff"));

    cloud.faults(&json!({ "deny": ["*"] }));
    assert!(init(&output, &options).exits(1).sentence().contains("UnauthorizedOperation"));
    assert!(!output.exists());
}
