//! vipward's own requests neither trip a site's limits nor take its backends out of service.

use std::fs;
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::{LAN, Node, on_node};
use crate::fixture::wait_until;

const SITE: &str = "frontend web\n bind :80\n http-request return";
const TABLE: &str = "stick-table type ipv6 size 1k store conn_cnt,http_req_cnt";
const TRACKING: &str = "tcp-request connection track-sc0 src";
const HEALTH_URL: &str = "--health-url http://127.0.0.1/health";
const LIMITED: &str = "limit for each client";

impl Node {
    /// Replaces the frontend's first rules, and reloads HAProxy.
    fn reload_with_rules(&self, rules: &str) {
        let site = SITE.replace(" http-request", &format!(" {TABLE}\n {rules}\n http-request"));
        self.write("conf/main", &format!("global\n maxconn 100\ndefaults\n mode http\n{site}\n"));
        self.shell(&format!("kill -USR2 {}", self.balancer.as_ref().unwrap().id()));
    }

    fn status(&self) -> String {
        self.run("status --json --socket ROOT/socket").stdout
    }

    fn has_failed_a_check(&self) -> bool {
        let events = self.run("events --json --socket ROOT/socket").exits(0).json_lines();
        events.iter().any(|event| event["state"] == "failing")
    }
}

/// Adds `rules` after `init`, and then the exemption that the status prints.
fn assert_limit_is_tolerated(init_options: &str, rules: &str) {
    on_node(|node| {
        node.start_haproxy(SITE);
        node.configure(&node.init(&format!("{LAN} {init_options}")).1);
        let _daemon = node.start_daemon();
        node.wait_for_check(None);

        node.reload_with_rules(rules);
        node.wait_for_check(Some(LIMITED));
        let status = node.status();
        let exemption = status.split('`').find(|part| part.starts_with("unless")).expect(&status);

        node.reload_with_rules(
            &rules.replace("track-sc0 src", &format!("track-sc0 src {exemption}")),
        );
        node.wait_for_check(None);
        assert!(!node.has_failed_a_check());
    });
}

#[test]
fn a_new_limit_on_connections_is_a_warning_whose_exemption_works() {
    let rejection = "tcp-request connection reject if { sc_conn_cnt(0) gt 1 }";
    assert_limit_is_tolerated("", &format!("{TRACKING}\n {rejection}"));
}

#[test]
fn a_new_limit_may_leave_the_health_url_unanswered() {
    let rules =
        "http-request track-sc0 src\n http-request silent-drop if { sc_http_req_cnt(0) gt 1 }";
    assert_limit_is_tolerated(HEALTH_URL, rules);
}

#[test]
fn a_new_limit_on_requests_may_deny_the_health_url() {
    let rules = "http-request track-sc0 src\n http-request deny if { sc_http_req_cnt(0) gt 1 }";
    assert_limit_is_tolerated(HEALTH_URL, rules);
}

#[test]
fn a_new_limit_may_answer_the_health_url_with_a_server_error() {
    let rules = "http-request track-sc0 src\n http-request deny deny_status 503 if { sc_http_req_cnt(0) gt 1 }";
    assert_limit_is_tolerated(HEALTH_URL, rules);
}

fn limited_nginx(limit: &str, location: &str) -> String {
    format!(
        "limit_req_zone $binary_remote_addr zone=clients:1m rate=1r/m; server {{ listen 80; {limit} location / {{ {location} }} }}"
    )
}

fn assert_nginx_limit_is_tolerated(limit: &str) {
    on_node(|node| {
        node.start_nginx(&limited_nginx("", "empty_gif;"));
        node.configure(&node.init(&format!("{LAN} {HEALTH_URL}")).1);

        node.start_nginx(&limited_nginx(limit, "empty_gif;"));
        let _daemon = node.start_daemon();
        node.wait_for_check(Some(LIMITED));
        assert!(!node.has_failed_a_check());
    });
}

#[test]
fn a_limit_of_nginx_may_reject_the_health_url() {
    assert_nginx_limit_is_tolerated("limit_req zone=clients;");
}

#[test]
fn a_limit_of_nginx_may_delay_the_health_url() {
    assert_nginx_limit_is_tolerated("limit_req zone=clients burst=50;");
}

#[test]
fn a_limit_of_nginx_may_close_the_connection() {
    assert_nginx_limit_is_tolerated("limit_req zone=clients; limit_req_status 444;");
}

