//! The service as clients see it: the VIP probe, and the expiry of its certificate.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use serde_json::Value;

use crate::fixture::{Cluster, GROUP, Plan, WITNESS, get, http, serve, wait_for, wait_until};

fn wait_probe(cluster: &Cluster, node: usize, state: &str) {
    cluster.wait_status(node, state, |it| it["groups"][0]["probe"]["state"] == state);
}

fn has_alarm(status: &Value, name: &str) -> bool {
    status["alarms"].as_array().unwrap().iter().any(|alarm| alarm["name"] == name)
}

#[test]
fn a_failing_probe_pages_moves_nothing_and_measures_the_outage() {
    let plan = Plan::new();
    let (vip, status) = (plan.network.at(50, 8080), Arc::new(AtomicU16::new(200)));
    let current = Arc::clone(&status);
    serve(vip, move |_| http(current.load(Ordering::SeqCst), "", ""));

    let probe = format!(
        "[[groups]]\nprobe = {{ http = \"http://{vip}/\", interval = \"100ms\", timeout = \"10s\", \
         alarm_after = \"1s\" }}"
    );
    let mut cluster = plan.with("[[groups]]", &probe).start();
    cluster.wait_leads(0);
    wait_probe(&cluster, 0, "unknown");
    wait_probe(&cluster, 1, "passing");
    wait_probe(&cluster, WITNESS, "passing");

    status.store(503, Ordering::SeqCst);
    for node in [1, WITNESS] {
        let seen = cluster.wait_status(node, "the alarm", |it| has_alarm(it, "vip-unreachable"));
        assert_eq!(seen["verdict"]["level"], "down");
    }
    cluster.wait_status(0, "the master's verdict", |it| it["verdict"]["level"] == "down");
    let raised = cluster.wait_journal(WITNESS, "the alarm", |it| it["name"] == "vip-unreachable");
    assert_eq!(raised["severity"], "page");
    let metrics = get(cluster.plan.admin(WITNESS), "/metrics")
        .map(|it| String::from_utf8(it.body).unwrap())
        .unwrap();
    assert!(metrics.contains("vipward_probe_state{group=\"web\"} 0"), "{metrics}");
    cluster.assert_undisturbed();

    cluster.ask(0, &["switchover", GROUP, "--to", "lb-b"]).exits(0);
    cluster.wait_leads(1);
    wait_probe(&cluster, 1, "unknown");

    status.store(200, Ordering::SeqCst);
    let outage = wait_for("the measured outage", || {
        let last = cluster.ask(WITNESS, &["explain", "--last", "--json"]).exits(0).json();
        Some(last["outage"].clone()).filter(|it| last["to"] == "lb-b" && it["node"] == "witness")
    });
    assert!(outage["at_least_ms"].as_f64().unwrap() >= 1000.0, "{outage}");
    assert!(outage["at_most_ms"].as_f64() > outage["at_least_ms"].as_f64(), "{outage}");
    wait_until("the alarm ends", || {
        cluster.status(WITNESS).is_some_and(|it| !has_alarm(&it, "vip-unreachable"))
    });
}

#[test]
fn a_standby_reports_its_expired_certificate_and_gets_only_a_forced_switchover() {
    let mut plan = Plan::new();
    for (name, year) in [("lb-a", 2999), ("lb-b", 2001)] {
        serve_certificate(&plan.path(name).join("site.sock"), year);
    }
    plan.config += "\n[[checks]]\nname = 'site'\nfall = 100\nfatal = true\n\
        http = { url = 'https://shop.example/', unix_socket = '/proc/self/cwd/site.sock', insecure = true }\n";

    let mut cluster = plan.start();
    cluster.wait_leads(0);
    let status = cluster.wait_status(1, "the alarm", |it| has_alarm(it, "service-certificate"));
    assert_eq!(status["checks"][0]["certificate_expires"], "2001-01-01T00:00:00Z");
    let metrics = get(cluster.plan.admin(1), "/metrics")
        .map(|it| String::from_utf8(it.body).unwrap())
        .unwrap();
    assert!(metrics.contains("vipward_check_certificate_expiry_seconds{check=\"site\"} 0"));

    let status = cluster
        .wait_status(0, "the defect", |status| status["verdict"]["able"][0]["defect"].is_string());
    assert_eq!(status["verdict"]["level"], "at-risk");
    let refused = cluster.ask(0, &["switchover", GROUP, "--to", "lb-b"]).exits(1);
    assert!(refused.stderr.contains("for shop.example on port 443"), "{refused:?}");
    cluster.ask(0, &["switchover", GROUP, "--to", "lb-b", "--force"]).exits(0);
}

/// Responds with 200 over TLS, with a self-signed certificate that expires in `year`.
fn serve_certificate(at: &std::path::Path, year: i32) {
    use std::io::{Read as _, Write as _};

    let mut params = rcgen::CertificateParams::default();
    params.not_after = rcgen::date_time_ymd(year, 1, 1);
    let key = rcgen::KeyPair::generate().unwrap();
    let chain = vec![params.self_signed(&key).unwrap().der().clone()];
    let key = rustls::pki_types::PrivatePkcs8KeyDer::from(key.serialize_der());

    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let settings = rustls::ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS12])
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(chain, key.into());

    let (settings, listener) =
        (Arc::new(settings.unwrap()), std::os::unix::net::UnixListener::bind(at).unwrap());
    std::thread::spawn(move || {
        for socket in listener.incoming().map_while(Result::ok) {
            let session = rustls::ServerConnection::new(Arc::clone(&settings)).unwrap();
            let mut stream = rustls::StreamOwned::new(session, socket);
            // The client may have given up.
            let _ = stream.read(&mut [0; 1024]).and_then(|_| stream.write_all(&http(200, "", "")));
        }
    });
}
