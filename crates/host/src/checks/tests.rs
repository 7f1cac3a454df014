use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use vipward_sys::http::HttpTarget;

use super::*;

const TEST_TIMEOUT: Duration = Duration::from_secs(10);

fn no_bridge() -> watch::Receiver<BridgeStatus> {
    watch::channel(BridgeStatus::default()).1
}

fn new_check(kind: CheckKind, interval: Duration, timeout: Duration) -> Check {
    let effect = vipward_core::CheckEffect::Fatal;
    Check {
        name: "x".to_owned(),
        kind,
        interval,
        is_paced: false,
        timeout,
        rise: 1,
        fall: 1,
        grace: None,
        effect,
        groups: Vec::new(),
    }
}

async fn verdict(kind: CheckKind, limit: Duration) -> Result<(), CheckError> {
    Runner::new(&new_check(kind, limit, limit), Description::Fixed(None)).attempt(limit).await
}

/// A server that answers one request with `answer`, byte for byte.
async fn server(answer: &'static str) -> HttpTarget {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let target = format!("http://{}/healthz?x=1", listener.local_addr().unwrap());
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut head = [0; 1024];
        let read = stream.read(&mut head).await.unwrap();
        assert!(head[..read].starts_with(b"GET /healthz?x=1 HTTP/1.1\r\n"));
        stream.write_all(answer.as_bytes()).await.unwrap();
        // An unresponsive server keeps the connection open.
        if answer.is_empty() {
            std::future::pending::<()>().await;
        }
    });
    target.parse().unwrap()
}

#[tokio::test]
async fn http_passes_on_success_and_redirection() {
    for (answer, passes) in [
        ("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok", true),
        ("HTTP/1.1 204 No Content\r\n\r\n", true),
        ("HTTP/1.1 301 Moved\r\nLocation: /\r\nContent-Length: 0\r\n\r\n", true),
        ("HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\n", true),
        ("HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n", false),
        ("HTTP/1.1 503 Busy\r\nContent-Length: 0\r\n\r\n", false),
        ("not http at all\r\n\r\n", false),
    ] {
        let target = server(answer).await;
        let verdict = verdict(CheckKind::Http { url: target }, TEST_TIMEOUT).await;
        assert_eq!(verdict.is_ok(), passes, "{answer:?}: {verdict:?}");
    }
}

#[tokio::test]
async fn an_unresponsive_server_times_out_and_a_refused_connection_fails() {
    let limit = Duration::from_millis(50);
    let silent = server("").await;
    let verdict_of_silence = verdict(CheckKind::Http { url: silent }, limit).await;
    assert!(matches!(verdict_of_silence, Err(CheckError::Timeout(_))), "{verdict_of_silence:?}");

    let address = vipward_test_support::reserve_port();
    let listener = TcpListener::bind(address).await.unwrap();
    assert!(verdict(CheckKind::Tcp { addr: address }, TEST_TIMEOUT).await.is_ok());
    drop(listener);
    assert!(verdict(CheckKind::Tcp { addr: address }, TEST_TIMEOUT).await.is_err());
    let target = format!("http://{address}").parse().unwrap();
    assert!(verdict(CheckKind::Http { url: target }, TEST_TIMEOUT).await.is_err());
}

#[tokio::test]
async fn the_server_accepts_no_connection_of_a_tcp_check() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    for _ in 0..20 {
        assert!(verdict(CheckKind::Tcp { addr }, TEST_TIMEOUT).await.is_ok());
    }

    // A stall of this process can let the kernel complete a handshake.
    let mut accepted = 0;
    while timeout(Duration::from_millis(300), listener.accept()).await.is_ok() {
        accepted += 1;
    }
    assert!(accepted < 5, "{accepted}");
}

#[test]
fn urls() {
    for (text, shown) in [
        ("http://127.0.0.1:80/healthz", Some("http://127.0.0.1:80/healthz")),
        ("http://localhost", Some("http://localhost/")),
        ("http://[::1]:8080/a?b", Some("http://[::1]:8080/a?b")),
        ("https://localhost", Some("https://localhost/")),
        ("ftp://localhost/", None),
        ("localhost:80", None),
        ("/healthz", None),
        ("http://user@host/", None),
        ("", None),
    ] {
        let target = text.parse::<HttpTarget>();
        assert_eq!(
            target.ok().map(|target| target.url().full().to_owned()).as_deref(),
            shown,
            "{text}"
        );
    }
}

