//! The files that the recommended patterns compare.

use vipward_manifest::Patterns;

use super::Tree;
use crate::{Files, Proxy};

#[track_caller]
fn assert_compares(tree: &Tree, files: &Files, compared: &[&str], ignored: &[&str]) {
    let texts = files.recommendation(Proxy::Nginx).unwrap().patterns();
    let patterns = Patterns::parse(&texts).unwrap();
    for name in compared.iter().chain(ignored) {
        assert_eq!(
            patterns.matches(&tree.path(name)),
            compared.contains(name),
            "{name}: {texts:#?}"
        );
    }
}

#[test]
fn leftovers_are_compared_only_where_nginx_may_read_them() {
    let main = "stream {include ROOT/nginx/streams/*;}\n# include upstreams/*;\ninclude upstreams/*.conf; include \"conf.d/*\";";
    let tree = Tree::new(&[
        ("nginx/nginx.conf", main),
        ("nginx/upstreams/a.conf", ""),
        ("nginx/streams/a", ""),
        ("nginx/odd,name/a", ""),
    ]);

    let compared = [
        "nginx/upstreams/a.conf",
        "nginx/streams/a~",
        "nginx/streams/a.20261229",
        "nginx/upstreams/sale-20261229.conf",
        "nginx/conf.d/a.conf.orig",
        "nginx/later/a.conf~",
        "nginx/odd/a~",
    ];
    let ignored = [
        "nginx/nginx.conf.4711.2026-12-01@10:00:00~",
        "nginx/nginx.conf.dpkg-dist",
        "nginx/nginx.conf.20261229",
        "nginx/upstreams/a.conf.1",
        "nginx/sites-available/default_2026-12-29",
        "nginx/#nginx.conf#",
        "nginx/upstreams/a.conf.bak",
        "nginx/snippets/a.conf.rpmnew",
        "nginx/streams/.a.swp",
        "nginx/odd,name/a~",
    ];
    assert_compares(&tree, &tree.read_nginx("nginx/nginx.conf").files, &compared, &ignored);
}

#[test]
fn haproxys_certificate_directory_and_state_are_not_compared() {
    let main = "server-state-file haproxy/state\nbind :443 ssl crt ROOT/haproxy/tls/ alpn h2";
    let tree =
        Tree::new(&[("haproxy/main", main), ("haproxy/tls/a", ""), ("haproxy/errors/a", "")]);

    let files = tree.read_haproxy("haproxy/main").files;
    assert_compares(
        &tree,
        &files,
        &["haproxy/main"],
        &["haproxy/tls/a", "haproxy/tls/later", "haproxy/errors/503.http.old", "haproxy/state"],
    );
}

#[test]
fn every_input_is_compared_but_no_output() {
    let logs: String = (0..70).map(|it| format!("access_log nginx/{it}.log;")).collect();
    let main = format!(
        "include ssl/options.conf; include '../a{{b,c}}/*.conf'; auth_basic_user_file '../users/[x]*'; {logs}
         access_log nginx/hosts/$host.log; error_log var/error.log; access_log nginx/nginx; proxy_cache_path nginx/cache;"
    );
    let tree = Tree::new(&[
        ("nginx/nginx.conf", &main),
        ("nginx/ssl/options.conf", ""),
        ("users/[x]*", ""),
        ("var/error.log", ""),
    ]);
    std::os::unix::fs::symlink("../var", tree.path("nginx/logs")).unwrap();

    let compared = ["nginx/nginx.conf", "nginx/ssl/options.conf", "a{b,c}/new.conf", "users/[x]*"];
    let ignored = [
        "ab/new.conf",
        "users/x",
        "nginx/.git/index",
        "nginx/ssl/site.crt",
        "nginx/69.log.1.gz",
        "nginx/hosts/a.log",
        "nginx/logs/error.log",
        "nginx/nginx",
        "nginx/cache/0/1",
    ];
    assert_compares(&tree, &tree.read_nginx("nginx/nginx.conf").files, &compared, &ignored);
}

#[test]
fn a_shared_directory_is_not_compared_whole_and_private_files_are_only_hashed() {
    let tree = Tree::new(&[
        ("etc/lb.conf", "include secret; include private/a;"),
        ("etc/secret", ""),
        ("etc/private/a", ""),
    ]);
    tree.set_mode("etc/secret", 0o640);
    tree.set_mode("etc/private", 0o700);

    let files = tree.read_nginx("etc/lb.conf").files;
    assert_compares(
        &tree,
        &files,
        &["etc/lb.conf", "etc/secret", "etc/private/a"],
        &["etc/hostname"],
    );

    let expected = ["etc/private/**", "etc/secret"].map(|it| tree.path(it).display().to_string());
    assert_eq!(files.recommendation(Proxy::Nginx).unwrap().digest_only, expected);
}

