//! A certificate of the tested site that fails every new client of the master (rule: unusable certificate).

use vipward_core::CertificateState::{self, Expired, Untrusted, Unverified, Valid, Wrong};
use vipward_core::RunOutcome::{Failed, Passed};
use vipward_core::*;

use crate::comparison::Site;
use crate::fixture::*;
use crate::takeover::verdict;

const TESTED: &str = "for www.example on port 443";

fn bridge(site: &mut Site, node: NodeId, covers_all_clients: bool) {
    let to = Some(if node == A { B } else { A });
    let bridging = Bridging { to, ports: [443].into(), covers_all_clients, ..Bridging::default() };
    site.net.input(node, Input::Bridging(WEB, bridging));
}

fn load(site: &mut Site, node: NodeId, state: CertificateState) {
    site.net.input(node, Input::Handshakes([(TESTED.into(), state)].into()));
}

fn bridged_site() -> Site {
    let mut site = Site::with(|config| config.groups[0].seamless = true);
    for node in [A, B] {
        site.net.input(node, Input::SiteCertificates([(WEB, TESTED.into())].into()));
        bridge(&mut site, node, true);
        load(&mut site, node, Valid);
    }
    site
}

/// Lets time pass, during which no node may divert or reset a connection.
fn run(site: &mut Site, seconds: u64) {
    site.run(seconds, |net, node, _| {
        let BridgeView { diversion, eviction, .. } = net.status(node).unwrap().bridge;
        assert_eq!((diversion, eviction), (None, None));
        Passed
    });
}

fn pages(site: &Site) -> bool {
    let mut alarms = [A, B, W].into_iter().flat_map(|node| site.net.alarms(node));
    alarms.any(|alarm| alarm.severity() == Severity::Page)
}

#[track_caller]
fn assert_pages_on(site: &Site, master: NodeId) {
    assert_eq!(site.net.masters(), [master]);
    assert!(site.net.alarms(master).contains(&AlarmName::NotServing(WEB)));
    for node in [A, B, W] {
        assert_eq!(verdict(&site.net, node).finding.level(), Level::Down);
    }
}

#[test]
fn the_group_moves_to_a_usable_certificate_without_an_eviction_or_a_page() {
    for (on_master, on_standby) in [(Wrong, Valid), (Expired, Unverified), (Expired, Untrusted)] {
        let mut site = bridged_site();
        load(&mut site, A, on_master);
        load(&mut site, B, on_standby);
        run(&mut site, 17);
        assert_eq!(site.net.moves, [B], "{on_master:?}");

        run(&mut site, 120);
        assert_eq!((&site.net.moves[..], pages(&site)), (&[B][..], false));
        let finding = verdict(&site.net, W).finding;
        assert!(matches!(finding, Finding::AtRisk { risk: Risk::WeakerStandby { .. }, .. }));

        site.net.kill(B);
        site.net.run(millis(3_000));
        assert_eq!(site.net.masters(), [A]);
    }
}

#[test]
fn a_move_that_would_break_connections_is_left_to_the_operator() {
    let mut site = bridged_site();
    bridge(&mut site, A, false);
    load(&mut site, A, Wrong);
    run(&mut site, 32);
    assert_pages_on(&site, A);

    let verdict = verdict(&site.net, B);
    assert_eq!(verdict.why, [format!("lb-a has a wrong certificate ({TESTED})").into()]);
    assert!(verdict.remedy.concat().contains("switchover"), "{verdict:?}");

    load(&mut site, A, Valid);
    run(&mut site, 1);
    assert!(!pages(&site));
}

#[test]
fn the_master_pages_if_the_standby_cannot_take_over() {
    let mut in_maintenance = bridged_site();
    in_maintenance.net.input(B, Input::Maintenance { id: OperatorId(1), node: B, on: true });
    load(&mut in_maintenance, A, Expired);
    run(&mut in_maintenance, 32);
    assert_pages_on(&in_maintenance, A);

    let mut failing = bridged_site();
    load(&mut failing, A, Expired);
    failing.steady(32, [Passed, Failed]);
    assert_pages_on(&failing, A);
}

#[test]
fn a_second_certificate_within_the_hour_only_pages() {
    let mut site = bridged_site();
    load(&mut site, A, Wrong);
    run(&mut site, 30);
    load(&mut site, A, Valid);
    run(&mut site, 5);
    load(&mut site, B, Wrong);
    run(&mut site, 32);
    assert_pages_on(&site, B);
}

#[test]
fn a_shared_problem_a_private_ca_and_a_different_name_move_nothing() {
    let other = "for old.example on port 443";
    for (name, on_master, on_standby) in [
        (TESTED, Wrong, Some(Wrong)),
        (TESTED, Expired, Some(Wrong)),
        (TESTED, Expired, None),
        (TESTED, Untrusted, Some(Valid)),
        (other, Expired, Some(Valid)),
    ] {
        let mut site = bridged_site();
        // The standby's survey ends later.
        for (node, state) in [(A, Some(on_master)), (B, on_standby)] {
            let results = state.map(|state| (name.into(), state));
            site.net.input(node, Input::Handshakes(results.into_iter().collect()));
            run(&mut site, 10);
        }
        run(&mut site, 240);
        assert_eq!((site.net.moves.len(), pages(&site)), (0, false), "{name} {on_master:?}");
    }
}

#[test]
fn a_renewal_that_reaches_the_standby_first_moves_the_group_only_if_it_misses_the_master() {
    for reaches_master in [true, false] {
        let mut site = bridged_site();
        load(&mut site, A, Expired);
        load(&mut site, B, Expired);
        run(&mut site, 60);

        load(&mut site, B, Valid);
        run(&mut site, 120);
        assert_eq!((site.net.moves.len(), pages(&site)), (0, false));

        if reaches_master {
            load(&mut site, A, Valid);
        }
        run(&mut site, 65);
        assert_eq!(site.net.moves.is_empty(), reaches_master);
    }
}

#[test]
fn the_tested_site_counts_among_more_bad_names_than_a_heartbeat_can_list() {
    let mut site = bridged_site();
    for (node, state) in [(A, Wrong), (B, Valid)] {
        let names = (0..1000).map(|number| format!("for {number}.example").into());
        let results = names.chain([TESTED.into()]).map(|name| (name, state));
        site.net.input(node, Input::Handshakes(results.collect()));
    }
    run(&mut site, 17);
    assert_eq!(site.net.moves, [B]);
}
