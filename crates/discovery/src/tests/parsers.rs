//! The syntax that the packaged programs cannot run, and invalid input.

use vipward_test_support::fuzz::fuzz_parser;

use super::Tree;
use crate::{Protocol, nginx, unit_environment};

const NGINX: &str = r#"
http {
  map $a $b { listen 1; pid "}"; }
  server {
    content_by_lua_block { local t = { "}", [=[ ]] } ]=] } -- it's }
      n = #t --[[ } ]] }
    set $x ${host}a#b; # listen 2;
    listen 443 quic; listen [::1]; listen unix:/run/a.sock;
    server_name _ ~^a "b\"c" *.example.com;
  }
}
stream { upstream u { server 10.0.0.1:1; } server { listen 5000-5010; listen 53 udp; } }
"#;

const HAPROXY: &str = r#"
global
  presetenv PORT 8443
  maxconn 100
defaults web
  mode http
  maxconn 100
defaults
  maxconn 10
frontend a from web
  bind :${PORT},quic4@:443,/run/a.sock ssl # bind :2
  acl shop hdr(Host) -i shop.example.com
  tcp-request connection track-sc0 src table b
listen b
  bind "ipv6@:${OTHER-5000}-5010"
  bind ":$MISSING"
  stick-table type ip size 1k store http_err_rate(1m)
"#;

#[test]
fn nginx_listeners_are_found_among_lua_code_and_tables() {
    let found = Tree::new(&[("main", NGINX)]).read_nginx("main");

    let listeners: Vec<_> =
        found.declared.iter().map(|it| (it.ports.clone(), it.frontend.protocol)).collect();
    let expected = [
        (443..=443, Protocol::Udp),
        (80..=80, Protocol::Http),
        (5000..=5010, Protocol::Tcp),
        (53..=53, Protocol::Udp),
    ];
    assert_eq!(listeners, expected);

    let names: Vec<_> = found.declared[0].frontend.sites.iter().map(|it| &it.name).collect();
    assert_eq!(names, ["www.example.com"]);
    assert_eq!((found.pid_file, found.unknown), (None, Vec::new()));
}

#[test]
fn only_a_backend_for_the_root_path_counts_as_forwarding() {
    for (server, expected) in [
        ("location / { location /a { return 404; } proxy_pass http://b; }", true),
        ("if ($bot) { return 403; } location / { uwsgi_pass b; }", true),
        ("location / { try_files $uri @app; } location @app { proxy_pass http://b; }", true),
        ("index index.php; location ~ php$ { fastcgi_pass b; }", true),
        ("location /api/ { proxy_pass http://b; }", false),
        ("return 301 https://a; location / { proxy_pass http://b; }", false),
        ("location = / { return 302 /a; } location / { proxy_pass http://b; }", false),
    ] {
        let found =
            Tree::new(&[("main", &format!("http {{ server {{ {server} }} }}"))]).read_nginx("main");
        assert_eq!(found.declared[0].frontend.forwards(None), expected, "{server}");
    }
}

