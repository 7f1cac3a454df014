//! The IAM policy of the load balancers: only the calls that their VIPs and arbiter need.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use vipward_config::{Address, ArbiterStore};

use super::{Prerequisites, is_on_interface};

/// The tag that identifies the load balancers. The Terraform module uses it too.
pub(super) const CLUSTER_TAG: &str = "vipward:cluster";

impl Prerequisites<'_> {
    /// The policy document, or `None` if the cluster does not use AWS.
    pub(in crate::cli) fn policy(&self) -> Option<Value> {
        let statements = [self.ec2_statements(), self.arbiter_statements()].concat();
        (!statements.is_empty())
            .then(|| json!({ "Version": "2012-10-17", "Statement": statements }))
    }

    fn region(&self) -> &str {
        self.config.cloud.region.as_deref().unwrap_or("*")
    }

    fn arn(&self, service: &str, kind: &str, id: &str) -> String {
        let (region, account) =
            (self.region(), self.interfaces.first().map_or("*", |it| it.account.as_str()));
        format!("arn:{}:{service}:{region}:{account}:{kind}/{id}", partition(region))
    }

    fn ec2_statements(&self) -> Vec<Value> {
        let (mut elastic_ips, mut secondary, mut tables) =
            (Vec::new(), Vec::new(), BTreeSet::new());
        for address in self.ec2_addresses() {
            match address {
                Address::ElasticIp { allocation_id, .. } => {
                    elastic_ips.push(self.arn("ec2", "elastic-ip", allocation_id))
                }
                Address::SecondaryIp { ip, .. } => secondary.push(*ip),
                Address::Route { route_table, .. } => {
                    _ = tables.insert(self.arn("ec2", "route-table", route_table))
                }
                Address::Announced { .. } | Address::Command { .. } => {}
            }
        }

        let mut reads = vec!["ec2:DescribeNetworkInterfaces"];
        let (mut statements, mut moves) = (Vec::new(), Vec::new());
        if !elastic_ips.is_empty() {
            reads.push("ec2:DescribeAddresses");
            moves.extend(["ec2:AssociateAddress", "ec2:DisassociateAddress"]);
            statements.push(allow("MoveElasticIp", &moves, &elastic_ips));
        }

        let ipv6 = secondary.iter().filter(|ip| ip.is_ipv6()).count();
        if secondary.len() > ipv6 {
            moves.extend(["ec2:AssignPrivateIpAddresses", "ec2:UnassignPrivateIpAddresses"]);
        }
        if ipv6 > 0 {
            moves.extend(["ec2:AssignIpv6Addresses", "ec2:UnassignIpv6Addresses"]);
        }
        if ipv6 > 1 {
            reads.push("ec2:DescribeInstanceTypes");
        }
        if !moves.is_empty() {
            statements.extend(self.on_load_balancers(&moves, !elastic_ips.is_empty()));
        }

        if !tables.is_empty() {
            reads.push("ec2:DescribeRouteTables");
            statements.push(allow("MoveRoutes", &["ec2:ReplaceRoute"], &Vec::from_iter(tables)));
        }

        if !statements.is_empty() {
            // These actions do not support resource-level permissions.
            let mut statement = allow("ReadVipOwner", &reads, &["*".to_owned()]);
            if let Some(region) = &self.config.cloud.region {
                statement["Condition"] =
                    json!({ "StringEquals": { "aws:RequestedRegion": region } });
            }
            statements.insert(0, statement);
        }
        statements
    }

    /// Allows `actions` on the load balancers' interfaces, and optionally on their instances. Tagged ones are included
    /// even if all IDs are known, so that a replacement needs no new policy.
    fn on_load_balancers(&self, actions: &[&str], with_instances: bool) -> Vec<Value> {
        let arns = |(instance, interface): (Option<&str>, Option<&str>)| {
            let interface = interface.map(|id| self.arn("ec2", "network-interface", id));
            let instance =
                instance.filter(|_| with_instances).map(|id| self.arn("ec2", "instance", id));
            interface.into_iter().chain(instance).collect::<Vec<_>>()
        };

        let known: Vec<String> =
            self.owners(is_on_interface).flat_map(|node| arns(self.ids(node))).collect();
        let by_id =
            (!known.is_empty()).then(|| allow("MoveBetweenKnownLoadBalancers", actions, &known));

        let mut by_tag = allow("MoveBetweenLoadBalancers", actions, &arns((Some("*"), Some("*"))));
        let tag = format!("aws:ResourceTag/{CLUSTER_TAG}");
        by_tag["Condition"]["StringEquals"] = json!({ tag: self.config.cluster });
        by_id.into_iter().chain([by_tag]).collect()
    }

    fn arbiter_statements(&self) -> Vec<Value> {
        let Some(arbiter) = &self.config.arbiter else { return Vec::new() };
        match &arbiter.store {
            ArbiterStore::S3 { bucket } => {
                let bucket = format!("arn:{}:s3:::{bucket}", partition(self.region()));
                let records = format!("{bucket}/{}{}/*", arbiter.prefix, self.config.cluster);
                vec![
                    allow("UseArbiter", &["s3:GetObject", "s3:PutObject"], &[records]),
                    // Without this, S3 reports a missing record as access denied.
                    allow("DetectMissingRecord", &["s3:ListBucket"], &[bucket]),
                ]
            }
            ArbiterStore::DynamoDb { table } => {
                let table = self.arn("dynamodb", "table", table);
                vec![allow("UseArbiter", &["dynamodb:GetItem", "dynamodb:PutItem"], &[table])]
            }
        }
    }
}

/// The document's text. `Version` comes first, because IAM rejects some documents that end with it.
pub(in crate::cli) fn render(document: &Value) -> String {
    let statements = format!("{:#}", document["Statement"]).replace('\n', "\n  ");
    format!("{{\n  \"Version\": {},\n  \"Statement\": {statements}\n}}\n", document["Version"])
}

fn allow(id: &str, actions: &[&str], resources: &[String]) -> Value {
    let mut statement =
        json!({ "Sid": id, "Effect": "Allow", "Action": actions, "Resource": resources });
    // The account is unknown without credentials, and IAM accepts no variable in that part of an ARN.
    if resources.iter().any(|arn| arn.split(':').nth(4) == Some("*")) {
        statement["Condition"] =
            json!({ "StringEqualsIfExists": { "aws:ResourceAccount": "${aws:PrincipalAccount}" } });
    }
    statement
}

fn partition(region: &str) -> &'static str {
    let partitions = [("cn-", "aws-cn"), ("us-gov-", "aws-us-gov"), ("eusc-", "aws-eusc")];
    let found = partitions.into_iter().find(|(prefix, _)| region.starts_with(*prefix));
    found.map_or("aws", |(_, partition)| partition)
}
