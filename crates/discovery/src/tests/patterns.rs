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
fn haproxy_reads_every_file_of_a_certificate_directory_and_writes_its_state() {
    let main = "server-state-file haproxy/state\nbind :443 ssl crt ROOT/haproxy/tls/ alpn h2";
    let tree =
        Tree::new(&[("haproxy/main", main), ("haproxy/tls/a", ""), ("haproxy/errors/a", "")]);

    let files = tree.read_haproxy("haproxy/main").files;
    assert_compares(
        &tree,
        &files,
        &["haproxy/tls/site.old"],
        &["haproxy/errors/503.http.old", "haproxy/state"],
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
