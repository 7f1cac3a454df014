//! Every configured certificate is examined, or named as unobserved.

use super::{LAN, Node, on_node};
use crate::fixture::wait_until;

const UNOBSERVED: &str = "no handshake has identified the certificate in";

/// Writes a certificate whose `year` of expiry identifies it in a warning.
pub(super) fn issue(node: &Node, file: &str, name: &str, year: i32) {
    let mut parameters = rcgen::CertificateParams::new([name.to_owned()]).unwrap();
    parameters.not_after = rcgen::date_time_ymd(year, 1, 1);

    let key = rcgen::KeyPair::generate().unwrap();
    node.write(file, &(parameters.self_signed(&key).unwrap().pem() + &key.serialize_pem()));
}

/// Requires that all certificates are found, except that of 2000, which only a check of `hidden.example` reaches.
fn assert_coverage(node: &Node, last_year: i32) {
    let (output, file) = node.init(LAN);
    for year in 2001..=last_year {
        assert_eq!(output.matches(&format!("expired at {year}")).count(), 1, "{year}: {output}");
    }
    node.assert_has(&output, &[&format!("{UNOBSERVED} ROOT/hidden.pem, so")]);

    let check = "[[checks]]\nname = 'hidden'\nweight = 1\nhttp = { url = 'https://127.0.0.1/', host = 'hidden.example' }";
    let warnings = node.check(&format!("{file}\n{check}")).stderr;
    assert!(warnings.contains("for hidden.example on port 443 expired at 2000"), "{warnings}");
    assert!(!warnings.contains(UNOBSERVED), "{warnings}");
}

#[test]
fn nginxs_default_wildcard_and_late_servers_are_reached() {
    on_node(|node| {
        let server = |names: &str, file: &str, year| {
            issue(node, file, "any.example", year);
            format!(
                "server {{ listen 443 ssl; server_name {names}; ssl_certificate ROOT/{file}; ssl_certificate_key ROOT/{file}; }}"
            )
        };

        let mut servers = vec![
            "server_names_hash_max_size 4096; server { listen 80; return 200; }".to_owned(),
            server("_", "default.pem", 2001),
            server("www.shop.example", "www.pem", 2002),
            server("*.shop.example", "wildcard.pem", 2003),
            server("10.0.1.60 10.0.1.61 blog.example", "blog.pem", 2004),
            server("~^hid+en", "hidden.pem", 2000),
            server("10.0.1.62", "unselectable.pem", 2999),
        ];
        servers.extend((0..130).map(|number| {
            server(&format!("a{number}.example b{number}.example"), "many.pem", 2005)
        }));
        servers.push(server("last.example", "last.pem", 2006));

        node.start_nginx(&servers.concat());
        assert_coverage(node, 2006);
    });
}

#[test]
fn haproxys_certificates_are_reached_by_their_filters_and_file_names() {
    on_node(|node| {
        issue(node, "first-ecdsa.pem", "first.example", 2001);
        issue(node, "certs/shop.example.pem", "*.shop.example", 2002);
        issue(node, "certs/blog_example.crt", "blog.example", 2003);
        issue(node, "listed.pem", "*.api.example", 2004);
        issue(node, "hidden.pem", "hidden.example", 2000);
        node.shell("cp ROOT/first-ecdsa.pem ROOT/first-rsa.pem");
        node.write("list", "ROOT/listed.pem [alpn h2] !old.api.example *.api.example\n");

        node.start_haproxy(
            "frontend web\n bind :80\n bind :443 ssl crt ROOT/first-ecdsa.pem crt ROOT/first-rsa.pem crt ROOT/certs/ \
             crt-list ROOT/list crt ROOT/hidden.pem",
        );
        assert_coverage(node, 2004);
    });
}

#[test]
fn port_443_is_tried_if_the_configuration_does_not_explain_it() {
    on_node(|node| {
        issue(node, "old.pem", "shop.example", 2001);
        for (options, expected) in
            [("ssl crt ROOT/old.pem", "on port 443 expired"), ("", "TCP 443 can expire unnoticed")]
        {
            node.start_haproxy(&format!("frontend web\n bind :80\n bind :443 {options}"));
            node.shell("sed -i /:443/d ROOT/conf/main");
            node.assert_has(&node.init(LAN).0, &[expected]);
        }
    });
}

#[test]
fn wait_fails_while_the_last_reload_has_made_a_certificate_worse() {
    const WORSE: &str = "has made the certificate worse for blog.example on port 443";

    on_node(|node| {
        let server = |name: &str| {
            issue(node, &format!("{name}.pem"), name, 2999);
            format!(
                "server {{ listen 443 ssl; server_name {name}; return 200; \
                 ssl_certificate ROOT/$server_name.pem; ssl_certificate_key ROOT/$server_name.pem; }}"
            )
        };
        let servers = server("shop.example") + &server("blog.example");
        node.start_nginx(&format!("server {{ listen 80; return 200; }} {servers}"));
        node.configure(&node.init(LAN).1);
        let _daemon = node.start_daemon();

        // The peers are absent, so `wait` always has further complaints.
        let wait = || node.run("wait --timeout 3s --socket ROOT/socket").stderr;
        let reload_and_wait = || {
            node.shell("kill -HUP $(cat ROOT/pid)");
            wait()
        };
        wait_until("the daemon tests the site", || wait().contains("cannot reach"));
        assert!(!reload_and_wait().contains(WORSE));

        // nginx then ends each handshake for that name with an internal error.
        node.shell("rm ROOT/blog.example.pem");
        node.assert_has(&reload_and_wait(), &[WORSE]);

        issue(node, "blog.example.pem", "blog.example", 2999);
        assert!(!reload_and_wait().contains(WORSE));

        issue(node, "blog.example.pem", "blog.example", 2001);
        node.assert_has(&reload_and_wait(), &[&format!("{WORSE} (expired)")]);
    });
}
