//! Detects configuration changes that a reload cannot apply, because a subsystem reads them only at startup.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use vipward_config::{Address, Config, Group};

/// The number of groups, and of addresses in a group, that IDs can distinguish. Removed ones keep their IDs.
const MAX_IDS: usize = 255;

/// Returns each Elastic IP's allocation ID, with the private IP that it is associated with on `node`.
fn private_ips<'a>(config: &'a Config, node: &str) -> BTreeMap<&'a str, Option<Ipv4Addr>> {
    let mut ips = BTreeMap::new();
    for (_, address) in config.groups.iter().flat_map(Group::current_addresses) {
        if let Address::ElasticIp { allocation_id, private_ip } = address {
            ips.insert(allocation_id.as_str(), private_ip.get(node).copied());
        }
    }
    ips
}

/// Returns the changes that a reload cannot apply on the node `name`. Each is one sentence that names the key.
/// `new` must have the IDs of `current` ([`Config::with_ids_of`]).
pub(crate) fn restart_only_changes(current: &Config, new: &Config, name: &str) -> Vec<String> {
    let mut refusals = Vec::new();
    let mut refuse = |key: &str, same: bool| {
        if !same {
            refusals.push(format!("{key} cannot be changed by a reload; restart the daemon"));
        }
    };

    refuse("cluster", current.cluster == new.cluster);
    refuse(&format!("`node` (this daemon runs as {name})"), current.node == new.node);
    refuse("which of [[groups]] is first", current.first_group == new.first_group);

    let before = private_ips(current, name);
    for (id, ip) in private_ips(new, name) {
        let same = before.get(id).is_none_or(|before| *before == ip);
        refuse(&format!("this node's `private_ip` for {id}"), same);
    }
    if let (Ok((_, before)), Ok((_, after))) = (current.node(name), new.node(name)) {
        refuse("`listen` of this node", before.listen == after.listen);
        let same = before.network_interface_id == after.network_interface_id;
        refuse("`network_interface_id` of this node", same);
    }

    // The arbiter's client uses the region even if no provider is running that would refuse the change.
    refuse("cloud.region", current.arbiter.is_none() || current.cloud.region == new.cloud.region);
    refuse("cloud.provider", current.cloud.is_alibaba() == new.cloud.is_alibaba());
    refuse("security.key_file", current.key_file == new.key_file);
    refuse("[admin]", current.admin == new.admin);
    refuse("[state]", current.state == new.state);
    refuse("[telemetry]", current.telemetry == new.telemetry);

    // The core refuses to add or remove an arbiter, but does not know its location.
    if current.arbiter.as_ref().zip(new.arbiter.as_ref()).is_some_and(|(old, new)| old != new) {
        refusals.push(vipward_core::CHANGES_ARBITER.into());
    }

    if new.groups.len() > MAX_IDS || new.groups.iter().any(|it| it.addresses.len() > MAX_IDS) {
        refusals.push(
            "[[groups]]: too many groups or addresses were added since the daemon started; restart the daemon with \
             the previous file, then reload this one"
                .into(),
        );
    }

    refusals
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: &str = r#"cluster = "c"
nodes = [
  { name = "a", links = ["10.0.1.10:1"] },
  { name = "b", links = ["10.0.1.11:1"] },
  { name = "d", links = ["10.0.1.12:1"] },
]
"#;
    const WEB: &str = r#"[[groups]]
name = "web"
priority = { a = 2, b = 1 }
addresses = [{ kind = "elastic-ip", allocation_id = "eipalloc-0a", private_ip = { a = "10.0.1.20", b = "10.0.1.21" } }]
"#;
    const MAIL: &str = r#"[[groups]]
name = "mail"
priority = { a = 2, d = 1 }
addresses = [{ kind = "secondary-ip", ip = "10.0.1.50" }]
"#;

    fn refusals(before: &[&str], after: &[&str], node: &str) -> Vec<String> {
        let parse = |groups: &[&str]| {
            let text = format!("{NODES}{}", groups.concat());
            vipward_config::parse(&text, "vipward.toml").unwrap()
        };
        let before = parse(before);
        restart_only_changes(&before, &parse(after).with_ids_of(&before), node)
    }

    #[test]
    fn groups_can_be_added_and_removed_but_the_first_cannot_change() {
        for node in ["a", "b", "d"] {
            assert_eq!(refusals(&[WEB], &[WEB, MAIL], node), [""; 0]);
            assert_eq!(refusals(&[WEB, MAIL], &[WEB], node), [""; 0]);
            assert_eq!(refusals(&[WEB, MAIL], &[MAIL, WEB], node).len(), 1);
            assert_eq!(refusals(&[WEB, MAIL], &[MAIL], node).len(), 1);
        }
    }

    #[test]
    fn only_the_private_ip_of_another_node_can_change() {
        let changed = WEB.replace("10.0.1.21", "10.0.1.22");
        assert_eq!(refusals(&[WEB], &[changed.as_str()], "a"), [""; 0]);
        assert_eq!(refusals(&[WEB], &[changed.as_str()], "b").len(), 1);
    }

    #[test]
    fn the_region_of_an_arbiter_cannot_change() {
        let in_region = |region: &str| {
            let pair = NODES.replace(r#"{ name = "d", links = ["10.0.1.12:1"] },"#, "");
            let arbiter = "[arbiter]\nkind = \"s3\"\nbucket = \"votes\"";
            let text = format!("{pair}{WEB}{arbiter}\n[cloud]\nregion = \"{region}\"");
            vipward_config::parse(&text, "vipward.toml").unwrap()
        };

        let refused = restart_only_changes(&in_region("eu-west-1"), &in_region("eu-west-2"), "a");
        assert!(refused[0].starts_with("cloud.region"), "{refused:?}");
    }

    #[test]
    fn ids_do_not_run_out() {
        let filled = |network: u8| {
            let entry =
                |host| format!("{{ kind = \"secondary-ip\", ip = \"10.0.{network}.{host}\" }}");
            let addresses = (10..150).map(entry).collect::<Vec<_>>().join(", ");
            MAIL.replace(r#"{ kind = "secondary-ip", ip = "10.0.1.50" }"#, &addresses)
        };
        let refused = refusals(&[filled(2).as_str()], &[filled(3).as_str()], "a");
        assert!(refused[0].starts_with("[[groups]]: too many"), "{refused:?}");
    }
}
