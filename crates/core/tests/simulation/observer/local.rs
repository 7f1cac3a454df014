//! Checks that a node's kernel addresses and hooks follow its role.

use vipward_core::{Config, Event, EventKind, Hook, HookPoint, OnIsolation, Presence, RoleName};

use crate::kernel::VipIndex;
use crate::observer::{Observer, letter};
use crate::plan::{ADDRESSES, GROUPS};

/// The kernel address changes and hooks that one daemon process has requested.
#[derive(Clone, Debug, Default)]
pub(crate) struct Local {
    /// The requested state of each address.
    pub(super) kernel: [[Option<Presence>; ADDRESSES]; GROUPS],
    /// The last role hook of each group.
    last_hook: [Option<HookPoint>; GROUPS],
    /// Whether the core has reported that it stopped.
    pub(super) stopped: bool,
    /// The VIPs that have an active `KernelAddress` alarm.
    alarms: Vec<VipIndex>,
    /// How many alarms the core sent to the webhooks while handling the current input, and how many alarm hooks it ran.
    pub(super) notified: u32,
    hooked: u32,
}

impl Local {
    /// Whether the last hook that ran for a group matches the node's role. A node that becomes a standby must undo
    /// `on_master`. So must a node that stops, unless it stays master across the restart. A running former master that
    /// keeps its VIPs must not (rule: undo hook).
    ///
    /// EXEMPTION: I6. When a master's daemon stops, it must normally run a hook that undoes `on_master`. If the master
    /// reserves its role, the checker requires the undo only if an `on_stop` hook is configured. With
    /// `on_isolation = "release"`, a master also runs the undo hook after losing its quorum, but the checker does not
    /// measure how soon. See the rule "undo hook". The tests in `crates/core/tests/rules` check how soon the hook runs.
    fn fits(&self, config: &Config, group: usize, role: RoleName) -> bool {
        let last = self.last_hook[group].as_ref();
        match role {
            RoleName::Master if self.stopped => !needs_undo(last) || !config.hooks.on_stop,
            RoleName::Master => last == Some(&HookPoint::Master),
            RoleName::Holding if self.stopped => !needs_undo(last),
            RoleName::Holding if releases(config, group) => last != Some(&HookPoint::Master),
            RoleName::Holding => last == Some(&HookPoint::Holding),
            RoleName::Backup | RoleName::Candidate | RoleName::None => !needs_undo(last),
        }
    }
}

impl Observer {
    /// Checks that only a master adds a VIP to its kernel, and that a master never removes one (invariant I6).
    pub(super) fn kernel_requested(&mut self, node: usize, place: VipIndex, wanted: Presence) {
        let (group, address) = place;
        let incarnation = &mut self.incarnations[node];
        let known = incarnation.local.kernel[group][address].replace(wanted);
        let (role, who) = (incarnation.roles[group], letter(node));
        // With `on_isolation = "release"`, a master that has lost quorum may remove the VIP from its kernel.
        let releases = incarnation.config.groups[group].on_isolation == OnIsolation::Release;
        if known == Some(wanted) {
            self.violate("local", || format!("{who} orders {wanted:?} twice for {place:?}"));
        }
        let right = match role {
            RoleName::Master => wanted == Presence::Present,
            RoleName::Backup | RoleName::Candidate => wanted == Presence::Absent,
            RoleName::Holding => wanted == Presence::Absent && releases,
            RoleName::None => false,
        };
        if !right {
            let role = role.as_str();
            self.violate("I6", || format!("{who} orders {wanted:?} for {place:?} as {role}"));
        }
    }

    fn another_was_elected(&self, node: usize, group: usize) -> bool {
        self.elections[group].iter().any(|election| election.node != node)
    }