#[test]
fn a_limit_does_not_excuse_the_error_page_for_a_lost_backend() {
    let lost_backend = "proxy_pass http://127.0.0.1:9000; error_page 502 =503 /error.html; } location /error.html { empty_gif;";
    on_node(|node| {
        node.start_nginx(&limited_nginx("", "empty_gif;"));
        node.configure(&node.init(&format!("{LAN} {HEALTH_URL}")).1);

        node.start_nginx(&limited_nginx("limit_req zone=clients burst=500 nodelay;", lost_backend));
        let _daemon = node.start_daemon();
        node.wait_for_check(Some("status 503"));
        wait_until("the check fails", || node.has_failed_a_check());
    });
}

#[test]
fn a_limit_does_not_excuse_a_lost_backend_in_tcp_mode() {
    on_node(|node| {
        node.start_haproxy(SITE);
        node.configure(&node.init(&format!("{LAN} {HEALTH_URL}")).1);
        let _daemon = node.start_daemon();
        node.wait_for_check(None);

        let site = format!(
            "listen web\n mode tcp\n bind :80\n {TABLE}\n {TRACKING}\n retries 0\n server a 127.0.0.1:9000"
        );
        node.write("conf/main", &format!("global\n maxconn 100\n{site}\n"));
        node.shell(&format!("kill -USR2 {}", node.balancer.as_ref().unwrap().id()));
        wait_until("the check fails", || node.has_failed_a_check());
        assert!(!node.status().contains(LIMITED));
    });
}

#[test]
fn a_limit_does_not_excuse_a_hung_or_stopped_haproxy() {
    on_node(|node| {
        node.start_haproxy(SITE);
        node.configure(&node.init(LAN).1);
        node.reload_with_rules(
            "tcp-request connection track-sc0 src\n tcp-request connection silent-drop if { sc_conn_cnt(0) gt 1 }",
        );
        let _daemon = node.start_daemon();
        node.wait_for_check(Some(LIMITED));

        node.signal_workers("STOP");
        node.wait_for_check(Some("timed out"));
        wait_until("the check fails", || node.has_failed_a_check());

        node.signal_workers("CONT");
        node.wait_for_check(Some(LIMITED));
        node.stop();
        node.wait_for_check(Some("refused"));
    });
}

#[test]
fn a_rejection_without_a_limit_is_a_failure() {
    on_node(|node| {
        node.start_haproxy(SITE);
        node.configure(&node.init(LAN).1);
        let _daemon = node.start_daemon();
        node.wait_for_check(None);

        node.reload_with_rules("tcp-request connection reject");
        wait_until("the check fails", || node.has_failed_a_check());
    });
}

#[test]
fn a_limit_does_not_excuse_a_rule_that_rejects_every_client() {
    on_node(|node| {
        node.start_haproxy(SITE);
        node.configure(&node.init(LAN).1);
        let _daemon = node.start_daemon();
        node.wait_for_check(None);

        node.reload_with_rules(&format!("{TRACKING}\n tcp-request connection reject"));
        wait_until("the check fails", || node.has_failed_a_check());
    });
}

#[test]
fn any_response_to_the_malformed_request_passes() {
    on_node(|node| {
        node.start_nginx("server { listen 80; return 200; }");
        let (_, file) = node.init(LAN);

        for status in [200, 302, 404, 503] {
            let page = format!("error_page 400 = /error; location /error {{ return {status} /; }}");
            node.start_nginx(&format!(
                "server {{ listen 80; {page} location / {{ return 200; }} }}"
            ));
            node.assert_has(&node.check(&file).exits(0).stdout, &["check nginx-port: passes"]);
        }
    });
}

