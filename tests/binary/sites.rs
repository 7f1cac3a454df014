//! `init`, `import`, `check --cloud` and `status` beside a real nginx or HAProxy, on a LAN in a network namespace.

mod access;
mod certificates;
mod comparative;
mod files;
mod limits;

use std::fs;
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use vipward_test_support::namespace::{ip, isolated, veth_pair};

use crate::fixture::{Process, Ran, command, http, serve, vipward_with, wait_until};

const ENVIRONMENT: [(&str, &str); 2] =
    [("AWS_EC2_METADATA_DISABLED", "true"), ("PATH", "/usr/sbin:/usr/bin")];
const LAN: &str = "--vip announced=10.0.1.60 --probe";
const CLOUD: &str = "--vip secondary-ip=10.0.1.50 --region eu-west-1 --seamless --probe";
const STRICT_SITE: &str = "
    server { listen 80 default_server; listen 443 ssl default_server; ssl_reject_handshake on; return 444; }
    server { listen 80; listen 443 ssl; listen 6443; server_name shop.example; return 401;
             ssl_certificate ROOT/site.pem; ssl_certificate_key ROOT/site.pem; }";

/// The node lb-a. In files and arguments, `ROOT` stands for its directory.
struct Node {
    directory: tempfile::TempDir,
    balancer: Option<Process>,
}

fn on_node(test: impl FnOnce(&mut Node)) {
    let is_installed =
        ["/usr/sbin/nginx", "/usr/sbin/haproxy"].iter().all(|it| Path::new(it).exists());
    if !is_installed || !rustix::process::geteuid().is_root() {
        return vipward_test_support::skip("the test requires root, nginx and HAProxy");
    }

    isolated(None, async {
        veth_pair("eth0", "lan");
        ip("link set lo up");
        ip("address add 10.0.1.10/24 dev eth0");
        ip("route add unreachable 10.0.1.16/31"); // The peers, so that no test waits for them.
        fs::write("/proc/sys/net/ipv4/ip_nonlocal_bind", "1").unwrap();

        let mut node = Node { directory: tempfile::tempdir().unwrap(), balancer: None };
        fs::set_permissions(node.expand("ROOT"), fs::Permissions::from_mode(0o755)).unwrap();
        let issued = rcgen::generate_simple_self_signed(["shop.example".to_owned()]).unwrap();
        node.write("site.pem", &(issued.cert.pem() + &issued.signing_key.serialize_pem()));
        node.write("passwd", "root:x:0:0::/:/bin/sh\nvipward:x:4711:4711::/:/bin/false\n");
        node.shell("mount --bind ROOT/passwd /etc/passwd && mount -t tmpfs none /run");
        test(&mut node);
    });
}

