//! Checks of the configuration against the local host: its identity, files, addresses and ports.

use std::fmt;
use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use super::problem::ConfigProblem;
use super::typed::{Config, Node};

/// The local hostname.
#[must_use]
pub fn hostname() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// The facts that identify the local host among the configured nodes.
#[derive(Clone, Debug, Default)]
pub struct HostIdentity {
    /// The hostname.
    pub hostname: String,
    /// The addresses of all interfaces except loopback.
    pub addresses: Vec<IpAddr>,
    /// The EC2 instance ID, if instance metadata (IMDS) provided one.
    pub instance_id: Option<String>,
}

impl fmt::Display for HostIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let instance = match &self.instance_id {
            Some(id) => format!("instance {id}"),
            None => "no instance metadata".into(),
        };
        let addresses: Vec<_> = self.addresses.iter().map(ToString::to_string).collect();
        let addresses =
            if addresses.is_empty() { "no address".into() } else { addresses.join(" and ") };
        write!(f, "this machine ({instance}, {addresses}, hostname {:?})", self.hostname)
    }
}

/// Resolves `node = "auto"` to a node's name. Matches the instance ID first, then the link addresses, then the
/// hostname (in full, or its first label).
///
/// # Errors
///
/// A [`ConfigProblem`] if no node or several nodes match, or the matching node has a different instance ID.
pub fn resolve_auto(config: &Config, machine: &HostIdentity) -> Result<String, ConfigProblem> {
    let id = machine.instance_id.as_deref();
    if id.is_some()
        && let Some(node) = config.nodes.iter().find(|node| node.instance_id.as_deref() == id)
    {
        return Ok(node.name.clone());
    }

    let remedy = "set node = \"...\" or pass --node";
    let problem = |message: String| config.locations.problem("node", message);
    let mut fitting: Vec<&Node> = config.nodes.iter().collect();
    let own =
        |node: &&Node| node.bind_addresses().iter().any(|at| machine.addresses.contains(&at.ip()));
    fitting.retain(own);
    if fitting.len() != 1 {
        // The addresses match no node or several nodes, so try the hostname.
        let among =
            if fitting.is_empty() { config.nodes.iter().collect() } else { fitting.clone() };
        let named = by_hostname(among, &machine.hostname);
        if !named.is_empty() {
            fitting = named;
        }
    }

    match fitting.as_slice() {
        [Node { name, instance_id: Some(configured), .. }] if id.is_some() => {
            Err(problem(format!(
                "{machine} matches the address or name of {name}, but not its instance_id {configured}; correct the \
             instance_id on all nodes (docs/replace.md), or {remedy}"
            )))
        }
        [node] => Ok(node.name.clone()),
        [] => Err(problem(format!(
            "\"auto\" matches no node for {machine}; the nodes are {}; {remedy}",
            config.node_names()
        ))),
        [first, second, ..] => Err(problem(format!(
            "\"auto\" matches both {} and {} for {machine}; {remedy}",
            first.name, second.name
        ))),
    }
}

fn by_hostname<'a>(among: Vec<&'a Node>, hostname: &str) -> Vec<&'a Node> {
    let with = |fits: &dyn Fn(&str) -> bool| -> Vec<&'a Node> {
        among.iter().copied().filter(|node| fits(&node.name)).collect()
    };
    let whole = with(&|name| name.eq_ignore_ascii_case(hostname));
    if whole.is_empty() {
        with(&|name| first_label(name).eq_ignore_ascii_case(first_label(hostname)))
    } else {
        whole
    }
}

fn first_label(name: &str) -> &str {
    name.split('.').next().unwrap_or(name)
}

/// Whether a full disk is a problem for a node that already has a state file.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum FullDisk {
    /// The daemon can run with the state that it has stored (rule: failing disk).
    Tolerated,
    /// The caller needs to store something, or reports every problem.
    Reported,
}

