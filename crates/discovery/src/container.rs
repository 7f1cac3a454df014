//! The container of a load balancer, as far as `/proc` describes it. No engine is contacted.

use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use vipward_sys::main_process::MainProcess;
use vipward_sys::mounts::{Mount, Mounts};

use crate::{Balancer, Listener, process, sockets};

/// The files that an engine mounts from a directory that is named after the container's ID.
const ENGINE_FILES: [&str; 4] =
    ["/etc/hostname", "/etc/hosts", "/etc/resolv.conf", "/run/.containerenv"];
const ID_LENGTH: usize = 64;
const SHORT_ID_LENGTH: usize = 12;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// A container in which a load balancer is running.
#[derive(Clone, Debug)]
pub struct Container {
    /// The mounts.
    pub mounts: Mounts,
    /// The engine, if it is Docker or Podman.
    pub engine: Option<Engine>,
    /// The program, as the container's command line names it.
    pub program: String,
    /// Whether any user can have created the container, and chosen what `engine` contains.
    pub is_rootless: bool,
    /// Whether the container has its own network, so that clients arrive through published ports.
    pub has_own_network: bool,
    /// The listeners in that network.
    pub listeners: Vec<Listener>,
}

/// How a command addresses a container.
#[derive(Clone, Debug)]
pub struct Engine {
    /// The engine's command.
    pub program: &'static str,
    /// The container's ID.
    pub id: String,
}

impl Container {
    pub(crate) fn of(main: &MainProcess) -> Option<Self> {
        let mounts = main.mounts.clone()?;
        Some(Self {
            engine: mounts.shared.iter().filter(|mount| is_from_engine(mount)).find_map(engine),
            mounts,
            program: main.words.first().cloned().unwrap_or_default(),
            is_rootless: main.is_rootless,
            has_own_network: process::has_own_network(main),
            listeners: Vec::new(),
        })
    }

    /// The mounts that the operator has chosen.
    pub fn volumes(&self) -> impl Iterator<Item = &Mount> {
        self.mounts.shared.iter().filter(|mount| !is_from_engine(mount))
    }
}

impl Balancer {
    /// Whether clients arrive through a container's published ports.
    #[must_use]
    pub fn has_own_network(&self) -> bool {
        self.container.as_ref().is_some_and(|container| container.has_own_network)
    }

    /// Whether any process in the load balancer's network listens on a TCP port. Blocks.
    #[must_use]
    pub fn network_has_port(&self, port: u16) -> bool {
        sockets::is_open(self.pid, port)
    }

    /// Connects to an address of this host, and returns the container's listener at which the connection has arrived.
    /// That works with DNAT, which preserves the client's port, but not with a proxy. Blocks.
    #[must_use]
    pub fn published_at(&self, address: SocketAddr) -> Option<&Listener> {
        let listeners = &self.container.as_ref()?.listeners;
        let connection = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).ok()?;

        let inside = sockets::destination_of(self.pid, connection.local_addr().ok()?)?;
        listeners.iter().find(|listener| {
            listener.is_tcp()
                && listener.address.port() == inside.port()
                && listener.accepts(inside.ip())
        })
    }
}

fn is_from_engine(mount: &Mount) -> bool {
    ENGINE_FILES.iter().any(|file| mount.target.as_os_str() == *file)
}

fn engine(mount: &Mount) -> Option<Engine> {
    let names: Vec<&str> = mount.source.to_str()?.split('/').collect();
    let (program, id) = match names[..] {
        [.., id, "userdata", ".containerenv"] => ("podman", id),
        [.., "containers", id, "hostname"] => ("docker", id),
        _ => return None,
    };

    let is_id = id.len() == ID_LENGTH && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_id.then(|| Engine { program, id: id.chars().take(SHORT_ID_LENGTH).collect() })
}