impl Node {
    fn expand(&self, text: &str) -> String {
        text.replace("ROOT", self.directory.path().to_str().unwrap())
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.directory.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, self.expand(text)).unwrap();
    }

    fn shell(&self, script: &str) {
        assert!(
            Command::new("sh").args(["-ec", &self.expand(script)]).status().unwrap().success(),
            "{script}"
        );
    }

    fn start_nginx(&mut self, site: &str) {
        let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|it| format!("{it}_temp_path tmp;"))
            .concat();
        let http = format!("access_log conf/access.log; {temporary} include ROOT/sites/*.conf;");
        self.write(
            "conf/main",
            &format!("daemon off; user root; pid pid; events {{}} http {{ {http} }}"),
        );
        self.write("sites/shop.conf", site);
        self.start("/usr/sbin/nginx", "-p ROOT -c conf/main");
    }

    fn start_haproxy(&mut self, proxies: &str) {
        self.write(
            "conf/main",
            &format!("global\n maxconn 100\ndefaults\n mode http\n{proxies}\n"),
        );
        self.start("/usr/sbin/haproxy", "-W -f ROOT/conf/main -p ROOT/pid");
    }

    fn start(&mut self, program: &str, arguments: &str) {
        self.stop();
        let mut command = Command::new(program);
        command.args(self.expand(arguments).split(' '));

        let pid =
            self.balancer.insert(Process::spawn(command, &self.directory.path().join("log"))).id();
        wait_until("the load balancer has a worker", || {
            fs::read(format!("/proc/{pid}/task/{pid}/children")).is_ok_and(|it| !it.is_empty())
        });
    }

    fn stop(&mut self) {
        if self.balancer.is_some() {
            self.signal_workers("CONT");
        }
        let Some(balancer) = self.balancer.take() else { return };
        let pid = balancer.id();

        // Dropping the process would kill only the master.
        self.shell(&format!("kill {pid}"));
        wait_until("the load balancer has exited", || {
            fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default().is_empty()
        });
    }

    fn run(&self, arguments: &str) -> Ran {
        vipward_with(self.expand(arguments).split_whitespace(), &ENVIRONMENT)
    }

    fn try_init(&self, options: &str) -> Ran {
        self.shell("rm -rf ROOT/out");
        self.run(&format!(
            "init --dir ROOT/out --nodes 10.0.1.10,10.0.1.16 --witness 10.0.1.17 {options}"
        ))
    }

    /// Returns the output of `init`, and the file that it has written.
    fn init(&self, options: &str) -> (String, String) {
        let ran = self.try_init(options).exits(0);
        (
            ran.stdout + &ran.stderr,
            fs::read_to_string(self.expand("ROOT/out/vipward.toml")).unwrap(),
        )
    }

    fn configure(&self, file: &str) {
        let paths = "security.key_file = 'ROOT/out/cluster.key'\nadmin.socket = 'ROOT/socket'\nstate.directory = 'ROOT/out'";
        self.write("vipward.toml", &format!("{paths}\n{file}"));
    }

    fn check(&self, file: &str) -> Ran {
        self.configure(file);
        self.run("check --cloud --config ROOT/vipward.toml")
    }

    fn start_daemon(&self) -> Process {
        let daemon = command(["run", "--config", &self.expand("ROOT/vipward.toml")], &ENVIRONMENT);
        Process::spawn(daemon, &self.directory.path().join("daemon.log"))
    }

    /// Runs the daemon until its status contains `text`, and returns that status.
    fn wait_for_status(&self, text: &str) -> String {
        let _daemon = self.start_daemon();
        wait_until(text, || {
            std::thread::sleep(std::time::Duration::from_millis(500));
            self.run("status --socket ROOT/socket").stdout.contains(text)
        });
        self.run("status --socket ROOT/socket").stdout
    }

    fn wait_for_log(&self, text: &str) {
        wait_until(text, || {
            fs::read_to_string(self.expand("ROOT/daemon.log")).unwrap().contains(text)
        });
    }

    /// Waits until the last run of the daemon's first check has the failure `reason`, or has passed.
    fn wait_for_check(&self, reason: Option<&str>) {
        wait_until(reason.unwrap_or("the check passes"), || {
            std::thread::sleep(std::time::Duration::from_millis(200));
            let status = self.run("status --json --socket ROOT/socket").stdout;
            let check = &serde_json::from_str::<serde_json::Value>(&status).unwrap_or_default()["checks"]
                [0];
            match reason {
                Some(reason) => check["reason"].to_string().contains(reason),
                None => check["state"] == "passing" && check["reason"].is_null(),
            }
        });
    }

    fn signal_workers(&self, signal: &str) {
        let pid = self.balancer.as_ref().unwrap().id();
        self.shell(&format!(
            "for it in $(cat /proc/{pid}/task/{pid}/children); do kill -{signal} $it; done"
        ));
    }

    #[track_caller]
    fn assert_has(&self, text: &str, parts: &[&str]) {
        for part in parts {
            assert!(text.contains(&self.expand(part)), "{part} is not in:\n{text}");
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.stop();
    }
}

#[test]
fn the_settings_for_a_strict_site_pass_until_the_site_changes() {
    on_node(|node| {
        node.start_nginx(STRICT_SITE);
        let (output, file) = node.init(LAN);
        assert!(!output.contains("weight"), "{output}");
        node.assert_has(
            &file,
            &[
                "\"ROOT/sites/*.conf\"",
                "!ROOT/conf/access.log*",
                "pid_file = \"ROOT/pid\"",
                "host = \"shop.example\", status = [\"200-499\"]",
            ],
        );

        let passes = [
            "check nginx-port: passes",
            "check nginx-certificate: passes",
            "check web-site: passes",
            "probe of group web: passes",
        ];
        node.assert_has(&node.check(&file).exits(0).stdout, &passes);

        node.write("later.conf", "server { listen 80; listen 443; return 444; }");
        node.start_nginx("include ROOT/later.conf;");
        node.assert_has(&node.check(&file).exits(0).stderr, &["probe of group web: fails"]);
    });
}

