//! Tests an external program against the provider contract, using a spare address:
//! `vipward check --cloud --try-move ID`.

use std::fs;
use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::net::TcpListener;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;
use vipward_core::{AssociationId, CallOutcome, Condition, Fencing, Holder, Term};
use vipward_sys::process::OrphanPolicy;

use super::output::{self, Assignment};
use super::run::{Invocation, Subcommand, describe_outcome};
use super::settings::{Address, Settings};

/// How long the cloud may keep reporting the previous holder after a claim.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(15);
/// Time between two `observe` runs while waiting for the new holder to appear.
const OBSERVE_INTERVAL: Duration = Duration::from_millis(200);
/// Time between two `observe` runs while an operation is in progress.
const BUSY_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long leftover processes get to exit before they are reported.
const EXIT_GRACE_PERIOD: Duration = Duration::from_millis(200);
/// How often to check whether leftover processes have exited.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// An invalid assignment ID and token, which no cloud has issued.
const INVALID_VALUE: &str = "vipward-tries-what-does-not-exist";

/// The result of checking one property of the provider contract, with a description.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum ContractCheck {
    /// The program has the property.
    Passed(String),
    /// The program violates the property.
    Failed(String),
    /// The property could not be tested in this environment.
    Skipped(String),
}

/// Why [`try_move`] could not start.
#[derive(Debug, thiserror::Error)]
pub enum TryMoveError {
    /// The address is in the configuration, so moving it would interrupt its clients.
    #[error(
        "{id} is a configured address, and moving it would interrupt its clients; create an unused address for this \
         test"
    )]
    AddressInUse {
        /// The requested address ID.
        id: String,
    },
    /// No program manages an address that this node may hold.
    #[error("this node has no address that is managed by a provider program")]
    NoProgram,
    /// This node's addresses differ in their program or its declared capabilities.
    #[error(
        "the configuration has several programs, or one program with different capabilities; pass a file with only \
         one (--config)"
    )]
    SeveralPrograms,
    /// The system's random number generator failed.
    #[error("{0}")]
    Random(getrandom::Error),
}

/// Tests the configured program by moving the spare address `id` to this node. Calls `report` with each result as soon
/// as it is known.
///
/// # Errors
///
/// [`TryMoveError`] if the test could not start. The program has not been run in that case.
pub async fn try_move(
    settings: &Settings,
    id: &str,
    report: &mut impl FnMut(ContractCheck),
) -> Result<(), TryMoveError> {
    let address = chosen(settings, id)?;
    let mut nonce = [0; 6];
    getrandom::fill(&mut nonce).map_err(TryMoveError::Random)?;
    let nonce = nonce.iter().fold(0, |all, byte| all << 8 | u64::from(*byte));

    let mut trial = ContractTest {
        settings,
        address,
        nonce: Term(nonce),
        left: Vec::new(),
        odd: Vec::new(),
        report,
    };
    trial.all().await;
    Ok(())
}

/// Combines the configured program with the spare address `id`, which must not be in the configuration.
fn chosen(settings: &Settings, id: &str) -> Result<Address, TryMoveError> {
    let all = settings.groups.iter().flat_map(|group| group.addresses.iter().flatten());
    if all.clone().any(|address| address.id == id) {
        return Err(TryMoveError::AddressInUse { id: id.to_owned() });
    }
    let mut programs: Vec<Address> = settings
        .eligible_addresses()
        .map(|(_, _, of)| Address { id: id.to_owned(), ..of.clone() })
        .collect();
    programs.dedup();
    match programs.as_slice() {
        [one] => Ok(one.clone()),
        [] => Err(TryMoveError::NoProgram),
        _ => Err(TryMoveError::SeveralPrograms),
    }
}

struct ContractTest<'a, T> {
    settings: &'a Settings,
    address: Address,
    /// A random term, which identifies the processes that this test started.
    nonce: Term,
    left: Vec<String>,
    /// Output lines that the contract does not allow.
    odd: Vec<String>,
    report: &'a mut T,
}

