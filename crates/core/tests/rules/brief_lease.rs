//! The length of the lease that a node writes to the arbiter's record (rule: brief lease).

use std::time::Duration;

use vipward_core::*;

use crate::fixture::*;
use crate::network::Net;
use crate::slow_storage::{default_pair, power_off, slow_down};
use crate::storage::{LOCATION, RECORD_LEASE};
use crate::takeover::{announced, checked, running};

const BRIEF_LEASE: Duration = Duration::from_millis(1_500);

fn self_test(net: &mut Net, node: NodeId, write_millis: u64) {
    net.storage.write_times.insert(node, millis(write_millis));
    let write_time = Some(millis(write_millis));
    net.input(node, Input::ArbiterChecked { problem: None, write_time });
}

/// A pair with the shipped timing, whose self-tests have measured a fast write.
fn measured_pair() -> Net {
    let mut net = running([A, B].map(default_pair).map(announced));
    self_test(&mut net, A, 40);
    self_test(&mut net, B, 40);
    net
}

/// The lease of each write that acquires or renews the vote, in milliseconds.
fn written_leases(net: &Net) -> Vec<u128> {
    let leases = net.storage.requests.iter().filter_map(|(_, _, operation)| match operation {
        ArbiterOperation::Put { record, .. } if record.vote != ArbiterVote::Free => {
            Some(record.lease.as_millis())
        }
        ArbiterOperation::Put { .. } | ArbiterOperation::Read => None,
    });
    leases.collect()
}

/// Drops heartbeats until the master writes the record, which happens before the standby starts an election.
fn disturb(net: &mut Net) {
    let writes = written_leases(net).len();
    net.cut(A, B);
    while written_leases(net).len() == writes {
        net.run(millis(5));
    }
    net.heal();
}

#[test]
fn late_heartbeat_delays_a_failover_by_at_most_the_brief_lease() {
    for pause in (0..1_500).step_by(25) {
        let mut net = measured_pair();
        disturb(&mut net);
        net.run(millis(pause));

        let died_at = net.now;
        power_off(&mut net, A);
        net.storage.unreachable.insert(A);
        net.run(RECORD_LEASE * 2);

        // The standby sees the record about 1.5 intervals after the death, and needs up to three requests.
        let (successor, elected_at) = net.elected_at().expect("a successor");
        let waited = elected_at.since(died_at);
        assert_eq!(successor, B);
        assert!(waited <= BRIEF_LEASE + millis(550), "{waited:?} after a pause of {pause} ms");
    }
}

#[test]
fn lease_doubles_up_to_the_configured_one_while_the_peer_is_silent() {
    let mut net = measured_pair();
    power_off(&mut net, B);
    net.run(millis(4_000));

    assert_eq!(written_leases(&net), [1_500, 3_000, 5_000, 5_000]);
    let writes = net.storage.acquisitions();
    let pauses: Vec<_> = writes.windows(2).map(|pair| pair[1].0.since(pair[0].0)).collect();
    assert_eq!(pauses, [millis(500), millis(1_000), RECORD_LEASE / 3]);

    // The lone master now tolerates storage as slow as the request timeout.
    slow_down(&mut net, 1_950);
    net.run(H * 60);
    assert_eq!(net.role_changes(), []);
}

#[test]
fn lease_stays_brief_while_only_every_second_heartbeat_is_lost() {
    let mut leases = Vec::new();
    for phase in (0..200).step_by(20) {
        let mut net = measured_pair();
        net.run(millis(phase));
        for _ in 0..8 {
            net.cut(A, B);
            net.run(millis(200));
            net.heal();
            net.run(millis(200));
        }
        leases.extend(written_leases(&net));
    }
    assert!(leases.len() > 20 && leases.iter().all(|lease| *lease == 1_500), "{leases:?}");
}