#[test]
fn check_fails_if_a_fatal_check_or_the_comparison_cannot_work() {
    on_node(|node| {
        node.start_nginx("server { listen 80; return 200; }");
        let (_, file) = node.init(LAN);
        let (before_files, _) = file.split_once("files = [").unwrap();

        for (changed, error) in [
            (file.replace("127.0.0.1:80", "127.0.0.1:81"), "error: check nginx-port: fails"),
            (
                file.replace("/pid\"", "/absent\""),
                "set `consistency.applied.pid_file` to \"ROOT/pid\"",
            ),
            (
                format!("{before_files}files = ['ROOT/passwd']"),
                "error: consistency-ineffective: nginx parses ROOT/conf/main",
            ),
            (format!("{before_files}files = ['ROOT/absent']"), "`files` matches no file"),
        ] {
            node.assert_has(&node.check(&changed).exits(1).stderr, &[error]);
        }
    });
}

#[test]
fn detection_is_slowed_only_if_every_port_is_bridged() {
    on_node(|node| {
        let site = "frontend web\n bind :80,:6443,127.0.0.1:81\n http-request return\nlisten stats\n bind :8404\n stats enable";
        node.start_haproxy(site);
        let (output, file) = node.init(CLOUD);
        node.assert_has(&file, &["ports = [80, 6443]", "process = \"haproxy\"\ngrace = \"auto\""]);
        assert!(
            output.contains("TCP 6443 from clients") && !output.contains("TCP 8404"),
            "{output}"
        );

        for (more, rule) in [
            ("frontend b\n bind :5000-5020", "TCP 5000-5020"),
            ("log-forward b\n dgram-bind :514", "UDP 514"),
        ] {
            node.start_haproxy(&format!("{site}\n{more}"));
            let (output, changed) = node.init(CLOUD);
            node.assert_has(&(output + &changed), &["grace = \"500ms\"", rule]);
        }

        // The API's address is closed, and the daemon needs no cloud to compare the ports.
        let (_, file) = node.init(&format!("{CLOUD} --endpoint-url http://127.0.0.1:1"));
        node.configure(&file.replace("[80, 6443]", "[80]"));
        node.wait_for_status("TCP 6443");
    });
}

#[test]
fn a_listener_that_cannot_be_checked_safely_gets_no_fatal_request() {
    on_node(|node| {
        let counter = "bind :80\n stick-table type ip size 1k store http_err_rate(1m)\n tcp-request connection track-sc0 src";
        for (frontend, reason, has_handshake) in [
            ("bind :3306\n mode tcp", "passes every connection to a backend", true),
            (counter, "limits for each client", true),
            ("bind 10.0.1.60:80", "10.0.1.60:80 on every node", false),
        ] {
            let site = format!("frontend web\n {frontend}\n http-request return\n");
            node.start_haproxy(&site);
            let (output, file) = node.init(LAN);
            node.assert_has(&output, &[reason]);
            assert_eq!(file.contains("\ntcp = "), has_handshake, "{file}");
            assert_eq!(
                file.matches("fatal = true").count(),
                1 + usize::from(has_handshake),
                "{file}"
            );

            let (printed, _) =
                output.split_once("to HAProxy:\n").unwrap().1.split_once("and reload").unwrap();
            node.start_haproxy(&(site + printed));
            let (_, file) = node.init(LAN);
            node.assert_has(&file, &["127.0.0.1:10001", "[400] }\nfatal = true"]);
        }
    });
}