impl<T: FnMut(ContractCheck)> ContractTest<'_, T> {
    fn judge(&mut self, holds: bool, what: impl Into<String>) {
        (self.report)(if holds {
            ContractCheck::Passed(what.into())
        } else {
            ContractCheck::Failed(what.into())
        });
    }

    async fn all(&mut self) {
        let before = match self.look().await {
            Err(outcome) => {
                return self.judge(false, format!("observe {}", describe_outcome(&outcome)));
            }
            Ok(held) => held,
        };

        let by = before.as_ref().map(|held| self.settings.holder(&held.by));
        match &by {
            None => self.judge(true, "observe reports that the address is unassigned"),
            Some(Holder::Node(node)) => {
                let name = self.settings.nodes.get(node.index()).map_or("?", |node| &node.name);
                self.judge(true, format!("observe reports a configured node: {name}"));
            }
            // The address may be in use.
            Some(Holder::Outside(id)) => {
                return self.judge(
                    false,
                    format!("observe reports {id}, which is not the cloud_id of any node: nothing was moved"),
                );
            }
        }

        let elsewhere = by.is_some_and(|by| by != Holder::Node(self.settings.me));
        if self.address.fencing != Fencing::None {
            if elsewhere {
                self.late_calls(before.as_ref()).await;
            } else {
                (self.report)(ContractCheck::Skipped(
                    "fence: no other node holds the address; run this test on another node, then here again".to_owned(),
                ));
            }
        }

        if let Some(took) = self.moves(elsewhere).await {
            self.again().await;
            self.killed(took).await;
        }

        self.wrong_token().await;
        self.no_network().await;

        let odd = std::mem::take(&mut self.odd);
        let shown = odd.first().map_or_else(String::new, |line| format!(", but {line:?}"));
        self.judge(odd.is_empty(), format!("nothing else is printed{shown}"));

        let left = std::mem::take(&mut self.left);
        let shown =
            if left.is_empty() { String::new() } else { format!(", but {}", left.join(", ")) };
        self.judge(left.is_empty(), format!("no process is left behind{shown}"));
    }

    /// Tests the calls that must be refused while another node holds the address.
    async fn late_calls(&mut self, before: Option<&Assignment>) {
        let old = AssociationId(INVALID_VALUE.into());
        let unchanged = Condition::Unchanged(old);
        let calls: &[(&str, Subcommand<'_>)] = match self.address.fencing {
            Fencing::None => &[],
            Fencing::TwoCalls => &[
                ("claim of a free address", Subcommand::Claim(&Condition::Free)),
                ("release with a stale mark", Subcommand::Release(INVALID_VALUE)),
            ],
            Fencing::OneCall => &[("claim with a stale mark", Subcommand::Claim(&unchanged))],
        };

        for (what, verb) in calls {
            let ended = self.run(*verb, self.settings.move_timeout, &[]).await;
            let refused = matches!(ended, Err(CallOutcome::Refused { .. }));
            let same = self.look().await.is_ok_and(|now| now.as_ref() == before);

            let how = match ended {
                Ok(_) => "succeeded: the `fence` setting is wrong".to_owned(),
                Err(outcome) if refused && same => {
                    format!("is refused: {}", describe_outcome(&outcome))
                }
                Err(_) if refused => "is refused, but the holder changed".to_owned(),
                Err(outcome) => {
                    format!("must exit with status 10, but {}", describe_outcome(&outcome))
                }
            };
            self.judge(
                refused && same,
                format!("while another node holds the address, {what} {how}"),
            );
        }
    }

    /// Claims the address, and returns the claim's duration if the address moved to this node.
    async fn moves(&mut self, elsewhere: bool) -> Option<Duration> {
        let began = Instant::now();
        let claimed = self.claim().await;
        let took = began.elapsed();
        if let Err(outcome) = claimed {
            self.judge(false, format!("claim {}", describe_outcome(&outcome)));
            return None;
        }

        let shown = self.shown_here().await;
        let from = if elsewhere { "from the other node" } else { "here" };
        match shown {
            Some(after) => self.judge(
                true,
                format!(
                    "claim moves it {from} in {} ms, and observe shows it {} ms later",
                    took.as_millis(),
                    after.as_millis()
                ),
            ),
            None => self.judge(
                false,
                format!("claim exited with status 0, but {CONVERGENCE_TIMEOUT:?} later observe does not show the \
                    address on this node"),
            ),
        }
        shown.map(|_| took)
    }

    /// Claims the address while this node already holds it.
    async fn again(&mut self) {
        let ended = self.claim().await;
        let harmless = matches!(ended, Ok(()) | Err(CallOutcome::Refused { .. }));
        let here = self.is_here().await;
        let how = match ended {
            Ok(()) => "succeeded".to_owned(),
            Err(outcome) => describe_outcome(&outcome),
        };
        let here = if here { "" } else { ", but this node no longer holds the address" };
        self.judge(
            harmless && here.is_empty(),
            format!("a second claim does no harm: {how}{here}"),
        );
    }

    /// Kills a claim midway.
    async fn killed(&mut self, took: Duration) {
        // The outcome is irrelevant: only the state that `observe` reports afterwards is checked.
        let _ = self.run(Subcommand::Claim(&self.condition()), took / 2, &[]).await;
        let here = self.shown_here().await.is_some();
        self.judge(here, "observe is correct after a claim is killed midway");
    }

    async fn wrong_token(&mut self) {
        let what = "with a wrong token the program exits with status 11";
        let directory = std::env::var_os("CREDENTIALS_DIRECTORY").filter(|it| !it.is_empty());
        let Some(directory) = directory else {
            return (self.report)(ContractCheck::Skipped(format!(
                "{what}: CREDENTIALS_DIRECTORY is not set, so the token cannot be replaced"
            )));
        };

        let wrong = tempfile::tempdir().and_then(|wrong| {
            for file in fs::read_dir(&directory)? {
                fs::write(wrong.path().join(file?.file_name()), INVALID_VALUE)?;
            }
            Ok(wrong)
        });
        let wrong = match wrong {
            Ok(wrong) => wrong,
            Err(error) => return (self.report)(ContractCheck::Skipped(format!("{what}: {error}"))),
        };

        let variables = [("CREDENTIALS_DIRECTORY", wrong.path().display().to_string())];
        match self.run(Subcommand::Observe, self.settings.call_timeout, &variables).await {
            Err(CallOutcome::Denied { .. }) => self.judge(true, what),
            Ok(_) => (self.report)(ContractCheck::Skipped(format!(
                "{what}: the program does not read its token from CREDENTIALS_DIRECTORY"
            ))),
            Err(other) => self.judge(false, format!("{what}, but it {}", describe_outcome(&other))),
        }
    }

    async fn no_network(&mut self) {
        let what = "without a network the program reports an unknown result";
        let Ok((_dead_end, port)) = dead_end().await else {
            return (self.report)(ContractCheck::Skipped(format!("{what}: no port is free")));
        };
        let proxy = format!("http://{}:{port}", Ipv4Addr::LOCALHOST);
        let names = ["http_proxy", "https_proxy", "HTTPS_PROXY", "all_proxy", "ALL_PROXY"];
        let variables = names.map(|name| (name, proxy.clone()));
        match self.run(Subcommand::Observe, self.settings.call_timeout, &variables).await {
            Err(outcome) if outcome.is_unknown() => self.judge(true, what),
            Ok(_) => (self.report)(ContractCheck::Skipped(format!(
                "{what}: the program ignores proxy variables, so a network failure cannot be simulated"
            ))),
            Err(other) => self.judge(false, format!("{what}, but it {}", describe_outcome(&other))),
        }
    }

    /// The weakest condition with which the daemon runs `claim`.
    fn condition(&self) -> Condition {
        if self.address.reassigns { Condition::Always } else { Condition::Free }
    }

    async fn claim(&mut self) -> Result<(), CallOutcome> {
        let within = self.settings.move_timeout;
        if !self.address.reassigns
            && let Some(held) = self.look().await?
            && self.settings.holder(&held.by) != Holder::Node(self.settings.me)
        {
            let lines = self.run(Subcommand::Release(&held.mark), within, &[]).await?;
            self.odd.extend(lines);
        }

        let lines = self.run(Subcommand::Claim(&self.condition()), within, &[]).await?;
        match output::mark(&lines, self.address.marked) {
            Ok(_) => Ok(()),
            Err(_) if lines.is_empty() => Err(output::error("printed no mark").outcome),
            Err(_) => {
                self.odd.extend(lines);
                Ok(())
            }
        }
    }

    async fn look(&mut self) -> Result<Option<Assignment>, CallOutcome> {
        let began = Instant::now();
        loop {
            let lines = self.run(Subcommand::Observe, self.settings.call_timeout, &[]).await;
            let held = lines.and_then(|lines| {
                output::held(&lines, self.address.marked).map_err(|failure| failure.reveal())
            });
            if held != Err(CallOutcome::Busy) || began.elapsed() >= self.settings.move_timeout {
                return held;
            }
            sleep(BUSY_POLL_INTERVAL).await;
        }
    }

    async fn is_here(&mut self) -> bool {
        let own = Holder::Node(self.settings.me);
        let held = self.look().await;
        held.is_ok_and(|held| held.is_some_and(|held| self.settings.holder(&held.by) == own))
    }

    /// Returns how long `observe` takes to report this node as the holder, or `None` on timeout.
    async fn shown_here(&mut self) -> Option<Duration> {
        let began = Instant::now();
        while began.elapsed() < CONVERGENCE_TIMEOUT {
            let asked = began.elapsed();
            if self.is_here().await {
                return Some(asked);
            }
            sleep(OBSERVE_INTERVAL).await;
        }
        None
    }

    async fn run(
        &mut self,
        verb: Subcommand<'_>,
        within: Duration,
        variables: &[(&'static str, String)],
    ) -> Result<Vec<String>, CallOutcome> {
        let call = Invocation {
            address: &self.address,
            verb,
            group: "",
            node: self.settings.own_name(),
            cloud_id: self.settings.own_id(),
            term: Some(self.nonce),
            within,
        };
        let (result, _) = call.run_with(variables, OrphanPolicy::Keep).await;

        let at_most = Instant::now() + EXIT_GRACE_PERIOD;
        while !remaining(self.nonce).is_empty() && Instant::now() < at_most {
            sleep(EXIT_POLL_INTERVAL).await;
        }

        for (pid, name) in remaining(self.nonce) {
            self.left.push(format!("{name} after {}", verb.name()));
            let _ = kill_process(pid, Signal::KILL); // The process may have just exited.
        }
        result.map_err(|failure| failure.reveal())
    }
}

/// Opens a port that accepts connections and closes them immediately.
async fn dead_end() -> io::Result<(AbortOnDropHandle<()>, u16)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let port = listener.local_addr()?.port();
    let closing = tokio::spawn(async move { while listener.accept().await.is_ok() {} });
    Ok((AbortOnDropHandle::new(closing), port))
}

/// The running processes that were started with `nonce` as their term.
fn remaining(nonce: Term) -> Vec<(Pid, String)> {
    let marked = format!("VIPWARD_TERM={}", nonce.0);
    let process = |entry: io::Result<fs::DirEntry>| {
        let entry = entry.ok()?;
        let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
        let environment = fs::read(entry.path().join("environ")).ok()?;
        let ours = environment.split(|byte| *byte == 0).any(|it| it == marked.as_bytes());
        let name = fs::read_to_string(entry.path().join("comm")).unwrap_or_default();
        ours.then(|| (pid, name.trim().to_owned()))
    };
    fs::read_dir("/proc").map(|all| all.filter_map(process).collect()).unwrap_or_default()
}