#[test]
fn a_path_has_the_backend_and_the_cache_of_its_location() {
    use crate::Route::{Backend, Cached, Local};

    let main = r"http {
        server {
            location / { proxy_pass http://b; }
            location =/live { proxy_pass http://b; proxy_cache off; }
            location /fresh { proxy_pass http://b; proxy_cache_bypass 1; }
            location /shop { proxy_pass http://b; proxy_cache_bypass $cookie_id; }
            location ^~ /api/ { proxy_cache off; location /api/v2 { proxy_pass http://b; } }
            location /blog { try_files $uri /index.php$is_args$args; }
            location ~* \.png$ { root /srv; }
            location ~ \.php$ { fastcgi_pass b; }
        }
        proxy_cache pages;
    }";
    let found = Tree::new(&[("main", main)]).read_nginx("main");

    for (path, expected) in [
        ("/", Cached),
        ("/live?a", Backend),
        ("/lively", Cached),
        ("/fresh", Backend),
        ("/shop", Cached),
        ("/api/v1", Local),
        ("/api/v2/a.png", Backend),
        ("/a.PNG", Local),
        ("/blog", Backend),
    ] {
        assert_eq!(found.declared[0].frontend.route(None, path), expected, "{path}");
    }
}

#[test]
fn the_ports_of_limited_http_backends_are_found() {
    let main = "stream { upstream db { server a:1 max_conns=5; } }
        http { upstream app { server a:2 max_conns=5; server [::1] max_conns=5; server a:3 max_conns=0; server a:4; } }";
    assert_eq!(
        Tree::new(&[("main", main)]).read_nginx("main").limited_backend_ports,
        [2, 80].into()
    );
}

#[test]
fn only_a_rule_of_the_load_balancer_may_intercept_a_request() {
    for (rules, may_intercept) in [
        ("", false),
        ("http-request deny unless { src 10.0.0.0/8 }", true),
        ("default_backend b\nbackend b\n http-request auth", true),
        ("listen stats\n stats auth a:b", false),
    ] {
        let main = format!("frontend web\n bind :80\n {rules}");
        let found = Tree::new(&[("main", &main)]).read_haproxy("main");
        assert_eq!(found.declared[0].frontend.may_intercept, may_intercept, "{rules}");
    }

    for (rules, may_intercept) in [
        ("location /old { return 301 /; }", false),
        ("auth_basic site;", true),
        ("if ($bot) { return 403; }", true),
    ] {
        let main = format!(
            "http {{ server {{ listen 80; {rules} location / {{ proxy_pass http://a; }} }} }}"
        );
        let found = Tree::new(&[("main", &main)]).read_nginx("main");
        assert_eq!(found.declared[0].frontend.may_intercept, may_intercept, "{rules}");
    }
}

#[test]
fn a_frontend_limits_clients_by_its_own_rules_or_those_of_a_backend() {
    for (rules, limits_clients) in [
        ("http-request deny if { src 192.0.2.1 } { src_port 1 }", false),
        ("tcp-request connection track-sc0 src", true),
        ("tcp-request content silent-drop if { src_get_gpc0(abuse) gt 0 }", true),
        ("default_backend b\nbackend b\n http-request track-sc1 src\n http-request tarpit", true),
        ("frontend other\n http-request track-sc1 src", false),
    ] {
        let found = Tree::new(&[("main", &format!("frontend web\n bind :80\n {rules}"))])
            .read_haproxy("main");
        assert_eq!(found.declared[0].frontend.limits_clients, limits_clients, "{rules}");
    }
}

#[test]
fn haproxy_listeners_inherit_their_defaults() {
    let found = Tree::new(&[("main", HAPROXY)]).read_haproxy("main");

    let listeners = found.declared.iter().map(|it| {
        (
            it.ports.clone(),
            it.frontend.protocol,
            it.frontend.connection_limit,
            it.frontend.counts_connections,
        )
    });
    let expected = [
        (8443..=8443, Protocol::Http, None, true),
        (443..=443, Protocol::Udp, None, true),
        (5000..=5010, Protocol::Tcp, Some(10), false),
    ];
    assert_eq!(listeners.collect::<Vec<_>>(), expected);
    assert_eq!(found.declared[0].frontend.sites[0].name, "shop.example.com");
    assert_eq!(found.unknown, ["cannot resolve the variable in `bind :$MISSING`"]);
    assert!(found.has_unresolved_address);
}

#[test]
fn a_configuration_that_cannot_be_read_completely_is_reported() {
    for (text, reason) in [
        ("include *;", "in a loop"),
        ("include /dev/zero;", "not a regular file"),
        ("include absent\x1b;", "absent\\x1b"),
        ("http {", "unbalanced"),
        (&"include large;".repeat(100), "exceeds"),
    ] {
        let found =
            Tree::new(&[("main", text), ("large", &"#".repeat(1 << 20))]).read_nginx("main");
        assert!(found.unknown.concat().contains(reason), "{text}: {:?}", found.unknown);
    }
}

#[test]
fn the_options_in_a_process_title_may_contain_spaces() {
    let options = nginx::options(&["nginx -g daemon on; pid a-b; -c/my site/a.conf".into()]);
    assert_eq!((&*options[&'g'], &*options[&'c']), ("daemon on; pid a-b;", "/my site/a.conf"));
}

const ENVIRONMENT_FILE: &str = "#A=3\n B = \"4 5\"\r\n;C=6\nD='unfinished\nE=7\n";

#[test]
fn a_units_environment_files_override_its_other_variables() {
    let tree = Tree::new(&[("first (a)", ENVIRONMENT_FILE), ("last", "E=8")]);
    let files = ["first (a)", "absent", "last"]
        .map(|it| format!("EnvironmentFiles={} (ignore_errors=yes)\n", tree.path(it).display()));

    let found = unit_environment::from_properties(&(files.concat() + "Environment=\"A=1 =\" B=2"));

    let expected = [("A", "1 ="), ("B", "4 5"), ("E", "8")];
    assert_eq!(found, expected.map(|(name, value)| (name.into(), value.into())).into());
}

#[test]
fn the_environment_file_of_a_different_unit_counts_only_if_it_defines_a_variable() {
    let tree = Tree::new(&[("options", "EXTRAOPTS=-q"), ("ports", "PORT=80")]);
    let properties = ["options", "ports", "absent"]
        .map(|name| format!("EnvironmentFiles={} (ignore_errors=yes)\n", tree.path(name).display()))
        .concat();
    let files = |unit| unit_environment::relevant_files(unit, &properties, &["PORT".into()].into());

    assert_eq!(files("haproxy.service"), [tree.path("options"), tree.path("ports")].into());
    assert_eq!(files("cron.service"), [tree.path("ports")].into());
}

#[test]
#[ignore = "tests/fuzz runs it"]
fn fuzz_environment_files() {
    fuzz_parser(&[ENVIRONMENT_FILE], |input| {
        let text = String::from_utf8_lossy(input);
        for (name, _) in text.lines().filter_map(unit_environment::assignment) {
            assert!(!name.contains(['#', ';', ' ', '=']));
        }
    });
}

#[test]
#[ignore = "tests/fuzz runs it"]
fn fuzz_load_balancer_configurations() {
    let tree = Tree::new(&[]);
    fuzz_parser(&[NGINX, HAPROXY], |input| {
        std::fs::write(tree.path("main"), input).unwrap();

        for declared in
            [tree.read_nginx("main").declared, tree.read_haproxy("main").declared].concat()
        {
            assert!(declared.frontend.sites.iter().all(|it| !it.name.contains(['"', ' ', '/'])));
        }
    });
}

#[test]
fn every_certificate_in_a_directory_gets_a_server_name() {
    let tree = Tree::new(&[
        ("main", "frontend web\n bind :443 ssl crt certs/ crt hidden/"),
        ("certs/notes", ""),
    ]);
    for number in 0..20 {
        std::fs::write(tree.path(&format!("certs/{number}.example.pem")), "").unwrap();
    }

    let reader = tree.read_haproxy("main");
    assert_eq!(reader.declared[0].frontend.sites.len(), 20);
    assert_eq!(reader.files.unlisted_certificates, [tree.path("hidden")].into());
}

/// The file names of each listener's certificates, with `*` after the default one.
fn haproxy_certificates(files: &[(&str, &str)]) -> Vec<String> {
    let tree = Tree::new(files);
    let root = format!("{}/", tree.0.path().display());

    let listeners = tree.read_haproxy("main").declared.into_iter().map(|listener| {
        let servers = listener.frontend.tls_servers.into_iter().filter_map(|server| {
            let marker = if server.is_default { "*" } else { "" };
            Some(server.certificate?.replace(&root, "") + marker)
        });
        servers.collect::<Vec<_>>().join(" ")
    });
    listeners.collect()
}

#[test]
fn a_certificate_of_haproxy_is_the_default_only_if_no_other_may_be() {
    let main = "frontend a
          bind :1 ssl default-crt a.pem crt b.pem
          bind :2 ssl crt a.pem default-crt b.pem
          bind :3 ssl default-crt a.pem.rsa default-crt a.pem.ecdsa crt b.pem
          bind :4 ssl crt-list list
        frontend b
          bind :5 ssl
          ssl-f-use crt a.pem
          ssl-f-use crt b.pem";

    let found = haproxy_certificates(&[("main", main), ("list", "a.pem a.example\nb.pem *\n")]);
    let expected =
        ["a.pem* b.pem", "a.pem b.pem", "a.pem.rsa* b.pem", "a.pem b.pem", "a.pem* b.pem"];
    assert_eq!(found, expected);
}

#[test]
fn the_references_and_bases_of_a_certificate_store_are_resolved() {
    let main = r#"global
          crt-base global
        crt-store
          load crt "a.crt" key "a.key" alias "first"
        crt-store web
          crt-base certs
          key-base keys
          load alias "shop" crt "b.crt" key "b.key" ocsp "b.ocsp"
          load crt "c.crt"
        frontend a
          bind :443 ssl crt "@/first" crt "@web/shop" crt "@web/c.crt" crt d.crt"#;

    let found = haproxy_certificates(&[("main", main)]);
    assert_eq!(found, ["global/a.crt* certs/b.crt certs/c.crt global/d.crt"]);

    let tree = Tree::new(&[("main", main)]);
    let files = tree.read_haproxy("main").files;
    for name in ["a.key", "keys/b.key", "certs/b.ocsp"] {
        assert!(files.certificates.contains(&tree.path(name)), "{name}");
    }
    assert!(!format!("{files:?}").contains('@'), "{files:?}");
}

#[test]
fn the_keys_and_state_of_newer_nginx_modules_are_not_configuration() {
    let main = "http { quic_host_key quic; ssl_ech_file ech; acme_issuer a { account_key account; state_path acme; } }";
    let tree = Tree::new(&[("main", main), ("quic", ""), ("ech", ""), ("account", "")]);

    let files = tree.read_nginx("main").files;
    assert_eq!(files.certificates, ["account", "ech", "quic"].map(|name| tree.path(name)).into());
    assert!(files.written_directories.contains(&tree.path("acme")));
}
