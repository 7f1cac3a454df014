//! The `aws` commands that prepare an account. None of them moves a VIP.

use std::path::Path;

use vipward_config::{Address, ArbiterStore, Destination, Node};
use vipward_sys::quoting::shell_word;

use super::policy::CLUSTER_TAG;
use super::{Prerequisites, is_on_interface};

/// The placeholders for unknown IDs.
const INSTANCE: &str = "INSTANCE_ID";
const INTERFACE: &str = "INTERFACE_ID";

impl Prerequisites<'_> {
    /// The tags precede the policy, so that replacing an older policy never removes a permission.
    pub(super) fn aws_steps(&self, policy_file: &Path) -> Vec<String> {
        let steps = [
            ("Look up the IDs for the commands below", self.look_up_ids()),
            (
                "With administrator credentials, assign the secondary private addresses that are missing",
                self.assign_addresses(),
            ),
            (
                "Tag each load balancer and its interface, because the policy applies to tagged resources",
                self.create_tags(),
            ),
            (
                "With administrator credentials, grant the permissions to the load balancers' role",
                self.put_policy(policy_file),
            ),
            (
                "Disable the source/destination check, and create the routes that are missing (docs/addresses.md, Routes; docs/lvs.md for LVS)",
                self.create_routes(),
            ),
            (
                "Create the arbiter's bucket or table, unless it exists (docs/arbiter.md, Setup)",
                self.create_store(),
            ),
        ];

        let needed = steps.into_iter().filter(|(_, commands)| !commands.is_empty());
        needed
            .map(|(purpose, commands)| format!("{purpose}:\n  {}", commands.join("\n  ")))
            .collect()
    }

    fn aws(&self, operation: &str) -> String {
        match &self.config.cloud.region {
            Some(region) => format!("aws {operation} --region {}", shell_word(region)),
            None => format!("aws {operation}"),
        }
    }

    /// An EC2 command about a node's interface.
    fn on_interface(&self, operation: &str, node: &Node, options: &str) -> String {
        let (command, (_, interface)) = (self.aws(&format!("ec2 {operation}")), self.ids(node));
        let interface = shell_word(interface.unwrap_or(INTERFACE));
        format!("{command} --network-interface-id {interface} {options}  # {}", node.name)
    }

    fn look_up_ids(&self) -> Vec<String> {
        let owners = self.owners(|it| is_on_interface(it) || is_route(it));
        let unknown = owners.filter(|node| !matches!(self.ids(node), (Some(_), Some(_))));
        let links = unknown.filter_map(|node| node.links.iter().find(|it| it.is_ipv4()));
        let addresses: Vec<String> = links.map(|it| it.ip().to_string()).collect();

        Vec::from_iter((!addresses.is_empty()).then(|| {
            format!(
                "{} --filters Name=addresses.private-ip-address,Values={} --output text \
                 --query 'NetworkInterfaces[].[VpcId,PrivateIpAddress,Attachment.InstanceId,NetworkInterfaceId]'",
                self.aws("ec2 describe-network-interfaces"),
                addresses.join(",")
            )
        }))
    }

    fn assign_addresses(&self) -> Vec<String> {
        let mut commands = Vec::new();
        for address in self.ec2_addresses() {
            let Address::ElasticIp { private_ip, .. } = address else { continue };
            commands.extend(self.config.nodes.iter().filter_map(|node| {
                let options = format!("--private-ip-addresses {}", private_ip.get(&node.name)?);
                Some(self.on_interface("assign-private-ip-addresses", node, &options))
            }));
        }
        commands
    }

    fn create_tags(&self) -> Vec<String> {
        let (command, cluster) = (self.aws("ec2 create-tags"), shell_word(&self.config.cluster));
        let tag = |node: &Node| {
            let (instance, interface) = self.ids(node);
            let ids = [instance.unwrap_or(INSTANCE), interface.unwrap_or(INTERFACE)]
                .map(shell_word)
                .join(" ");
            format!(
                "{command} --tags Key={CLUSTER_TAG},Value={cluster} --resources {ids}  # {}",
                node.name
            )
        };
        self.owners(is_on_interface).map(tag).collect()
    }

    fn put_policy(&self, file: &Path) -> Vec<String> {
        let name = shell_word(&format!("vipward-{}", self.config.cluster));
        let file = shell_word(&format!("file://{}", file.display()));
        let command = format!(
            "aws iam put-role-policy --role-name ROLE --policy-name {name} --policy-document {file}"
        );
        Vec::from_iter(self.policy().and(Some(command)))
    }

    fn create_routes(&self) -> Vec<String> {
        let disable_check = |node| {
            self.on_interface("modify-network-interface-attribute", node, "--no-source-dest-check")
        };

        // An LVS director forwards its clients' packets, whatever the kind of its VIP, unless it translates their source.
        let is_forwarded: fn(&Address) -> bool = match &self.config.lvs {
            Some(lvs) if !lvs.uses_only_full_nat() => |it| is_route(it) || is_on_interface(it),
            Some(_) | None => is_route,
        };
        let mut commands: Vec<String> = self.owners(is_forwarded).map(disable_check).collect();

        for group in self.ec2_groups() {
            let ranked = self.config.nodes.iter().zip(&group.priorities);
            let Some((first, _)) = ranked.max_by_key(|(_, priority)| **priority) else { continue };

            for address in &group.addresses {
                let Address::Route { destination, route_table, .. } = address else { continue };
                let kind = match destination {
                    Destination::Prefix(prefix) if prefix.addr().is_ipv6() => "ipv6-cidr-block",
                    Destination::Prefix(_) => "cidr-block",
                    Destination::PrefixList(_) => "prefix-list-id",
                };
                let (table, destination) =
                    (shell_word(route_table), shell_word(&destination.to_string()));
                let options =
                    format!("--route-table-id {table} --destination-{kind} {destination}");
                commands.push(self.on_interface("create-route", first, &options));
            }
        }
        commands
    }

    fn create_store(&self) -> Vec<String> {
        let Some(arbiter) = &self.config.arbiter else { return Vec::new() };
        let mut command = match &arbiter.store {
            ArbiterStore::S3 { bucket } => {
                format!("{} s3://{}", self.aws("s3 mb"), shell_word(bucket))
            }
            ArbiterStore::DynamoDb { table } => format!(
                "{} --table-name {} --billing-mode PAY_PER_REQUEST --attribute-definitions \
                 AttributeName=id,AttributeType=S --key-schema AttributeName=id,KeyType=HASH",
                self.aws("dynamodb create-table"),
                shell_word(table)
            ),
        };

        command.extend(
            arbiter.endpoint_url.iter().map(|url| format!(" --endpoint-url {}", shell_word(url))),
        );
        vec![command]
    }
}

fn is_route(address: &Address) -> bool {
    matches!(address, Address::Route { .. })
}
