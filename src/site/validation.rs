//! Runs the command that tests the load balancer's files.

use std::fmt;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use tokio::io::{self, AsyncReadExt as _};
use tokio::process::Command;
use tokio::time::timeout;
use vipward_discovery::{Balancer, Proxy};
use vipward_host::consistency::run_repair_command;
use vipward_sys::quoting::shell_line;

use super::container;

/// The time limit for a test or a reload command, as in an automatic repair.
pub(crate) const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
/// How much of a failed test's output is shown.
const MAX_OUTPUT_BYTES: u64 = 16 << 10;

#[derive(Clone)]
pub(crate) struct ConfigTest {
    command: Vec<String>,
    /// `None` for `pull_test` and for a container engine's command, which run as the caller.
    process: Option<ProcessContext>,
}

/// A discovered program is not trusted, so it gets only the privileges that its process already has.
#[derive(Clone)]
struct ProcessContext {
    uid: u32,
    gid: u32,
    environment: Vec<(String, String)>,
}

impl ConfigTest {
    pub(crate) fn configured(command: Vec<String>) -> Self {
        Self { command, process: None }
    }

    pub(crate) fn discovered(balancer: &Balancer) -> Option<Self> {
        if balancer.container.is_some() {
            let is_root = rustix::process::geteuid().is_root();
            return container::test_command(balancer).filter(|_| is_root).map(Self::configured);
        }

        let mut command = vec![balancer.program.as_ref()?.to_str()?.to_owned()];
        command.extend_from_slice(&balancer.test_arguments);

        let environment = match balancer.proxy {
            Proxy::Haproxy => haproxy_environment(balancer.pid),
            Proxy::Nginx => Vec::new(),
        };
        let process = ProcessContext { uid: balancer.uid, gid: balancer.gid, environment };
        Some(Self { command, process: Some(process) })
    }

    pub(crate) async fn run(&self) -> Result<()> {
        match &self.process {
            None => {
                let result = run_repair_command(&self.command, COMMAND_TIMEOUT).await;
                result.map_err(|why| anyhow::Error::msg(why.full().to_owned()))
            }
            Some(process) => timeout(COMMAND_TIMEOUT, process.run(&self.command))
                .await
                .ok()
                .with_context(|| format!("it timed out after {COMMAND_TIMEOUT:?}"))?,
        }
    }
}

impl fmt::Display for ConfigTest {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&shell_line(&self.command))?;
        match self.process.as_ref().filter(|process| process.uid != 0) {
            Some(process) => write!(formatter, "  (as user {})", process.uid),
            None => Ok(()),
        }
    }
}

impl ProcessContext {
    async fn run(&self, command: &[String]) -> Result<()> {
        let (program, arguments) = command.split_first().context("the command is empty")?;
        let mut child = Command::new(program);
        child.args(arguments).uid(self.uid).gid(self.gid).current_dir("/");
        child
            .env_clear()
            .envs(self.environment.iter().cloned())
            .process_group(0)
            .kill_on_drop(true);
        child.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());

        let mut child = child.spawn().with_context(|| format!("cannot run {program}"))?;

        let mut output = Vec::new();
        if let Some(errors) = &mut child.stderr {
            errors.take(MAX_OUTPUT_BYTES).read_to_end(&mut output).await?;
            io::copy(errors, &mut io::sink()).await?;
        }

        let status = child.wait().await?;
        ensure!(status.success(), "{status}\n{}", String::from_utf8_lossy(&output).trim_end());
        Ok(())
    }
}

/// The variables that HAProxy's files may refer to, without those by which its processes find each other and systemd.
fn haproxy_environment(pid: i32) -> Vec<(String, String)> {
    const INTERNAL: [&str; 4] =
        ["HAPROXY_MWORKER", "HAPROXY_PROCESSES", "HAPROXY_STARTUPLOGS", "NOTIFY_SOCKET"];

    vipward_sys::procfs::environment(pid)
        .into_iter()
        .filter(|(name, _)| !INTERNAL.iter().any(|prefix| name.starts_with(prefix)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_discovered_program_never_runs_with_the_callers_privileges() {
        let process = ProcessContext { uid: 64_001, gid: 64_002, environment: Vec::new() };
        let command = ["/bin/sh", "-c", "echo $(id -u) $(id -G) $HOME >&2; exit 1"];

        let error = process.run(&command.map(str::to_owned)).await.unwrap_err().to_string();

        let is_root = rustix::process::geteuid().is_root();
        let expected = if is_root { "\n64001 64002" } else { "cannot run /bin/sh" };
        assert!(error.ends_with(expected), "{error}");
    }
}
