//! One run of a check against an LVS real server. Unlike the node's own checks, it distinguishes failures of the server
//! from failures of this host.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::timeout;
use vipward_config::LvsProbe;
use vipward_core::AcceptedStatus;
use vipward_sys::http::HttpClient;
use vipward_sys::socket::knock;

use super::command::CommandCheck;
use super::{CheckError, CheckOutcome};

/// Reasons are truncated to this length, because the status has one for each failed server.
const MAX_REASON_CHARS: usize = 300;

/// A real server's check, ready to run.
pub(crate) struct ServerProbe(Kind);

enum Kind {
    Tcp(SocketAddr),
    /// The flag is set once the current run has connected.
    Http(HttpClient, Arc<AtomicBool>),
    Command(CommandCheck, [(&'static str, String); 2]),
}

/// The result of one run.
#[derive(Debug)]
pub(crate) struct ServerRun {
    /// [`CheckOutcome::NotRunnable`] is no evidence of the server's health.
    pub(crate) outcome: CheckOutcome,
    /// Whether the run has tried to connect, and has completed no TCP handshake. A command's connections are unknown.
    pub(crate) lacks_handshake: bool,
    /// The status with which an HTTP check has passed.
    pub(crate) status: Option<AcceptedStatus>,
}

impl ServerProbe {
    /// HTTPS probes share their CA certificates with an entry of `clients`, which is added if there is none.
    pub(crate) fn new(probe: &LvsProbe, clients: &mut Vec<HttpClient>) -> Self {
        Self(match probe {
            LvsProbe::Tcp(address) => Kind::Tcp(*address),
            LvsProbe::Http(target) => {
                let shared = clients.iter().find_map(|client| client.with_same_trust(target));
                let client = shared.unwrap_or_else(|| {
                    let client = HttpClient::new(target.clone());
                    clients.push(client.clone());
                    client
                });
                let has_connected = Arc::default();
                Kind::Http(client.with_connection_flag(Arc::clone(&has_connected)), has_connected)
            }
            LvsProbe::Command(argv, address) => Kind::Command(
                CommandCheck { argv: argv.clone(), remark: None },
                [
                    ("VIPWARD_LVS_IP", address.ip().to_string()),
                    ("VIPWARD_LVS_PORT", address.port().to_string()),
                ],
            ),
        })
    }

    /// Runs the check.
    pub(crate) async fn run(&mut self, limit: Duration) -> ServerRun {
        let result = timeout(limit, self.attempt()).await;
        let result = result.unwrap_or(Err(CheckError::Timeout(limit)));

        let lacks_handshake = match &self.0 {
            Kind::Tcp(_) => result.is_err(),
            Kind::Http(_, has_connected) => !has_connected.swap(false, Ordering::Relaxed),
            Kind::Command(..) => false,
        };
        let status = result.as_ref().ok().copied().flatten();
        ServerRun { outcome: outcome(result.map(drop)), lacks_handshake, status }
    }

    /// The large futures are boxed, so that an idle check needs little memory.
    async fn attempt(&self) -> Result<Option<AcceptedStatus>, CheckError> {
        match &self.0 {
            Kind::Tcp(address) => knock(*address).await?,
            Kind::Http(client, _) => return Ok(Some(Box::pin(client.request()).await?.status)),
            Kind::Command(check, environment) => Box::pin(check.run_with(environment)).await?,
        }
        Ok(None)
    }
}

fn outcome(result: Result<(), CheckError>) -> CheckOutcome {
    let Err(error) = result else { return CheckOutcome::Passed };
    let reason = error.describe().map(|text| text.chars().take(MAX_REASON_CHARS).collect());
    if error.is_local() { CheckOutcome::NotRunnable(reason) } else { CheckOutcome::Failed(reason) }
}

#[cfg(test)]
mod tests {
    use std::io;

    use rustix::io::Errno;
    use vipward_sys::http::HttpError;

    use super::*;

    #[test]
    fn exhausted_resources_are_not_the_servers_failure() {
        for (errno, local) in [(Errno::MFILE, true), (Errno::CONNREFUSED, false)] {
            let error = || io::Error::from_raw_os_error(errno.raw_os_error());
            for error in [CheckError::Io(error()), CheckError::Http(HttpError::Io(error()))] {
                assert_eq!(matches!(outcome(Err(error)), CheckOutcome::NotRunnable(_)), local);
            }
        }
    }

    #[tokio::test]
    async fn a_commands_output_is_not_public() {
        let argv = ["sh", "-c", "echo s3cr3t >&2; false"].map(str::to_owned).to_vec();
        let probe = LvsProbe::Command(argv, ([127, 0, 0, 2], 81).into());
        let run = ServerProbe::new(&probe, &mut Vec::new()).run(Duration::from_secs(30)).await;
        assert!(!run.lacks_handshake);

        let CheckOutcome::Failed(reason) = run.outcome else { panic!("{run:?}") };
        assert_eq!(reason.to_string(), "the program ended with exit status: 1");
        assert!(reason.full().ends_with(": s3cr3t"), "{}", reason.full());
    }

    #[tokio::test]
    async fn a_command_is_given_the_servers_address() {
        let script = "test $VIPWARD_LVS_IP:$VIPWARD_LVS_PORT = 127.0.0.2:81";
        let argv = ["sh", "-c", script].map(str::to_owned).to_vec();
        let probe = LvsProbe::Command(argv, ([127, 0, 0, 2], 81).into());
        let mut probe = ServerProbe::new(&probe, &mut Vec::new());
        assert_eq!(probe.run(Duration::from_secs(30)).await.outcome, CheckOutcome::Passed);
    }

    #[tokio::test]
    async fn a_refusal_or_a_lost_syn_lacks_a_handshake_but_a_hung_server_does_not() {
        let address = vipward_test_support::reserve_port();
        let http = LvsProbe::Http(format!("http://{address}/").parse().unwrap());
        let mut probes =
            [http, LvsProbe::Tcp(address)].map(|probe| ServerProbe::new(&probe, &mut Vec::new()));
        let mut lack_handshakes = async || {
            let limit = Duration::from_millis(500);
            let [http, tcp] = &mut probes;
            // The TCP check goes first, because only the HTTP check fills the accept queue.
            [tcp.run(limit).await.lacks_handshake, http.run(limit).await.lacks_handshake]
        };
        assert_eq!(lack_handshakes().await, [true; 2], "refused");

        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.set_reuseaddr(true).unwrap();
        socket.bind(address).unwrap();
        let _listener = socket.listen(0).unwrap();
        assert_eq!(lack_handshakes().await, [false; 2], "never accepted");
        assert_eq!(lack_handshakes().await, [true; 2], "the accept queue is full");
    }
}
