//! Tests with a real HAProxy in both modes: with a master process (`-W`, as in the packaged units) and reloaded by
//! SIGUSR2, and standalone and replaced with `-sf`.

use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use rustix::process::Pid;

use super::tests::{ask, names, settle, wait_for};
use super::*;
use crate::{ExternalInputs, RawScanSettings, Scanner, Settings, Variables};

const PROGRAM: &str = "/usr/sbin/haproxy";
const NONE: [&str; 0] = [];

/// An HAProxy that listens at a socket in a directory of its own.
struct Haproxy {
    directory: tempfile::TempDir,
    master: Option<Child>,
    scanner: Scanner,
}

impl Haproxy {
    /// `None` where there is no HAProxy.
    fn start(with_master: bool) -> Option<Self> {
        if !Path::new(PROGRAM).exists() {
            vipward_test_support::skip("there is no HAProxy");
            return None;
        }

        let directory = tempfile::tempdir().unwrap();
        let at = directory.path();
        let wanted = RawScanSettings {
            files: vec![at.join("*.cfg").display().to_string()],
            ignore: Vec::new(),
            digest_only: Vec::new(),
            applied: Some(Locator::PidFile(at.join("pid"))),
            variables: Variables { node: "lb-a".to_owned(), links: Vec::new() },
        };
        let scanner = Scanner::new(Settings::parse(&wanted).unwrap());

        let mut haproxy = Self { directory, master: None, scanner };
        haproxy.write("one");
        if with_master {
            let log = fs::File::create(haproxy.path("log")).unwrap();
            haproxy.master = Some(haproxy.command("-W").stderr(log).spawn().unwrap());
        } else {
            assert!(haproxy.command("-D").status().unwrap().success());
        }
        haproxy.answers("one");
        Some(haproxy)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn command(&self, way: &str) -> Command {
        let mut command = Command::new(PROGRAM);
        command.arg(way).arg("-f").arg(self.path("haproxy.cfg")).arg("-p").arg(self.path("pid"));
        command.stderr(Stdio::null());
        command
    }

    fn write(&self, answer: &str) {
        let socket = self.path("socket");
        let text = format!(
            "global\n    maxconn 64\ndefaults\n    mode http\n    timeout client 60s\n    \
             timeout connect 5s\n    timeout server 5s\nfrontend site\n    bind unix@{}\n    \
             http-request return status 200 content-type text/plain string {answer}\n",
            socket.display()
        );
        fs::write(self.path("haproxy.cfg"), text).unwrap();
    }

    fn pid(&self) -> Pid {
        let text = fs::read_to_string(self.path("pid")).unwrap();
        Pid::from_raw(text.trim().parse().unwrap()).unwrap()
    }

    fn signal(&self, signal: rustix::process::Signal) {
        rustix::process::kill_process(self.pid(), signal).unwrap();
    }

    /// How often the master process has logged this text.
    fn said(&self, what: &str) -> usize {
        fs::read_to_string(self.path("log")).map_or(0, |log| log.matches(what).count())
    }

    /// Triggers a reload, and waits until the master process has logged the result. First waits until the master
    /// handles the signal, because a signal directly after a load is lost.
    fn reload(&self, says: &str) {
        wait_for("its master", || self.listens());
        let before = self.said(says);
        self.signal(rustix::process::Signal::USR2);
        wait_for(says, || self.said(says) > before);
    }

    fn listens(&self) -> bool {
        let status = procfs::text(self.pid().as_raw_pid(), "status");
        let set = |name| {
            let line = status.lines().find_map(|line| line.strip_prefix(name));
            u64::from_str_radix(line.unwrap_or_default().trim(), 16).unwrap_or_default()
        };
        let signal = 1 << (rustix::process::Signal::USR2.as_raw() - 1);
        set("SigCgt:") & signal != 0 && set("SigBlk:") & signal == 0
    }

    /// Waits until HAProxy responds with `answer`, and until any new change is certainly later than that load.
    fn answers(&self, answer: &str) {
        let socket = self.path("socket");
        wait_for(answer, || ask(&socket).is_ok_and(|text| text.ends_with(answer)));
        settle(&self.path("pid"));
    }

    /// The unapplied files according to the existing scanner, and according to a new one.
    fn unapplied(&mut self) -> (Vec<String>, Vec<String>) {
        let mut new = Scanner::new(self.scanner.settings().clone());
        (
            names(&self.scanner.scan(&ExternalInputs::default())),
            names(&new.scan(&ExternalInputs::default())),
        )
    }

    fn is_applied(&mut self, what: &str) {
        assert_eq!(self.unapplied(), (vec![], vec![]), "{what}");
    }

    fn is_unapplied(&mut self, what: &str) {
        let changed = vec!["haproxy.cfg".to_owned()];
        assert_eq!(self.unapplied(), (changed.clone(), changed), "{what}");
    }
}

impl Drop for Haproxy {
    fn drop(&mut self) {
        if self.path("pid").exists() {
            self.signal(rustix::process::Signal::TERM);
        }
        if let Some(master) = &mut self.master {
            let _ = master.wait();
        }
    }
}

#[test]
fn with_a_master_process_its_newest_worker_counts() {
    let Some(mut haproxy) = Haproxy::start(true) else { return };
    haproxy.is_applied("started with it");
    haproxy.write("two");
    haproxy.is_unapplied("changed");

    // A connection that is open keeps the old worker alive through the reload.
    use std::io::Write as _;
    let mut held = std::os::unix::net::UnixStream::connect(haproxy.path("socket")).unwrap();
    held.write_all(b"GET / HTTP/1.1\r\nHost: x").unwrap();
    haproxy.reload("Loading success");
    haproxy.answers("two");
    assert!(haproxy.scanner.reloaded());
    haproxy.is_applied("reloaded");
    let master = Process::read(haproxy.pid().as_raw_pid()).unwrap();
    assert_eq!(master.workers().len(), 2, "the old worker lingers");
    drop(held);

    // A failed reload leaves the old worker and the master process unchanged.
    fs::write(haproxy.path("haproxy.cfg"), "nonsense\n").unwrap();
    haproxy.reload("Loading failure");
    haproxy.is_unapplied("the reload failed");
    haproxy.write("three");
    haproxy.reload("Loading success");
    haproxy.answers("three");
    haproxy.is_applied("put right, and reloaded");
}

#[test]
fn without_a_master_process_the_process_in_the_pid_file_counts() {
    let Some(mut haproxy) = Haproxy::start(false) else { return };
    haproxy.is_applied("started with it");
    haproxy.write("two");
    haproxy.is_unapplied("changed");
    let old = haproxy.pid();
    let mut next = haproxy.command("-D");
    next.arg("-sf").arg(old.as_raw_nonzero().to_string());
    assert!(next.status().unwrap().success());
    haproxy.answers("two");
    assert_ne!(haproxy.pid(), old);
    haproxy.is_applied("replaced");

    haproxy.write("three");
    haproxy.signal(rustix::process::Signal::TERM);
    let pid_file = haproxy.path("pid");
    wait_for("its end", || matches!(by_pid_file(&pid_file, None), BalancerState::Nothing(_)));
    assert_eq!(haproxy.unapplied().0, NONE, "nothing runs");
    fs::remove_file(pid_file).unwrap();
}