/// A tree with one configuration file, and empty files of the other names.
fn tree_with(main: (&str, &str), names: &[&[&str]]) -> Tree {
    let empty = names.concat().into_iter().map(|name| (name, ""));
    Tree::new(&empty.chain([main]).collect::<Vec<_>>())
}

#[test]
fn nginxs_trust_is_compared_but_not_its_own_certificates() {
    let main = "http { ssl_trusted_certificate inherited.pem;
        server { ssl_certificate cert/site.crt; ssl_certificate_key ROOT/store/secret; ssl_verify_client on;
                 ssl_client_certificate ssl/clients.pem; ssl_crl ROOT/pki/revoked.pem; }
        server { ssl_certificate bundle; ssl_client_certificate bundle; proxy_ssl_trusted_certificate backends.crt;
                 ssl_verify_client on; ssl_stapling on; ssl_trusted_certificate chain.pem; } }";
    let compared =
        ["nginx/ssl/clients.pem", "pki/revoked.pem", "nginx/inherited.pem", "nginx/backends.crt"];
    let ignored = ["nginx/cert/site.crt", "nginx/bundle", "nginx/chain.pem", "store/secret"];
    let tree = tree_with(("nginx/nginx.conf", main), &[&compared, &ignored]);
    std::os::unix::fs::symlink("../store", tree.path("nginx/linked")).unwrap();

    let files = tree.read_nginx("nginx/nginx.conf").files;
    assert_compares(&tree, &files, &compared, &ignored);
    assert_compares(
        &tree,
        &files,
        &[],
        &["nginx/linked/secret", "nginx/ssl/later", "nginx/later.pem"],
    );
}

#[test]
fn haproxys_trust_is_compared_but_not_its_own_certificates() {
    let main = "crt-base haproxy\nca-base haproxy
        bind :443 ssl crt site ca-file certs/clients crl-file revoked.pem verify required
        bind :444 ssl crt site ca-file chain.pem
        bind :445 ssl crt-list haproxy/list";
    let compared = ["haproxy/certs/clients/a.pem", "haproxy/revoked.pem", "haproxy/partners.crt"];
    let ignored = ["haproxy/site", "haproxy/site.issuer", "haproxy/chain.pem", "haproxy/listed"];
    let tree = tree_with(("haproxy/main", main), &[&compared, &ignored]);
    std::fs::write(tree.path("haproxy/list"), "listed [verify required ca-file partners.crt]")
        .unwrap();

    assert_compares(&tree, &tree.read_haproxy("haproxy/main").files, &compared, &ignored);
}

#[test]
fn binaries_are_not_compared_but_a_site_with_such_a_name_is() {
    let tree = Tree::new(&[
        ("nginx/nginx.conf", "include sites/*;"),
        ("nginx/sites/shop", ""),
        ("nginx/sbin/nginx", "\x7fELF"),
        ("lib/js.so", "\x7fELF"),
    ]);
    std::os::unix::fs::symlink("../lib", tree.path("nginx/modules")).unwrap();
    let files = || tree.read_nginx("nginx/nginx.conf").files;
    assert_compares(
        &tree,
        &files(),
        &["nginx/modules/js.conf", "nginx/sites/later.so"],
        &["nginx/sbin/nginx", "nginx/modules/ngx_later_module.so"],
    );

    std::fs::write(tree.path("nginx/sites/shop.so"), "").unwrap();
    assert_compares(
        &tree,
        &files(),
        &["nginx/sites/shop.so", "nginx/sites/later.so"],
        &["nginx/modules/js.so"],
    );
}

#[test]
fn revocation_lists_client_authorities_and_the_environment_are_compared_but_only_hashed() {
    let hashed = ["default/haproxy", "pki/backends.crl", "pki/clients.crl", "pki/clients.pem"];
    let nginx = "ssl_client_certificate ROOT/pki/clients.pem; ssl_crl ROOT/pki/clients.crl;
        proxy_ssl_crl ROOT/pki/backends.crl; proxy_ssl_trusted_certificate ROOT/pki/backends.pem;";
    let haproxy = "bind :443 ssl ca-file pki/clients.pem crl-file pki/clients.crl verify required
        server app 10.0.0.1:443 ssl ca-file pki/backends.pem crl-file pki/backends.crl";

    for (text, read) in
        [(nginx, Tree::read_nginx as fn(&Tree, &str) -> _), (haproxy, Tree::read_haproxy)]
    {
        let tree = tree_with(("conf/main", text), &[&hashed, &["pki/backends.pem"]]);
        let environment = [tree.path("default/haproxy")].into();
        let files = Files { environment, ..read(&tree, "conf/main").files };

        assert_compares(&tree, &files, &hashed, &["pki/backends.pem", "default/other"]);
        let expected = hashed.map(|name| tree.path(name).display().to_string());
        assert_eq!(files.recommendation(Proxy::Nginx).unwrap().digest_only, expected);
    }
}
