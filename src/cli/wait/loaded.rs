//! The condition that the load balancer has loaded its files. A reload command succeeds even if nginx then rejects
//! them, and such a node serves only until its next restart.
//!
//! Files that the load balancer does not read at a reload, such as nginx's password files, do not block `wait`. If such
//! a file or a certificate has changed since the last reload, `sudo vipward wait` runs the load balancer's own test,
//! which must pass.

use std::path::Path;
use std::time::Duration;

use tokio::time::timeout;
use vipward_admin::api::{Client, ClientError};
use vipward_discovery::{Balancer, Discovery};
use vipward_manifest::{LoadedBy, Locator};
use vipward_sys::terminal::printable;

use super::conditions::{Condition, Unmet};
use crate::site::validation::ConfigTest;
use crate::site::{error_log, file_list, has_changed_since_load, may_need_reload};

pub(super) async fn unmet(client: &Client, time_limit: Duration) -> Option<Unmet> {
    let message = match timeout(time_limit, problem(client)).await {
        Ok(Ok(problem)) => problem?,
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the scan of the load balancer's files did not finish in time".to_owned(),
    };
    Some(Unmet { condition: Condition::Loaded, message: printable(&message) })
}

async fn problem(client: &Client) -> Result<Option<String>, ClientError> {
    let unloaded = client.unloaded().await?;
    let Some(locator) = Locator::new(unloaded.pid_file, unloaded.container_mount) else {
        return Ok(None);
    };

    let discovery = Discovery::run();
    let balancer = discovery.find(&locator);

    let pending = may_need_reload(balancer, &unloaded.files);
    if let Some(container) = balancer.and_then(|balancer| balancer.container.as_ref())
        && let Some(files) = file_list(pending.iter().filter(|path| {
            let reads_mounted_file = balancer.is_some_and(|balancer| balancer.files.main.is_some());
            !reads_mounted_file
                || LoadedBy::of(&container.mounts, Path::new(path)) == LoadedBy::Restart
        }))
    {
        return Ok(Some(format!(
            "the load balancer has not loaded the change to {files}; restart its container, or use --allow-unloaded"
        )));
    }
    if let Some(files) = file_list(pending.into_iter()) {
        return Ok(Some(format!(
            "the load balancer has not loaded the change to {files}; reload it or, if it has rejected the reload, see \
             {}; for a change that needs no reload, use --allow-unloaded",
            error_log(balancer)
        )));
    }

    // Other changes can also make a reload fail, such as a removed map, or a new certificate without its key.
    match balancer.filter(|it| !unloaded.files.is_empty() || has_newer_files(it)) {
        Some(balancer) => Ok(failed_test(balancer).await),
        None => Ok(None),
    }
}

/// Whether a file that a reload reads is newer than the last reload, even if it is not compared.
fn has_newer_files(balancer: &Balancer) -> bool {
    has_changed_since_load(balancer, &balancer.files.parsed)
        || has_changed_since_load(balancer, &balancer.files.certificates)
}

/// Lets the load balancer test its files, if the caller may run a program as its user.
async fn failed_test(balancer: &Balancer) -> Option<String> {
    let caller = rustix::process::geteuid();
    let test = ConfigTest::discovered(balancer)
        .filter(|_| caller.is_root() || caller.as_raw() == balancer.uid)?;

    let error = test.run().await.err()?.to_string().replace('\n', "; ");
    Some(format!(
        "the load balancer could not load its current files, because `{test}` fails ({error}); fix them and reload it, \
         or use --allow-unloaded"
    ))
}
