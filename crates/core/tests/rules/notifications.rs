//! What reaches the webhooks (rule: verdict alarms) (rule: one page) (rule: quiet ticket).

use std::time::Duration;

use vipward_core::CertificateState::{Valid, Wrong};
use vipward_core::RunOutcome::{Failed, Passed};
use vipward_core::*;

use crate::comparison::{Site, with_handshakes};
use crate::facts::{fail, healthy_site, pool, port_of_peer};
use crate::fixture::*;
use crate::health_status::{check, checked, settled};
use crate::network::Net;
use crate::rejoin_fixture::OTHER;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

/// The lines that `node` has sent to the chat, which ignores notes.
fn chat(net: &Net, node: NodeId) -> Vec<String> {
    let sent =
        net.notifications.iter().filter(|(from, it)| *from == node && it.peak != Severity::Note);
    sent.map(|(_, it)| {
        let label = if it.has_ended { "cleared" } else { it.name.severity().as_str() };
        format!("{label} {}", it.name.as_str())
    })
    .collect()
}

fn whole_chat(net: &Net) -> Vec<String> {
    [A, B, W].into_iter().flat_map(|node| chat(net, node)).collect()
}

fn checked_net() -> Net {
    let mut net = settled([A, B, W].map(checked));
    net.run(MINUTE);
    net.clear_history();
    net
}

fn set_probe(net: &mut Net, fails: bool) {
    for node in [A, B, W] {
        let problems = Vec::from_iter(fails.then(|| "status 502".into()));
        net.input(node, Input::Problems { with: AlarmName::VipUnreachable(WEB), problems });
    }
}

fn maintain(net: &mut Net, on: bool) {
    net.input(B, Input::Maintenance { id: OperatorId(1), node: B, on });
}

#[test]
fn shared_outage_pages_without_a_failing_probe() {
    let mut site = Site::new();
    site.steady(60, [Failed, Failed]);
    assert_eq!(whole_chat(&site.net), ["page not-serving"]);

    site.steady(5, [Passed, Passed]);
    assert_eq!(whole_chat(&site.net), ["page not-serving", "cleared not-serving"]);
}

#[test]
fn shared_outage_is_one_incident_until_the_standby_has_recovered_too() {
    let mut site = Site::new();
    site.steady(20, [Failed, Failed]);
    set_probe(&mut site.net, true);
    site.steady(300, [Failed, Failed]);
    site.steady(3, [Passed, Failed]);
    set_probe(&mut site.net, false);
    site.steady(25, [Passed, Failed]);
    assert_eq!(site.net.alarms(A), [AlarmName::NoStandby(WEB, Severity::Page)]);
    assert_eq!(chat(&site.net, A), ["page not-serving"]);

    site.steady(5, [Passed, Passed]);
    assert_eq!(chat(&site.net, A), ["page not-serving", "cleared not-serving"]);
    assert_eq!(chat(&site.net, B), ["page vip-unreachable", "cleared vip-unreachable"]);
}

#[test]
fn outage_pages_although_the_node_has_just_paged_for_its_standby() {
    let mut net = checked_net();
    check(&mut net, &[B], false);
    net.run(SECOND * 30);
    check(&mut net, &[A], false);
    net.run(SECOND * 20);

    assert_eq!(chat(&net, A), ["page no-standby", "page not-serving"]);

    check(&mut net, &[A], true);
    net.run(MINUTE);
    assert_eq!(chat(&net, A)[2..], ["cleared not-serving"]);
}

#[test]
fn stopping_master_does_not_report_the_end_of_its_page() {
    let mut net = checked_net();
    check(&mut net, &[B], false);
    net.run(MINUTE);
    net.stop(A);
    assert_eq!(chat(&net, A), ["page no-standby"]);
}

#[test]
fn later_problem_pages_while_an_old_page_is_active() {
    let mut net = checked_net();
    check(&mut net, &[B], false);
    net.run(MINUTE * 3);
    net.input(A, Input::Problems { with: AlarmName::AddressConflict, problems: vec!["x".into()] });
    assert_eq!(chat(&net, A), ["page no-standby", "page address-conflict"]);
}

#[test]
fn standby_without_its_backend_pages_after_restart_grace() {
    let mut site = Site::new();
    site.steady(14, [Passed, Failed]);
    site.steady(5, [Passed, Passed]);
    assert_eq!(whole_chat(&site.net), [""; 0]);

    site.steady(200, [Passed, Failed]);
    site.steady(5, [Passed, Passed]);
    assert_eq!(whole_chat(&site.net), ["page no-standby", "cleared no-standby"]);
}

#[test]
fn standby_that_fails_with_its_own_change_is_a_ticket() {
    let mut site = Site::new();
    site.net.reload(B, OTHER);
    site.steady(200, [Passed, Failed]);
    assert_eq!(whole_chat(&site.net), ["ticket no-standby"]);

    let mut net = checked_net();
    net.reload(B, OTHER);
    check(&mut net, &[B], false);
    net.run(MINUTE * 3);
    assert_eq!(whole_chat(&net), ["ticket no-standby"]);
}

