//! The pools of both programs, and the listeners that route to them.

use super::Tree;
use crate::reader::Reader;

/// Each pool as `name=servers`, with `?` if it has a server that cannot be tested.
fn pools(found: &Reader) -> Vec<String> {
    let described = found.pools.iter().map(|(name, pool)| {
        let named = pool.named_servers.iter().map(|(host, port)| format!("{host}:{port}"));
        let servers: Vec<_> = pool.servers.iter().map(ToString::to_string).chain(named).collect();
        format!("{name}={}{}", servers.join(","), if pool.has_untestable_server { "?" } else { "" })
    });
    described.collect()
}

fn routed(found: &Reader, listener: usize) -> Vec<&str> {
    found.declared[listener].frontend.pools.iter().map(String::as_str).collect()
}

#[test]
fn nginx_has_a_pool_for_each_upstream_and_each_direct_address() {
    let main = "http {
        server {
            location / { proxy_pass http://app$request_uri; }
            location /a { if ($b) { proxy_pass https://10.0.0.4/a; } fastcgi_pass unix:/run/php; }
            location /b { proxy_pass http://$host:81; }
            location /c { grpc_pass grpc://[fd00::1]:9000; }
            location /d { proxy_pass http://api.example; }
        }
        upstream app { server 10.0.0.1; server 10.0.0.2:81 backup; server 10.0.0.3 down; server app.example;
            server app.example service=http resolve; }
    }
    stream { server { listen 3306; proxy_pass db; } upstream db { server 10.0.0.5:3306; } }";
    let found = Tree::new(&[("main", main)]).read_nginx("main");

    let expected = [
        "$variable=?",
        "10.0.0.4=10.0.0.4:443",
        "[fd00::1]:9000=[fd00::1]:9000",
        "api.example=api.example:80",
        "app=10.0.0.1:80,10.0.0.2:81,app.example:80?",
        "db=10.0.0.5:3306",
        "unix:/run/php=?",
    ];
    assert_eq!(pools(&found), expected);
    assert_eq!((routed(&found, 0).len(), routed(&found, 1)), (6, vec!["db"]));
    assert_eq!(found.declared[0].frontend.pool_of("any.example", "/"), Some("app"));

    let bound = main.replace("http {", "http { proxy_bind 10.0.1.9;");
    let found = Tree::new(&[("main", &bound)]).read_nginx("main");
    assert!(found.pools.values().all(|pool| !pool.has_testable_server()));
}

#[test]
fn haproxy_has_a_pool_for_each_section_with_servers() {
    let main = "frontend web\n bind :80\n use_backend api if { path /api }\n default_backend app
        frontend mapped\n bind :81\n use_backend %[path,map(/routes)]
        listen db\n bind :5432\n server a fd00::1:5432\n server b 10.0.0.9
        backend app\n server a 10.0.0.1:80 check\n server b ipv4@10.0.0.2:80 backup\n server c 10.0.0.3:80 disabled
        backend api\n server-template a 5 api.example:80\n server b api_1:81\n server c api_2:+1
        backend transparent\n source 0.0.0.0 usesrc clientip\n server a 10.0.0.4:80
        peers others\n server a 10.0.0.5:10000";
    let found = Tree::new(&[("main", main)]).read_haproxy("main");

    let expected =
        ["api=api_1:81?", "app=10.0.0.1:80,10.0.0.2:80", "db=[fd00::1]:5432?", "transparent=?"];
    assert_eq!(pools(&found), expected);
    assert_eq!((routed(&found, 0), routed(&found, 1).len()), (vec!["api", "app"], 4));
    assert_eq!(found.declared[2].frontend.pool_of("any.example", "/"), Some("db"));
}

#[test]
fn only_the_load_balancers_own_cookies_count_as_persistence() {
    let reads = "http { map $cookie_route $route { default 1; } upstream app { hash $route; } }";
    let sets = reads.replace("upstream", "add_header Set-Cookie $new; upstream");
    let nginx = |main: &str| Tree::new(&[("main", main)]).read_nginx("main").persistence_cookies;
    assert_eq!((nginx(reads).len(), nginx(&sets)), (0, ["route".to_owned()].into()));

    let main = "backend a\n cookie route insert indirect\nbackend b\n cookie JSESSIONID prefix";
    let found = Tree::new(&[("main", main)]).read_haproxy("main");
    assert_eq!(found.persistence_cookies, ["route".to_owned()].into());
}
