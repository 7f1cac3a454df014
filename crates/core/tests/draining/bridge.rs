//! Cases of bridging that random runs do not reach or do not check.

use std::time::Duration;

use crate::kernel::Outcome;
use crate::world::{BRIDGE_START, MAX_LAG, World, seconds};
use crate::{draining_world, paths, quiet_world};

fn ready_world() -> World {
    let mut world = quiet_world();
    world.run(seconds(3));
    world
}

/// Node 0 still receives the traffic, and forwards new connections to node 1.
fn start_bridge(world: &mut World) {
    world.fail_over();
    world.run(BRIDGE_START);
    assert_eq!(world.network.traffic_at, 0);
    assert_eq!(world.network.connect(world.now), (1, Outcome::Served));
}

#[test]
fn a_bridge_lasts_as_long_as_the_cloud_fails_to_move_the_address() {
    let mut world = ready_world();
    world.claim_time = seconds(600);
    start_bridge(&mut world);
    world.run(seconds(590));
    assert_eq!(world.network.connect(world.now), (1, Outcome::Served));
    world.run(seconds(40));
    assert_eq!((world.network.traffic_at, paths(&world)), (1, [None; 2]));
}

#[test]
fn a_load_balancer_that_recovers_accepts_new_connections_and_bridged_ones_continue() {
    let mut world = ready_world();
    start_bridge(&mut world);
    world.set_load_balancer(0, true);
    assert_eq!(world.network.connect(world.now), (0, Outcome::Served));
    assert_eq!(world.network.exchange(world.now, 1), Outcome::Served);
}

#[test]
fn a_load_balancer_that_stops_during_a_switchover_is_bridged() {
    let mut world = ready_world();
    world.prepare();
    world.change_master();
    world.set_load_balancer(0, false);
    assert_eq!(world.network.connect(world.now), (1, Outcome::Served));
}

#[test]
fn a_standby_without_traffic_starts_no_bridge() {
    let mut drained = draining_world();
    drained.connections.clear();
    drained.run(seconds(10));
    for (mut world, standby) in [(ready_world(), 1), (drained, 0)] {
        world.set_load_balancer(standby, false);
        world.run(seconds(1));
        assert_eq!(paths(&world), [None; 2]);
    }
}

#[test]
fn clients_are_refused_if_either_node_cannot_bridge() {
    for node in 0..2 {
        let mut world = ready_world();
        world.network.kernels[node].lacks_nft = true;
        world.run(seconds(35));
        world.fail_over();
        world.run(BRIDGE_START);
        assert_eq!(world.network.connect(world.now), (0, Outcome::Reset));
    }
}

#[test]
fn a_successor_of_the_previous_release_serves_bridged_connections() {
    let mut world = quiet_world();
    world.downgrade(1);
    world.run(seconds(3));
    start_bridge(&mut world);
    // Its replies are lost between the API's confirmation and the arrival of the traffic.
    let end = world.now + world.claim_time + MAX_LAG;
    while world.now < end {
        assert_ne!(world.network.exchange(world.now, 1), Outcome::Reset);
        world.run(Duration::from_millis(100));
    }
    assert_eq!(world.network.exchange(world.now, 1), Outcome::Served);
    world.run(seconds(30));
    assert_eq!(paths(&world), [None; 2]);
}

#[test]
fn a_failover_from_the_previous_release_is_not_bridged() {
    let mut world = quiet_world();
    world.downgrade(0);
    world.run(seconds(3));
    world.fail_over();
    assert!(!world.run_until(seconds(10), |it| paths(it) != [None; 2]));
    assert_eq!(world.network.connect(world.now), (1, Outcome::Served));
}
