//! Which machine this is: what tells it from one that started with a copy of its disk.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Where EC2 shows every process the instance's id. No image and no snapshot has it.
const INSTANCE: (&str, &str) = ("ec2-instance", "sys/class/dmi/id/board_asset_tag");
/// Elsewhere: made at the first start of a system, and by careful makers of images left out.
const SYSTEM: (&str, &str) = ("machine-id", "etc/machine-id");
/// No id is longer.
const LONGEST: u64 = 64;
/// Both are files that are there at once, or a disk hangs: then the daemon starts without.
const PATIENCE: Duration = Duration::from_secs(1);

/// What a machine is known by.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Machine {
    /// What the id is: those of different kinds say nothing of each other.
    kind: String,
    id: String,
}

impl Machine {
    /// This one; `None` if nothing tells. Blocks for a second at most.
    #[must_use]
    pub fn find() -> Option<Self> {
        let (tell, found) = mpsc::channel();
        let find = move || {
            let _ = tell.send(Self::of_system("/".as_ref())); // Nobody waits if it took too long.
        };
        std::thread::Builder::new().name("machine".to_owned()).spawn(find).ok()?;
        found.recv_timeout(PATIENCE).ok().flatten()
    }

    fn of_system(root: &Path) -> Option<Self> {
        let read = |(kind, file): (&str, &str)| {
            let mut id = String::new();
            File::open(root.join(file)).ok()?.take(LONGEST).read_to_string(&mut id).ok()?;
            Some(Self { kind: kind.to_owned(), id: id.trim().to_owned() })
        };
        let instance = read(INSTANCE).filter(|machine| machine.id.starts_with("i-"));
        // A system that has not started yet has none, or this word.
        let has_started = |machine: &Self| !matches!(&*machine.id, "" | "uninitialized");
        instance.or_else(|| read(SYSTEM).filter(has_started))
    }

    /// Whether it is known to be another one.
    pub(super) fn differs(&self, other: &Self) -> bool {
        self.kind == other.kind && self.id != other.id
    }
}

impl std::fmt::Display for Machine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.kind, self.id.escape_debug())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What a system with these files is known by.
    fn found(files: &[(&str, &str)]) -> Option<(String, String)> {
        let root = tempfile::tempdir().unwrap();
        for (file, content) in files {
            let path = root.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, content).unwrap();
        }
        Machine::of_system(root.path()).map(|Machine { kind, id }| (kind, id))
    }

    #[test]
    fn the_instance_tells_else_the_system_else_nothing() {
        let instance = (INSTANCE.1, "i-0123456789abcdef0\n");
        let system = (SYSTEM.1, "0123456789abcdef0123456789abcdef\n");
        let is = |kind: &str, id: &str| Some((kind.to_owned(), id.trim().to_owned()));
        assert_eq!(found(&[instance, system]), is("ec2-instance", instance.1));
        // On other machines there is something else, or nothing.
        assert_eq!(found(&[(INSTANCE.1, "Not Specified\n"), system]), is("machine-id", system.1));
        assert_eq!(found(&[system]), is("machine-id", system.1));
        for none in ["", "\n", "uninitialized\n"] {
            assert_eq!(found(&[(SYSTEM.1, none)]), None);
        }
        assert_eq!(found(&[]), None);
    }

    #[test]
    fn only_ids_of_one_kind_tell_machines_apart() {
        let machine = |kind: &str, id: &str| Machine { kind: kind.into(), id: id.into() };
        assert!(machine("a", "1").differs(&machine("a", "2")));
        assert!(!machine("a", "1").differs(&machine("a", "1")));
        assert!(!machine("a", "1").differs(&machine("b", "2")));
    }
}