/// Checks the key file, the state directory and the admin socket's directory on this host. `validate_keys` checks the
/// key file's contents.
#[must_use]
pub fn file_problems(
    config: &Config,
    validate_keys: &dyn Fn(&str) -> Result<(), String>,
    full_disk: FullDisk,
) -> Vec<ConfigProblem> {
    let has_state = config.state.directory.join(STATE_FILE).exists();
    let full_disk = if has_state { full_disk } else { FullDisk::Reported };
    let directory_fault = |path| directory_fault(path, full_disk);

    let place = |path: &str, fault: Option<String>| Some(config.locations.problem(path, fault?));
    let socket_directory = config.admin.socket.parent().filter(|path| *path != Path::new(""));
    [
        place("security.key_file", key_file_fault(&config.key_file, validate_keys)),
        place("state.directory", directory_fault(&config.state.directory)),
        place("admin.socket", socket_directory.and_then(directory_fault)),
    ]
    .into_iter()
    .chain(
        STATE_FILES.map(|name| {
            place("state.directory", state_file_fault(&config.state.directory.join(name)))
        }),
    )
    .flatten()
    .collect()
}

const STATE_FILE: &str = "state.json";
/// The files that a previous run may have left in the state directory.
const STATE_FILES: [&str; 2] = [STATE_FILE, "journal.jsonl"];

/// Reports a state file that this user may not read and write.
fn state_file_fault(path: &Path) -> Option<String> {
    let opened = fs::OpenOptions::new().read(true).append(true).open(path);
    let denied = opened.is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied);
    let shown = path.display();
    denied.then(|| {
        format!("{shown} is not readable and writable by this user; run `chown vipward: {shown}`")
    })
}

/// The maximum size of the key file: several hundred keys.
const MAX_KEY_FILE_BYTES: u64 = 64 << 10;

fn key_file_fault(
    path: &Path,
    validate_keys: &dyn Fn(&str) -> Result<(), String>,
) -> Option<String> {
    let shown = path.display();
    let metadata = match fs::metadata(path) {
        Ok(metadata) => metadata,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Some(format!(
                "{shown} does not exist; generate one key with `vipward keygen`, and copy it to \
                 every node with mode 0600"
            ));
        }
        Err(error) => return Some(format!("{shown} is not accessible: {error}")),
    };

    if !metadata.is_file() {
        return Some(format!("{shown} is not a regular file; specify the path of the key file"));
    }
    let mode = metadata.permissions().mode() & 0o7777;
    if mode & 0o077 != 0 {
        let open = if mode & 0o044 != 0 { "readable" } else { "writable" };
        let who = if mode & 0o007 != 0 { "all users" } else { "its group" };
        return Some(format!(
            "{shown} is {open} by {who} (mode {mode:04o}), and the key grants control of the \
             cluster; run `chmod 600 {shown}`, and rotate the key if it may have been exposed"
        ));
    }

    let mut text = String::new();
    let read = fs::File::open(path)
        .and_then(|file| file.take(MAX_KEY_FILE_BYTES).read_to_string(&mut text));
    match read {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            Some(format!("{shown} is not readable by this user; run `chown vipward {shown}`"))
        }
        Err(error) => Some(format!("{shown} cannot be read: {error}")),
        Ok(_) => validate_keys(&text).err().map(|fault| format!("{shown}: {fault}")),
    }
}

