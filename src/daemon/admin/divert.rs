//! Serves `vipward divert`. The core negotiates the loan, and this counts the callers that share it.

use std::time::Duration;

use tokio::sync::{Mutex, mpsc};
use tokio::time::sleep;
use vipward_admin::api::{DivertCommand, DivertDocument};
use vipward_admin::journal::Record;
use vipward_config::{Config, Group};
use vipward_core::{CHALLENGE_PORT, DivertedPorts, GroupId, Input, LoanRequest, LoanState, NodeId};
use vipward_sys::clock;

use super::handler::AdminHandler;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long one request waits for a different node. The caller then asks again.
const TURN: Duration = Duration::from_secs(2);
/// How long the masters may take to widen a loan that is held.
const WIDENING_TIMEOUT: Duration = Duration::from_secs(5);

/// This node's loan of the new connections.
pub(crate) struct Loan {
    inputs: mpsc::Sender<Input>,
    shares: Mutex<Shares>,
}

/// The calls that have started the loan, and have not ended it.
#[derive(Default)]
struct Shares {
    count: usize,
    ports: DivertedPorts,
}

impl Loan {
    pub(crate) fn new(inputs: mpsc::Sender<Input>) -> Self {
        Self { inputs, shares: Mutex::default() }
    }
}

/// The groups of this node that bridge the ports. Their IDs may differ between the nodes, but their names do not.
fn lending_groups(config: &Config, me: NodeId, ports: DivertedPorts) -> Vec<GroupId> {
    let bridges = |group: &Group| {
        let bridged = group.seamless.as_ref().map(|seamless| &seamless.ports);
        bridged.is_some_and(|it| ports == DivertedPorts::All || it.contains(&CHALLENGE_PORT))
    };

    let groups = (0..=u8::MAX).map(GroupId).zip(&config.groups);
    let mut groups: Vec<_> =
        groups.filter(|(_, group)| group.includes(me) && bridges(group)).collect();
    groups.sort_by_key(|(_, group)| &group.name);
    groups.into_iter().map(|(id, _)| id).collect()
}

fn done(message: String) -> DivertDocument {
    DivertDocument { is_done: true, message }
}

impl AdminHandler {
    pub(super) async fn divert(
        &self,
        command: DivertCommand,
        by: &str,
    ) -> Result<DivertDocument, String> {
        let mut shares = self.loan.shares.lock().await;
        let state = self.loan_state().await;
        if !matches!(state, Some(LoanState::Held(_))) {
            *shares = Shares::default();
        }

        let outcome = match (command.start, state) {
            (true, _) => self.join_loan(command, &mut shares, by).await,
            (false, Some(LoanState::Refused(reason))) => {
                Err(format!("the diversion had already ended, because {reason}"))
            }
            (false, _) => Ok(self.leave_loan(&mut shares, by)),
        };

        if shares.count == 0 {
            self.borrow(None).await;
        }
        outcome
    }

    async fn join_loan(
        &self,
        command: DivertCommand,
        shares: &mut Shares,
        by: &str,
    ) -> Result<DivertDocument, String> {
        let wanted = if command.all_ports { DivertedPorts::All } else { DivertedPorts::Challenge };
        let ports = wanted.max(shares.ports);
        let groups = lending_groups(&self.config.borrow(), self.me, ports);
        if groups.is_empty() {
            return Err(
                "no group of this node bridges port 80 (docs/certificates.md, Without the bridge)"
                    .into(),
            );
        }

        self.input_refresh.run().await;
        self.consistency.refresh().await;
        self.borrow(Some(LoanRequest { groups, ports, accepts_drift: command.accept_drift })).await;

        let (asked, names) = (clock::now(), self.names.borrow().clone());
        loop {
            sleep(POLL_INTERVAL).await;
            let waited = clock::now().since(asked);
            match self.loan_state().await {
                Some(LoanState::Held(held)) if held >= wanted => break,
                Some(LoanState::Held(_)) if shares.count > 0 && waited < WIDENING_TIMEOUT => {}
                Some(LoanState::Held(_)) => {
                    return Err("this node has a worse certificate, so it gets only port 80; copy the master's \
                         certificate to it, and reload its load balancer".into());
                }
                Some(LoanState::Refused(reason)) => {
                    return Err(format!("cannot divert the connections, because {reason}"));
                }
                Some(LoanState::Waiting(holder)) if waited >= TURN => {
                    let message = format!(
                        "waiting up to ten minutes for {} to end its diversion",
                        names.node(holder)
                    );
                    return Ok(DivertDocument { is_done: false, message });
                }
                None if waited >= TURN => return Err("the daemon is stopping".into()),
                Some(LoanState::Requested | LoanState::Waiting(_)) | None => {}
            }
        }

        if shares.count == 0 {
            self.journals.record(Record::operator_command("divert-start", by));
        }
        *shares = Shares { count: shares.count + 1, ports };
        let scope = if ports == DivertedPorts::All { "all bridged ports" } else { "port 80" };
        Ok(done(format!("{} now gets the new connections to {scope}", names.my_name())))
    }

    fn leave_loan(&self, shares: &mut Shares, by: &str) -> DivertDocument {
        let message = match shares.count {
            0 => "this node has no diversion",
            1 => {
                self.journals.record(Record::operator_command("divert-end", by));
                "the diversion has ended"
            }
            _ => "the diversion continues, because an earlier call has not ended",
        };
        shares.count = shares.count.saturating_sub(1);
        done(message.to_owned())
    }

    async fn borrow(&self, request: Option<LoanRequest>) {
        // This fails only while the daemon is stopping.
        let _ = self.loan.inputs.send(Input::Borrow(request)).await;
    }

    async fn loan_state(&self) -> Option<LoanState> {
        self.status().await?.loan
    }
}
