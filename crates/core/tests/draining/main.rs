//! A seeded simulation of connection draining: two state machines, unreliable messages, daemons that stop and crash,
//! load balancers that die, and a cloud whose traffic follows up to 3 s after its API has confirmed a move.
//!
//! `VIPWARD_SEED=7 cargo test --test draining random -- --nocapture` prints the trace of one seed, and
//! `VIPWARD_SEEDS` sets the number of seeds.

mod bridge;
mod kernel;
mod operations;
mod previous;
mod world;

use std::sync::LazyLock;
use std::time::Duration;

use kernel::Outcome;
use operations::Stop;
use vipward_core::DrainRequest;
use vipward_core::drain::ReplyPath;
use world::{Faults, World, seconds};

const DEFAULT_SEEDS: u64 = 3_000;

fn variable(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

fn chosen_seed() -> Option<u64> {
    static SEED: LazyLock<Option<u64>> = LazyLock::new(|| variable("VIPWARD_SEED"));
    *SEED
}

/// Runs one seed, and returns its final state.
fn simulate(seed: u64) -> World {
    let faults = match seed % 3 {
        0 => Faults::None,
        1 => Faults::Isolated,
        _ => Faults::Any,
    };
    let drain_time = seconds(if seed.is_multiple_of(2) { 20 } else { 300 });
    let mut world = World::new(seed, faults, drain_time);
    world.client_pace = [2, 2, 10, 400][usize::try_from(world.random.below(4)).unwrap_or(0)];
    world.run(seconds(3));
    for _ in 0..6 {
        let node = usize::from(world.chance(2));
        match world.random.below(if faults == Faults::None { 11 } else { 14 }) {
            0..4 => world.switch_over(),
            4 => world.prepare(), // The master then keeps the group.
            5 => world.restart(node, Stop::Upgrade),
            6 => world.restart(node, Stop::Hold),
            7 => world.restart(node, Stop::SystemShutdown),
            8..11 => world.crash_load_balancer(),
            11 | 12 => world.crash(node, false),
            _ => world.crash(node, true),
        }
        // With faults, the next operation may begin while traffic is still following the last move.
        let least =
            if faults == Faults::None { world::MAX_LAG } else { Duration::from_millis(200) };
        let most = seconds(if world.chance(2) { 2 } else { 15 });
        let pause = least + world.random.up_to(most);
        world.run(pause);
    }
    world.undisturbed_until = vipward_core::Timestamp::NEVER;
    world.run(seconds(100));
    let sent = world.daemons.each_ref().map(|it| it.requests_sent);
    world.run(seconds(30));
    for (node, sent) in sent.into_iter().enumerate() {
        let status = world.status(node);
        world.check(!world.is_forwarding(node), "forwarding is still on");
        world.check(
            status.ready && status.alarm.is_none() && status.progress.is_none(),
            "not at rest",
        );
        world.check(
            world.daemons[node].requests_sent - sent <= 3,
            "the nodes keep exchanging requests",
        );
    }
    world
}

#[test]
fn random_operations_and_faults_keep_the_invariants() {
    if let Some(seed) = chosen_seed() {
        simulate(seed);
        return;
    }
    let seeds = variable("VIPWARD_SEEDS").unwrap_or(DEFAULT_SEEDS);
    let (mut forwarding, mut bridging) = (0, 0);
    for world in (0..seeds).map(simulate) {
        forwarding += u64::from(world.forwarded > 0);
        bridging += u64::from(world.bridged > 0);
    }
    assert!(bridging >= seeds / 4, "only {bridging} seeds used a bridge");
    assert!(forwarding >= seeds / 2, "only {forwarding} seeds used the tunnel");
}

/// A cluster with one long connection on node 0 and no other clients.
fn quiet_world() -> World {
    let mut world = World::new(0, Faults::None, seconds(60));
    world.client_pace = u64::MAX;
    world.hold_connection();
    world
}

/// Runs until the old connection is served through the tunnel, and the master has seen its packets.
fn draining_world() -> World {
    let mut world = quiet_world();
    world.run(seconds(3));
    world.switch_over();
    world.run(world::MAX_LAG);
    assert_eq!(world.network.exchange(world.now, 0), Outcome::Served);
    world.run(seconds(2));
    world
}

fn paths(world: &World) -> [Option<ReplyPath>; 2] {
    world.network.kernels.each_ref().map(|it| it.path(world.now))
}

#[test]
fn replies_take_both_paths_until_client_packets_arrive_at_the_new_master() {
    let mut world = quiet_world();
    world.run(seconds(3));
    world.switch_over();
    world.run(seconds(6));
    assert_eq!(paths(&world), [Some(ReplyPath::Both); 2], "the API's answer is not enough");
    assert_eq!(paths(&draining_world()), [Some(ReplyPath::Tunnel), Some(ReplyPath::Direct)]);
}

#[test]
fn late_requests_of_an_earlier_drain_do_not_end_the_next_one() {
    let mut world = draining_world();
    world.prepare();
    for request in [DrainRequest::There, DrainRequest::Off] {
        world.deliver_late(0, request);
        assert!(world.is_forwarding(0), "after {request:?}");
    }
    world.change_master();
    world.deliver_late(1, DrainRequest::Off);
    assert_eq!(paths(&world), [Some(ReplyPath::Both); 2]);
}

#[test]
fn a_drain_without_connections_lasts_for_the_propagation_delay() {
    let mut world = draining_world();
    world.connections.clear();
    world.run(seconds(2));
    assert!(world.is_forwarding(1), "the traffic of an earlier move may still visit the peer");
    world.run(world::PROPAGATION_DELAY);
    assert_eq!(paths(&world), [None; 2]);
}

#[test]
fn a_drain_survives_the_upgrade_of_the_old_master() {
    let mut world = draining_world();
    world.restart(0, Stop::Upgrade);
    world.run(seconds(30));
    assert_eq!(paths(&world), [Some(ReplyPath::Tunnel), Some(ReplyPath::Direct)]);
}

#[test]
fn a_drain_ends_when_the_drain_time_is_over() {
    let mut world = draining_world();
    world.run(seconds(55));
    assert!(matches!(world.status(1).progress, Some((1, left)) if left <= seconds(5)));
    world.run(seconds(7));
    assert_eq!(paths(&world), [None; 2]);
}

#[test]
fn clients_of_a_dead_machine_or_a_broken_tunnel_are_reset_within_six_seconds() {
    let faults: [fn(&mut World); 2] = [|it| it.power_off(0), |it| it.network.tunnel_blocked = true];
    for fault in faults {
        let mut world = draining_world();
        fault(&mut world);
        world.run(seconds(6));
        assert_eq!(world.network.exchange(world.now, 0), Outcome::Reset);
    }
}

#[test]
fn an_unusable_tunnel_raises_an_alarm_and_is_not_used_until_it_works() {
    let faults: [fn(&mut World, bool); 3] = [
        |it, broken| it.network.tunnel_blocked = broken,
        |it, broken| it.network.kernels[0].lacks_nft = broken,
        |it, broken| it.network.kernels[1].lacks_nft = broken,
    ];
    for set_fault in faults {
        let mut world = quiet_world();
        world.run(seconds(3));
        set_fault(&mut world, true);
        world.run(seconds(45));
        assert!((0..2).all(|node| world.status(node).alarm.is_some()));
        world.switch_over();
        assert_eq!(paths(&world), [None; 2]);
        set_fault(&mut world, false);
        world.run(seconds(7));
        assert!((0..2).all(|node| world.status(node).ready && world.status(node).alarm.is_none()));
    }
}

#[test]
fn an_absent_peer_is_a_problem_but_raises_no_alarm() {
    let mut world = quiet_world();
    world.run(seconds(3));
    world.power_off(1);
    world.run(seconds(60));
    let status = world.status(0);
    assert!(status.problem.is_some() && status.alarm.is_none());
}