#[test]
fn requests_are_adapted_to_the_listener_or_refused() {
    on_node(|node| {
        node.start_haproxy(
            "frontend web\n bind :8443 accept-proxy ssl crt ROOT/site.pem\n monitor-uri /up\n redirect prefix /a if FALSE",
        );
        let (_, file) = node.init(&format!("{LAN} --health-url https://127.0.0.1:8443/up"));
        node.assert_has(
            &node.check(&file).exits(0).stdout,
            &["check health: passes", "passes on 10.0.1.10:8443"],
        );

        let refused =
            node.try_init(&format!("{LAN} --health-url https://127.0.0.1:8443/typo")).exits(1);
        node.assert_has(&refused.stderr, &["`monitor-uri /typo`"]);
        assert!(!node.directory.path().join("out").exists());

        node.start_nginx(
            "server { listen 80; error_page 400 /; location / { proxy_pass http://127.0.0.1:1; } }",
        );
        let (output, file) = node.init(LAN);
        node.assert_has(
            &(output + &file),
            &["no request has passed on TCP 80", "tcp = \"127.0.0.1:80\""],
        );

        node.start_haproxy("frontend database\n mode tcp\n bind :5432");
        let (output, file) = node.init(LAN);
        node.assert_has(
            &(output + &file),
            &["no request has passed on TCP 5432", "tcp = \"127.0.0.1:5432\""],
        );
    });
}

#[test]
fn a_private_file_is_excluded_only_if_it_is_not_used() {
    on_node(|node| {
        node.start_nginx("server { listen 80; auth_basic_user_file users; return 200; }");
        node.shell("install -m 640 /dev/null ROOT/conf/users");
        node.shell("chmod 600 ROOT/conf/main; install -m 600 /dev/null ROOT/conf/notes");

        let (output, file) = node.init(LAN);
        node.assert_has(
            &file,
            &["digest_only = [\"ROOT/conf/main\", \"ROOT/conf/users\"]", "\"!ROOT/conf/notes\""],
        );
        node.assert_has(&output, &["ROOT/out/read-files.conf"]);
        for used in ["!ROOT/conf/main", "!ROOT/conf/users"] {
            assert!(!file.contains(&node.expand(used)), "{file}");
        }

        let excluded = node.check(&file.replace("conf/notes", "conf/users"));
        node.assert_has(&excluded.stderr, &["uses ROOT/conf/users"]);
    });
}

#[test]
fn check_names_a_host_that_answers_for_the_vip() {
    on_node(|node| {
        node.start_nginx("server { listen 80; listen [::]:80; return 200; }");
        node.shell(
            "ip netns add old; ip link set lan netns old; ip -n old link set lan address 02:00:00:00:99:01 up
             ip address add fd00::10/64 dev eth0 nodad",
        );
        let (_, file) = node.init(&format!("{LAN} --vip announced=fd00::60"));
        assert!(!node.check(&file).stderr.contains("in use"));

        node.shell("ip -n old address add 10.0.1.60/24 dev lan; ip -n old address add fd00::60/64 dev lan nodad; ip neigh flush all");
        let expected = [
            "10.0.1.60 is already in use at the MAC address 02:00:00:00:99:01",
            "fd00::60 is already in use",
        ];
        node.assert_has(&node.check(&file).stderr, &expected);

        // The master has the VIPs itself.
        node.shell(
            "ip address add 10.0.1.60/24 dev eth0; ip address add fd00::60/64 dev eth0 nodad",
        );
        node.assert_has(&node.check(&file).stderr, &expected);
    });
}

#[test]
fn an_import_uses_the_running_load_balancer_only_on_a_node() {
    on_node(|node| {
        node.start_nginx(STRICT_SITE);
        node.write("keepalived.conf", "vrrp_instance web {\n interface eth0\n virtual_router_id 1\n virtual_ipaddress {\n 10.0.1.60\n }\n}\n");
        let import = "import a=ROOT/keepalived.conf b=ROOT/keepalived.conf --provider announced --witness 10.0.1.17 --link b=10.0.1.16";

        let file = node.run(&format!("{import} --link a=10.0.1.10")).stdout;
        node.assert_has(
            &file,
            &[
                "ROOT/sites/*.conf",
                "nginx-port",
                "nginx-certificate",
                "probe.http = { url = \"http://10.0.1.60:80/\", host",
            ],
        );
        vipward_config::parse(&file, "vipward.toml").unwrap();

        let elsewhere = node.run(&format!("{import} --link a=10.0.1.15")).stdout;
        assert!(elsewhere.contains("[[groups]]") && !elsewhere.contains("nginx"), "{elsewhere}");
    });
}

