//! A node that has lost the heartbeat link on a VIP's interface (rule: lost link). The simulation has whole clusters.

use vipward_core::*;

use crate::fixture::*;
use crate::handover::switchover;
use crate::outputs::{beats, outcomes};
use crate::starting_states::*;

/// The scripted peers' heartbeats arrive on link 0, so this one is down to both.
const VIP_LINK: LinkId = LinkId(1);

fn two_links(node: NodeId) -> Config {
    with(config(node), |config| config.nodes.iter_mut().for_each(|node| node.links = 2))
}

#[test]
fn a_standby_that_has_lost_the_link_reports_that_but_stays_healthy() {
    let mut rig = standby_of(two_links(B));
    let path = VipPath { links: vec![VIP_LINK], obstacle: None };
    rig.input(Input::VipPaths([((WEB, AddressId(0)), path)].into()));

    let mut reports = Vec::new();
    for _ in 0..20 {
        for (node, other, beat) in [(W, A, Beat::idle()), (A, W, Beat::master(TERM))] {
            rig.beat(node, beat.clone());
            let heartbeat = (*rig.heartbeat(node, beat)).clone();
            let peers_by_link = vec![vec![B, other], vec![other]];
            rig.request(node, Request::Heartbeat(Heartbeat { peers_by_link, ..heartbeat }.into()));
        }
        reports.extend(beats(&rig.pass(H), A).into_iter().map(|beat| beat.groups[0].clone()));
    }

    let has_lost_link = |beat: &GroupBeat| beat.vips.as_ref().unwrap().has_lost_link;
    assert!(!has_lost_link(&reports[0]) && has_lost_link(reports.last().unwrap()));
    assert!(reports.iter().all(|beat| beat.healthy));
}

#[test]
fn only_a_forced_switchover_goes_to_a_standby_that_has_lost_the_link() {
    for force in [false, true] {
        let mut rig = master_of(two_links(A));
        let vips = VipReport {
            able: 1,
            total: 1,
            claimed: VipSet::default(),
            configured: true,
            routed: true,
            has_lost_link: true,
            last_owner: None,
            disputes: false,
            route_target: None,
            lvs: None,
        };
        rig.beat(B, Beat { vips: Some(vips), ..Beat::idle() });

        let refusals = outcomes(&rig.input(switchover(Some(B), force)));
        assert_eq!(refusals, Vec::from_iter((!force).then_some(Err(Refusal::Unhealthy(B)))));
    }
}
