//! Reads a network driver's counters by running `ethtool -S`.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use vipward_sys::process::{self, CaptureMode, OrphanPolicy, ProcessLimits, ProcessOutcome};
use vipward_sys::terminal::escape_within;

/// The output limit. ENA prints about 2 KiB for each queue.
const MAX_OUTPUT_BYTES: usize = 512 << 10;
/// At most this much of ethtool's error message is reported.
const MAX_MESSAGE_CHARS: usize = 200;

/// The counters of one interface, by name.
pub(super) type Counters = BTreeMap<String, u64>;

/// Why an interface's counters cannot be read.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub(super) enum EthtoolError {
    #[error("ethtool is not installed; install the ethtool package")]
    NotInstalled,
    #[error("`ethtool -S {interface}` failed: {reason}; check that vipward's user can run it")]
    Failed { interface: String, reason: String },
}

/// How to run ethtool.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ethtool {
    /// The first of these commands that exists is used.
    pub(super) commands: &'static [&'static [&'static str]],
    pub(super) timeout: Duration,
}

impl Default for Ethtool {
    fn default() -> Self {
        Self {
            // An unprivileged user's `PATH` often lacks the `sbin` directories.
            commands: &[&["/usr/sbin/ethtool"], &["/sbin/ethtool"], &["ethtool"]],
            timeout: Duration::from_secs(5),
        }
    }
}

impl Ethtool {
    /// Reads the counters of `interface`. This needs no privileges.
    pub(super) async fn counters(&self, interface: &str) -> Result<Counters, EthtoolError> {
        let limits = ProcessLimits {
            timeout: self.timeout,
            grace_period: Duration::ZERO,
            max_output_bytes: MAX_OUTPUT_BYTES as u64,
            orphans: OrphanPolicy::Kill,
            capture: CaptureMode::Combined,
        };
        let cancel = CancellationToken::new();

        for command in self.commands {
            let argv: Vec<String> =
                command.iter().copied().chain(["-S", interface]).map(str::to_owned).collect();
            let (outcome, output, errors) =
                process::run_split_output(&argv, &[], MAX_OUTPUT_BYTES, limits, &cancel).await;

            let reason = match outcome {
                ProcessOutcome::NotStarted(error) if error.kind() == io::ErrorKind::NotFound => {
                    continue;
                }
                ProcessOutcome::NotStarted(error) => error.to_string(),
                ProcessOutcome::Terminated(_) => format!("timed out after {:?}", self.timeout),
                ProcessOutcome::OutputLimitExceeded => {
                    format!("the output exceeds {} KiB", MAX_OUTPUT_BYTES >> 10)
                }
                ProcessOutcome::Exited(status) if status.success() => {
                    let counters = parse(output.text().reveal());
                    if !counters.is_empty() {
                        return Ok(counters);
                    }
                    "the output contains no counters".to_owned()
                }
                ProcessOutcome::Exited(status) => match errors.text().reveal().lines().next() {
                    Some(line) => {
                        format!("{} ({status})", escape_within(line, MAX_MESSAGE_CHARS))
                    }
                    None => status.to_string(),
                },
            };
            return Err(EthtoolError::Failed { interface: interface.to_owned(), reason });
        }

        Err(EthtoolError::NotInstalled)
    }
}

/// Parses the `name: value` lines, and ignores all others.
fn parse(output: &str) -> Counters {
    let counter = |line: &str| {
        let (name, value) = line.rsplit_once(':')?;
        Some((name.trim().to_owned(), value.trim().parse().ok()?))
    };
    output.lines().filter_map(counter).collect()
}

#[cfg(test)]
mod tests {
    use vipward_test_support::fuzz::fuzz_parser;
    use vipward_test_support::namespace::{ip, isolated};

    use super::*;

    const OUTPUT: &str = "NIC statistics:\n     tx_timeout: 0\n     pps_allowance_exceeded: 17\n     \
                          conntrack_allowance_available: 136813\n     queue_0_tx_bytes: 18446744073709551615\n";

    async fn error_of(ethtool: Ethtool) -> String {
        ethtool.counters("ens5").await.unwrap_err().to_string()
    }

    fn running(commands: &'static [&'static [&'static str]]) -> Ethtool {
        Ethtool { commands, timeout: Duration::from_secs(30) }
    }

    #[test]
    fn parses_counters_and_ignores_other_lines() {
        let counters = parse(OUTPUT);
        assert_eq!(counters.len(), 4);
        assert_eq!(counters["pps_allowance_exceeded"], 17);
        assert_eq!(counters["queue_0_tx_bytes"], u64::MAX);
        assert_eq!(parse("a: -1\nb: 1.5\nc:\nd 4\ne: 18446744073709551616\n"), Counters::new());
    }

    #[test]
    #[ignore = "tests/fuzz runs it"]
    fn fuzz_ethtool() {
        fuzz_parser(&[OUTPUT], |text| {
            let _ = parse(&String::from_utf8_lossy(text));
        });
    }

    #[tokio::test]
    async fn uses_the_first_command_that_exists() {
        let ethtool = running(&[
            &["/nonexistent/ethtool"],
            &["sh", "-c", "echo \"$1 $2: 7\"", "ethtool"],
            &["false"],
        ]);
        assert_eq!(ethtool.counters("ens5").await, Ok([("-S ens5".to_owned(), 7)].into()));
    }

    #[tokio::test]
    async fn reports_why_ethtool_failed() {
        let cases: [(&[&[&str]], &str); 6] = [
            (&[&["/nonexistent/ethtool"], &["vipward-no-ethtool"]], "install the ethtool package"),
            (&[&["/dev/null"]], "Permission denied"),
            (&[&["false"]], "`ethtool -S ens5` failed: exit status: 1;"),
            (&[&["sh", "-c", "echo a: 1; echo refused >&2; exit 9"]], "refused (exit status: 9)"),
            (&[&["true"]], "contains no counters"),
            (&[&["sh", "-c", "yes a: 1"]], "exceeds 512 KiB"),
        ];
        for (commands, expected) in cases {
            let error = error_of(running(commands)).await;
            assert!(error.contains(expected), "{error}");
        }
    }

    #[tokio::test]
    async fn a_hanging_ethtool_times_out() {
        let commands: &[&[&str]] = &[&["sh", "-c", "sleep 1000"]];
        let error = error_of(Ethtool { commands, timeout: Duration::from_millis(100) }).await;
        // The timeout also applies to starting the process.
        assert!(error.contains("timed out") || error.contains("did not start in time"), "{error}");
    }

    #[test]
    fn reads_a_veth_interface_with_the_real_ethtool() {
        let mut programs = Ethtool::default().commands.iter().map(|command| command[0]);
        if !programs.any(|program| vipward_sys::executable::check(program).is_ok()) {
            return vipward_test_support::skip("ethtool is not installed");
        }
        isolated(None, async {
            ip("link add eth0 index 41 type veth peer name peer index 42");
            let ethtool = Ethtool::default();
            assert_eq!(ethtool.counters("eth0").await.unwrap()["peer_ifindex"], 42);
            for (interface, expected) in [("lo", "no stats available"), ("eth9", "No such device")]
            {
                let error = ethtool.counters(interface).await.unwrap_err().to_string();
                assert!(error.contains(expected), "{error}");
            }
        });
    }
}
