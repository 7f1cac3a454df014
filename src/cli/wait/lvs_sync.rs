//! The condition that a restarted LVS director has received the master's connections.

use vipward_admin::api::{LvsSyncDocument, StatusDocument};

/// The master repeats each connection that carries traffic within `sync_refresh_period`, which is 60 s. It never repeats
/// an idle one, so waiting longer would not help.
const LEARNING_PERIOD_MS: u64 = 90_000;

pub(super) fn awaited(status: &StatusDocument) -> Option<String> {
    let (progress, description) = lag(status)?;
    let seconds = LEARNING_PERIOD_MS.checked_sub(progress.standby_uptime_ms)?.div_ceil(1000);
    Some(format!("{description}; synchronization may take another {seconds} s"))
}

pub(super) fn warning(status: &StatusDocument) -> Option<String> {
    let (_, description) = lag(status)?;
    Some(format!(
        "{description}; the others are idle, or synchronization is blocked, so a move may break them"
    ))
}

fn lag(status: &StatusDocument) -> Option<(&LvsSyncDocument, String)> {
    let progress = status.lvs.as_ref()?.progress().filter(|progress| progress.lags)?;
    let LvsSyncDocument { standby, known, of, master, .. } = progress;
    Some((
        progress,
        format!("{standby} has received {known} of the {of} LVS connections through {master}"),
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cli::status::fixture::document;

    #[test]
    fn a_lagging_director_is_awaited_for_ninety_seconds_and_then_only_reported() {
        for side in ["followed", "delivered"] {
            for (lags, uptime, is_awaited) in
                [(true, 89_000, true), (true, 91_000, false), (false, 0, false)]
            {
                let progress = json!({"known": 0, "of": 40, "master": "lb-a", "standby_uptime_ms": uptime, "lags": lags});
                let status =
                    document(&json!({"lvs": {"connections": 0, "services": [], side: progress}}));
                assert_eq!(
                    (awaited(&status).is_some(), warning(&status).is_some()),
                    (is_awaited, lags)
                );
            }
        }
    }
}