    /// Checks that a hook matches the node's role, and is not repeated.
    pub(super) fn hook_run(&mut self, node: usize, hook: &Hook) {
        let incarnation = &mut self.incarnations[node];
        let (Some(group), Some(role)) = (hook.group, hook.role) else {
            incarnation.local.hooked += 1;
            return;
        };
        let group = group.index();
        let last = incarnation.local.last_hook[group].replace(hook.point.clone());
        let (is, configured) = (incarnation.roles[group], incarnation.config.hooks);
        let is_stopping = incarnation.time_limit.is_some();
        let is_standby = !matches!(is, RoleName::Master | RoleName::Holding);
        let gives_up =
            is_stopping || is == RoleName::Holding && releases(&incarnation.config, group);
        let may_undo = role == RoleName::Backup && (is_standby || gives_up);
        let who = letter(node);
        if last.as_ref() == Some(&hook.point) || hook.term.is_none() {
            self.violate("local", || format!("{who} tells its hooks again: {hook:?}"));
        }
        let is_right = match hook.point {
            HookPoint::Master => role == RoleName::Master && is == role,
            HookPoint::Holding => role == RoleName::Holding && is == role,
            HookPoint::Backup => {
                let is_undo = !is_standby && needs_undo(last.as_ref());
                may_undo && (is_undo || self.another_was_elected(node, group))
            }
            HookPoint::Fault => may_undo && configured.on_fault,
            HookPoint::Stop => may_undo && configured.on_stop && is_stopping,
            HookPoint::Alarm { .. } => false,
        };
        if !is_right {
            self.violate("local", || format!("{who} runs {hook:?} as {is:?}, after {last:?}"));
        }
    }

    pub(super) fn alarm_journaled(&mut self, node: usize, event: &Event) {
        let local = &mut self.incarnations[node].local;
        let (name, raised) = match &event.kind {
            EventKind::AlarmRaised { name, .. } => (name, true),
            EventKind::AlarmCleared { name } => (name, false),
            _ => return,
        };
        if let vipward_core::AlarmName::KernelAddress(group, address) = name {
            let place = (group.index(), address.index());
            local.alarms.retain(|known| *known != place);
            if raised {
                local.alarms.push(place);
            }
        }
    }

    /// Checks at the end of a step that the hooks match the logged roles and the webhooks' alarms.
    ///
    /// EXEMPTION: I14. A raised alarm needs no hook unless the webhooks get it too. Reason: The core withholds some alarms
    /// from both. See the rules "quiet ticket" and "one page".
    pub(super) fn check_hooks(&mut self, node: usize) {
        let incarnation = &mut self.incarnations[node];
        let (notified, hooked) = (incarnation.local.notified, incarnation.local.hooked);
        (incarnation.local.notified, incarnation.local.hooked) = (0, 0);
        let wrong = (0..GROUPS).find(|group| {
            !incarnation.local.fits(&incarnation.config, *group, incarnation.roles[*group])
        });
        let who = letter(node);
        if let Some(group) = wrong {
            let (role, last) =
                (incarnation.roles[group], incarnation.local.last_hook[group].clone());
            self.violate("local", || {
                format!("{who} is {role:?} in group {group}, and its last hook was {last:?}")
            });
        }
        if notified != hooked {
            self.violate("local", || format!("{who} sends {notified} alarms, hooks {hooked}"));
        }
    }

    /// Returns an error message if the node has run no role hook for the group, or has an alarm about a kernel address.
    pub(crate) fn local_unsettled(&self, node: usize, group: usize) -> Option<String> {
        let incarnation = &self.incarnations[node];
        // Require a hook only if no disk was lost. A disk loss can reset election terms, and a node that remembers a
        // higher term then accepts no master and runs no hook.
        if incarnation.local.last_hook[group].is_none() && self.terms_preserved {
            return Some(format!("{} has told its hooks nothing of {group}", letter(node)));
        }
        let alarm = incarnation.local.alarms.iter().find(|place| place.0 == group)?;
        Some(format!("{} has an alarm about its kernel's {alarm:?}", letter(node)))
    }
}

fn needs_undo(last: Option<&HookPoint>) -> bool {
    matches!(last, Some(HookPoint::Master | HookPoint::Holding))
}

fn releases(config: &Config, group: usize) -> bool {
    config.groups.get(group).is_some_and(|it| it.on_isolation == OnIsolation::Release)
}
