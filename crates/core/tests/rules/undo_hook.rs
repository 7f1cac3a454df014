//! Each way of giving up the master role runs one hook that undoes `on_master` (rule: undo hook).

use vipward_core::*;

use crate::fixture::*;
use crate::health_status::checked;
use crate::outputs::*;
use crate::starting_states::*;

const NONE: ConfiguredHooks = ConfiguredHooks { on_master: true, on_fault: false, on_stop: false };
const FAULT_AND_STOP: ConfiguredHooks =
    ConfiguredHooks { on_master: true, on_fault: true, on_stop: true };

fn configured(me: NodeId, hooks: ConfiguredHooks) -> Config {
    with(checked(me), |config| config.hooks = hooks)
}

fn check(passed: bool) -> Input {
    Input::CheckResult { check: CheckId(0), passed }
}

/// The configuration keys, such as `on_backup`, of the role-change hooks that run in `out`.
fn keys(out: &[Output]) -> Vec<&'static str> {
    let of_roles = hooks(out).into_iter().filter(|hook| hook.role.is_some());
    of_roles.map(|hook| hook.point.as_str()).collect()
}

/// Runs the node until it stops. Returns `out` and the further outputs that precede `Output::Stopped`.
fn until_stopped(rig: &mut Rig, mut out: Vec<Output>) -> Vec<Output> {
    if !stopped(&out) {
        out.extend(rig.pass(STOP_TIMEOUT));
    }
    let end = out.iter().position(|it| *it == Output::Stopped).expect("it stops");
    out.truncate(end);
    out
}

#[test]
fn unhealthy_master_runs_on_fault_or_on_backup_hook_once_successor_is_elected() {
    for (hooks, undo, recovery) in
        [(NONE, "on_backup", vec![]), (FAULT_AND_STOP, "on_fault", vec!["on_backup"])]
    {
        let mut rig = master_of(configured(A, hooks));
        assert_eq!(keys(&rig.input(check(false))), ["on_holding"]);
        assert_eq!(keys(&rig.beat(B, Beat::master(900))), [undo]);
        assert_eq!(keys(&rig.input(check(true))), recovery);
    }
}

#[test]
fn on_master_hook_is_not_undone_while_former_master_still_serves_vip() {
    for hooks in [NONE, FAULT_AND_STOP] {
        let mut rig = master_of(configured(A, hooks));
        assert_eq!(keys(&rig.input(check(false))), ["on_holding"]);
        assert!(keys(&rig.pass(LEASE * 3)).is_empty());
    }
}

#[test]
fn master_that_lost_its_lease_runs_on_backup_hook_only_when_new_master_is_known() {
    for hooks in [NONE, FAULT_AND_STOP] {
        let mut rig = master_of(configured(A, hooks));
        rig.answering.clear();
        assert_eq!(keys(&rig.pass(LEASE * 3)), ["on_holding"]);
        assert_eq!(keys(&rig.beat(B, Beat::master(900))), ["on_backup"]);
    }
}

#[test]
fn isolated_master_runs_on_fault_or_on_backup_hook_as_soon_as_it_releases_vips() {
    for (hooks, undo, later) in
        [(NONE, "on_backup", vec![]), (FAULT_AND_STOP, "on_fault", vec!["on_backup"])]
    {
        let mut rig = master_of(with(secondary(A), |config| {
            config.hooks = hooks;
            config.groups[0].on_isolation = OnIsolation::Release;
        }));
        rig.answering.clear();
        assert_eq!(keys(&rig.pass(LEASE)), ["on_holding", undo]);
        assert_eq!(keys(&rig.beat(B, Beat::master(900))), later);
    }
}

#[test]
fn stopping_master_runs_on_stop_or_on_backup_hook_even_without_successor() {
    for (hooks, undo) in [(NONE, "on_backup"), (FAULT_AND_STOP, "on_stop")] {
        let mut rig = master_of(configured(A, hooks));
        let out = rig.input(Input::Stop);
        assert_eq!(keys(&until_stopped(&mut rig, out)), ["on_holding", undo]);
    }
}

#[test]
fn restart_that_keeps_master_role_runs_only_stop_hook() {
    for (hooks, expected) in [(NONE, vec![]), (FAULT_AND_STOP, vec!["on_stop"])] {
        let mut rig = master_of(with(configured(A, hooks), |config| config.on_stop = OnStop::Hold));
        let term = rig.group().term;
        rig.hold = Some(RestartReservation { node: A, term, left: rig.config.restart_grace });
        let out = rig.input(Input::Stop);
        assert_eq!(keys(&until_stopped(&mut rig, out)), expected);
        assert_eq!(rig.role(), RoleName::Master);
    }
}

#[test]
fn standby_runs_on_fault_and_on_stop_only_if_they_are_configured() {
    for (hooks, expected) in
        [(NONE, vec![]), (FAULT_AND_STOP, vec!["on_fault", "on_backup", "on_stop"])]
    {
        let mut rig = standby_of(configured(B, hooks));
        let inputs = [check(false), check(true), Input::Stop];
        let out: Vec<Output> = inputs.into_iter().flat_map(|input| rig.input(input)).collect();
        assert_eq!(keys(&until_stopped(&mut rig, out)), expected);
    }
}

#[test]
fn witness_runs_no_role_hook() {
    let mut rig = Rig::new(configured(W, FAULT_AND_STOP));
    let out = rig.input(Input::Stop);
    assert!(keys(&until_stopped(&mut rig, out)).is_empty());
}
