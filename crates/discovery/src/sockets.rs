//! Combines the kernel's sockets with the listeners that the configuration declares.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use vipward_sys::main_process::MainProcess;
use vipward_sys::procfs;
use vipward_sys::sock_diag::SockDiag;
use vipward_sys::tcp_table::{self, TcpState};

use crate::listener::Declared;
use crate::{Frontend, HTTPS_PORT, Listener, Protocol, Proxy, TlsServer};

/// How many descriptors of a process are examined. Listeners are opened before any connection.
const MAX_DESCRIPTORS: usize = 70_000;
const MAX_SITES: usize = 256;
const INODE_COLUMN: usize = 9;

/// The process's listeners. If its descriptors are hidden, these are the open sockets that it declares.
pub(crate) fn listeners(main: &MainProcess, declared: &[Declared]) -> io::Result<Vec<Listener>> {
    let owned = socket_inodes(main);

    let mut listeners = Vec::new();
    for is_udp in [false, true] {
        for address in addresses(main.process.pid, is_udp, owned.as_ref())? {
            // An undeclared UDP socket is a client of DNS or syslog.
            let undeclared = (owned.is_some() && !is_udp).then(Frontend::default);
            let frontend = frontend(address, is_udp, declared).or(undeclared);
            listeners.extend(frontend.map(|frontend| Listener { address, frontend }));
        }
    }

    listeners.sort_by_key(|it| it.address.port());
    Ok(listeners)
}

/// The address at which a connection from `client` has arrived in the network of the process `pid`. The client's IP address
/// may have been masqueraded.
pub(crate) fn destination_of(pid: i32, client: SocketAddr) -> Option<SocketAddr> {
    let tables =
        ["net/tcp", "net/tcp6"].into_iter().flat_map(|table| File::open(procfs::path(pid, table)));
    let sockets =
        tables.flat_map(|table| tcp_table::parse(BufReader::new(table)).map_while(Result::ok));

    let candidates = sockets.filter(|socket| {
        socket.remote.port() == client.port() && socket.state != TcpState::TimeWait
    });
    candidates.min_by_key(|socket| socket.remote.ip() != client.ip()).map(|socket| socket.local)
}

/// Merges the directives for one socket. nginx has one for each server, and any of them can enable TLS.
fn frontend(address: SocketAddr, is_udp: bool, declared: &[Declared]) -> Option<Frontend> {
    let mut matching = declared.iter().filter(|it| {
        it.ports.contains(&address.port())
            && it.ip.is_none_or(|ip| ip == address.ip())
            && (it.frontend.protocol == Protocol::Udp) == is_udp
    });

    let mut merged = matching.next()?.frontend.clone();
    for Declared { frontend, is_default, .. } in matching {
        if *is_default {
            merged.default_routes.clone_from(&frontend.default_routes);
        }
        merged.purpose = merged.purpose.min(frontend.purpose);
        merged.tls |= frontend.tls;
        merged.pools.extend(frontend.pools.iter().cloned());
        merged.proxy_protocol |= frontend.proxy_protocol;
        merged.ipv6_only &= frontend.ipv6_only;
        merged.sites.extend(frontend.sites.iter().cloned());
        merged.sites.truncate(MAX_SITES);
    }

    merged.tls_servers =
        if merged.tls && !is_udp { tls_servers(address, declared) } else { Vec::new() };
    Some(merged)
}

/// The servers of a TCP socket, whose first server is the default unless a different one is declared.
fn tls_servers(address: SocketAddr, declared: &[Declared]) -> Vec<TlsServer> {
    let on_port = declared.iter().filter(|directive| {
        directive.ports.contains(&address.port()) && directive.frontend.protocol != Protocol::Udp
    });
    let (own, others): (Vec<&Declared>, _) =
        on_port.partition(|directive| directive.ip.is_none_or(|ip| ip == address.ip()));

    let mut servers: Vec<_> =
        own.iter().flat_map(|directive| directive.frontend.tls_servers.clone()).collect();
    if !servers.iter().any(|server| server.is_default)
        && let Some(first) = servers.first_mut()
    {
        first.is_default = true;
    }

    // nginx also serves specific addresses through a wildcard socket, where a name alone may not select their servers.
    let shares_socket =
        |ip: IpAddr| address.ip().is_unspecified() && ip.is_ipv4() == address.is_ipv4();
    let specific = others.iter().filter(|directive| directive.ip.is_some_and(shares_socket));
    let specific = specific.flat_map(|directive| directive.frontend.tls_servers.clone());
    servers.extend(specific.map(|server| TlsServer {
        is_guessed: true,
        is_default: false,
        ..server
    }));
    servers
}