fn argv(words: &[&str]) -> CheckKind {
    CheckKind::Command { argv: words.iter().map(ToString::to_string).collect(), remark: None }
}

#[tokio::test]
async fn a_commands_exit_status_counts() {
    assert!(verdict(argv(&["true"]), TEST_TIMEOUT).await.is_ok());
    assert!(matches!(verdict(argv(&["false"]), TEST_TIMEOUT).await, Err(CheckError::Exit { .. })));
    let gone = verdict(argv(&["/gone"]), TEST_TIMEOUT).await.unwrap_err().to_string();
    assert!(gone.starts_with("/gone cannot be run: No such file"), "{gone}");

    // Only the last line of stderr is reported, without control characters.
    let says = argv(&[
        "sh",
        "-c",
        "echo one; printf 'first\\nport 443: \\033[1mrefused\\n\\n' >&2; exit 3",
    ]);
    let says = verdict(says, TEST_TIMEOUT).await.unwrap_err().describe();
    assert_eq!(says.public(), "the program ended with exit status: 3");
    assert_eq!(says.full(), "the program ended with exit status: 3: port 443: \\x1b[1mrefused");

    // No shell interprets metacharacters, and stdout of any length is discarded.
    assert!(verdict(argv(&["test", "$HOME", "=", "$HOME"]), TEST_TIMEOUT).await.is_ok());
    assert!(verdict(argv(&["head", "-c", "9000000", "/dev/zero"]), TEST_TIMEOUT).await.is_ok());

    // Standard input is empty.
    assert!(verdict(argv(&["cat"]), TEST_TIMEOUT).await.is_ok());
}