#[test]
fn the_printed_health_listener_needs_no_change_to_the_settings() {
    on_node(|node| {
        let site = "frontend database\n mode tcp\n bind 10.0.1.60:5432\n";
        node.start_haproxy(site);
        let (output, file) = node.init(LAN);
        let (printed, _) =
            output.split_once("to HAProxy:\n").unwrap().1.split_once("and reload").unwrap();

        node.start_haproxy(&format!("{site}{printed}"));
        node.configure(&file);
        let _daemon = node.start_daemon();
        node.wait_for_check(None);

        node.signal_workers("STOP");
        node.wait_for_check(Some("the health listener on 127.0.0.1:10001"));

        node.start_haproxy(site);
        node.wait_for_check(None);
    });
}

#[test]
fn a_full_haproxy_passes_its_check_unless_it_is_frozen() {
    on_node(|node| {
        node.start_haproxy(
            "frontend web\n bind :80\nbackend active\n server a 127.0.0.1:1 check inter 1s",
        );
        node.configure(&node.init(LAN).1);

        let _clients: Vec<_> =
            (0..110).map(|_| TcpStream::connect("10.0.1.10:80").unwrap()).collect();
        let _daemon = node.start_daemon();
        node.wait_for_log("because of maxconn");
        node.wait_for_check(None);

        node.signal_workers("STOP");
        node.wait_for_check(Some("timed out"));
    });
}

#[test]
fn a_certificate_is_monitored_without_http_or_a_client_certificate() {
    on_node(|node| {
        let mut expired = rcgen::CertificateParams::default();
        expired.not_after = rcgen::date_time_ymd(2020, 1, 1);
        let key = rcgen::KeyPair::generate().unwrap();
        node.write("old.pem", &(expired.self_signed(&key).unwrap().pem() + &key.serialize_pem()));

        let backend = std::net::TcpListener::bind("127.0.0.1:1883").unwrap();
        backend.set_nonblocking(true).unwrap();
        node.start_haproxy(
            "listen queue\n mode tcp\n bind :8883 accept-proxy ssl crt ROOT/old.pem\n server a 127.0.0.1:1883
             frontend api\n bind :443 ssl crt ROOT/old.pem ca-file ROOT/site.pem verify required",
        );

        let (output, file) = node.init(LAN);
        node.assert_has(&output, &["monitored on port 443, 8883", "on port 443 expired"]);
        let warnings = node.check(&file).stderr;
        assert!(
            !warnings.contains("HTTPS check") && !warnings.contains("verifies clients"),
            "{warnings}"
        );
        node.wait_for_status("8883");
        assert!(backend.accept().is_err(), "a handshake has reached the backend");
    });
}

