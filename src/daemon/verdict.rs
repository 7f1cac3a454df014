//! Whether a daemon can start with a configuration on this machine: `check`, a start and a reload ask the same.

use vipward_admin::telemetry;
use vipward_aws::ec2;
use vipward_config::{self as config, Config, Problem};
use vipward_core::NodeId;
use vipward_transport::Keys;

use super::translate;

/// Makes of the configuration what each node's daemon is made of; nothing is started.
///
/// # Errors
///
/// What cannot be made, in a sentence that names the key.
pub(crate) fn startable(config: &Config) -> Result<(), String> {
    for (me, node) in (0..).map(NodeId).zip(&config.nodes).filter(|(_, node)| !node.gone) {
        config.core(&node.name).map_err(|error| error.to_string())?;
        if let Some(settings) = translate::cloud(config, me).ec2 {
            ec2::check(&settings).map_err(|error| error.to_string())?;
        }
        let told = translate::telemetry(config, &node.name);
        telemetry::check(&told).map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// What is wrong with the key file and the directories that the configuration names.
#[must_use]
pub(crate) fn machine_problems(config: &Config) -> Vec<Problem> {
    let key_fault = |text: &str| Keys::parse(text).map(|_| ()).map_err(|error| error.to_string());
    config::machine_problems(config, &key_fault)
}

#[cfg(test)]
mod tests;
