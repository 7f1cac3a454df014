//! Implausible terms and leases from peers and the arbiter (rule: input bounds).

use std::time::Duration;

use vipward_core::*;

use crate::fixture::*;
use crate::network::Net;
use crate::outputs::*;
use crate::starting_states::*;

const ABSURD: [u64; 3] = [u64::MAX, 1 << 53, 1 << 40];

#[test]
fn implausibly_high_election_term_from_peer_is_ignored_and_raises_alarm() {
    for term in ABSURD.map(Term) {
        // A peer reports an implausibly high term.
        let mut rig = standby_node();
        rig.beat(W, Beat { seen: term, ..Beat::idle() });
        assert!(rig.alarms().contains(&AlarmName::ImplausibleNode(W)));
        // This node ignores the peer's implausible term, so its next election still uses a low term.
        let request = run_until_election(&mut rig);
        assert!(request.term < Term(100), "{:?}", request.term);
        // The alarm about a peer's implausibly high election term survives the peer's next valid heartbeat, and ends
        // some time after the last implausible one.
        rig.beat(W, Beat { seen: term, ..Beat::idle() });
        rig.beat(W, Beat::idle());
        assert!(rig.alarms().contains(&AlarmName::ImplausibleNode(W)));
        for _ in 0..10 {
            rig.pass(H);
            rig.beat(W, Beat::idle());
        }
        assert!(
            !rig.alarms().contains(&AlarmName::ImplausibleNode(W)),
            "the alarm must have ended"
        );
        // A vote request with an implausibly high term does not raise the voter's term.
        let mut voter = free_witness();
        assert_eq!(votes(&voter.ask(B, term.0)), []);
        let out = voter.ask(B, 9);
        assert_eq!(votes(&out), [Vote::Granted]);
    }
}

#[test]
fn node_with_empty_disk_raises_no_alarm_about_very_high_election_term_from_peer() {
    let mut rig = Rig::start(config(W), 1, None, at(0));
    rig.beat_without_reply(A, Beat { seen: Term(1 << 40), ..Beat::idle() });
    assert!(!rig.alarms().contains(&AlarmName::ImplausibleNode(A)));
}

#[test]
fn implausible_arbiter_record_is_reported_and_ignored() {
    for term in ABSURD.map(Term) {
        // A different program overwrites the arbiter record with an implausibly high term.
        let mut net = Net::settled_pair();
        let record = ArbiterRecord {
            vote: ArbiterVote::Free,
            term,
            lease: Duration::from_secs(5),
            reference: None,
            voters: None,
            yields: false,
            nonce: 7,
        };
        net.storage.put(WEB, record);
        // The standby becomes unreachable, so the master needs the arbiter record.
        net.isolate(B);
        net.run(Duration::from_secs(20));
        // The master reports the implausible term in the arbiter record, and does not adopt it.
        let problem = net.status(A).unwrap().arbiter.unwrap().problem.unwrap();
        assert!(problem.contains(&term.0.to_string()) && problem.contains("delete"), "{problem}");
        assert!(net.journal.iter().all(|(_, _, event)| event.term < Some(Term(10_000))));
    }
}

#[test]
fn node_stops_starting_elections_and_raises_alarm_at_maximum_term_number() {
    // The standby has the second-highest valid term on disk, which is possible because an older version accepted any
    // term.
    let mut rig = standby_node();
    let last = Term(Term::END.0 - 1);
    let disk = rig.disk.as_mut().unwrap();
    (disk.ceiling, disk.elected) = (Term(last.0 - 1), vec![Term(last.0 - 1)]);
    rig.restart();
    rig.answering = vec![W];
    // The node's next election uses the highest valid term.
    assert_eq!(run_until_election(&mut rig).term, last);
    // Having used the highest valid election term, the node starts no more elections and does not busy-loop.
    let mut steps = 0;
    let end = rig.now + Duration::from_secs(60);
    while rig.now < end {
        let next = rig.node.next_deadline().min(rig.now + H);
        let mut out = rig.run_to(next);
        out.extend(rig.beat(W, Beat::idle()));
        assert_eq!(requests(&out).len(), 0);
        steps += 1;
    }
    assert!(steps < 2_000, "{steps}");
    assert!(rig.alarms().contains(&AlarmName::ImplausibleNode(B)), "{:?}", rig.alarms());
    // The highest term saved on disk stays within the valid range.
    assert!(rig.disk.as_ref().unwrap().ceiling < Term::END);
}

#[test]
fn voter_refuses_lease_longer_than_any_configurable_one() {
    let year = Duration::from_secs(365 * 86_400);
    let mut rig = free_witness();
    let mut request = rig.vote_request(B, 9);
    request.lease = year;
    let mut out = rig.request(B, Request::Vote(request));
    out.extend(rig.pass(H * 2));
    let [Vote::Denied(denial)] = votes(&out)[..] else { panic!("{:?}", votes(&out)) };
    assert_eq!(denial.reason, DenialReason::LeaseNotDurable);
    // A heartbeat that requests a year-long lease gets no renewal, and does not lengthen the voting delay after a
    // restart.
    let out = rig.beat(A, Beat::master(10).lease(year));
    assert!(!renewed(&out));
    assert!(rig.disk.as_ref().unwrap().longest_promise <= Timing::longest_lease());
    rig.restart();
    rig.pass(Timing::longest_lease() + H);
    rig.beat(B, Beat::idle());
    let mut out = rig.ask(B, 5_000);
    out.extend(rig.pass(H));
    assert_eq!(votes(&out), [Vote::Granted]);
}

#[test]
fn implausible_stored_terms_raise_alarm_on_node_and_peers() {
    // The witness restarts with saved terms that are higher than any election can have reached.
    let mut net = Net::settled();
    let members = net.membership(W);
    net.kill(W);
    let absurd = Term(1 << 50);
    let disk = PersistentState {
        ceiling: absurd,
        elected: vec![absurd],
        membership: members,
        ..PersistentState::default()
    };
    net.set_disk(W, disk);
    net.start(W);
    net.run(Duration::from_secs(20));
    let reported = |node, about| {
        let alarms = net.node_status(node).alarms;
        let reported =
            alarms.iter().find(|(name, _, _)| *name == AlarmName::ImplausibleNode(about));
        reported.map_or_else(String::new, |(_, _, message)| message.to_string())
    };
    assert!(reported(W, W).contains("state directory"), "{:?}", net.alarms(W));
    assert!(reported(A, W).starts_with("witness "), "{:?}", net.alarms(A));
    // The master's status advises fixing the witness's state directory, rather than starting the witness.
    let verdict = net.node_status(A).verdict.remove(0);
    let remedy = verdict.remedy.join("; ");
    assert!(remedy.contains("state directory"), "{verdict:?}");
    // Clearing the state directory ends the alarms.
    net.kill(W);
    net.lose_disk(W);
    net.start(W);
    net.run(Duration::from_secs(60));
    assert!([A, B, W].iter().all(|node| net.alarms(*node).is_empty()));
}