#[test]
fn deployment_to_a_failing_standby_causes_no_second_page() {
    let mut site = Site::new();
    site.steady(30, [Passed, Failed]);
    for node in [B, A] {
        site.net.reload(node, OTHER);
        site.steady(30, [Passed, Failed]);
    }
    assert_eq!(whole_chat(&site.net), ["page no-standby"]);
}

#[test]
fn deployment_while_the_standby_recovers_from_a_shared_outage_causes_no_second_page() {
    let mut site = Site::new();
    site.steady(60, [Failed, Failed]);
    site.steady(5, [Passed, Failed]);
    site.net.reload(B, OTHER);
    site.steady(2, [Passed, Failed]);
    site.net.reload(A, OTHER);
    site.steady(30, [Passed, Failed]);
    assert_eq!(whole_chat(&site.net), ["page not-serving"]);
}

#[test]
fn further_page_that_is_briefly_a_ticket_stays_part_of_the_incident() {
    let mut site = Site::new();
    site.steady(60, [Failed, Failed]);
    site.steady(25, [Passed, Failed]);
    for on in [true, false] {
        maintain(&mut site.net, on);
        site.steady(25, [Passed, Failed]);
    }
    assert_eq!(site.net.alarms(A), [AlarmName::NoStandby(WEB, Severity::Page)]);
    assert_eq!(chat(&site.net, A), ["page not-serving"]);
}

#[test]
fn certificate_port_or_other_pool_is_a_ticket_on_either_node() {
    for (on_master, on_standby) in [(Valid, Wrong), (Wrong, Valid)] {
        let mut site = with_handshakes(Some(on_master), Some(on_standby));
        site.steady(200, [Passed, Passed]);
        assert_eq!(whole_chat(&site.net), ["ticket no-standby"], "{on_master:?}");
    }

    for failure in [(B, pool("api")), (A, port_of_peer(A)), (B, port_of_peer(B))] {
        let mut site = healthy_site();
        fail(&mut site, 200, std::slice::from_ref(&failure));
        assert_eq!(whole_chat(&site.net), ["ticket no-standby"], "{failure:?}");
    }
}

#[test]
fn drift_is_sent_after_fifteen_minutes_and_its_end_only_then() {
    let mut net = checked_net();
    net.reload(B, OTHER);
    net.run(MINUTE * 14);
    assert_eq!(net.alarms(A), [AlarmName::ConfigDrift(B)]);
    net.reload(A, OTHER);
    net.reload(W, OTHER);
    net.run(MINUTE * 2);
    assert_eq!((net.alarms(A), whole_chat(&net)), (vec![], vec![]));

    net.reload(B, Digest([77; 32]));
    net.run(MINUTE * 15 + SECOND * 5);
    net.reload(B, OTHER);
    net.run(SECOND * 5);
    assert_eq!(chat(&net, A), ["ticket config-drift", "cleared config-drift"]);
}

#[test]
fn reboot_in_maintenance_is_quiet_unless_it_takes_fifteen_minutes() {
    for (minutes, lines) in [(5, 0), (16, 6)] {
        let mut net = checked_net();
        maintain(&mut net, true);
        net.run(SECOND * 5);
        net.stop(B);
        net.run(MINUTE * minutes);
        assert!(net.alarms(A).contains(&AlarmName::RedundancyLost));
        net.reboot(B);
        net.run(SECOND * 5);
        maintain(&mut net, false);
        net.run(MINUTE);

        let chat = whole_chat(&net);
        assert_eq!(chat.len(), lines, "{chat:?}");
        assert!(!chat.iter().any(|line| line.starts_with("page")), "{chat:?}");
    }
}

#[test]
fn clean_restart_is_quiet_but_a_dead_host_is_not() {
    let mut net = checked_net();
    net.stop(B);
    net.run(SECOND * 5);
    net.start(B);
    net.run(MINUTE);
    assert_eq!(whole_chat(&net), [""; 0]);

    net.kill(B);
    net.run(LEASE * 4);
    assert_eq!(chat(&net, A), ["ticket redundancy-lost", "page no-standby"]);
}

#[test]
fn end_of_a_former_page_reaches_the_receivers_of_pages() {
    let mut net = checked_net();
    check(&mut net, &[B], false);
    net.run(MINUTE);
    maintain(&mut net, true);
    net.run(MINUTE * 16);
    check(&mut net, &[B], true);
    maintain(&mut net, false);
    net.run(MINUTE);

    assert_eq!(chat(&net, A), ["page no-standby", "ticket no-standby", "cleared no-standby"]);
    assert!(net.notifications.iter().all(|(_, it)| it.peak == Severity::Page));
}