/// The servers that `declared` has for the usual HTTPS socket.
pub(crate) fn https_servers(declared: &[Declared]) -> Vec<TlsServer> {
    let frontend = frontend(([0; 4], HTTPS_PORT).into(), false, declared);
    frontend.unwrap_or_default().tls_servers
}

/// Whether any process in the network of the process `pid` listens on a TCP port.
pub(crate) fn is_open(pid: i32, port: u16) -> bool {
    addresses(pid, false, None).is_ok_and(|all| all.iter().any(|address| address.port() == port))
}

/// The listening addresses in the network of the process `pid`, restricted to `inodes` if they are known.
fn addresses(
    pid: i32,
    is_udp: bool,
    inodes: Option<&BTreeSet<u64>>,
) -> io::Result<BTreeSet<SocketAddr>> {
    // Reading a TCP table makes the kernel search its whole hash table, but `sock_diag` covers only this network.
    if !is_udp
        && shares_network(pid)
        && let Ok(listeners) = SockDiag::open().and_then(|mut sockets| sockets.listeners())
    {
        let is_owned = |inode: u32| inodes.is_none_or(|owned| owned.contains(&inode.into()));
        return Ok(listeners.iter().filter(|it| is_owned(it.inode)).map(|it| it.local).collect());
    }

    let [ipv4, ipv6] = if is_udp { ["udp", "udp6"] } else { ["tcp", "tcp6"] };
    Ok(&read_table(pid, ipv4, is_udp, inodes)? | &read_table(pid, ipv6, is_udp, inodes)?)
}

/// Whether the process is in this thread's network namespace. Each namespace has its own files below `net`, which are
/// visible even if the process's `ns/net` is not.
fn shares_network(pid: i32) -> bool {
    let inode = |path: &Path| fs::metadata(path).map(|it| it.ino()).ok();
    let own = inode(Path::new("/proc/thread-self/net/tcp"));
    own.is_some() && own == inode(procfs::path(pid, "net/tcp").as_ref())
}

fn read_table(
    pid: i32,
    table: &str,
    is_udp: bool,
    inodes: Option<&BTreeSet<u64>>,
) -> io::Result<BTreeSet<SocketAddr>> {
    let mut addresses = BTreeSet::new();
    let file = match File::open(procfs::path(pid, &format!("net/{table}"))) {
        Err(_) if table.ends_with('6') => return Ok(addresses), // IPv6 is disabled.
        file => file?,
    };

    for line in BufReader::new(file).lines() {
        let line = line?;
        let Some(Ok(socket)) = tcp_table::parse(line.as_bytes()).next() else { continue };
        if !is_udp && socket.state != TcpState::Listen {
            break; // The kernel lists the listeners first.
        }

        let inode = line.split_whitespace().nth(INODE_COLUMN).and_then(|it| it.parse().ok());
        if inodes.is_none_or(|owned| inode.is_some_and(|it| owned.contains(&it))) {
            addresses.insert(socket.local);
        }
    }
    Ok(addresses)
}

/// Returns `None` if this user may not read the descriptors.
fn socket_inodes(main: &MainProcess) -> Option<BTreeSet<u64>> {
    // The master of nginx has all listeners, whereas that of HAProxy has none.
    let workers = if main.proxy == Proxy::Haproxy { main.process.workers() } else { Vec::new() };

    let mut inodes = BTreeSet::new();
    for pid in workers.iter().chain([&main.process]).map(|process| process.pid) {
        for entry in fs::read_dir(format!("/proc/{pid}/fd")).ok()?.flatten().take(MAX_DESCRIPTORS) {
            let target = match fs::read_link(entry.path()) {
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => return None,
                target => target.unwrap_or_default(),
            };
            let inode =
                target.to_str().and_then(|it| it.strip_prefix("socket:[")?.strip_suffix(']'));
            inodes.extend(inode.and_then(|it| it.parse::<u64>().ok()));
        }
    }
    Some(inodes)
}
