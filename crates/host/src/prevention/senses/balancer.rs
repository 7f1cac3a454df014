//! What the balancer says of itself: Nginx's `stub_status`, or HAProxy's socket.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::time::{MissedTickBehavior, interval, timeout};
use vipward_config::prevention::{Load, Signal, StatusPage};
use vipward_sys::http;

use super::{Board, PACE, share};

const PATIENCE: Duration = Duration::from_secs(2);
/// No answer is longer.
const LONGEST: usize = 64 << 10;

/// Why it does not.
#[derive(Debug, thiserror::Error)]
pub enum BalancerError {
    /// It does not answer.
    #[error("{0}")]
    Silent(#[from] io::Error),
    /// It answers something else.
    #[error("what answers there is neither Nginx's stub_status nor HAProxy's socket")]
    Strange,
}

/// What it says.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Told {
    connections: u64,
    /// The most that it takes, if it says so.
    most: Option<u64>,
    busy: Option<f64>,
}

/// Asks it again and again.
pub(super) async fn watch(page: StatusPage, most: Option<u32>, board: Board) {
    let mut ticks = interval(PACE);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let told = read(&page).await.ok();
        let most = told.and_then(|told| told.most).or(most.map(u64::from));
        let connections = told.and_then(|told| share(told.connections, most?));
        board.note(Signal::Load(Load::Connections), connections);
        board.note(Signal::Load(Load::BalancerBusy), told.and_then(|told| told.busy));
    }
}

/// Reads the load balancer's status page once, to see whether it can be used.
///
/// # Errors
///
/// [`BalancerError`] if the page is unreachable or has an unknown format.
pub async fn try_status_page(page: &StatusPage) -> Result<(), BalancerError> {
    read(page).await.map(drop)
}

async fn read(page: &StatusPage) -> Result<Told, BalancerError> {
    let read = async {
        match page {
            StatusPage::Nginx(target) => http::text_of(target, LONGEST).await,
            StatusPage::Haproxy(path) => {
                let mut stream = UnixStream::connect(path).await?;
                stream.write_all(b"show info\n").await?;
                let mut text = String::new();
                stream.take(LONGEST as u64).read_to_string(&mut text).await?;
                Ok(text)
            }
        }
    };
    let text =
        timeout(PATIENCE, read).await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
    let told = match page {
        StatusPage::Nginx(_) => of_nginx(&text),
        StatusPage::Haproxy(_) => of_haproxy(&text),
    };
    told.ok_or(BalancerError::Strange)
}

fn of_nginx(text: &str) -> Option<Told> {
    let connections = text.trim_start().strip_prefix("Active connections:")?;
    let connections = connections.split_whitespace().next()?.parse().ok()?;
    Some(Told { connections, ..Told::default() })
}

fn of_haproxy(text: &str) -> Option<Told> {
    let number = |name: &str| {
        let mut fields = text.lines().filter_map(|line| line.split_once(':'));
        fields.find(|(key, _)| *key == name)?.1.trim().parse::<u64>().ok()
    };
    let idle = number("Idle_pct").and_then(|idle| share(idle, 100));
    Some(Told {
        connections: number("CurrConns")?,
        most: number("Maxconn"),
        busy: idle.map(|idle| 1.0 - idle),
    })
}

#[cfg(test)]
mod tests {
    use vipward_test_support::fuzz::vary;

    use super::*;

    const NGINX: &str = "Active connections: 291 \nserver accepts handled requests\n 16630948 16630948 31070465 \nReading: 6 Writing: 179 Waiting: 106 \n";
    const HAPROXY: &str =
        "Name: HAProxy\nVersion: 2.6.12\nMaxconn: 4000\nCurrConns: 1000\nIdle_pct: 75\n\n";

    #[test]
    fn both_balancers_are_understood() {
        assert_eq!(of_nginx(NGINX), Some(Told { connections: 291, most: None, busy: None }));
        let expected = Told { connections: 1_000, most: Some(4_000), busy: Some(0.25) };
        assert_eq!(of_haproxy(HAPROXY), Some(expected));
        assert_eq!((of_nginx("<html>"), of_haproxy("Permission denied\n")), (None, None));
    }

    #[test]
    #[ignore = "tests/fuzz runs it"]
    fn fuzz_balancer() {
        vary(&[NGINX, HAPROXY], |text| {
            let text = String::from_utf8_lossy(text);
            let _ = (of_nginx(&text), of_haproxy(&text));
        });
    }
}
