//! HTTP requests in checks, the VIP probe and drills.

use vipward_sys::http::{HttpOptions, HttpTarget, ProxyProtocol, Trust};

use super::*;

const HTTP: &str = "http = \"http://127.0.0.1:80/healthz\"";

fn error_keys(text: &str) -> Vec<String> {
    let errors = parse(text, "vipward.toml").expect_err("the file is invalid");
    errors.problems().iter().map(|problem| problem.path().to_owned()).collect()
}

fn with_group_key(key: &str) -> String {
    config_with("[[groups]]\n", &format!("[[groups]]\n{key}\n"))
}

#[test]
fn checks_the_probe_and_drills_accept_the_same_request() {
    let request = r#"{ url = "https://10.0.1.99/", host = "a.test", sni = "b.test", ca_file = "/ca.pem", headers = { X-Key = "1" }, status = [204, "401-403"], body = "ok", proxy_protocol = "v2" }"#;
    let text = with_group_key(&format!("probe.http = {request}"))
        .replace(HTTP, &format!("http = {request}"));
    let config = good(&format!("{text}\n[drills]\nprobe = {request}\n"));

    let expected = "https://10.0.1.99/".parse::<HttpTarget>().unwrap().with_options(HttpOptions {
        host: Some("a.test".parse().unwrap()),
        sni: Some("b.test".into()),
        headers: vec![("x-key".parse().unwrap(), "1".parse().unwrap())],
        trust: Trust::File("/ca.pem".into()),
        unix_socket: None,
        proxy_protocol: Some(ProxyProtocol::V2),
        status: vec![204, 401, 402, 403],
        single_statuses: vec![204],
        body: Some("ok".into()),
    });
    assert_eq!(expected.port(), 443);
    assert_eq!(config.groups[0].probe.as_ref().unwrap().target, expected);
    assert_eq!(config.drills.unwrap().probe.as_ref(), Some(&expected));
    assert_eq!(config.checks[0].kind, CheckKind::Http { url: expected });
}

#[test]
fn an_invalid_option_is_reported_at_its_key() {
    for (option, key) in [
        ("sni = \"a.test\"", "sni"),
        ("insecure = true", "insecure"),
        ("host = \"a b\"", "host"),
        ("headers = { Host = \"a\" }", "headers.Host"),
        ("headers = { X = \"a\\r\\nb\" }", "headers.X"),
        ("status = [99]", "status[0]"),
        ("status = [\"499-200\"]", "status"),
        ("status = [\"2xx\"]", "status"),
        ("proxy_protocol = \"v3\"", "proxy_protocol"),
        ("unix_socket = \"nginx.sock\"", "unix_socket"),
    ] {
        let text =
            config_with(HTTP, &format!("http = {{ url = \"http://127.0.0.1/\", {option} }}"));
        assert_eq!(error_keys(&text), [format!("checks[0].http.{key}")]);
    }

    assert_eq!(error_keys(&config_with(HTTP, "http.host = \"a\"")), ["checks[0].http.url"]);
    let probe = "probe.http = { url = \"http://a.test/\", unix_socket = \"/a\" }";
    assert_eq!(error_keys(&with_group_key(probe)), ["groups[0].probe.http.unix_socket"]);
}

#[test]
fn a_check_of_a_vip_causes_a_warning() {
    let example = include_str!("../../../../config/secondary-address.toml");
    let config = good(example);
    let vip = config.vips().next().unwrap();
    for target in [format!("http = \"http://{vip}/\""), format!("tcp = \"{vip}:80\"")] {
        let added = good(&format!("{example}\n[[checks]]\nname = \"vip\"\n{target}\nfatal = true"));
        let key = format!("checks[{}]", config.checks.len());
        assert!(added.warnings.iter().any(|warning| warning.path() == key), "{target}");
    }
}

#[test]
fn a_unit_without_a_type_is_a_service() {
    for (written, name) in [("php8.2-fpm", "php8.2-fpm.service"), ("a.b.socket", "a.b.socket")] {
        let config = good(&config_with(HTTP, &format!("unit = \"{written}\"")));
        assert_eq!(config.checks[0].kind, CheckKind::Unit { name: name.into() });
    }
}

#[test]
fn defaults_that_are_written_out_do_not_change_the_digest() {
    let digest = |more: &str| {
        good(&with_group_key(&format!("probe.http.url = \"https://a.test/\"\n{more}"))).digest
    };
    assert_eq!(digest(""), digest("probe.interval = \"500ms\"\nprobe.http.insecure = false"));
    assert_ne!(digest(""), digest("probe.http.insecure = true"));
}

#[test]
fn a_comparative_check_has_no_other_effect() {
    let with = |keys| config_with("fatal = true", keys);
    let config = good(&with("comparative = true"));
    assert_eq!(config.checks[0].effect, vipward_core::CheckEffect::Comparative);

    for keys in
        ["comparative = true\nfatal = true", "comparative = true\nweight = 5", "comparative = 1"]
    {
        assert_eq!(error_keys(&with(keys)), ["checks[0].comparative"]);
    }
    let with_grace = with("comparative = true").replace(HTTP, "process = 'nginx'\ngrace = '1s'");
    assert_eq!(error_keys(&with_grace), ["checks[0].grace"]);

    let unused = good(&with("fatal = true\ncomparative = false"));
    assert!(
        !unused.canonical.contains("comparative"),
        "the digests of existing files would change"
    );
}
