//! `vipward divert` (rule: loan).

use vipward_core::CertificateState::{Expired, Valid};
use vipward_core::DivertedPorts::{All, Challenge};
use vipward_core::RunOutcome::{Failed, Passed};
use vipward_core::*;

use crate::comparison::{Site, with_handshakes};
use crate::diversion::{bridged_site, reason, test};
use crate::fixture::*;
use crate::rejoin_fixture::OTHER;

fn borrow(site: &mut Site, node: NodeId, ports: DivertedPorts, accepts_drift: bool) {
    let request = LoanRequest { groups: vec![WEB], ports, accepts_drift };
    site.net.input(node, Input::Borrow(Some(request)));
}

/// Passes the time, with a bridge on `lb-a` that does what the core asks for.
fn pass(site: &mut Site, seconds: u64) {
    for _ in 0..seconds {
        site.net.run(millis(50));
        let diverted = match reason(&site.net) {
            Some(DiversionReason::Request(ports)) => ports,
            _ => DivertedPorts::None,
        };
        let bridging =
            Bridging { to: Some(B), ports: [80].into(), covers_all_clients: true, diverted };
        site.net.input(A, Input::Bridging(WEB, bridging));
        site.steady(1, [Passed, Passed]);
    }
}

fn state(site: &Site, node: NodeId) -> LoanState {
    site.net.node_status(node).loan.unwrap()
}

#[track_caller]
fn assert_refused(site: &Site, words: &str) {
    let state = state(site, B);
    assert!(matches!(&state, LoanState::Refused(why) if why.contains(words)), "{state:?}");
    assert_eq!(reason(&site.net), None);
}

#[test]
fn a_loan_is_held_only_once_the_bridge_has_applied_it_and_for_ten_minutes_at_most() {
    let mut site = Site::new();
    borrow(&mut site, B, Challenge, false);
    site.steady(1, [Passed, Passed]);
    assert_eq!(reason(&site.net), Some(DiversionReason::Request(Challenge)));
    assert_eq!(state(&site, B), LoanState::Requested);

    let mut broken = site.clone();
    broken.steady(6, [Passed, Passed]);
    assert_refused(&broken, "does not work");

    pass(&mut site, 300);
    borrow(&mut site, B, All, false);
    pass(&mut site, 260);
    assert_eq!(state(&site, B), LoanState::Held(All));
    pass(&mut site, 20);
    assert_refused(&site, "ten minutes");
}

#[test]
fn the_master_and_a_standby_take_turns_even_if_they_ask_at_once() {
    for (first, second) in [(A, B), (B, A)] {
        let mut site = Site::new();
        borrow(&mut site, first, Challenge, false);
        if first == B {
            site.net.run(millis(50));
        }
        borrow(&mut site, second, Challenge, false);
        pass(&mut site, 20);
        assert_eq!(state(&site, first), LoanState::Held(Challenge));
        assert_eq!(state(&site, second), LoanState::Waiting(first));

        site.net.input(first, Input::Borrow(None));
        pass(&mut site, 2);
        assert_eq!(state(&site, second), LoanState::Held(Challenge));
    }
}

#[test]
fn drift_refuses_a_new_loan_unless_it_is_accepted_but_does_not_end_one() {
    let mut holding = Site::new();
    borrow(&mut holding, B, Challenge, false);
    pass(&mut holding, 2);
    holding.net.reload(B, OTHER);
    pass(&mut holding, 10);
    assert_eq!(state(&holding, B), LoanState::Held(Challenge));

    let mut site = Site::new();
    site.net.reload(B, OTHER);
    pass(&mut site, 2);
    borrow(&mut site, B, Challenge, false);
    pass(&mut site, 6);
    assert_refused(&site, "--accept-drift");

    borrow(&mut site, B, Challenge, true);
    pass(&mut site, 2);
    assert_eq!(state(&site, B), LoanState::Held(Challenge));
}

#[test]
fn a_node_that_is_worse_or_in_maintenance_gets_no_loan_and_loses_the_one_that_it_has() {
    type Fault = fn(&mut Site);
    let faults: [(Fault, &str); 2] = [
        (|site| site.steady(10, [Passed, Failed]), "check site"),
        (
            |site| {
                site.net.input(B, Input::Maintenance { id: OperatorId(1), node: B, on: true });
                site.steady(6, [Passed, Passed]);
            },
            "maintenance",
        ),
    ];

    for (fault, words) in faults {
        let mut site = Site::new();
        borrow(&mut site, B, Challenge, true);
        pass(&mut site, 2);
        fault(&mut site);
        assert_refused(&site, words);

        borrow(&mut site, B, Challenge, true);
        assert_refused(&site, words);
    }
}

#[test]
fn one_failed_handshake_of_the_holder_suspends_the_loan() {
    let mut site = bridged_site(false);
    borrow(&mut site, B, Challenge, false);
    pass(&mut site, 2);

    for passed in [false, true] {
        test(&mut site, B, passed);
        assert_eq!(reason(&site.net), passed.then_some(DiversionReason::Request(Challenge)));
    }
}

#[test]
fn a_silent_holder_loses_the_loan() {
    let mut site = Site::new();
    borrow(&mut site, B, All, false);
    pass(&mut site, 2);

    site.net.isolate(B);
    site.net.run(millis(1_000));
    assert_eq!(reason(&site.net), None);
}

#[test]
fn a_worse_certificate_prevents_only_the_loan_of_all_ports() {
    let mut site = with_handshakes(Some(Valid), Some(Expired));
    borrow(&mut site, B, All, false);
    assert_refused(&site, "only port 80; copy the certificate of the master");

    borrow(&mut site, B, Challenge, false);
    pass(&mut site, 2);
    borrow(&mut site, B, All, false);
    pass(&mut site, 2);
    assert_eq!(state(&site, B), LoanState::Held(Challenge));
}
