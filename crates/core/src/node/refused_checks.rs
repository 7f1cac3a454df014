//! Lets the load balancer restart without a failover, while the bridge serves its clients (rule: closed listener).

use std::time::Duration;

use vipward_faults::fault;

use super::Node;
use crate::cluster::health::Refusal;
use crate::election::group::Role;
use crate::protocol::comparison::RunOutcome;
use crate::protocol::config::CheckEffect;
use crate::protocol::output::Output;
use crate::protocol::types::CheckId;

/// How long a bridged port may refuse a check's connections. Debian's nginx takes 5 s to stop if a connection stays open.
pub const RESTART_PERIOD: Duration = Duration::from_secs(10);

impl Node {
    /// Counts a refused connection as a failed run, unless it is tolerated.
    #[fault(RestartFailsOver: is_tolerated = false)]
    #[fault(UnbridgedRefusalWaits: is_bridged = true)]
    pub(super) fn on_refused_check(&mut self, id: CheckId, port: u16, out: &mut Vec<Output>) {
        let now = self.shared.now;
        let (Some(config), Some(check)) =
            (self.shared.config.checks.get(id.index()), self.shared.checks.get_mut(id.index()))
        else {
            return;
        };

        let mut served = self
            .groups
            .iter()
            .filter(|group| config.concerns(group.id) && matches!(group.role, Role::Master(_)))
            .peekable();
        let is_bridged =
            served.peek().is_some() && served.all(|group| group.bridging.ports.contains(&port));

        let since = check.refusal.map_or(now, |refusal| refusal.since);
        let is_tolerated = is_bridged && now.since(since) < RESTART_PERIOD;
        let earlier = check.refusal.replace(Refusal { since, is_tolerated });
        let was_tolerated = earlier.is_some_and(|refusal| refusal.is_tolerated);
        if is_tolerated {
            out.extend((!was_tolerated).then_some(Output::UpdateBridge));
            return;
        }

        // The tolerated runs have already confirmed the failure.
        let (effect, runs) = (config.effect, if was_tolerated { config.fall } else { 1 });
        for _ in 0..runs {
            match effect {
                CheckEffect::Comparative => {
                    self.on_comparative_result(id, RunOutcome::Failed, Duration::ZERO, out);
                }
                CheckEffect::Fatal | CheckEffect::Weight(_) => self.on_check(now, id, false, out),
            }
        }
    }
}
