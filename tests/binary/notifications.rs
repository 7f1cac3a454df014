//! Webhooks, the mail recipe and the alarm `hook-failed`, with receivers on loopback.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::sync::{Arc, Mutex, mpsc};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustix::process::Signal;
use serde_json::Value;

use crate::fixture::{
    Cluster, PATIENCE, Plan, Ran, WITNESS, get, http, serve, vipward, wait_for, wait_until,
};

const TOKEN: &str = "s3cr3t-token";

/// A webhook receiver whose response a test can change.
#[derive(Clone, Default)]
struct Receiver {
    /// The path and body of each request.
    requests: Arc<Mutex<Vec<(String, Value)>>>,
    response: Arc<Mutex<Vec<u8>>>,
}

impl Receiver {
    /// Starts a receiver, and adds the webhook "chat" with further `keys` to the plan.
    fn start(plan: &mut Plan, keys: &str) -> Self {
        let (receiver, at) = (Self::default(), plan.network.at(90, 8080));
        receiver.respond(200, "");
        let shared = receiver.clone();
        serve(at, move |request| {
            assert_eq!(request.method, "POST");
            assert!(request.header("content-type").starts_with("application/json"));
            let body = serde_json::from_str(&request.body).unwrap();
            shared.requests.lock().unwrap().push((request.path.clone(), body));
            shared.response.lock().unwrap().clone()
        });

        let file = plan.path("chat.url");
        std::fs::write(&file, format!("http://{at}/send?access_token={TOKEN}\n")).unwrap();
        plan.config += &format!("\n[[webhooks]]\nname = \"chat\"\nurl_file = {file:?}\n{keys}");
        receiver
    }

    fn respond(&self, status: u16, body: &str) {
        *self.response.lock().unwrap() = http(status, "", body);
    }

    fn bodies(&self, matches: impl Fn(&Value) -> bool) -> Vec<Value> {
        let requests = self.requests.lock().unwrap();
        requests.iter().map(|(_, body)| body.clone()).filter(matches).collect()
    }

    fn wait(&self, node: &str, event: &str, alarm: &str) -> Value {
        let matches =
            |body: &Value| body["node"] == node && body["event"] == event && body["alarm"] == alarm;
        wait_for(&format!("{event} {alarm} from {node}"), || self.bodies(matches).pop())
    }
}

fn test_webhook(plan: &Plan, more: &[&str]) -> Ran {
    let file = plan.file(0);
    vipward(["test-webhook", "--config", file.to_str().unwrap()].iter().chain(more))
}

/// The message of lb-a's `hook-failed` alarm, if it is raised.
fn hook_failure(cluster: &Cluster) -> Option<String> {
    let status = cluster.wait_status(0, "a status", |_| true);
    let alarm = status["alarms"].as_array()?.iter().find(|alarm| alarm["name"] == "hook-failed")?;
    alarm["message"].as_str().map(str::to_owned)
}

/// Starts a cluster, and waits until the alarms of its startup have cleared.
fn start_without_alarms(plan: Plan) -> Cluster {
    let mut cluster = plan.start();
    cluster.wait_leads(0);
    cluster.wait_status(0, "no alarm", |status| status["alarms"] == serde_json::json!([]));
    cluster
}

#[test]
fn a_webhook_reports_a_failover_once_and_alarms_as_they_change() {
    let mut plan = Plan::new().with("[timing]", "[timing]\nprobation = \"1s\"");
    let receiver = Receiver::start(&mut plan, "");
    let mut cluster = start_without_alarms(plan);

    cluster.kill(0);
    let is_failover = |body: &Value| body["event"] == "failover";
    let failover = wait_for("the failover", || receiver.bodies(is_failover).pop());
    for (field, value) in
        [("cluster", "test"), ("node", "lb-b"), ("group", "web"), ("from", "lb-a"), ("to", "lb-b")]
    {
        assert_eq!(failover[field], value, "{failover}");
    }
    assert_eq!(receiver.wait("lb-b", "alarm-raised", "no-standby")["severity"], "page");

    cluster.start_again(0);
    assert_eq!(receiver.wait("lb-b", "alarm-cleared", "no-standby")["group"], "web");
    assert_eq!(receiver.bodies(is_failover).len(), 1);
}

#[test]
fn a_warning_reaches_the_commands_and_the_metrics_but_no_webhook_or_peer() {
    let mut plan = Plan::new();
    plan.config += &format!("\n[consistency]\nfiles = [{:?}]\n", plan.path("absent/*.conf"));
    let receiver = Receiver::start(&mut plan, "");
    let cluster = start_without_alarms(plan);

    let (major, minor) = ("files-uncompared", "consistency-unmatched");
    for name in [major, minor] {
        let line = format!("vipward_warning{{name=\"{name}\"}} 1");
        wait_until(&line, || {
            get(cluster.plan.admin(1), "/metrics").unwrap().text().contains(&line)
        });
    }

    let counts =
        |text: &str| [major, minor].map(|name| text.matches(&format!("warning: {name}: ")).count());
    assert_eq!(counts(&cluster.ask(1, &["status"]).exits(0).stdout), [1, 0]);
    assert_eq!(counts(&cluster.ask(1, &["status", "--long"]).exits(0).stdout), [1, 1]);
    assert_eq!(counts(&cluster.ask(1, &["wait"]).exits(0).stderr), [0, 0]);

    let checked = cluster.plan.check(1, &["--cloud"]).exits(1).stderr;
    assert_eq!(counts(&checked), [1, 1], "{checked}");
    assert!(checked.contains("error: consistency-ineffective: "), "{checked}");

    cluster.wait_status(0, "no alarm of the peer", |it| {
        it["peers"][0]["alarms"] == serde_json::json!([])
    });
    let sent = Value::from(receiver.bodies(|_| true)).to_string();
    assert!(!sent.contains(major) && !sent.contains("matches no file"), "{sent}");
}

