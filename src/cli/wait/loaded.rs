//! The condition that the load balancer has loaded its files. A reload command succeeds even if nginx then rejects
//! them, and such a node serves only until its next restart.

use std::path::Path;
use std::time::Duration;

use tokio::time::timeout;
use vipward_admin::api::{Client, ClientError};
use vipward_discovery::{Balancer, Discovery};
use vipward_manifest::printable;

use super::conditions::{self, Condition, Unmet};
use crate::cli::print::file_list;

pub(super) async fn unmet(client: &Client, time_limit: Duration) -> Option<Unmet> {
    let message = match timeout(time_limit, problem(client)).await {
        Ok(Ok(problem)) => problem?,
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the scan of the load balancer's files did not finish in time".to_owned(),
    };
    Some(Unmet { condition: Condition::Loaded, message: printable(&message) })
}

async fn problem(client: &Client) -> Result<Option<String>, ClientError> {
    let Some(mut unloaded) = client.unloaded().await? else {
        // An older daemon does not list the files.
        return Ok(conditions::alarm(&client.status().await?, "config-unapplied"));
    };
    if unloaded.files.is_empty() {
        return Ok(None);
    }

    let discovery = Discovery::run();
    let balancer = unloaded.pid_file.and_then(|path| discovery.by_pid_file(&path));
    unloaded.files.retain(|path| balancer.is_none_or(|it| may_need_reload(it, Path::new(path))));

    let Some(files) = file_list(unloaded.files.iter()) else { return Ok(None) };
    Ok(Some(format!(
        "the load balancer has not loaded the change to {files}; reload it or, if it has rejected the reload, see {}; \
         for a change that needs no reload, use --allow-unloaded",
        error_log(balancer)
    )))
}

/// If discovery is incomplete, only the files that are known to take effect without a reload are exempt.
fn may_need_reload(balancer: &Balancer, path: &Path) -> bool {
    balancer.files.needs_reload(path)
        || !balancer.unknown.is_empty() && !balancer.files.referenced.contains(path)
}

/// Names the place where a load balancer reports why it has rejected a reload.
pub(in crate::cli) fn error_log(balancer: Option<&Balancer>) -> String {
    let file = balancer.and_then(|it| it.error_log.as_ref()).map(|path| path.display().to_string());
    let journal = || Some(format!("`sudo journalctl -u {}`", balancer?.unit()?));

    file.or_else(journal).unwrap_or_else(|| "the load balancer's error log".to_owned())
}
