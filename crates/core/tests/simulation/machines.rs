//! The machines that can be voters, and sets of them.

use std::sync::Arc;

use vipward_core::{Config, NodeConfig, NodeId, Priority, Voters};

use crate::plan::MACHINES;
use crate::rng::Rng;

/// Whether each machine is a voter.
pub(crate) type List = [bool; MACHINES];

/// A machine's link address.
pub(crate) fn machine(node: usize) -> String {
    format!("machine {node}")
}

pub(crate) fn machines(voters: &Voters) -> List {
    std::array::from_fn(|node| voters.iter().any(|(_, at)| *at == machine(node)))
}

/// The machine that `new` adds to `old`, if that is the only difference.
pub(crate) fn added_machine(old: List, new: List) -> Option<usize> {
    let mut changed = (0..MACHINES).filter(|node| old[*node] != new[*node]);
    changed.next().filter(|node| new[*node] && changed.next().is_none())
}

/// Adds spare machines. Some have the name of a voter, which they can replace.
pub(crate) fn add_spares(rng: &mut Rng, configs: &mut Vec<Arc<Config>>, links: &mut Vec<u8>) {
    let voters = configs.len();
    let machines = voters + 2 + rng.index(MACHINES - voters - 1);
    links.resize(machines, 1);
    let twins = rng.pick(&[60, 100]);
    let mut template = configs[0].as_ref().clone();
    for spare in voters..machines {
        // Spares take the voters' names in turn, so each voter gets one replacement before any gets a second.
        let twin = rng.percent(twins).then(|| template.nodes[(spare - voters) % voters].clone());
        let fresh = NodeConfig {
            name: format!("{spare}-new"),
            witness: rng.percent(40),
            ..NodeConfig::default()
        };
        let node = NodeConfig { gone: true, ..twin.unwrap_or(fresh) };
        for group in &mut template.groups {
            let value = Priority::try_from(rng.pick(&[1, 100, 200])).expect("1 to 254");
            group.priorities.push((!node.witness).then_some(value));
        }
        template.nodes.push(node);
    }
    let of = |me: usize| {
        let mut config = template.clone();
        config.me = NodeId(me as u8);
        for (node, of_node) in config.nodes.iter_mut().enumerate() {
            of_node.at = machine(node);
            of_node.links = links[me].max(links[node]);
        }
        Arc::new(config)
    };
    *configs = (0..machines).map(of).collect();
}

/// Formats a voter list for the trace, with one digit per machine.
pub(crate) fn show(list: List) -> String {
    (0..MACHINES).filter(|node| list[*node]).map(|node| node.to_string()).collect()
}