#[test]
fn a_reloaded_webhook_that_fails_raises_an_alarm_until_a_retry_arrives() {
    let mut cluster = start_without_alarms(Plan::new());
    let receiver = Receiver::start(&mut cluster.plan, "");
    receiver.respond(503, TOKEN);
    cluster.plan.file(0);
    cluster.node(0).signal(Signal::HUP);
    wait_until("the reload", || cluster.node(0).said().contains("configuration reloaded"));

    cluster.kill(WITNESS);
    let message = wait_for("the alarm", || hook_failure(&cluster));
    assert!(message.contains("chat") && message.contains("503"), "{message}");

    receiver.respond(200, "");
    receiver.wait("lb-a", "alarm-cleared", "hook-failed");
    receiver.wait("lb-a", "alarm-raised", "redundancy-lost");
    assert_eq!(hook_failure(&cluster), None);
    let journal = Value::from(cluster.journal(0)).to_string();
    assert!(journal.contains("webhook-finished"), "{journal}");
    for text in [message, journal, cluster.node(0).said()] {
        assert!(!text.contains(TOKEN), "{text}");
    }
}

#[test]
fn the_test_message_is_signed_for_dingtalk_and_its_error_code_fails_the_command() {
    let mut plan = Plan::new();
    test_webhook(&plan, &[]).exits(2);
    let secret = plan.path("secret");
    std::fs::write(&secret, "SECtest\n").unwrap();
    let keys = format!("format = \"dingtalk\"\nsecret_file = {secret:?}\n");
    let receiver = Receiver::start(&mut plan, &keys);
    test_webhook(&plan, &["other"]).exits(2);

    receiver.respond(200, r#"{"errcode":0,"errmsg":"ok"}"#);
    test_webhook(&plan, &["chat"]).exits(0);
    let (path, body) = receiver.requests.lock().unwrap().remove(0);
    assert!(path.starts_with(&format!("/send?access_token={TOKEN}&timestamp=")), "{path}");
    assert!(path.contains("&sign="), "{path}");
    assert_eq!(body["msgtype"], "text");

    receiver.respond(200, &format!(r#"{{"errcode":310000,"errmsg":"{TOKEN}"}}"#));
    let ran = test_webhook(&plan, &[]).exits(1);
    assert!(ran.sentence().contains("310000") && !ran.sentence().contains(TOKEN), "{ran:?}");
}

#[test]
fn an_https_webhook_requires_a_trusted_certificate() {
    let mut plan = Plan::new();
    let listener = TcpListener::bind(plan.network.at(90, 0)).unwrap();
    let at = listener.local_addr().unwrap();

    let key = rcgen::KeyPair::generate().unwrap();
    let params = rcgen::CertificateParams::new([at.ip().to_string()]).unwrap();
    let certificate = params.self_signed(&key).unwrap();
    let der = rustls::pki_types::PrivatePkcs8KeyDer::from(key.serialize_der());
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let settings = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate.der().clone()], der.into());
    let settings = Arc::new(settings.unwrap());

    std::thread::spawn(move || {
        for socket in listener.incoming().map_while(Result::ok) {
            let session = rustls::ServerConnection::new(Arc::clone(&settings)).unwrap();
            let mut stream = BufReader::new(rustls::StreamOwned::new(session, socket));
            // The JSON body is flat, so the request ends at its first closing brace.
            if stream.read_until(b'}', &mut Vec::new()).is_ok() {
                let _ = stream.get_mut().write_all(&http(200, "", ""));
            }
        }
    });

    let (url_file, ca_file) = (plan.path("chat.url"), plan.path("ca.pem"));
    std::fs::write(&url_file, format!("https://{at}/{TOKEN}")).unwrap();
    plan.config += &format!("\n[[webhooks]]\nname = \"chat\"\nurl_file = {url_file:?}\n");
    let ran = test_webhook(&plan, &[]).exits(1);
    assert!(ran.sentence().contains("ca_file") && !ran.sentence().contains(TOKEN), "{ran:?}");

    std::fs::write(&ca_file, certificate.pem()).unwrap();
    plan.config += &format!("ca_file = {ca_file:?}\n");
    test_webhook(&plan, &[]).exits(0);
}

#[test]
fn a_hook_or_webhook_that_cannot_run_is_in_check_and_status_until_it_is_fixed() {
    let mut plan = Plan::new();
    Receiver::start(&mut plan, "");
    let (script, url_file, moved) =
        (plan.path("script"), plan.path("chat.url"), plan.path("moved"));
    plan.config += &format!("\n[hooks]\non_holding = [[{script:?}]]\n");
    std::fs::rename(&url_file, &moved).unwrap();

    let names_both = |text: &str| text.contains("on_holding") && text.contains("chat.url");
    let warnings = plan.check(0, &[]).exits(0).stderr;
    assert!(names_both(&warnings), "{warnings}");
    let mut cluster = plan.start();
    wait_until("the alarm", || hook_failure(&cluster).is_some_and(|text| names_both(&text)));

    std::fs::rename(&moved, &url_file).unwrap();
    std::fs::write(&script, "#!/bin/sh\n").unwrap();
    std::fs::set_permissions(&script, std::fs::Permissions::from_mode(0o755)).unwrap();
    assert_eq!(cluster.plan.check(0, &[]).exits(0).stderr, "");
    cluster.node(0).signal(Signal::HUP);
    wait_until("the alarm clears", || hook_failure(&cluster).is_none());
}

#[test]
fn check_requires_role_hooks_only_on_a_load_balancer() {
    for (node, warns) in [("lb-a", true), ("witness", false)] {
        let mut plan = Plan::new();
        let hooks = format!("[hooks]\non_master = [[{:?}]]\n", plan.path("missing"));
        plan.config = format!("node = {node:?}\n{}\n{hooks}", plan.config);
        let ran = vipward(["check", "--config", plan.file(0).to_str().unwrap()]).exits(0);
        assert_eq!(ran.stderr.contains("on_master"), warns, "{ran:?}");
    }
}

#[test]
fn a_failed_alarm_hook_is_in_status_until_its_retry_succeeds() {
    let mut plan = Plan::new();
    let script = "test ! -e broken || test $VIPWARD_ALARM != redundancy-lost";
    plan.config += &format!("\n[hooks]\non_alarm = [[\"sh\", \"-c\", {script:?}]]\n");
    let mut cluster = start_without_alarms(plan);

    let broken = cluster.plan.path("lb-a").join("broken");
    std::fs::write(&broken, "").unwrap();
    cluster.kill(WITNESS);
    let message = wait_for("the alarm", || hook_failure(&cluster));
    assert!(message.contains("on_alarm") && !message.contains("broken"), "{message}");
    assert!(cluster.ask(0, &["status"]).stdout.contains("hook-failed"));

    std::fs::remove_file(&broken).unwrap();
    wait_until("the alarm clears", || hook_failure(&cluster).is_none());
}

/// Accepts one mail over SMTP. Returns the client's commands and the mail.
fn receive_mail(stream: &TcpStream) -> std::io::Result<(String, String)> {
    let (mut reader, mut writer) = (BufReader::new(stream), stream);
    let (mut commands, mut mail) = (String::new(), String::new());
    writer.write_all(b"220 test\r\n")?;
    while reader.read_line(&mut commands)? > 0 {
        if commands.ends_with("\nDATA\r\n") {
            writer.write_all(b"354 continue\r\n")?;
            while !mail.ends_with("\r\n.\r\n") && reader.read_line(&mut mail)? > 0 {}
        } else if commands.ends_with("\nQUIT\r\n") {
            writer.write_all(b"221 bye\r\n")?;
            break;
        }
        writer.write_all(b"250 ok\r\n")?;
    }
    Ok((commands, mail))
}

#[test]
fn the_mail_recipe_delivers_an_alarm_over_smtp() {
    let mut plan = Plan::new();
    let listener = TcpListener::bind(plan.network.at(90, 0)).unwrap();
    let settings = plan.path("smtp.conf");
    let url = format!("url = \"smtp://{}\"\n", listener.local_addr().unwrap());
    std::fs::write(&settings, url).unwrap();

    let (sender, mails) = mpsc::channel();
    std::thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            let _ = sender.send(receive_mail(&stream));
        }
    });

    let recipe = concat!(env!("CARGO_MANIFEST_DIR"), "/config/notify-mail");
    plan.config += &format!(
        "\n[hooks]\non_alarm = [[{recipe:?}, {settings:?}, \"vipward@example.test\", \"ops@example.test\"]]\n"
    );
    let mut cluster = start_without_alarms(plan);

    cluster.kill(WITNESS);
    let (commands, body) = loop {
        let received = mails.recv_timeout(PATIENCE).expect("a mail; the recipe requires curl");
        let Ok((commands, mail)) = received else { continue };
        let Some((headers, body)) = mail.split_once("\r\n\r\n") else { continue };
        let encoded = body.replace("\r\n", "");
        let body = String::from_utf8(STANDARD.decode(encoded.trim_end_matches('.')).unwrap());
        if headers.contains("\r\nSubject: [vipward test/lb-a] ticket: redundancy-lost\r\n") {
            break (commands, body.unwrap());
        }
    };

    assert!(commands.contains("RCPT TO:<ops@example.test>"), "{commands}");
    assert!(body.contains("unreachable"), "{body}");
}
