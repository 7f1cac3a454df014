//! Discovery of the real programs, each in its own network namespace.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

use vipward_manifest::Locator;
use vipward_test_support::namespace::{ip, isolated};

use super::Tree;
use crate::{Balancer, Discovery, Protocol, Purpose};

struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        Command::new("sh").args(["-c", &format!("kill {}", self.0.id())]).status().unwrap();
        self.0.wait().unwrap();
    }
}

/// Starts a load balancer that writes the file `pid`, and waits until its listeners are discovered.
fn start(tree: &Tree, command: &mut Command) -> (Running, Balancer) {
    ip("link set lo up");
    let running = Running(command.current_dir(tree.path("")).spawn().unwrap());

    for _ in 0..200 {
        std::thread::sleep(Duration::from_millis(100));
        if let Some(found) = Discovery::run()
            .find(&Locator::PidFile(tree.path("pid")))
            .filter(|it| it.pid_file.is_some() && !it.listeners.is_empty())
        {
            assert!(found.unknown.is_empty(), "{found:#?}");
            return (running, found.clone());
        }
    }
    panic!("not discovered: {:#?}", Discovery::run());
}

fn test_command(balancer: &Balancer) -> Command {
    let mut command = Command::new(balancer.program.as_ref().unwrap());
    command.args(&balancer.test_arguments);
    command
}

#[test]
fn nginx_under_any_prefix_has_the_files_that_it_lists_itself() {
    if !Path::new("/usr/sbin/nginx").exists() {
        return vipward_test_support::skip("nginx is not installed");
    }

    isolated(None, async {
        let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|it| format!("{it}_temp_path tmp;"))
            .concat();
        let main = format!(
            "user root; error_log errors; events {{}} http {{ access_log off; {temporary} include ROOT/sites/*; }}"
        );
        let tree = Tree::new(&[
            ("conf/main", &main),
            ("conf/a b", "listen 8081 proxy_protocol; auth_basic_user_file users;"),
            ("conf/users", ""),
            ("sites/shop", "server { listen 8081; } server { include 'a b'; }"),
            ("sites/.hidden", "invalid"),
        ]);
        std::os::unix::fs::symlink("/usr/sbin/nginx", tree.path("openresty")).unwrap();
        let arguments = ["-p", ".", "-c", "conf/main", "-g", "daemon off; pid pid;"];
        let (_running, found) = start(&tree, Command::new(tree.path("openresty")).args(arguments));

        let dump =
            String::from_utf8(test_command(&found).arg("-T").output().unwrap().stdout).unwrap();
        let listed = dump
            .lines()
            .filter_map(|it| it.strip_prefix("# configuration file ")?.strip_suffix(':'));
        assert_eq!(found.files.parsed, listed.map(PathBuf::from).collect::<BTreeSet<_>>());
        let needs_reload = found.files.needs_reload();
        assert!(needs_reload(&tree.path("sites/removed")));
        assert!(!needs_reload(&tree.path("conf/users")));

        assert_eq!((&*found.name, found.error_log), ("openresty", Some(tree.path("errors"))));
        assert!(matches!(&found.listeners[..], [only] if only.frontend.proxy_protocol));
    });
}

#[test]
fn haproxy_has_the_files_of_all_its_arguments_and_only_the_open_listeners() {
    if !Path::new("/usr/sbin/haproxy").exists() {
        return vipward_test_support::skip("HAProxy is not installed");
    }

    isolated(None, async {
        let frontends = "frontend web\n bind \":$PORTS\"\n use_backend %[req.hdr(host),map_str(hosts,none)]\n\
            frontend stats\n bind :8404\n stats enable\nfrontend off\n bind :9000\n disabled\n";
        let tree = Tree::new(&[
            ("main", "global\n maxconn 50\ndefaults\n mode http\n"),
            ("more/web.cfg", frontends),
            ("more/web.cfg.bak", "invalid"),
            ("hosts", "# comment\nshop.example.com shop\n"),
        ]);

        let arguments = ["-W", "-q", "-f", "main", "-f", "more", "-p", "pid"];
        let (_running, found) =
            start(&tree, Command::new("/usr/sbin/haproxy").args(arguments).env("PORTS", "81-82"));

        assert_eq!(
            found.files.parsed,
            ["main", "more/web.cfg", "hosts"].map(|it| tree.path(it)).into()
        );
        assert!(test_command(&found).env("PORTS", "81").output().unwrap().status.success());

        let listeners: Vec<_> =
            found.listeners.iter().map(|it| (it.address.port(), it.frontend.purpose)).collect();
        assert_eq!(
            listeners,
            [(81, Purpose::Service), (82, Purpose::Service), (8404, Purpose::Status)]
        );
        let web = &found.listeners[0].frontend;
        assert_eq!((web.protocol, &*web.sites[0].name), (Protocol::Http, "shop.example.com"));
    });
}
