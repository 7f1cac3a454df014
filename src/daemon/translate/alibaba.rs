//! Derives a node's settings for the Alibaba Cloud provider.

use vipward_alibaba as alibaba;
use vipward_config::{self as config, Address, Config};
use vipward_core::{AddressId, NodeId};
use vipward_sys::redaction::public_url;

/// Returns the settings, or `None` if no address needs Alibaba Cloud's API. Removed addresses count, so that removing
/// one does not abandon the client.
pub(super) fn settings(config: &Config, me: NodeId) -> Option<alibaba::Settings> {
    let mut addresses = config.groups.iter().flat_map(|group| &group.addresses);
    if !config.cloud.is_alibaba() || !addresses.any(|it| address(it).is_some()) {
        return None;
    }

    let node = |node: &config::Node| alibaba::Node {
        name: node.name.clone(),
        // A removed node's instance may now belong to a different node.
        instance_id: node.instance_id.clone().filter(|_| !node.gone),
    };

    let group = |group: &config::Group| alibaba::Group {
        name: group.name.clone(),
        eligible: group.includes(me),
        addresses: (0..=u8::MAX)
            .map(AddressId)
            .zip(&group.addresses)
            .map(|(id, entry)| address(entry).filter(|_| !group.removed.contains(&id)))
            .collect(),
    };

    Some(alibaba::Settings {
        region: config.cloud.region.clone(),
        endpoint_url: config.cloud.endpoint_url().map(public_url),
        metadata_url: alibaba::metadata_url(),
        credentials: alibaba::Credentials::from_env(),
        call_timeout: config.cloud.call_timeout,
        calls_per_minute: config.cloud.throttle.per_minute,
        me,
        nodes: config.nodes.iter().map(node).collect(),
        groups: config.groups.iter().map(group).collect(),
    })
}

fn address(address: &Address) -> Option<alibaba::Address> {
    match address {
        Address::ElasticIp { allocation_id, .. } => {
            Some(alibaba::Address::Eip { allocation_id: allocation_id.clone() })
        }
        Address::Route { destination, route_table, .. } => Some(alibaba::Address::Route {
            route_table: route_table.clone(),
            destination: destination.to_string(),
        }),
        Address::SecondaryIp { .. } | Address::Announced { .. } | Address::Command { .. } => None,
    }
}

#[cfg(test)]
mod tests {
    use vipward_config::{Address, parse};
    use vipward_core::NodeId;

    use crate::daemon::reload::limits;
    use crate::daemon::translate;

    #[test]
    fn alibaba_cloud_replaces_ec2_and_the_arbiter_keeps_its_own_endpoint() {
        let witness =
            "[[nodes]]\nname  = \"witness\"\nrole  = \"witness\"\nlinks = [\"10.0.3.10:7400\"]";
        let store =
            "[arbiter]\nkind = \"s3\"\nbucket = \"votes\"\nendpoint_url = \"https://10.0.3.10\"";
        let text = include_str!("../../../config/alibaba.toml").replace(witness, store);
        let config = parse(&text, "vipward.toml").unwrap();

        let settings = translate::cloud(&config, NodeId(0));
        assert!(settings.ec2.is_none());
        let alibaba = settings.alibaba.unwrap();
        let addresses = alibaba.groups[0].addresses.iter().flatten();
        let names: Vec<String> = addresses.map(ToString::to_string).collect();
        let expected: Vec<String> = config.groups[0].addresses.iter().map(Address::name).collect();
        assert_eq!(names, expected);

        let arbiter = translate::arbiter(&config, "lb-a").unwrap();
        assert_eq!(arbiter.endpoint_url.as_deref(), Some("https://10.0.3.10"));
        assert!(arbiter.region.is_none() && arbiter.environment_key_only);
    }

    #[test]
    fn a_reload_cannot_leave_alibaba_cloud() {
        let text = include_str!("../../../config/alibaba.toml");
        let on_ec2 = text
            .replace("provider = \"alibaba\"", "")
            .replace("eip-", "eipalloc-")
            .replace("vtb-", "rtb-");
        let current = parse(text, "vipward.toml").unwrap();
        let new = parse(&on_ec2, "vipward.toml").unwrap().with_ids_of(&current);
        let refusals = limits::restart_only_changes(&current, &new, "lb-a");
        assert!(refusals.iter().any(|it| it.starts_with("cloud.provider")), "{refusals:?}");
    }
}
