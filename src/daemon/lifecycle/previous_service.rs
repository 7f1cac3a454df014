//! Determines whether this node was in service until only its daemon restarted (rule: missed change).

use vipward_host::consistency::Settings;
use vipward_host::state::LoadedState;

/// Corrects the stored evidence with what the state file cannot know. Blocks.
pub(super) fn complete(loaded: &mut LoadedState, settings: &Settings) {
    if let Some(state) = &mut loaded.durable
        && settings.has_balancer_restarted()
    {
        state.in_service = None;
    }
}
