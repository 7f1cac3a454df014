//! Chooses the GET that the daemon supplies to a group without a check of its site (rule: supplied check).
//!
//! A GET can take a healthy server out of service, and a page that fails everywhere would make the status `DOWN`. A request
//! therefore runs only after it has passed a trial, preferably on a node without clients. The other nodes recognize it by
//! its name, so that all of them send the same request.

use std::sync::Arc;

use crate::protocol::supply::{SupplyView, TrialScope};

/// The limit on the requests that a node tries. A site can have thousands of server names.
const MAX_TRIALS: usize = 8;

/// A request that this node could send to its load balancer.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Candidate {
    /// The check's name, which is the same on every node that has the same route.
    pub name: Arc<str>,
    /// Whether the route is known to tolerate a GET.
    pub is_harmless: bool,
    /// `None` until this node has tried the request.
    pub trial: Option<TrialResult>,
}

/// What the trial of a request has shown.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum TrialResult {
    /// The page was served in time.
    Served,
    /// The response was 401 or 404, as from many APIs.
    NoHomePage,
    /// The request is unsuitable.
    Failed,
}

impl TrialResult {
    /// The result of a request that has received `status` in time. 400 and 403 suggest that it never reached the application.
    #[must_use]
    pub fn of(status: u16) -> Self {
        match status {
            200..=399 => Self::Served,
            401 | 404 => Self::NoHomePage,
            _ => Self::Failed,
        }
    }
}

/// What to do with the candidate at an index.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum SupplyStep {
    /// Run it as a comparative check.
    Run(usize),
    /// Send it once.
    Try(usize),
}

/// The next step for `candidates`, which are in order of preference; `None` if the group gets no GET for now.
#[must_use]
pub fn next_supply_step(candidates: &[Candidate], view: &SupplyView) -> Option<SupplyStep> {
    let may_try = |(_, candidate): &(usize, &Candidate)| match view.trial_scope {
        TrialScope::AnyRoute => true,
        TrialScope::HarmlessRoutes => candidate.is_harmless,
        TrialScope::NoRoute => false,
    };
    let first_with = |trial| {
        let mut permitted = candidates.iter().enumerate().filter(may_try).take(MAX_TRIALS);
        permitted.find(|(_, candidate)| candidate.trial == trial).map(|(index, _)| index)
    };

    let running = candidates.iter().position(|candidate| view.running.contains(&candidate.name));
    running
        .or_else(|| first_with(Some(TrialResult::Served)))
        .map(SupplyStep::Run)
        .or_else(|| first_with(None).map(SupplyStep::Try))
        .or_else(|| first_with(Some(TrialResult::NoHomePage)).map(SupplyStep::Run))
}

#[cfg(test)]
mod tests {
    use super::SupplyStep::{Run, Try};
    use super::TrialResult::{Failed, NoHomePage, Served};
    use super::*;
    use crate::protocol::supply::TrialScope::{AnyRoute, HarmlessRoutes, NoRoute};

    #[test]
    fn a_request_runs_only_after_a_permitted_trial_or_on_the_evidence_of_a_peer() {
        // The trials of an ordinary route and of a WebSocket route.
        let cases = [
            (AnyRoute, [None, None], None, Some(Try(0))),
            (AnyRoute, [Some(Served), None], None, Some(Run(0))),
            (AnyRoute, [Some(NoHomePage), None], None, Some(Try(1))),
            (AnyRoute, [Some(NoHomePage), Some(Served)], None, Some(Run(1))),
            (AnyRoute, [Some(NoHomePage), Some(Failed)], None, Some(Run(0))),
            (AnyRoute, [Some(Failed), Some(Failed)], None, None),
            (AnyRoute, [Some(Failed), None], Some("page"), Some(Run(0))),
            (AnyRoute, [Some(Served), None], Some("socket"), Some(Run(1))),
            (HarmlessRoutes, [None, None], None, Some(Try(0))),
            (HarmlessRoutes, [Some(Failed), None], None, None),
            (NoRoute, [None, None], None, None),
            (NoRoute, [None, None], Some("socket"), Some(Run(1))),
            (NoRoute, [None, None], Some("a name that only the peer has"), None),
        ];

        for (trial_scope, [page, socket], running, expected) in cases {
            let candidates = [
                Candidate { name: "page".into(), is_harmless: true, trial: page },
                Candidate { name: "socket".into(), is_harmless: false, trial: socket },
            ];
            let running = running.into_iter().map(Arc::from).collect();
            let view = SupplyView { running, trial_scope };
            assert_eq!(next_supply_step(&candidates, &view), expected, "{candidates:?} {view:?}");
        }
    }
}
