//! I12: no address is used in two groups at once. With I1, that leaves at most one master per address.

use vipward_core::{AddressId, GroupId, Input, Output, Presence};

use super::{Observer, letter};

/// A process that has claimed an address or added it to its kernel, and still has it in its configuration.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct User {
    node: usize,
    group: GroupId,
    address: AddressId,
    name: String,
}

impl Observer {
    /// From now on, only I12 and the core's interface are checked. The other checks assume fixed addresses.
    pub(crate) fn check_only_addresses(&mut self) {
        self.users = Some(Vec::new());
    }

    pub(super) fn address_input(&mut self, node: usize, input: &Input) {
        let (Input::Reload(config), Some(users)) = (input, &mut self.users) else { return };
        users.retain(|it| it.node != node || config.groups[it.group.index()].has(it.address));
        self.lives[node].config = config.clone();
    }

    pub(super) fn address_user_died(&mut self, node: usize) {
        if let Some(users) = &mut self.users {
            users.retain(|it| it.node != node);
        }
    }

    pub(super) fn address_output(&mut self, node: usize, output: &Output) {
        let used = match output {
            Output::Call(call) => call.operation.mutates().map(|address| (call.group, address)),
            Output::Kernel { group, address, wanted: Presence::Present } => {
                Some((*group, *address))
            }
            _ => None,
        };
        let (Some((group, address)), Some(users)) = (used, &mut self.users) else { return };
        let config = &self.lives[node].config.groups[group.index()];
        let (name, listed) = (config.address_names[address.index()].clone(), config.has(address));
        let other = users.iter().find(|it| it.name == name && it.group != group).map(|it| it.node);
        let what = format!("{} uses {name} in group {}", letter(node), group.0);
        let user = User { node, group, address, name };
        if !users.contains(&user) {
            users.push(user);
        }
        if !listed {
            self.violate("I12", || format!("{what} after its removal"));
        } else if let Some(other) = other {
            self.violate("I12", || format!("{what}, and {} in another group", letter(other)));
        }
    }
}
