//! `vipward bootstrap`, which asks for confirmation while the cluster has a master.

use std::io::{self, IsTerminal as _};

use vipward_admin::api::{BootstrapCommand, Client, OperatorCommand, StatusDocument};

use super::operator::{self, OperatorArgs, exit_code};
use super::{Exit, print};

pub(super) async fn bootstrap(args: &OperatorArgs, is_confirmed: bool) -> Exit {
    if !is_confirmed {
        let status = match Client::new(&args.daemon.socket()).status().await {
            Ok(status) => status,
            Err(error) => return print::failure(args.json, &error, exit_code(&error)),
        };
        if let Some(master) = reachable_master(&status)
            && let Err(message) = confirm(master, args.json)
        {
            return print::failure(args.json, message, Exit::Failed);
        }
    }

    operator::send(args, OperatorCommand::Bootstrap(BootstrapCommand {})).await
}

/// The master of any group, if it is this node or a peer with a working link.
fn reachable_master(status: &StatusDocument) -> Option<&str> {
    let is_reachable = |name: &&str| {
        let mut peers = status.peers.iter().filter(|peer| peer.name == *name);
        *name == status.node || peers.any(|peer| peer.links.iter().any(|link| link.up))
    };
    status.groups.iter().filter_map(|group| group.master.as_deref()).find(is_reachable)
}

fn confirm(master: &str, is_json: bool) -> Result<(), String> {
    let warning = format!(
        "{master} is master, so this cluster needs no bootstrap, which overrides the protection against split brain"
    );
    if is_json || !(io::stdin().is_terminal() && io::stderr().is_terminal()) {
        return Err(format!("{warning}; to bootstrap anyway, repeat this command with --yes"));
    }

    print::err(format_args!("{warning}."));
    if print::confirm("Bootstrap anyway?") {
        Ok(())
    } else {
        Err("cancelled; nothing was changed".to_owned())
    }
}