#[test]
fn master_whose_standby_has_stopped_survives_a_slow_write() {
    let endings: [fn(&mut Net, NodeId); 2] = [Net::stop, Net::kill];
    for end in endings {
        let mut net = measured_pair();
        end(&mut net, B);
        net.run(millis(450));

        slow_down(&mut net, 1_950);
        net.run(H * 10);
        assert_eq!(net.masters(), [A]);
        assert!(net.role_changes().iter().all(|(node, ..)| *node == B), "{:?}", net.role_changes());
    }
}

#[test]
fn next_disturbance_after_a_release_takes_a_brief_lease_again() {
    let mut net = measured_pair();
    net.cut(A, B);
    net.run(H * 10);
    net.heal();
    net.run(H * 10);

    net.clear_history();
    disturb(&mut net);
    assert_eq!(written_leases(&net), [1_500]);
}

#[test]
fn first_lease_is_the_configured_one_without_a_measurement() {
    let mut net = running([A, B].map(default_pair));
    disturb(&mut net);
    assert_eq!(written_leases(&net), [5_000]);
}

#[test]
fn first_lease_covers_four_of_the_slowest_recent_requests() {
    let first_lease = |net: &mut Net| {
        net.clear_history();
        disturb(net);
        let lease = written_leases(net)[0];
        net.run(H * 20);
        lease
    };

    let mut net = running([A, B].map(default_pair));
    self_test(&mut net, A, 500);
    assert_eq!(first_lease(&mut net), 2_000);

    // A slow request counts although later ones are fast, until it is ten minutes old.
    self_test(&mut net, A, 40);
    slow_down(&mut net, 600);
    assert_eq!(first_lease(&mut net), 1_500);
    slow_down(&mut net, 40);
    assert_eq!([first_lease(&mut net), first_lease(&mut net)], [2_400, 2_400]);
    net.run(Duration::from_secs(600));
    assert_eq!(first_lease(&mut net), 1_500);

    // An unanswered write counts with its timeout.
    net.storage.answers_lost = 1;
    first_lease(&mut net);
    assert_eq!(first_lease(&mut net), 5_000);
}

#[test]
fn first_lease_is_at_least_the_heartbeat_lease() {
    let mut net = Net::settled_pair();
    self_test(&mut net, A, 40);
    disturb(&mut net);
    assert_eq!(written_leases(&net), [LEASE.as_millis()]);
}

#[test]
fn held_lease_is_not_shortened_by_a_reload_or_a_restart() {
    let mut net = measured_pair();
    power_off(&mut net, B);
    net.run(H * 10);
    net.clear_history();

    let shorter = with(announced(default_pair(A)), |config| {
        config.arbiter = Some(ArbiterConfig { lease: millis(2_000), location: LOCATION });
    });
    assert_eq!(net.try_reload(A, checked(shorter)), Vec::<String>::new());
    net.run(H * 10);

    let term = net.term(A);
    net.kill(A);
    net.start(A);
    self_test(&mut net, A, 40);
    // A daemon that reaches the storage before its election is due would release the record first.
    net.storage.unreachable.insert(A);
    net.run(H * 10);
    net.storage.unreachable.clear();
    net.run(H * 20);

    assert!(net.masters() == [A] && net.term(A) > term);
    let leases = written_leases(&net);
    assert!(leases.iter().all(|lease| *lease == 5_000), "{leases:?}");
}

#[test]
fn failover_succeeds_if_storage_has_become_slow_since_its_measurement() {
    for request_millis in [600, 1_100, 1_500, 1_950] {
        let mut net = measured_pair();
        slow_down(&mut net, request_millis);
        power_off(&mut net, A);

        // The read before the write reveals the slow storage, so the first lease is long enough.
        net.run(H + millis(request_millis) * 3);
        assert_eq!(net.masters(), [B], "{request_millis} ms");
        net.clear_history();
        net.run(H * 60);
        assert_eq!(net.role_changes(), [], "{request_millis} ms");
    }
}