#[test]
fn a_probe_that_may_disable_the_backends_is_only_a_comment() {
    on_node(|node| {
        // This backend closes every connection, as some do for any request except their own protocol's.
        let backend = TcpListener::bind("127.0.0.1:9000").unwrap();
        let connections = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&connections);
        std::thread::spawn(move || {
            backend.incoming().for_each(|_| _ = counter.fetch_add(1, Ordering::SeqCst))
        });

        let grpc = "location / { grpc_pass 127.0.0.1:9000; }";
        let tls =
            "listen 443 ssl; ssl_certificate ROOT/site.pem; ssl_certificate_key ROOT/site.pem;";
        let redirected = format!("listen 80; return 301 https://$host/; }} server {{ {tls} {grpc}");

        let pass = "proxy_pass http://127.0.0.1:9000;";
        let upgrade = "proxy_set_header Upgrade $http_upgrade;";

        for (server, is_contacted) in [
            (format!("listen 80; {grpc}"), false),
            (redirected, false),
            (format!("listen 80; location / {{ {pass} {upgrade} }}"), false),
            (format!("listen 80; location / {{ {pass} }}"), true),
        ] {
            node.start_nginx(&format!("server {{ {server} }}"));
            let (output, file) = node.init(LAN);
            node.assert_has(&output, &["tests the VIP but no backend"]);
            assert_eq!(connections.load(Ordering::SeqCst) > 0, is_contacted, "{server}");

            // The probe that was written reaches no backend either.
            let before = connections.load(Ordering::SeqCst);
            node.assert_has(&node.check(&file).stdout, &["probe of group web: passes"]);
            assert_eq!(connections.load(Ordering::SeqCst), before, "{file}");
        }
    });
}

#[test]
fn certificates_are_read_at_most_every_three_seconds_where_connections_count() {
    on_node(|node| {
        // HAProxy logs the time of each connection, whether or not its handshake succeeds.
        let site = "frontend web\n bind :443 ssl crt ROOT/certs/\n log stdout format raw daemon\n \
                    log-format 'connection %Ts%ms'\n error-log-format 'connection %Ts%ms'\n http-request return";
        for (name, year) in [("a.example", 2999), ("b.example", 2999), ("c.example", 2001)] {
            super::certificates::issue(node, &format!("certs/{name}.pem"), name, year);
        }
        let start = |node: &mut Node| {
            node.stop();
            node.shell(": >ROOT/log");
            node.start_haproxy(&format!("{site}\n {TABLE}\n {TRACKING}"));
        };
        let connections = |node: &Node| -> Vec<u64> {
            let log = fs::read_to_string(node.expand("ROOT/log")).unwrap();
            log.lines().filter_map(|line| line.strip_prefix("connection ")?.parse().ok()).collect()
        };

        // `init` connects once, and `check --cloud` not at all.
        start(node);
        let (output, file) = node.init("--vip announced=10.0.1.60 --no-probe");
        node.assert_has(&output, &["has not examined the certificates on TCP 443"]);
        let (head, _) = file.split_once("[[checks]]").unwrap();

        let check = |name| {
            format!(
                "[[checks]]\nname = '{name}'\nweight = 1\nhttp = {{ url = 'https://127.0.0.1/', host = '{name}.example', insecure = true }}\n"
            )
        };
        node.check(&format!("{head}{}{}", check("a"), check("b")));
        assert!(connections(node).len() <= 2, "{:?}", connections(node));

        // The daemon's checks and its survey take turns, and the survey finds the expired certificate.
        start(node);
        node.wait_for_status("for c.example on port 443 expired");

        // A busy machine can delay the acceptance of a connection, which shortens the following gap.
        let times = connections(node);
        assert!(times.len() >= 6, "{times:?}");
        assert!(times.windows(3).all(|window| window[2] - window[0] >= 4_000), "{times:?}");
    });
}

#[test]
fn wait_names_a_survey_that_takes_minutes_instead_of_awaiting_it() {
    on_node(|node| {
        for number in 0..40 {
            let name = format!("shop{number}.example");
            super::certificates::issue(node, &format!("certs/{name}.pem"), &name, 2999);
        }
        let site = "frontend web\n bind :443 ssl crt ROOT/certs/\n http-request return";
        node.start_haproxy(&format!("{site}\n {TABLE}\n {TRACKING}"));
        node.configure(&node.init("--vip announced=10.0.1.60 --no-probe").1);
        let _daemon = node.start_daemon();
        wait_until("the survey has begun", || {
            node.run("status --socket ROOT/socket").stdout.contains("not compared until")
        });

        let waited = node.run("wait --timeout 0s --json --socket ROOT/socket");
        assert!(!waited.stdout.contains("certificates"), "{}", waited.stdout);
        node.assert_has(
            &waited.stderr,
            &["warning: certificate-unmonitored: the certificates are not compared until"],
        );

        // Without `?all=true`, the route reports only on probes.
        node.shell(
            r#"test "$(curl -sf --unix-socket ROOT/socket http://vipward/v1/local-probes)" = '[]'"#,
        );
    });
}
