//! The description of one running load balancer.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::process::Command;

use crate::process::{self, Process};
use crate::reader::Reader;
use crate::{Files, Listener, Proxy, haproxy, nginx, sockets};

/// A running instance of nginx, one of its derivatives, or HAProxy. Names and paths are untrusted text.
#[derive(Clone, Debug)]
pub struct Balancer {
    /// The family of the software.
    pub proxy: Proxy,
    /// The process name, such as `openresty`.
    pub name: String,
    /// The ID of the main process.
    pub pid: i32,
    /// The main process's user ID. Never run `program` as a different user: any user can start a program named nginx.
    pub uid: u32,
    /// The main process's group ID.
    pub gid: u32,
    /// The path of the executable.
    pub program: Option<PathBuf>,
    /// The arguments with which `program` tests this instance's configuration.
    pub test_arguments: Vec<String>,
    /// Whether a signal to the main process reloads it: SIGHUP for nginx, and SIGUSR2 for HAProxy.
    pub reloads_on_signal: bool,
    /// The file that contains `pid`.
    pub pid_file: Option<PathBuf>,
    /// The file that reports a rejected reload; `None` for stderr or syslog.
    pub error_log: Option<PathBuf>,
    /// The open TCP and UDP sockets, ordered by port.
    pub listeners: Vec<Listener>,
    /// Whether the address of a listener contains a variable whose value is unknown.
    pub has_unresolved_address: bool,
    /// The files that the configuration consists of, or names.
    pub files: Files,
    /// What could not be determined, as printable text. Unless this is empty, the other fields may be incomplete.
    pub unknown: Vec<String>,
}

impl Balancer {
    pub(crate) fn describe(process: &Process) -> Self {
        let mut reader = Reader::default();
        let program = process.program();
        match process.proxy {
            Proxy::Nginx => nginx::read(process, program.as_deref(), &mut reader),
            Proxy::Haproxy => haproxy::read(process, &mut reader),
        }

        let listeners = sockets::listeners(process, &reader.declared).unwrap_or_else(|error| {
            reader.report(format!("cannot read the kernel's sockets: {error}"));
            Vec::new()
        });

        if let Some(path) = &reader.pid_file {
            reader.files.add_written(path);
        }
        let pid_file = reader.pid_file.filter(|path| match process::read_pid_file(path) {
            Ok(pid) => pid == Some(process.pid),
            Err(error) => error.kind() == ErrorKind::PermissionDenied,
        });

        Self {
            proxy: process.proxy,
            name: process.name.clone(),
            pid: process.pid,
            uid: process.uid,
            gid: process.gid,
            program,
            test_arguments: reader.test_arguments,
            reloads_on_signal: reader.has_master,
            pid_file,
            error_log: reader.error_log,
            listeners,
            has_unresolved_address: reader.has_unresolved_address,
            files: reader.files,
            unknown: reader.unknown,
        }
    }

    /// The load balancer's own systemd service. Blocks.
    #[must_use]
    pub fn unit(&self) -> Option<String> {
        let groups = std::fs::read_to_string(format!("/proc/{}/cgroup", self.pid)).ok()?;
        let unit = system_service(&groups)?;

        // A manually started process stays in the unit of its parent, such as cron.service.
        let is_main_process = || {
            let arguments = ["show", "--property=MainPID", "--value", "--", unit];
            let output = Command::new("systemctl").args(arguments).output();
            output.is_ok_and(|it| it.stdout.trim_ascii() == self.pid.to_string().as_bytes())
        };
        (process::family(unit).is_some() || is_main_process()).then(|| unit.to_owned())
    }
}

/// The system service in the text of `/proc/PID/cgroup`.
pub(crate) fn system_service(groups: &str) -> Option<&str> {
    let is_valid = |it: char| it.is_ascii_alphanumeric() || ":-_.@\\".contains(it);
    let system = groups.lines().filter(|line| !line.contains("/user.slice/"));
    let mut names = system.filter_map(|line| line.rsplit('/').next());
    names.find(|name| name.ends_with(".service") && name.chars().all(is_valid))
}
