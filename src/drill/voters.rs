//! Sends the steps of a drill to the voters, all of which must agree to it.

use std::time::Duration;

use futures_util::future::join_all;
use vipward_admin::api::{
    Client, ClientError, DrillRequest, DrillStepDocument, OperatorCommand, StatusDocument,
};
use vipward_core::DrillKind;

use super::report::Condition;

/// The cluster, as one drill speaks to it.
pub(super) struct Voters<'a> {
    pub(super) client: &'a Client,
    /// As this node knows it, which suffers the fault.
    pub(super) status: &'a StatusDocument,
    pub(super) asked_at: u64,
    pub(super) kind: DrillKind,
    pub(super) observer: Option<&'a str>,
    /// How long the drill is open at most.
    pub(super) lasts: Duration,
}

impl Voters<'_> {
    /// Sends a step to every voter, this node first. Returns each voter's response.
    pub(super) async fn broadcast(&self, step: DrillStepDocument) -> Vec<Condition> {
        let peers = self.status.peers.iter().map(|peer| peer.name.clone());
        let voters: Vec<String> = std::iter::once(self.status.node.clone()).chain(peers).collect();
        let requests = voters.iter().map(|voter| {
            let request = DrillRequest {
                to: voter.clone(),
                asked_at: self.asked_at,
                fault: self.kind.as_str().to_owned(),
                node: self.status.node.clone(),
                observer: self.observer.map(str::to_owned),
                lasts_ms: u64::try_from(self.lasts.as_millis()).unwrap_or(u64::MAX),
                step: step.clone(),
            };
            async move { self.client.order(&OperatorCommand::Drill(request)).await }
        });
        let answers = join_all(requests).await;
        let condition = |(voter, answer): (String, Result<String, ClientError>)| {
            let (ok, detail) = match answer {
                Ok(_) => (true, "all is well".to_owned()),
                Err(error) => (false, error.to_string()),
            };
            Condition { name: voter, ok, detail }
        };
        voters.into_iter().zip(answers).map(condition).collect()
    }
}
