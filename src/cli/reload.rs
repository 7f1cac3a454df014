//! `vipward reload`: makes the daemon reload its configuration, and reports the result.

use vipward_admin::api::{Client, KeyChangeDocument, ReloadCommand};
use vipward_config as config;

use super::operator::{is_no_daemon, report_client_error};
use super::{DEFAULT_CONFIG, Exit, SocketArgs, print};

pub(super) async fn reload(daemon: &SocketArgs, dry_run: bool, json: bool) -> Exit {
    let result = match Client::new(&daemon.socket()).reload(ReloadCommand { dry_run }).await {
        Ok(result) => result,
        Err(error) => {
            let exit = report_client_error(&error);
            if is_no_daemon(&error) && daemon.known_socket().is_none() {
                explain_socket_choice();
            }
            return exit;
        }
    };

    let printed = if json {
        print::json(&result)
    } else {
        let line =
            |KeyChangeDocument { key, change }: &KeyChangeDocument| format!("{change:<7}  {key}");
        let mut lines: Vec<String> = result.changes.iter().map(line).collect();
        lines.extend(result.accepted.then(|| result.message.clone()));
        if lines.is_empty() { Exit::Done } else { print::prose(lines.join("\n")) }
    };

    for warning in &result.warnings {
        print::err(format_args!("warning: {warning}"));
    }

    if result.accepted {
        return printed;
    }

    for problem in result.problems.iter().chain([&result.message]) {
        print::err(format_args!("error: {problem}"));
    }
    Exit::Failed
}

/// Explains why the edited file may have led to the wrong socket, for a daemon that runs without systemd.
fn explain_socket_choice() {
    match config::load(DEFAULT_CONFIG.as_ref()) {
        Ok(_) => print::err(
            "if you changed admin.socket, restart the daemon: a reload cannot apply that change",
        ),
        Err(errors) => print::err(format_args!(
            "the default socket was tried, because admin.socket could not be read:\n{errors}"
        )),
    }
}