/// Checks that a directory is writable by writing a temporary file.
#[allow(clippy::wildcard_enum_match_arm, reason = "the kinds of I/O errors are an open list")]
fn directory_fault(path: &Path, full_disk: FullDisk) -> Option<String> {
    let shown = path.display();
    match fs::metadata(path) {
        Ok(metadata) if !metadata.is_dir() => {
            return Some(format!(
                "{shown} is not a directory; move it, or choose a different path"
            ));
        }
        Ok(_) => {}
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Some(format!(
                "{shown} does not exist; create it with `install -d -m 0700 -o vipward {shown}`"
            ));
        }
        Err(error) => return Some(format!("{shown} is not accessible: {error}")),
    }

    let written = tempfile::tempfile_in(path).and_then(|mut file| {
        file.write_all(b"vipward")?;
        file.sync_all()
    });
    let error = written.err()?;
    Some(match error.kind() {
        io::ErrorKind::PermissionDenied => {
            format!("{shown} is not writable by this user; run `chown vipward {shown}`")
        }
        io::ErrorKind::ReadOnlyFilesystem => format!(
            "{shown} is on a read-only file system; remount it read-write, or choose a \
             different directory"
        ),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
            if full_disk == FullDisk::Tolerated =>
        {
            return None;
        }
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            format!(
                "the file system of {shown} is full; free some space, or choose a different \
                 directory"
            )
        }
        _ => format!("{shown} cannot be written: {error}"),
    })
}

/// Reports each listen address of the node `me` that this host currently lacks. `host_addresses` are listed in the
/// message.
#[must_use]
pub fn missing_addresses(
    config: &Config,
    me: &Node,
    host_addresses: &[IpAddr],
) -> Vec<ConfigProblem> {
    let host_addresses: Vec<String> = host_addresses.iter().map(ToString::to_string).collect();
    let host_addresses = if host_addresses.is_empty() {
        "no address".to_owned()
    } else {
        host_addresses.join(" and ")
    };

    let absent = |ip: IpAddr| {
        let bound = UdpSocket::bind((ip, 0));
        bound.is_err_and(|error| error.kind() == io::ErrorKind::AddrNotAvailable)
    };
    let missing = me.listens().filter(|(_, at)| absent(at.ip()));
    let problem = |(key, at): (String, SocketAddr)| {
        let message = format!(
            "{} is not an address of this machine, which has {host_addresses}, so peers cannot \
             reach this link; restore the address, or correct the link on every node",
            at.ip()
        );
        config.problem(&key, message)
    };
    let mut problems: Vec<_> = missing.map(problem).collect();

    // With `self`, the link's problem already names the address.
    if let crate::AdminListen::Address(address) = config.admin.listen
        && absent(address.ip())
    {
        let message = format!(
            "{} is not an address of this machine, which has {host_addresses}, so its metrics and status \
             page are unreachable; set \"self:{}\", and restart the daemon",
            address.ip(),
            address.port()
        );
        problems.push(config.problem("admin.listen", message));
    }
    problems
}

/// Reports each peer or admin address of the node `me` that cannot be bound. The ports are bound briefly, so call this
/// only when no daemon is running.
#[must_use]
pub fn port_problems(config: &Config, me: &Node) -> Vec<ConfigProblem> {
    me.listens()
        .chain([("admin.listen".to_owned(), config.admin.listen.on(me))])
        .filter_map(|(path, address)| Some(config.locations.problem(&path, port_fault(address)?)))
        .collect()
}

#[allow(clippy::wildcard_enum_match_arm, reason = "the kinds of I/O errors are an open list")]
fn port_fault(address: SocketAddr) -> Option<String> {
    let error = TcpListener::bind(address).err()?;
    Some(match error.kind() {
        io::ErrorKind::AddrInUse => format!(
            "port {} of {} is in use by another process (`ss -ltnp 'sport = :{}'` shows it); stop \
             it, or choose another port",
            address.port(),
            address.ip(),
            address.port()
        ),
        io::ErrorKind::AddrNotAvailable => format!(
            "{} is not an address of this machine (see `ip -br address`); correct it, or set \
             `node` if this machine is a different node; behind NAT, set `listen` to the local \
             address",
            address.ip()
        ),
        io::ErrorKind::PermissionDenied => format!(
            "this user is not permitted to bind port {}; choose port 1024 or higher",
            address.port()
        ),
        _ => format!("cannot listen on {address}: {error}"),
    })
}
