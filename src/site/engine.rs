//! Asks the container engine for what `/proc` does not show. Only root's commands do that, and never the daemon.

use std::process::Command;
use std::sync::mpsc;
use std::time::Duration;

use serde_json::Value;
use vipward_discovery::{Container, Engine};

const TIMEOUT: Duration = Duration::from_secs(10);

/// The engine's description of a container, which is empty if the engine could not be asked.
pub(super) struct Inspection(Value);

impl Inspection {
    /// Blocks.
    pub(super) fn of(container: &Container) -> Self {
        let may_ask = !container.is_rootless && rustix::process::geteuid().is_root();
        Self(container.engine.clone().filter(|_| may_ask).and_then(inspect).unwrap_or_default())
    }

    /// The container's name, which needs no quotes in a shell.
    pub(super) fn name(&self) -> Option<&str> {
        let name = self.text("/0/Name")?.trim_start_matches('/');
        name.bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte))
            .then_some(name)
    }

    /// Whether the log is known to have a limit, or a driver other than Docker's default.
    pub(super) fn has_bounded_log(&self) -> bool {
        self.text("/0/HostConfig/LogConfig/Type").is_some_and(|driver| driver != "json-file")
            || self.text("/0/HostConfig/LogConfig/Config/max-size").is_some()
    }

    fn text(&self, pointer: &str) -> Option<&str> {
        self.0.pointer(pointer)?.as_str()
    }
}

fn inspect(Engine { program, id }: Engine) -> Option<Value> {
    let (sender, result) = mpsc::channel();
    let ask =
        move || sender.send(Command::new(program).args(["container", "inspect", &id]).output());
    std::thread::Builder::new().spawn(ask).ok()?;

    serde_json::from_slice(&result.recv_timeout(TIMEOUT).ok()?.ok()?.stdout).ok()
}
