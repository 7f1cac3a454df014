//! The comparative check that `init` writes, and its review after the load balancer's configuration has changed.

use super::{LAN, Node, on_node};
use crate::fixture::{http, serve};

const PROXY: &str = "location / { proxy_pass http://127.0.0.1:81; }";
const TLS: &str =
    "listen 443 ssl; ssl_certificate ROOT/site.pem; ssl_certificate_key ROOT/site.pem;";
const REDIRECT: &str =
    "listen 80; if ($host = shop.example) { return 301 https://$host$request_uri; }";
const HAPROXY: &str = "listen web\n bind :80\n server app 127.0.0.1:81";

fn server(directives: &[&str]) -> String {
    format!("server {{ server_name shop.example; {} }}", directives.join(" "))
}

/// Starts a backend behind a plain nginx, and returns the file that `init` writes for it.
fn plain_site(node: &mut Node) -> String {
    serve(([127, 0, 0, 1], 81).into(), |request| match request.path.as_str() {
        "/account" => http(302, "Location: /login\r\n", ""),
        _ => http(200, "Cache-Control: max-age=60\r\n", "page"),
    });
    node.start_nginx(&server(&["listen 80;", PROXY]));
    node.init(LAN).1
}

#[track_caller]
fn assert_accepted(node: &Node, file: &str) {
    let ran = node.check(file);
    node.assert_has(&ran.stdout, &["check web-site: passes"]);
    assert!(!ran.stderr.contains("check web-site"), "{}", ran.stderr);
}

#[test]
fn the_comparative_check_is_written_only_if_it_passes() {
    on_node(|node| {
        for (site, reason) in [
            (
                "listen 80; if ($remote_addr = 127.0.0.1) { return 502; } return 200;",
                "fails on 127.0.0.1:80 (status 502)",
            ),
            ("listen 80; if ($remote_addr = 127.0.0.1) { return 403; } return 200;", "status 403"),
        ] {
            node.start_nginx(&format!("server {{ {site} }}"));
            let (output, file) = node.init(LAN);
            node.assert_has(&output, &["the comparative check was omitted", reason]);
            assert!(!file.contains("comparative"), "{file}");
        }

        node.start_nginx("server { listen 10.0.1.10:80; listen 10.0.1.60:80; return 200; }");
        let (output, file) = node.init(LAN);
        node.assert_has(&output, &["cannot be tested without the VIP"]);
        assert!(!file.contains("comparative"), "{file}");
    });
}

#[test]
fn a_limit_on_a_redirects_destination_does_not_fail_the_check() {
    on_node(|node| {
        let file = plain_site(node);
        let zone = "limit_req_zone $server_port zone=all:1m rate=1r/m;";
        let login = "location = / { return 302 /login; } \
                     location /login { limit_req zone=all; proxy_pass http://127.0.0.1:81; }";
        node.start_nginx(&(server(&["listen 80;", PROXY, login]) + zone));

        node.check(&file);
        node.assert_has(&node.check(&file).stdout, &["check web-site: passes"]);
    });
}

#[test]
fn a_rate_limit_does_not_disable_the_check() {
    on_node(|node| {
        plain_site(node);
        let zone = "limit_req_zone $remote_addr zone=all:1m rate=1r/m;";
        node.start_nginx(&(server(&["listen 80; limit_req zone=all;", PROXY]) + zone));

        let (_, file) = node.init(LAN);
        assert!(file.contains("comparative = true"), "{file}");
        node.check(&file);
        node.assert_has(&node.check(&file).stderr, &["count as passed: web-site"]);
    });
}

#[test]
fn the_probe_and_its_check_name_the_site_and_allow_for_a_slow_page() {
    on_node(|node| {
        serve(([127, 0, 0, 1], 81).into(), |request| {
            if request.path == "/" {
                std::thread::sleep(std::time::Duration::from_millis(1800));
            }
            http(200, "", "")
        });
        node.start_nginx(
            "server { listen 80; server_name a.example b.example; location / { proxy_pass http://127.0.0.1:81; } }",
        );

        let (output, file) = node.init(LAN);
        node.assert_has(&output, &["chose a.example among 2 server names"]);
        node.assert_has(
            &file,
            &["\"http://127.0.0.1:80/\", host = \"a.example\"", "groups = [\"web\"]"],
        );
        node.assert_has(
            &node.check(&file).exits(0).stdout,
            &["check web-site: passes", "probe of group web: passes"],
        );

        let (_, file) = node.init(&format!("{LAN} http://10.0.1.60/healthz"));
        assert!(file.contains("comparative = true") && !file.contains("200-499"), "{file}");
    });
}

