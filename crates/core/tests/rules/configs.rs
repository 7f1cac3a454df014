//! Cluster configurations that the rule tests share.

use std::time::Duration;

use vipward_core::*;

use crate::fixture::{H, priority, timing};

/// Two load balancers and a witness, one link, one group with one Elastic IP.
pub(crate) fn config(me: NodeId) -> Config {
    let node = |name: &str, witness| NodeConfig {
        name: name.into(),
        at: format!("{name}:7400"),
        witness,
        links: 1,
        gone: false,
    };

    Config {
        me,
        nodes: vec![node("lb-a", false), node("lb-b", false), node("witness", true)],
        timing: timing(H, 3),
        groups: vec![GroupConfig {
            name: "web".into(),
            priorities: vec![Some(priority(200)), Some(priority(100)), None],
            preempt: false,
            preempt_delay: Duration::from_secs(60),
            on_isolation: OnIsolation::Hold,
            seamless: false,
            addresses: vec![AddressKind::ElasticIp],
            address_names: Vec::new(),
            removed: Vec::new(),
            gone: false,
        }],
        checks: Vec::new(),
        shared: Digest([7; 32]),
        scanned: false,
        probation: Duration::from_secs(30),
        restart_grace: Duration::from_secs(15),
        last_resort: false,
        repair: Repair::Off,
        arbiter: None,
        on_stop: OnStop::Handover,
        hooks: ConfiguredHooks::default(),
        call_timeout: Duration::from_secs(5),
        propagation_delay: Duration::ZERO,
        move_timeout: Duration::from_secs(5),
        claim: ClaimMode::Fast,
        throttle: Throttle::EC2,
        moves_per_hour: 12,
        drills: Some(Duration::from_secs(3_600)),
        alerting_drills: Vec::new(),
        repairs: 3,
    }
}

/// Replaces the witness with a third load balancer of priority 50.
pub(crate) fn three_balancers(me: NodeId) -> Config {
    let mut config = config(me);
    config.nodes[2].name = "lb-c".into();
    config.nodes[2].witness = false;
    config.groups[0].priorities[2] = Some(priority(50));
    config
}

/// [`config`] with a secondary private IP instead of the Elastic IP.
pub(crate) fn secondary(me: NodeId) -> Config {
    with(config(me), |config| config.groups[0].addresses = vec![AddressKind::SecondaryIp])
}

/// [`config`] with an Elastic IP followed by a secondary private IP.
pub(crate) fn mixed(me: NodeId) -> Config {
    let both = vec![AddressKind::ElasticIp, AddressKind::SecondaryIp];
    with(config(me), |config| config.groups[0].addresses = both)
}

/// [`config`] with routes to one overlay address in two route tables.
pub(crate) fn routes(me: NodeId) -> Config {
    let both = [true, false].map(|in_kernel| AddressKind::Route { in_kernel });
    with(config(me), |config| config.groups[0].addresses = both.to_vec())
}

pub(crate) fn with(mut config: Config, change: impl FnOnce(&mut Config)) -> Config {
    change(&mut config);
    config
}
