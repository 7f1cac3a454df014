//! Detects configuration changes that a reload cannot apply, because a subsystem reads them only at startup.

use vipward_config::{self as config, Address, Config};
use vipward_core::NodeId;

/// Returns whether the node needs a subsystem that it did not start in order to hold the group's addresses: kernel
/// address management, or the preflight check, which a node without any group does not run.
fn needs_restart_to_hold(config: &Config, group: &config::Group, me: NodeId) -> bool {
    let holds = |group: &config::Group| group.includes(me);
    let elastic = |address: &Address| matches!(address, Address::ElasticIp { private_ip, .. } if private_ip.is_empty());
    let only_elastic = group.addresses.iter().all(elastic);
    let served = holds(group) || only_elastic && config.groups.iter().any(holds);
    !served
}

/// Returns the changes that a reload cannot apply on the node `name`. Each is one sentence that names the key.
pub(crate) fn restart_only_changes(current: &Config, new: &Config, name: &str) -> Vec<String> {
    let mut refusals = Vec::new();
    let mut refuse = |key: &str, same: bool| {
        if !same {
            refusals.push(format!("{key} cannot be changed by a reload; restart the daemon"));
        }
    };
    refuse("cluster", current.cluster == new.cluster);
    refuse(&format!("`node` (this daemon runs as {name})"), current.node == new.node);
    // To which address of each node an elastic IP is bound matters to that node: others come and go.
    let own = |address: &Address| {
        let mut address = address.clone();
        if let Address::ElasticIp { private_ip, .. } = &mut address {
            private_ip.retain(|node, _| node == name);
        }
        address
    };
    let addresses = |config: &Config| -> Vec<(String, Vec<Address>)> {
        let of = |group: &config::Group| group.addresses.iter().map(own).collect();
        config.groups.iter().map(|group| (group.name.clone(), of(group))).collect()
    };
    refuse("[[groups]] (their names and addresses)", addresses(current) == addresses(new));
    if let (Ok((me, before)), Ok((then, after))) = (current.node(name), new.node(name)) {
        refuse("`listen` of this node", before.listen == after.listen);
        for (before, after) in current.groups.iter().zip(&new.groups) {
            let first = after.includes(then) && needs_restart_to_hold(current, before, me);
            refuse(&format!("the first priority of this node in {}", after.name), !first);
        }
    }
    refuse("security.key_file", current.key_file == new.key_file);
    refuse("cloud.provider, cloud.endpoint_url", current.cloud.provider == new.cloud.provider);
    refuse("cloud.region", current.cloud.region == new.cloud.region);
    refuse("[arbiter]", current.arbiter == new.arbiter);
    refuse("[admin]", current.admin == new.admin);
    refuse("[state]", current.state == new.state);
    refuse("[telemetry]", current.telemetry == new.telemetry);
    refusals
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reload_changes_what_the_other_nodes_have_and_nothing_that_an_edge_got_at_the_start() {
        let text = r#"cluster = "c"
nodes = [
  { name = "a", links = ["10.0.1.10:1"] },
  { name = "b", links = ["10.0.1.11:1"] },
  { name = "d", links = ["10.0.1.12:1"] },
]
[[groups]]
name = "g"
priority = { a = 2, b = 1 }
addresses = [{ kind = "elastic-ip", allocation_id = "eipalloc-0a", private_ip = { a = "10.0.1.20", b = "10.0.1.21" } }]
[[groups]]
name = "h"
priority = { a = 2, b = 1 }
addresses = [{ kind = "elastic-ip", allocation_id = "eipalloc-0b" }]
"#;
        let config = |text: &str| config::parse(text, "vipward.toml").unwrap();
        let refusals = |text: &str, from: &str, to: &str, name: &str| {
            let changed = text.replace(from, to);
            assert_ne!(changed, text);
            restart_only_changes(&config(text), &config(&changed), name)
        };
        // Another node's address is its own business; this node's is not.
        assert_eq!(refusals(text, "10.0.1.21", "10.0.1.22", "a"), [""; 0]);
        assert_eq!(refusals(text, "10.0.1.21", "10.0.1.22", "b").len(), 1);
        // Who begins to hold addresses needs more than the core.
        let first =
            "b = 1 }\naddresses = [{ kind = \"elastic-ip\", allocation_id = \"eipalloc-0b\"";
        let with_d = first.replacen("b = 1", "b = 1, d = 3", 1);
        assert_eq!(refusals(text, first, &with_d, "a"), [""; 0]);
        let told = refusals(text, first, &with_d, "d");
        assert!(told[0].starts_with("the first priority of this node in h cannot"), "{told:?}");
    }
}