#[test]
fn the_probe_prefers_a_request_that_reaches_a_backend() {
    on_node(|node| {
        let site = "server_name shop.example; ssl_certificate ROOT/site.pem; ssl_certificate_key ROOT/site.pem;
                    location / { proxy_pass http://127.0.0.1:81; }";
        for (default, listen, expected) in [
            (
                "301 https://$host",
                "443 ssl",
                "https://10.0.1.60:443/ as shop.example, which tests the VIP and the route",
            ),
            (
                "200",
                "80",
                "http://10.0.1.60:80/ as shop.example, which tests the VIP and the route",
            ),
            ("403", "9000", "http://10.0.1.60:80/, which tests the VIP but no backend"),
        ] {
            node.start_nginx(&format!(
                "server {{ listen {listen}; {site} }} server {{ listen 80 default_server; return {default}; }}
                 server {{ listen 127.0.0.1:81; return 200; }}"
            ));
            node.assert_has(&node.init(LAN).0, &[expected]);
        }
    });
}

#[test]
fn the_probe_prefers_a_redirect_to_a_rejected_request() {
    on_node(|node| {
        serve("127.0.0.1:81".parse().unwrap(), |_| http(404, "", ""));
        let client_certificates = "ssl_client_certificate ROOT/site.pem; ssl_verify_client on;";
        let redirect = "301 https://$host$request_uri";

        for (rule, on_port_80, probed) in [
            (client_certificates, redirect, "http://10.0.1.60:80/"),
            ("", redirect, "http://10.0.1.60:80/"),
            ("", "200", "https://10.0.1.60:443/"),
        ] {
            node.start_nginx(&format!(
                "server {{ listen 80; return {on_port_80}; }}
                 server {{ listen 443 ssl; server_name shop.example; {rule} ssl_certificate ROOT/site.pem;
                           ssl_certificate_key ROOT/site.pem; location / {{ proxy_pass http://127.0.0.1:81; }} }}"
            ));
            let (_, file) = node.init(LAN);
            node.assert_has(
                &file,
                &[
                    &format!("probe.http = {{ url = \"{probed}\", host = \"shop.example\""),
                    "name = \"web-site\"\nhttp = { url = \"https://127.0.0.1:443/\"",
                ],
            );
            node.assert_has(&node.check(&file).stdout, &["probe of group web: passes"]);
        }
    });
}

#[test]
fn a_client_error_is_expected_only_if_the_load_balancer_cannot_have_sent_it() {
    on_node(|node| {
        serve("127.0.0.1:81".parse().unwrap(), |_| http(403, "", ""));
        for (rule, status) in [("", r#"["200-499", 403]"#), ("deny 192.0.2.1;", r#"["200-499"]"#)] {
            node.start_nginx(&format!(
                "server {{ listen 80; {rule} location / {{ proxy_pass http://127.0.0.1:81; }} }}"
            ));
            node.assert_has(&node.init(LAN).1, &[&format!("status = {status}")]);
        }
    });
}

#[test]
fn a_relative_path_that_only_root_can_resolve_is_reported_as_unknown() {
    on_node(|node| {
        node.start_haproxy("frontend web\n bind :80");
        node.start("/usr/bin/env", "-C ROOT /usr/sbin/haproxy -W -f conf/main -p ROOT/pid");
        node.configure(&node.init(LAN).1);

        // Without capabilities, even root cannot read the working directory of a process that has them.
        let program = command(["check"], &ENVIRONMENT).get_program().to_owned();
        let mut check = Command::new("setpriv");
        check.args(["--bounding-set=-all", "--inh-caps=-all"]).arg(program).envs(ENVIRONMENT);
        check.args(["check", "--cloud", "--config", &node.expand("ROOT/vipward.toml")]);

        let warnings = String::from_utf8(check.output().unwrap().stderr).unwrap();
        node.assert_has(&warnings, &["the relative path conf/main", "the listeners are unknown"]);
    });
}

#[test]
fn a_renamed_nginx_is_found_by_its_title() {
    on_node(|node| {
        node.start_nginx("server { listen 80; return 200; }");
        node.shell("ln -s /usr/sbin/nginx ROOT/edge");
        node.start(&node.expand("ROOT/edge"), "-p ROOT -c conf/main");
        node.assert_has(&node.init(LAN).1, &["process = \"edge\"", "ROOT/sites/*.conf"]);
    });
}

#[test]
fn check_names_the_patterns_that_init_would_not_write() {
    on_node(|node| {
        node.shell(
            "mkdir ROOT/conf; cd ROOT/conf; cp ../site.pem own; cp own ca.pem; cp /bin/true module",
        );
        node.start_haproxy(
            "frontend web\n bind :80\n bind 10.0.1.10:443 ssl crt ROOT/conf/own ca-file ROOT/conf/ca.pem verify required",
        );

        let (_, file) = node.init(LAN);
        let warnings = node.check(&file).stderr;
        assert!(!warnings.contains("`consistency."), "{warnings}");

        let is_discovered =
            |line: &str| ["conf/own", "conf/module", "!!"].iter().any(|text| line.contains(text));
        let earlier: Vec<_> = file.lines().filter(|line| !is_discovered(line)).collect();
        node.assert_has(
            &node.check(&earlier.join("\n").replace("only:", "")).stderr,
            &[
                r#"add "!ROOT/conf/own""#,
                r#"add "!ROOT/conf/module""#,
                r#"replace it with "\\bbind\\s+\\S*{{only:link:0}}""#,
            ],
        );
    });
}

#[test]
fn wait_sends_the_probes_request_to_the_local_load_balancer() {
    on_node(|node| {
        node.start_nginx("server { listen 80; return 200; }");
        // A loopback address represents the master's VIP.
        node.configure(&node.init(LAN).1.replace("http://10.0.1.60", "http://127.0.0.60"));
        let _daemon = node.start_daemon();
        node.wait_for_check(None);

        let wait = |node: &Node, option| {
            let ran = node
                .run(&format!("wait --timeout 0s --json --socket ROOT/socket {option}"))
                .exits(1);
            (ran.stdout.contains("\"site\""), ran.stderr)
        };
        for (local, vip, option, blocks) in [
            (502, 200, "", true),
            (404, 200, "", true),
            (404, 200, "--allow-errors", false),
            (401, 401, "", false),
            (301, 200, "", false),
        ] {
            node.start_nginx(&format!(
                "server {{ listen 80; return {local} http://other.example/; }} server {{ listen 127.0.0.60:80; return {vip}; }}"
            ));
            let (is_blocked, output) = wait(node, option);
            assert_eq!(is_blocked, blocks, "{local}, {vip}: {output}");
        }

        node.start_nginx("server { listen 10.0.1.60:80; return 200; }");
        let (is_blocked, output) = wait(node, "");
        assert!(!is_blocked && output.contains("not tested"), "{output}");

        node.start_nginx("server { listen 127.0.0.1:80; return 200; }");
        let (is_blocked, output) = wait(node, "");
        assert!(is_blocked && output.contains("does not listen on port 80"), "{output}");
    });
}

#[test]
fn a_health_listener_that_is_added_later_reveals_a_graceful_stop() {
    on_node(|node| {
        let backend = std::net::TcpListener::bind("127.0.0.1:81").unwrap();
        let site = "listen database\n mode tcp\n bind 10.0.1.10:5432\n server a 127.0.0.1:81\n";
        node.start_haproxy(site);
        node.configure(&node.init(LAN).1);
        let _daemon = node.start_daemon();
        node.wait_for_check(None);

        // The frozen worker shows when the daemon has found the listener.
        node.start_haproxy(&format!(
            "{site}frontend vipward-health\n bind 127.0.0.1:10001\n monitor-uri /"
        ));
        let _connection =
            (TcpStream::connect("10.0.1.10:5432").unwrap(), backend.accept().unwrap());
        node.signal_workers("STOP");
        node.wait_for_check(Some("the health listener"));
        node.signal_workers("CONT");
        node.wait_for_check(None);

        node.signal_workers("USR1");
        node.wait_for_check(Some("has closed its listeners"));
    });
}

#[test]
fn two_programs_on_the_vip_are_both_checked_unless_one_is_chosen() {
    on_node(|node| {
        let mut redirector = Node { directory: tempfile::tempdir().unwrap(), balancer: None };
        redirector.start_nginx("server { listen 80; return 301 https://$host; }");
        node.start_haproxy("listen web\n bind :443 ssl crt ROOT/site.pem\n server a 127.0.0.1:1");

        let (_, file) = node.init(LAN);
        node.assert_has(
            &file,
            &["nginx-port", "nginx-process", "haproxy-port", "haproxy-process", "ROOT/conf/**/*"],
        );
        node.configure(&file);
        node.wait_for_status("nginx is checked too");

        assert!(!node.init(&format!("{LAN} --balancer haproxy")).1.contains("nginx"));
    });
}

#[test]
fn the_status_names_the_files_that_the_daemon_cannot_see() {
    on_node(|node| {
        node.start_nginx("server { listen 80; return 200; }");
        let (_, file) = node.init(LAN);

        node.configure(&format!(
            "{}files = ['/etc/absent/*']",
            file.split_once("files = [").unwrap().0
        ));
        node.wait_for_status("`consistency.files` matches no file");

        node.shell("ln -s /home/absent/site.conf /run/site.conf; echo 'include /run/site.conf;' >>ROOT/sites/shop.conf");
        node.configure(&file);
        node.wait_for_status("sandbox hides /home/absent/site.conf");
    });
}
