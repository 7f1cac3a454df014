//! Recognizes the main processes of nginx, its derivatives, and HAProxy.

use std::collections::BTreeSet;

use crate::mounts::Mounts;
use crate::procfs::{self, Process};

const NAMES: [(&str, Proxy); 6] = [
    ("nginx", Proxy::Nginx),
    ("openresty", Proxy::Nginx),
    ("tengine", Proxy::Nginx),
    ("angie", Proxy::Nginx),
    ("haproxy", Proxy::Haproxy),
    ("hapee", Proxy::Haproxy),
];
/// In the process title of nginx, the original command line follows this text.
pub const MASTER_TITLE: &str = ": master process";

/// A load balancer whose packages use a known layout.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Proxy {
    /// Nginx, with its files in `/etc/nginx`.
    Nginx,
    /// HAProxy, with its files in `/etc/haproxy`.
    Haproxy,
}

impl Proxy {
    /// Both load balancers.
    pub const ALL: [Self; 2] = [Self::Nginx, Self::Haproxy];

    /// The name of the program, of its directory in `/etc` and of its pid file.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Nginx => "nginx",
            Self::Haproxy => "haproxy",
        }
    }

    /// The usual subdirectories, except those that the packages include whole.
    #[must_use]
    pub fn usual_directories(self) -> &'static [&'static str] {
        match self {
            Self::Nginx => &["conf.d", "default.d", "sites-available", "snippets"],
            Self::Haproxy => &["conf.d", "errors", "maps"],
        }
    }

    /// The software that the name of a process, unit, file or directory suggests.
    #[must_use]
    pub fn suggested_by(name: &str) -> Option<Self> {
        NAMES.into_iter().find(|(known, _)| name.contains(known)).map(|(_, proxy)| proxy)
    }
}

/// The main process of a load balancer.
#[derive(Clone, Debug)]
pub struct MainProcess {
    /// The process.
    pub process: Process,
    /// The family of the software.
    pub proxy: Proxy,
    /// The effective user ID.
    pub uid: u32,
    /// The effective group ID.
    pub gid: u32,
    /// The command line, including the program. For nginx, every space separates two words.
    pub words: Vec<String>,
    /// The mounts, if the process is in a container. A sandboxed service has its own mounts without being in one.
    pub mounts: Option<Mounts>,
    /// Whether the process is in a container within a container.
    pub is_nested: bool,
    /// Whether the process has its own user namespace, in which any user can mount anything.
    pub is_rootless: bool,
}

impl MainProcess {
    /// First the processes that only root can have started, and among them the newest first, because an old one lingers
    /// after an upgrade. Blocks.
    #[must_use]
    pub fn all() -> Vec<Self> {
        let all = Process::all();

        // Reading the command line of a hung process can block, so an unknown name needs a worker as evidence.
        let parents: BTreeSet<_> = all.iter().map(|child| (child.parent, &child.name)).collect();
        let candidates = all.iter().filter(|Process { pid, name, .. }| {
            Proxy::suggested_by(name).is_some() || parents.contains(&(*pid, name))
        });

        let mut found: Vec<_> =
            candidates.filter_map(|process| Self::read(process, &all)).collect();
        found.sort_by_key(|main| main.is_rootless || main.uid != 0 && main.mounts.is_none());
        found
    }

    /// Returns `None` for a worker, or for a tool with a similar name.
    fn read(process: &Process, all: &[Process]) -> Option<Self> {
        let line = process.title();
        let line = line.trim_end_matches('\0');

        // nginx keeps its title if the program is renamed.
        let proxy = Proxy::suggested_by(&process.name).or_else(|| {
            let (title, _) = line.split_once(MASTER_TITLE)?;
            Proxy::suggested_by(title).filter(|_| !title.contains(['\0', ' ']))
        })?;
        let words: Vec<&str> = match proxy {
            Proxy::Nginx => line.split_once(MASTER_TITLE)?.1.split_whitespace().collect(),
            Proxy::Haproxy => line.split('\0').collect(),
        };

        let is_child =
            all.iter().any(|parent| parent.pid == process.parent && parent.name == process.name);
        if proxy == Proxy::Haproxy {
            let has_files = words.contains(&"-f") || words.contains(&"--");
            if is_child || !has_files || words.contains(&"-c") {
                return None;
            }
        }

        let status = procfs::text(process.pid, "status");
        let value = |key: &str, index: usize| {
            let values = status.lines().find_map(|line| line.strip_prefix(key))?;
            values.split_whitespace().nth(index)?.parse::<u32>().ok()
        };
        let mounts = Some(Mounts::of(process.pid))
            .filter(|mounts| mounts.has_own_root || value("NSpid:", 1).is_some());

        // A new worker of nginx briefly has its master's title. On the host, the child may be an upgraded master instead.
        if is_child && mounts.is_some() {
            return None;
        }

        let own_users = procfs::read("/proc/self/uid_map".as_ref()).ok()?;

        Some(Self {
            process: process.clone(),
            proxy,
            uid: value("Uid:", 1)?,
            gid: value("Gid:", 1)?,
            words: words.into_iter().map(str::to_owned).collect(),
            mounts,
            is_nested: value("NSpid:", 2).is_some(),
            is_rootless: procfs::text(process.pid, "uid_map") != own_users,
        })
    }
}
