//! The instructions that `vipward init` prints when it has written the files.

use std::collections::BTreeSet;
use std::path::Path;

use super::plan::Plan;
use super::policy::CLUSTER_TAG;
use super::system;
use super::values::{Balancer, Vip};

/// The preparations outside vipward. `policy` is the path of the IAM policy, if there is one.
pub(super) fn preparations(plan: &Plan, policy: Option<&Path>) -> Vec<String> {
    let mut steps = vec![ports(plan)];
    steps.extend(secondary_addresses(plan));
    if let (Some(policy), Some(region)) = (policy, &plan.region) {
        let cluster = &plan.cluster;
        let policy = shell_word(&format!("file://{}", policy.display()));
        let mut step = format!(
            "With administrator credentials, grant the permissions to the load balancers' role:\n  \
             aws iam put-role-policy --role-name ROLE --policy-name vipward-{cluster} --policy-document {policy}"
        );
        if plan.interfaces().is_none()
            && plan.vips.iter().any(|it| matches!(it, Vip::ElasticIp { .. } | Vip::SecondaryIp(_)))
        {
            step.push_str(&format!(
                "\nThe policy applies to tagged resources, so tag each load balancer and its primary interface:\n  \
                 aws ec2 create-tags --region {region} --tags Key={CLUSTER_TAG},Value={cluster} \
                 --resources INSTANCE_ID INTERFACE_ID"
            ));
        }
        steps.push(step);
    }
    if plan.route_tables().next().is_some() {
        steps.push(
            "Create the route in each table, and disable the source/destination check (docs/addresses.md, Routes)."
                .to_owned(),
        );
    }
    if plan.has_ipv6() && plan.is_ec2() {
        let balancer = if plan.balancer == Balancer::Lvs {
            "enable IPv6 forwarding"
        } else {
            "make it listen on [::]"
        };
        steps.push(format!(
            "Give each load balancer an IPv6 address of its own, and {balancer} (docs/addresses.md, IPv6)."
        ));
    }
    if plan.arbiter.is_some() {
        steps.push("Create the arbiter's bucket or table (docs/arbiter.md, Setup).".to_owned());
    }
    if plan.balancer == Balancer::Lvs && !plan.is_ec2() {
        steps.push(
            "Make the VIP the real servers' default gateway, because LVS uses NAT (docs/lvs.md, NAT)."
                .to_owned(),
        );
    }
    steps
}

fn ports(plan: &Plan) -> String {
    let firewalls =
        if plan.is_ec2() { "security groups and host firewalls" } else { "your firewalls" };
    let mut lines = vec![format!("Allow this traffic in {firewalls}:")];
    let links: BTreeSet<u16> =
        plan.balancers.iter().chain(&plan.witness).map(|it| it.link.port()).collect();
    lines.extend(
        links
            .iter()
            .map(|port| format!("TCP {port} between all nodes, in both directions (heartbeats)")),
    );
    if plan.seamless == Some(true) {
        lines.push("UDP 7601 between the load balancers (seamless)".to_owned());
    }
    if plan.synchronizes_connections() {
        lines.push(
            "UDP 4789 between the load balancers (LVS connection synchronization)".to_owned(),
        );
    }
    lines.extend(plan.service.ports.firewall_rules());
    lines.extend(
        plan.service
            .probe
            .iter()
            .map(|it| format!("TCP {} from all nodes to the VIP (probe)", it.port)),
    );
    if plan.endpoint_url.is_none() && (plan.is_ec2() || plan.arbiter.is_some()) {
        lines.push(
            "TCP 443 from the load balancers to the AWS API, which must work without the VIP"
                .to_owned(),
        );
    }
    lines.join("\n  ")
}

/// How to assign the private addresses to which Elastic IPs are bound, if there are any.
fn secondary_addresses(plan: &Plan) -> Option<String> {
    let region = plan.region.as_ref()?;
    let bound = plan.vips.iter().flat_map(|vip| plan.balancers.iter().zip(vip.private_ips()));
    let commands: Vec<String> = bound
        .map(|(node, ip)| {
            let interface = node.interface.as_ref().map_or("INTERFACE_ID", |it| &it.interface_id);
            format!(
                "\n  aws ec2 assign-private-ip-addresses --region {region} --network-interface-id {interface} \
                 --private-ip-addresses {ip}  # {}",
                node.name
            )
        })
        .collect();
    (!commands.is_empty()).then(|| {
        format!(
            "With administrator credentials, assign the secondary private addresses:{}",
            commands.concat()
        )
    })
}

/// The recommended features that the plan lacks.
pub(super) fn recommendations(plan: &Plan) -> Option<String> {
    let seamless = (plan.seamless == Some(false)).then_some(
        "\n  --seamless: without it, clients wait seconds for the cloud when the load balancer fails (docs/seamless.md)",
    );
    let probe = plan.probe.is_none().then_some(
        "\n  --probe: without it, no alarm reports a firewall or route that blocks the VIP (docs/probe.md)",
    );
    let missing: String = seamless.into_iter().chain(probe).collect();
    (!missing.is_empty()).then(|| format!("Recommended, but not enabled:{missing}"))
}

/// How to configure the nodes other than `me`. Without `token`, the step names the command that prints it.
pub(super) fn join(
    plan: &Plan,
    me: Option<&str>,
    directory: Option<&Path>,
    token: Option<&str>,
) -> String {
    let others =
        plan.balancers.iter().chain(&plan.witness).filter(|it| Some(it.name.as_str()) != me);
    let others: Vec<String> = others.map(|it| format!("{} ({})", it.name, it.link.ip())).collect();
    let source = match (token, directory) {
        (Some(token), _) => {
            format!("Paste this token. It contains the cluster key, so keep it secret.\n{token}")
        }
        (None, None) => {
            "It reads the output of `sudo vipward init --print-token` from stdin.".to_owned()
        }
        (None, Some(directory)) => format!(
            "It reads the output of `vipward init --print-token --dir {}` from stdin.",
            shell_word(&directory.to_string_lossy())
        ),
    };
    format!("On {}, run:\n  sudo vipward init --join --start\n{source}", others.join(", "))
}

/// The remaining commands on the node `me`.
pub(super) fn on_this_node(me: &str, start_commands: &[String], is_starting: bool) -> String {
    if is_starting {
        format!(
            "This node is {me}. When all nodes are running, check the cluster:\n  sudo vipward status"
        )
    } else {
        format!(
            "This node is {me}. Test and start it:\n  sudo -u vipward vipward check --cloud\n  {}",
            system::as_root(start_commands)
        )
    }
}

fn shell_word(text: &str) -> String {
    shlex::try_quote(text).map_or_else(|_| text.to_owned(), |word| word.into_owned())
}
