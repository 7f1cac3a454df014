//! The description of one running load balancer.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;

use vipward_manifest::Locator;
use vipward_sys::main_process::MainProcess;
use vipward_sys::procfs::{self, Process};

use crate::reader::Reader;
use crate::view::View;
use crate::{
    Container, Files, HTTPS_PORT, Listener, Pools, Protocol, Proxy, TlsServer, haproxy, nginx,
    process, sockets,
};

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
    /// The container, if the load balancer is in one.
    pub container: Option<Container>,
    /// The path of the executable; `None` in a container, whose programs must never run on the host.
    pub program: Option<PathBuf>,
    /// The arguments with which `program` tests this instance's configuration.
    pub test_arguments: Vec<String>,
    /// Whether a signal to the main process reloads it: SIGHUP for nginx, and SIGUSR2 for HAProxy.
    pub reloads_on_signal: bool,
    /// The file that contains `pid`.
    pub pid_file: Option<PathBuf>,
    /// The file that reports a rejected reload; `None` for stderr or syslog.
    pub error_log: Option<PathBuf>,
    /// The open TCP and UDP sockets in the host's network, ordered by port.
    pub listeners: Vec<Listener>,
    /// The servers that a container's templates declare for port 443.
    pub template_servers: Vec<TlsServer>,
    /// Whether the address of a listener contains a variable whose value is unknown.
    pub has_unresolved_address: bool,
    /// The ports of the HTTP backends that have nginx's `max_conns`.
    pub limited_backend_ports: BTreeSet<u16>,
    /// The pools of backends, to which the listeners refer by name.
    pub pools: Pools,
    /// The cookies that the load balancer itself sets to keep a client on one server.
    pub persistence_cookies: BTreeSet<String>,
    /// The hash of the parsed files' texts.
    pub fingerprint: vipward_manifest::Hash,
    /// Whether the configuration reads `X-Forwarded-Proto`, so that its clients probably come through a CDN.
    pub reads_forwarded_protocol: bool,
    /// The files that the configuration consists of, or names.
    pub files: Files,
    /// What could not be determined, as printable text. Unless this is empty, the other fields may be incomplete.
    pub unknown: Vec<String>,
}

impl Balancer {
    pub(crate) fn describe(main: &MainProcess, mut container: Option<Container>) -> Self {
        let mut reader = Reader::new(View(main.mounts.clone()));
        let (process, program) = (&main.process, process::program(main));
        match main.proxy {
            Proxy::Nginx => nginx::read(main, program.as_deref(), &mut reader),
            Proxy::Haproxy => haproxy::read(main, &mut reader),
        }

        let mut listeners = sockets::listeners(main, &reader.declared).unwrap_or_else(|error| {
            reader.report(format!("cannot read the kernel's sockets: {error}"));
            Vec::new()
        });

        let template_servers = sockets::https_servers(&reader.declared_in_templates);
        for listener in &mut listeners {
            if listener.frontend.protocol == Protocol::Unknown
                && listener.address.port() == HTTPS_PORT
            {
                listener.frontend.tls_servers.clone_from(&template_servers);
            }
        }

        if let Some(container) = container.as_mut().filter(|container| container.has_own_network) {
            container.listeners = std::mem::take(&mut listeners);
        }

        if let Some(path) = &reader.pid_file {
            reader.files.add_written(path);
        }
        let pid_file = reader.pid_file.filter(|_| container.is_none());
        let pid_file = pid_file.filter(|path| match procfs::read_pid_file(path) {
            Ok(pids) => pids.first() == Some(&process.pid),
            Err(error) => error.kind() == ErrorKind::PermissionDenied,
        });

        Self {
            proxy: main.proxy,
            name: process.name.clone(),
            pid: process.pid,
            uid: main.uid,
            gid: main.gid,
            container,
            program,
            test_arguments: reader.test_arguments,
            reloads_on_signal: reader.has_master,
            pid_file,
            error_log: reader.error_log.and_then(|path| reader.view.locate(&path)),
            listeners,
            template_servers,
            has_unresolved_address: reader.has_unresolved_address,
            limited_backend_ports: reader.limited_backend_ports,
            pools: reader.pools,
            persistence_cookies: reader.persistence_cookies,
            fingerprint: vipward_manifest::Hash::of_parts(
                reader.hashes.iter().map(|hash| &hash.0[..]),
            ),
            reads_forwarded_protocol: reader.reads_forwarded_protocol,
            files: reader.view.translate(reader.files),
            unknown: reader.unknown,
        }
    }

    /// Whether the whole configuration has been read.
    #[must_use]
    pub fn is_fully_known(&self) -> bool {
        self.unknown.is_empty() && self.files.unmounted.is_empty()
    }

    /// Whether the load balancer has a listener, in the host's network or in its container's.
    #[must_use]
    pub fn is_listening(&self) -> bool {
        self.all_listeners().next().is_some()
    }

    /// The listeners in the host's network, or in the container's.
    pub fn all_listeners(&self) -> impl Iterator<Item = &Listener> {
        self.listeners
            .iter()
            .chain(self.container.iter().flat_map(|container| &container.listeners))
    }

    /// The listeners at which a connection to `address` on this host may arrive. A container's ports can be published
    /// under any number.
    pub fn listeners_at(&self, address: SocketAddr) -> impl Iterator<Item = &Listener> {
        self.all_listeners().filter(move |listener| {
            let has_address =
                listener.address.port() == address.port() && listener.accepts(address.ip());
            listener.is_tcp() && (has_address || self.has_own_network())
        })
    }

    /// Adds the limits of an `earlier` description. A limit that is deleted from the files applies until the next reload.
    pub fn keep_limits_of(&mut self, earlier: &Self) {
        let inside = self.container.iter_mut().flat_map(|container| &mut container.listeners);
        for Listener { address, frontend } in self.listeners.iter_mut().chain(inside) {
            for known in earlier.all_listeners().filter(|known| known.address == *address) {
                frontend.counts_connections |= known.frontend.counts_connections;
                frontend.counts_requests |= known.frontend.counts_requests;
                frontend.limits_clients |= known.frontend.limits_clients;
            }
        }
    }

    /// How to find this load balancer again after a restart.
    #[must_use]
    pub fn locator(&self) -> Option<Locator> {
        let mount = || {
            Some(
                self.container
                    .as_ref()?
                    .mounts
                    .containing(self.files.main.as_ref()?)?
                    .source
                    .clone(),
            )
        };
        Locator::new(self.pid_file.clone(), mount())
    }

    /// The systemd service of the load balancer, or of the process that supervises its container. Blocks.
    #[must_use]
    pub fn unit(&self) -> Option<String> {
        let pid = if self.container.is_some() { Process::read(self.pid)?.parent } else { self.pid };
        let unit = procfs::service(pid)?;

        // A manually started process stays in the unit of its parent, such as cron.service.
        let is_main_process = || {
            let arguments = ["show", "--property=MainPID", "--value", "--", &unit];
            let output = Command::new("systemctl").args(arguments).output();
            output.is_ok_and(|output| output.stdout.trim_ascii() == pid.to_string().as_bytes())
        };
        (Proxy::suggested_by(&unit).is_some() || is_main_process()).then_some(unit)
    }
}
