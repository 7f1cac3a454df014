//! Checks that a daemon can start with a configuration on this machine. `vipward check`, startup and reload share these
//! checks.

use vipward_admin::telemetry;
use vipward_aws::ec2;
use vipward_config::{self as config, Config, ConfigProblem, FullDisk};
use vipward_core::NodeId;
use vipward_transport::Keys;

use crate::daemon::translate;

/// Builds and validates the settings of every node, without starting anything.
///
/// # Errors
///
/// A sentence that describes the first invalid setting and names its key.
pub(crate) fn check_startable(config: &Config) -> Result<(), String> {
    for (me, node) in (0..).map(NodeId).zip(&config.nodes).filter(|(_, node)| !node.gone) {
        config.core(&node.name).map_err(|error| error.to_string())?;
        if let Some(settings) = translate::cloud(config, me).ec2 {
            ec2::check(&settings).map_err(|error| error.to_string())?;
        }
        let settings = translate::telemetry(config, &node.name);
        telemetry::check(&settings).map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// Returns the problems with the key file and the directories that the configuration refers to.
#[must_use]
pub(crate) fn machine_problems(config: &Config, full_disk: FullDisk) -> Vec<ConfigProblem> {
    let key_fault = |text: &str| Keys::parse(text).map(|_| ()).map_err(|error| error.to_string());
    config::file_problems(config, &key_fault, full_disk)
}

#[cfg(test)]
mod tests;
