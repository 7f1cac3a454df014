use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use vipward_test_support::reserve_port;

use super::*;

/// A load balancer on loopback. `respond` maps a request's host and path to a status and a redirect's destination.
struct Balancer {
    listener: Listener,
    /// The statuses that it has sent.
    log: Arc<Mutex<Vec<u16>>>,
}

impl Balancer {
    fn start(respond: impl Fn(&str, &str) -> (u16, String) + Send + 'static) -> Self {
        let socket = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = socket.local_addr().unwrap();
        let log = Arc::<Mutex<Vec<u16>>>::default();
        let statuses = Arc::clone(&log);

        std::thread::spawn(move || {
            for mut stream in socket.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
                let path = head[0].split(' ').nth(1).unwrap();
                let host = head
                    .iter()
                    .find_map(|line| line.to_lowercase().strip_prefix("host: ").map(str::to_owned));

                let (status, location) = respond(&host.unwrap(), path);
                statuses.lock().unwrap().push(status);
                let head = format!("HTTP/1.1 {status} X\r\nLocation: {location}\r\n");
                write!(stream, "{head}Content-Length: 0\r\n\r\n").unwrap();
            }
        });
        Self { listener: Listener { address, frontend: Frontend::default() }, log }
    }

    async fn test(&self, names: &[&str], authenticator: &Authenticator) -> Finding {
        let renewal = |name: &&str| Renewal {
            name: (*name).to_owned(),
            authenticator: authenticator.clone(),
        };
        test(names.iter().map(renewal).collect(), std::slice::from_ref(&self.listener), &[]).await
    }
}

#[tokio::test]
async fn only_a_redirect_that_takes_the_challenge_to_https_counts() {
    let balancer = Balancer::start(|host, path| match host {
        "secure.example" => (301, format!("https://secure.example{path}")),
        "alias.example" => (302, format!("http://secure.example{path}")),
        "moved.example" => (301, format!("http://plain.example{path}")),
        "home.example" => (301, "https://secure.example/".to_owned()),
        "loop.example" => (301, path.to_owned()),
        _ => (200, String::new()),
    });
    let redirected = |name: &str| Finding::Redirected(name.to_owned());

    for (names, expected) in [
        (&["plain.example", "moved.example"][..], Finding::NoRedirect),
        (&["home.example", "loop.example"], Finding::NoRedirect),
        (&["plain.example", "secure.example"], redirected("secure.example")),
        (&["alias.example"], redirected("alias.example")),
    ] {
        assert_eq!(balancer.test(names, &Authenticator::Webroot(None)).await, expected);
    }
}

#[tokio::test]
async fn a_webroot_answers_the_test_and_keeps_no_file() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path().to_owned();
    let webroot = Authenticator::Webroot(Some(root.clone()));
    let balancer = Balancer::start(move |_, path| {
        (if root.join(&path[1..]).is_file() { 200 } else { 404 }, String::new())
    });

    assert_eq!(balancer.test(&["a.example"; 6], &webroot).await, Finding::NoRedirect);
    assert_eq!(*balancer.log.lock().unwrap(), [200; 6]);
    assert_eq!(directory.path().read_dir().unwrap().count(), 0);
}

#[tokio::test]
async fn certbots_port_answers_the_test_and_is_then_free() {
    let address = reserve_port();
    let balancer = Balancer::start(move |_, path| {
        let Ok(mut backend) = TcpStream::connect(address) else { return (502, String::new()) };
        backend.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).unwrap();
        (std::io::read_to_string(backend).unwrap()[9..12].parse().unwrap(), String::new())
    });

    let standalone = Authenticator::Standalone(address.port());
    assert_eq!(balancer.test(&["a.example"; 2], &standalone).await, Finding::NoRedirect);
    assert_eq!(*balancer.log.lock().unwrap(), [200; 2]);
    assert!(TcpStream::connect(address).is_err());
}

#[tokio::test]
async fn the_tests_stop_before_their_errors_cause_a_ban() {
    let balancer = Balancer::start(|_, _| (404, String::new()));
    let finding = balancer.test(&["a.example"; 10], &Authenticator::Webroot(None)).await;

    assert!(matches!(finding, Finding::Untested { .. }), "{finding:?}");
    assert_eq!(*balancer.log.lock().unwrap(), [404; 3]);
}

#[tokio::test]
async fn a_load_balancer_that_does_not_answer_leaves_the_name_untested() {
    let listener = Listener { address: reserve_port(), frontend: Frontend::default() };
    let balancer = Balancer { listener, log: Arc::default() };
    let finding = balancer.test(&["a.example"], &Authenticator::Webroot(None)).await;

    assert!(
        matches!(&finding, Finding::Untested { name, .. } if name == "a.example"),
        "{finding:?}"
    );
}