#[tokio::test]
async fn a_commands_background_processes_are_killed_when_it_exits() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("pid");
    let script = format!("sleep 60 & echo $! > {}", file.display());
    assert!(verdict(argv(&["sh", "-c", &script]), TEST_TIMEOUT).await.is_ok());

    let pid = std::fs::read_to_string(file).unwrap();
    let state =
        || std::fs::read_to_string(format!("/proc/{}/stat", pid.trim())).unwrap_or_default();
    let until = tokio::time::Instant::now() + TEST_TIMEOUT;
    // The orphan's new parent may not reap it immediately.
    while !state().is_empty() && !state().contains(" Z ") {
        assert!(tokio::time::Instant::now() < until, "it lives on: {}", state());
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn a_command_that_hangs_dies_with_its_children() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("pid");
    let script = format!("sleep 1000 & echo $! > {}; wait", file.display());
    let slow = verdict(argv(&["sh", "-c", &script]), Duration::from_secs(2)).await;
    assert!(matches!(slow, Err(CheckError::Timeout(_))), "{slow:?}");

    let pid = std::fs::read_to_string(&file).unwrap();
    let stat = format!("/proc/{}/stat", pid.trim());
    let gone = async {
        // A zombie that has not been reaped counts as exited.
        while std::fs::read_to_string(&stat).is_ok_and(|stat| !stat.contains(") Z")) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(TEST_TIMEOUT, gone).await.unwrap();
}

#[tokio::test]
async fn a_check_that_hangs_delays_no_other() {
    let check = |kind, limit| new_check(kind, Duration::from_millis(10), limit);
    let checks = vec![
        check(argv(&["sleep", "1000"]), Duration::from_secs(1000)),
        check(argv(&["true"]), TEST_TIMEOUT),
    ];

    let (inputs, mut verdicts) = mpsc::channel(8);
    let stop = CancellationToken::new();
    let reasons = FailureReasons::default();
    let running = tokio::spawn(run(
        checks,
        Duration::ZERO,
        inputs,
        reasons,
        watch::channel(()).1,
        no_bridge(),
        stop.clone(),
    ));

    for _ in 0..3 {
        let verdict = timeout(TEST_TIMEOUT, verdicts.recv()).await.unwrap();
        assert_eq!(verdict, Some(Input::CheckResult { check: CheckId(1), passed: true }));
    }

    stop.cancel();
    timeout(TEST_TIMEOUT, running).await.unwrap().unwrap();
}

#[tokio::test]
async fn a_process_is_found_by_its_name() {
    let comm = std::fs::read_to_string("/proc/self/comm").unwrap();
    let name = comm.trim_end().to_owned();
    assert!(verdict(CheckKind::Process { name }, TEST_TIMEOUT).await.is_ok());
    let none =
        verdict(CheckKind::Process { name: "no-such-process".to_owned() }, TEST_TIMEOUT).await;
    assert!(matches!(none, Err(CheckError::NoProcess)), "{none:?}");
}

#[tokio::test]
async fn the_failure_reason_is_available_when_the_result_arrives() {
    let check = |kind| new_check(kind, Duration::from_millis(10), TEST_TIMEOUT);
    let dir = tempfile::tempdir().unwrap();
    let flag = dir.path().join("flag");
    let checks = vec![check(argv(&["test", "-e", flag.to_str().unwrap()]))];

    let (inputs, mut verdicts) = mpsc::channel(1);
    let (reasons, stop) = (FailureReasons::default(), CancellationToken::new());
    let running = tokio::spawn(run(
        checks,
        Duration::ZERO,
        inputs,
        reasons.clone(),
        watch::channel(()).1,
        no_bridge(),
        stop.clone(),
    ));

    for passes in [false, true] {
        loop {
            let verdict = timeout(TEST_TIMEOUT, verdicts.recv()).await.unwrap();
            if verdict == Some(Input::CheckResult { check: CheckId(0), passed: passes }) {
                break;
            }
        }
        if !passes {
            let reason = reasons.get(CheckId(0)).unwrap_or_default();
            assert_eq!(reason, "the program ended with exit status: 1");
            std::fs::write(&flag, "").unwrap();
        }
    }

    // One result may be queued, so the reason is cleared by the next result at the latest.
    timeout(TEST_TIMEOUT, verdicts.recv()).await.unwrap();
    assert_eq!(reasons.get(CheckId(0)), None);

    stop.cancel();
    timeout(TEST_TIMEOUT, running).await.unwrap().unwrap();
}

#[tokio::test]
async fn a_command_inherits_only_path_from_the_daemons_environment() {
    assert!(std::env::vars().count() > 2, "the test itself has none");
    let lines =
        "test \"$(env | grep -cvE '^(PATH|PWD|SHLVL|_|OLDPWD)=')\" = 0 && test -n \"$PATH\"";
    assert!(verdict(argv(&["sh", "-c", lines]), TEST_TIMEOUT).await.is_ok());
}

#[tokio::test]
async fn a_check_runs_ahead_of_its_interval_on_request() {
    let check = new_check(argv(&["true"]), TEST_TIMEOUT * 100, TEST_TIMEOUT);
    let (inputs, mut results) = mpsc::channel(1);
    let (request, run_now) = watch::channel(());
    tokio::spawn(run(
        vec![check],
        Duration::ZERO,
        inputs,
        FailureReasons::default(),
        run_now,
        no_bridge(),
        CancellationToken::new(),
    ));

    for _ in 0..3 {
        let result = timeout(TEST_TIMEOUT, results.recv()).await.unwrap();
        assert_eq!(result, Some(Input::CheckResult { check: CheckId(0), passed: true }));
        request.send_replace(());
    }
}

#[tokio::test]
async fn a_name_that_resolves_to_a_vip_is_found() {
    let url = "http://localhost/".parse().unwrap();
    let check = new_check(CheckKind::Http { url }, TEST_TIMEOUT, TEST_TIMEOUT);
    let [other, vip] = [[127, 0, 0, 2], [127, 0, 0, 1]].map(std::net::IpAddr::from);
    assert_eq!(targeted_vip(&check, &[other, vip]).await, Some(vip));
    assert_eq!(targeted_vip(&check, &[other]).await, None);
}
