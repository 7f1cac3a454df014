//! Makes sure that the service can read every file that the consistency check compares.

use std::path::PathBuf;

use vipward_host::consistency::Settings;
use vipward_manifest::{Recommendation, exclusion};

use super::install::{Target, validate};
use super::plan::Plan;
use super::token::Token;
use super::{Failure, configuration};
use crate::cli::print;
use crate::cli::service_unit::{ServiceUnit, unreadable_advice};
use crate::daemon::NodeIdentity;

/// The number of unreadable paths that are excluded one by one. `consistency.files` holds 64 patterns.
const MAX_EXCLUSIONS: usize = 40;

/// Adapts the configuration of a new cluster to the load balancer's files on this node, and reports each exclusion.
pub(super) fn adapt(plan: &mut Plan, token: &mut Token, target: &Target) -> Result<(), Failure> {
    let (Target::Node { .. }, Some(proxy)) = (target, plan.balancer.proxy()) else { return Ok(()) };
    let mut files = {
        let running =
            vipward_discovery::Discovery::run().balancers.into_iter().find(|it| it.proxy == proxy);
        let discovered = running.and_then(|it| {
            Some(Recommendation { pid_file: it.pid_file, ..it.files.recommendation(proxy)? })
        });
        discovered.unwrap_or_else(|| Recommendation::new(proxy))
    };
    plan.files = Some(files.clone());
    token.configuration = configuration::render(plan);
    let node = target.identify(&validate(token).map_err(Failure::Usage)?)?;
    let unreadable = unreadable_files(&node)?;
    if unreadable.len() <= MAX_EXCLUSIONS {
        for (path, message) in &unreadable {
            print::err(format_args!(
                "warning: {message}; it is excluded from `consistency.files`, so differences in it are not detected"
            ));
            files.unreadable.push(exclusion(path));
        }
    }
    plan.files = Some(files);
    token.configuration = configuration::render(plan);
    Ok(())
}

/// Fails if the service on this node could not read a compared file.
pub(super) fn require_readable(node: &NodeIdentity) -> Result<(), Failure> {
    let unreadable = unreadable_files(node)?;
    if unreadable.is_empty() {
        return Ok(());
    }
    let shown = || unreadable.iter().take(MAX_EXCLUSIONS);
    let messages: Vec<&str> = shown().map(|(_, message)| message.as_str()).collect();
    Err(Failure::Failed(format!(
        "{}\nnothing was written, because the service could not compare these files; correct their permissions, {}; \
         then repeat this command",
        messages.join("\n"),
        unreadable_advice(shown().map(|(path, _)| path.as_path()))
    )))
}

fn unreadable_files(node: &NodeIdentity) -> Result<Vec<(PathBuf, String)>, Failure> {
    let settings = Settings::new(&node.config, node.me);
    if settings.wanted.files.is_empty() {
        return Ok(Vec::new());
    }
    ServiceUnit::read().unreadable_files(&settings).map_err(Failure::Failed)
}
