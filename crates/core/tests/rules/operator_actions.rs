//! Every sequence of operator actions up to `VIPWARD_DEPTH` (default 3), with a witness and with an arbiter.
//! `Net::run` fails as soon as two nodes are master.

use std::panic::{AssertUnwindSafe, catch_unwind};

use vipward_core::*;

use crate::fixture::*;
use crate::network::Net;
use crate::split_brain::{A2, B2, W2, file, serving, start_empty};

/// For each of lb-a, lb-b and the witness: the original machine, and a replacement machine with the same node name.
const TWINS: [[NodeId; 2]; 3] = [[A, A2], [B, B2], [W, W2]];

#[derive(Clone, Debug)]
enum Action {
    /// Replaces the machine at `position` in the node list by the other machine with the same name.
    Replace { position: usize, leave_running: bool },
    /// Restarts a machine with the current or an earlier node list, and with an empty disk if `wipe` is set.
    Start { node: NodeId, list: Vec<NodeId>, wipe: bool },
    /// Cuts a machine off from the arbiter's storage, or reconnects it.
    ToggleStorage(NodeId),
}

#[derive(Clone)]
struct Cluster {
    net: Net,
    current: Vec<NodeId>,
    /// Every node list that has been configured so far.
    files: Vec<Vec<NodeId>>,
    history: Vec<Action>,
}

impl Cluster {
    fn actions(&self) -> Vec<Action> {
        let mut actions = Vec::new();
        for flag in [false, true] {
            let positions = 0..self.current.len();
            actions.extend(
                positions.map(|position| Action::Replace { position, leave_running: flag }),
            );
            for list in &self.files {
                actions.extend(list.iter().map(|&node| Action::Start {
                    node,
                    list: list.clone(),
                    wipe: flag,
                }));
            }
        }
        if self.current.len() == 2 {
            let used = [A, B, A2, B2].into_iter().filter(|it| self.files.concat().contains(it));
            actions.extend(used.map(Action::ToggleStorage));
        }
        actions
    }

    fn apply(&mut self, action: &Action) {
        let net = &mut self.net;
        match *action {
            Action::Replace { position, leave_running } => {
                let old = self.current[position];
                let new = TWINS[position][usize::from(TWINS[position][0] == old)];
                self.current[position] = new;
                if !self.files.contains(&self.current) {
                    self.files.push(self.current.clone());
                }
                // A master cannot be removed, so the old machine is stopped for the reload.
                net.kill(old);
                net.run(LEASE * 2);
                start_empty(net, file(new, &self.current));
                for node in self.current.iter().filter(|node| **node != new) {
                    net.try_reload(*node, file(*node, &self.current));
                }
                if leave_running {
                    net.start(old);
                }
            }
            Action::Start { node, ref list, wipe } => {
                net.kill(node);
                if wipe {
                    net.lose_disk(node);
                }
                net.set_config(node, file(node, list));
                net.start(node);
            }
            Action::ToggleStorage(node) => {
                if !net.storage.unreachable.remove(&node) {
                    net.storage.unreachable.insert(node);
                }
            }
        }
        net.run(H * 45);
        net.clear_history();
    }

    /// Tries every sequence of up to `depth` further actions. Returns their number, and collects those that fail.
    fn explore(&self, depth: u32, failures: &mut Vec<String>) -> u64 {
        let mut sequences = 0;
        for action in self.actions() {
            let mut next = self.clone();
            next.history.push(action.clone());
            sequences += 1;
            if catch_unwind(AssertUnwindSafe(|| next.apply(&action))).is_err() {
                failures.push(format!("{:?}", next.history));
            } else if depth > 1 {
                sequences += next.explore(depth - 1, failures);
            }
            if self.history.is_empty() {
                assert_eq!(next.net.masters().len(), 1, "no master after {action:?} alone");
            }
        }
        sequences
    }
}

fn check(list: &[NodeId]) {
    let depth = std::env::var("VIPWARD_DEPTH").map_or(3, |depth| depth.parse().unwrap());
    let cluster = Cluster {
        net: serving(list),
        current: list.to_vec(),
        files: vec![list.to_vec()],
        history: Vec::new(),
    };
    let mut failures = Vec::new();
    let sequences = cluster.explore(depth, &mut failures);
    println!("{} nodes: {sequences} sequences up to depth {depth}", list.len());
    assert!(failures.is_empty(), "split brain after:\n{}", failures.join("\n"));
}

#[test]
fn no_action_sequence_causes_split_brain_with_witness() {
    check(&[A, B, W]);
}

#[test]
fn no_action_sequence_causes_split_brain_with_arbiter() {
    check(&[A, B]);
}