#[test]
fn a_cached_page_gets_no_check_and_an_existing_check_gets_a_warning() {
    let sites: [fn(&mut Node); 2] = [
        |node| {
            let live = "location /live { proxy_pass http://127.0.0.1:81; proxy_cache off; }";
            let cache = "proxy_cache_path ROOT/cache keys_zone=pages:1m; proxy_cache pages;";
            node.start_nginx(&(server(&["listen 80;", PROXY, live]) + cache));
        },
        |node| {
            let rules = "http-request cache-use pages unless { path /live }\n http-response cache-store pages";
            node.start_haproxy(&format!("cache pages\n total-max-size 4\n{HAPROXY}\n {rules}"));
        },
    ];

    on_node(|node| {
        let earlier = plain_site(node);
        for start in sites {
            start(node);
            node.assert_has(&node.check(&earlier).stderr, &["web-site requests a cached page"]);

            let (output, file) = node.init(LAN);
            node.assert_has(&output, &["the comparative check was omitted", "uncached"]);
            assert!(!file.contains("comparative"), "{file}");
            assert_accepted(node, &node.init(&format!("{LAN} http://10.0.1.60/live")).1);
        }
    });
}

#[test]
fn a_new_redirect_is_followed_to_the_backend() {
    let sites: [fn(&mut Node); 6] = [
        |node| {
            node.start_haproxy(&format!(
                "{HAPROXY}\n http-request redirect location /app if {{ path / }}"
            ))
        },
        |node| node.start_nginx(&server(&["listen 80; rewrite ^/$ /en/?a=1 redirect;", PROXY])),
        |node| {
            node.start_haproxy(&format!("{HAPROXY}\n bind :443 ssl crt ROOT/site.pem\n redirect scheme https unless {{ ssl_fc }}"))
        },
        |node| node.start_nginx(&server(&["listen 80; location = / { return 302 /app; }", PROXY])),
        |node| {
            node.start_nginx(&server(&[
                "listen 80; if ($scheme = http) { return 301 https://$host/; }",
                TLS,
                PROXY,
            ]))
        },
        |node| node.start_nginx(&(server(&[REDIRECT, "return 404;"]) + &server(&[TLS, PROXY]))),
    ];

    on_node(|node| {
        let file = plain_site(node);
        for start in sites {
            start(node);
            assert_accepted(node, &file);

            let lost_backend = "add table ip fault; add chain ip fault in { type filter hook input priority 0; }; \
                                add rule ip fault in tcp dport 81 reject with tcp reset";
            node.shell(&format!("nft '{lost_backend}'"));
            node.assert_has(&node.check(&file).stderr, &["check web-site: fails: status 50"]);
            node.shell("nft delete table ip fault");
        }
    });
}

#[test]
fn a_redirect_loop_fails_unless_its_status_is_listed() {
    on_node(|node| {
        let file = plain_site(node);
        node.start_nginx(&server(&[
            "listen 80; return 301 https://$host$request_uri;",
            TLS,
            PROXY,
        ]));

        node.assert_has(
            &node.check(&file).stderr,
            &["check web-site: fails: the redirects form a loop"],
        );
        assert_accepted(node, &file.replace("\"200-499\"", "\"200-499\", 301"));
    });
}

#[test]
fn a_redirect_is_not_followed_to_a_different_site_or_to_a_server_that_may_reset_a_get() {
    on_node(|node| {
        let file = plain_site(node);
        for (destination, route) in [
            ("https://elsewhere.example/", "proxy_pass http://127.0.0.1:1;"),
            ("https://shop.example/", "grpc_pass 127.0.0.1:1;"),
            (
                "https://shop.example/",
                "proxy_pass http://127.0.0.1:1; proxy_set_header Upgrade $http_upgrade;",
            ),
        ] {
            let redirect = server(&[&format!("listen 80; return 301 {destination};")]);
            node.start_nginx(&(redirect + &server(&[TLS, &format!("location / {{ {route} }}")])));
            assert_accepted(node, &file);
        }
    });
}

#[test]
fn a_static_site_and_a_backends_own_redirect_get_no_warning() {
    on_node(|node| {
        let file = plain_site(node);
        assert_accepted(node, &file.replace(":80/", ":80/account"));

        node.start_nginx(&(server(&[REDIRECT]) + &server(&[TLS, "root ROOT;"])));
        assert_accepted(node, &file);
    });
}

#[test]
fn the_check_tests_haproxys_default_backend_and_not_a_side_site() {
    on_node(|node| {
        plain_site(node);
        let backends = "backend main\n server a 127.0.0.1:81\nbackend side\n server a 127.0.0.1:81";
        node.shell("cp ROOT/site.pem ROOT/shop.example.pem");
        let tls = "bind :443 ssl crt ROOT/shop.example.pem";

        for (rules, site) in [
            ("use_backend side if { hdr_beg(host) blog. }", "the default server"),
            (
                "acl admin hdr(host) -i ADMIN.example\n use_backend side if admin",
                "the default server",
            ),
            (&format!("{tls}\n use_backend side if {{ hdr_beg(host) blog. }}"), "shop.example"),
            (
                &format!("{tls}\n use_backend side if {{ hdr_beg(host) shop. }}"),
                "the default server",
            ),
            ("acl www hdr(host) a.example b.example\n use_backend side if !www", "a.example"),
            ("acl www hdr(host) a.example b.example\n use_backend side unless www", "a.example"),
            ("use_backend main if { hdr(host) a.example b.example }", "a.example"),
        ] {
            let frontend = format!("frontend web\n bind :80\n {rules}\n default_backend main");
            node.start_haproxy(&format!("{frontend}\n{backends}"));
            node.assert_has(&node.init(LAN).0, &[&format!("site: chose {site} among")]);
        }
    });
}
