//! Chooses the service's access to the compared files: on the first node the narrowest that works, and on the others the
//! same as on the first.

use vipward_config::Config;
use vipward_core::NodeId;
use vipward_host::consistency::Settings;

use super::pull_drop_in;
use crate::site::service_unit::{ReadAccess, ServiceUnit, needs_access};

/// The access for the token of a new cluster. `None` also if it cannot be tested, which `init` reports separately.
pub(super) fn for_new_cluster(config: &Config, me: NodeId) -> Option<ReadAccess> {
    let (settings, unit) = (settings(config, me)?, ServiceUnit::read());
    let added = unit.narrowest_access(&settings).ok()?;
    unit.with(&added).access_to_share(&settings).ok()?
}

/// The access for the token of a configured node. `None` also if it cannot be tested.
pub(super) fn current(config: &Config, me: NodeId) -> Option<ReadAccess> {
    ServiceUnit::read().access_to_share(&settings(config, me)?).ok()?
}

/// The access that this node's service lacks. Without `shared` access, the node chooses the narrowest for itself, unless
/// an unreadable file may be a stray one, whose content the daemon would then transmit.
pub(super) fn to_grant(
    config: &Config,
    me: NodeId,
    shared: Option<&ReadAccess>,
) -> Result<ReadAccess, String> {
    let Some(settings) = settings(config, me) else { return Ok(ReadAccess::NONE) };
    let unit = ServiceUnit::read();
    if let Some(shared) = shared {
        return unit.lacking(shared);
    }

    let unreadable = unit.unreadable_files(&settings)?;
    match unreadable.iter().all(|file| file.is_denied && needs_access(&settings, &file.path)) {
        true => unit.narrowest_access(&settings),
        false => Ok(ReadAccess::NONE),
    }
}

/// `None` if the node compares no file, or if `init` makes its daemon run as root.
fn settings(config: &Config, me: NodeId) -> Option<Settings> {
    let settings = Settings::new(config, me);
    let will_run_as_root = pull_drop_in::missing(config, Some(me)).is_some();
    (!settings.wanted.files.is_empty() && !will_run_as_root).then_some(settings)
}
