//! The only interpretation of a request to the load balancer. The daemon and the commands all use it.

use super::observation::{
    FORBIDDEN, ListenerFacts, Observation, Reply, SERVICE_UNAVAILABLE, TOO_MANY_REQUESTS,
};
use crate::protocol::comparison::RunOutcome;

/// The question that a request is meant to answer.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Purpose {
    /// Whether the load balancer responds as a fatal or weighted check expects.
    Alive,
    /// Whether the site answers, which depends on its backends.
    Site,
}

/// The answer to that question.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Judgement {
    /// Clients are served.
    Serves,
    /// Clients are not served.
    Fails(Failure),
    /// The request shows neither.
    Unknown(Doubt),
}

/// The kind of a failure, which determines whether a move could help.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Failure {
    /// No configuration intends this result.
    Error,
    /// A 4xx or HAProxy's 503, which either a rule or a lost backend can cause.
    Unavailable,
    /// A 503 of nginx, which reports a lost backend with 502 instead.
    Maintenance,
    /// An error after a wait in HAProxy's queue, whose cause would follow the VIP.
    Queued,
}

/// Why a request is no evidence.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Doubt {
    /// A limit of the listener may have rejected the request, and no new client could confirm that.
    Limited,
    /// The status is 429, which may also come from a backend.
    TooManyRequests,
    /// The page was served, but late.
    Slow,
    /// The load balancer is restarting.
    Restarting,
    /// This host could not send the request.
    NotSent,
}

/// Judges one request.
#[must_use]
pub fn judge(purpose: Purpose, observation: &Observation, listener: &ListenerFacts) -> Judgement {
    let reply = observation.deciding_reply();
    let is_expected = matches!(reply, Reply::Passed | Reply::Accepted(_));

    match purpose {
        Purpose::Alive if is_expected => Judgement::Serves,
        _ if listener.is_limiting && may_hide_new_client(purpose, observation) => {
            Judgement::Unknown(Doubt::Limited)
        }
        Purpose::Alive => Judgement::Fails(Failure::Error),
        Purpose::Site => judge_site(observation, listener, is_expected),
    }
}

/// Whether the rejection may not apply to real clients, although no new client has been served.
fn may_hide_new_client(purpose: Purpose, observation: &Observation) -> bool {
    let Some(new_client) = observation.new_client else { return observation.reply.is_rejection() };

    match new_client.status() {
        Some(TOO_MANY_REQUESTS) => true,
        // An access rule may admit only the usual address, as is common for a health URL.
        Some(FORBIDDEN) => purpose == Purpose::Alive || new_client != observation.reply,
        Some(_) | None => new_client == Reply::NotSent,
    }
}

fn judge_site(observation: &Observation, listener: &ListenerFacts, is_expected: bool) -> Judgement {
    let reply = observation.deciding_reply();

    // 429 and 503 do not show that a backend is reachable, even if the request accepts them.
    match reply.status() {
        Some(TOO_MANY_REQUESTS) => Judgement::Unknown(Doubt::TooManyRequests),
        status if is_expected && status != Some(SERVICE_UNAVAILABLE) => match observation.is_late {
            true => Judgement::Unknown(Doubt::Slow),
            false => Judgement::Serves,
        },
        _ if reply == Reply::NotSent => Judgement::Unknown(Doubt::NotSent),
        _ if listener.is_restarting => Judgement::Unknown(Doubt::Restarting),
        // Without any usable server, HAProxy responds immediately.
        _ if listener.may_queue && observation.is_late => Judgement::Fails(Failure::Queued),
        Some(SERVICE_UNAVAILABLE) if !listener.is_haproxy => Judgement::Fails(Failure::Maintenance),
        Some(SERVICE_UNAVAILABLE | 400..500) => Judgement::Fails(Failure::Unavailable),
        Some(_) | None => Judgement::Fails(Failure::Error),
    }
}

impl Judgement {
    /// The result of a comparative check's run, whose deciding reply was `reply`.
    #[must_use]
    pub fn outcome(self, reply: Reply) -> RunOutcome {
        match (self, reply) {
            (Self::Serves, Reply::Accepted(status)) => RunOutcome::Accepted(status),
            (Self::Serves, _) => RunOutcome::Passed,
            (Self::Fails(Failure::Error), _) => RunOutcome::Failed,
            (Self::Fails(Failure::Unavailable), _) => RunOutcome::Unavailable,
            (Self::Fails(Failure::Maintenance), _) => RunOutcome::Maintenance,
            (Self::Fails(Failure::Queued), _) => RunOutcome::Queued,
            (Self::Unknown(_), _) => RunOutcome::Inconclusive,
        }
    }
}
