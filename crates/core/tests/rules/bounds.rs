//! What a peer may say: bounded as a configuration is, and by how far a cluster can have come.

use std::time::Duration;

use vipward_core::*;

use crate::fixture::*;
use crate::network::Net;
use crate::reading::*;
use crate::scenes::*;

const ABSURD: [u64; 3] = [u64::MAX, 1 << 53, 1 << 40];

#[test]
fn a_term_that_no_election_reached_is_not_believed() {
    for term in ABSURD.map(Term) {
        // Given one peer that has seen the highest term there is,
        let mut rig = backup();
        rig.beat(W, Beat { seen: term, ..Beat::idle() });
        assert!(rig.alarms().contains(&AlarmName::ImplausibleNode(W)));
        // when this node stands, then in a term that others can follow.
        let request = stand(&mut rig);
        assert!(request.term < Term(100), "{:?}", request.term);
        // The alarm stays while more of it comes, whatever comes in between, and ends some time after.
        rig.beat(W, Beat { seen: term, ..Beat::idle() });
        rig.beat(W, Beat::idle());
        assert!(rig.alarms().contains(&AlarmName::ImplausibleNode(W)));
        for _ in 0..10 {
            rig.pass(H);
            rig.beat(W, Beat::idle());
        }
        assert!(!rig.alarms().contains(&AlarmName::ImplausibleNode(W)), "it speaks sense again");
        // Nor does a voter forget what it knew, whatever asks.
        let mut voter = free_witness();
        assert_eq!(votes(&voter.ask(B, term.0)), []);
        let out = voter.ask(B, 9);
        assert_eq!(votes(&out), [Vote::Granted]);
    }
}

#[test]
fn a_node_that_lost_its_disk_believes_what_the_cluster_has_reached() {
    let mut rig = Rig::start(config(W), 1, None, at(0));
    rig.hear(A, Beat { seen: Term(1 << 40), ..Beat::idle() });
    assert!(!rig.alarms().contains(&AlarmName::ImplausibleNode(A)));
}

#[test]
fn a_record_that_no_election_can_have_written_is_told_and_not_believed() {
    for term in ABSURD.map(Term) {
        // Given a pair whose record somebody else has written over,
        let mut net = Net::settled_pair();
        let record = ArbiterRecord {
            vote: ArbiterVote::Free,
            term,
            lease: Duration::from_secs(5),
            reference: None,
            voters: None,
            nonce: 7,
        };
        net.storage.put(WEB, record);
        // when the master needs it, since the other is silent,
        net.vanish(B);
        net.run(Duration::from_secs(20));
        // then it says what is wrong, and counts by the terms that it knows.
        let problem = net.status(A).unwrap().arbiter.unwrap().problem.unwrap();
        assert!(problem.contains(&term.0.to_string()) && problem.contains("delete"), "{problem}");
        assert!(net.journal.iter().all(|(_, _, event)| event.term < Some(Term(10_000))));
    }
}

#[test]
fn at_the_end_of_the_numbers_a_candidate_pauses_and_says_so() {
    // Given a backup whose disk has the last term but one: an earlier version took whatever it was told.
    let mut rig = backup();
    let last = Term(Term::END.0 - 1);
    let disk = rig.disk.as_mut().unwrap();
    (disk.ceiling, disk.elected) = (Term(last.0 - 1), vec![Term(last.0 - 1)]);
    rig.restart();
    rig.answering = vec![W];
    // when its election has used the last one,
    assert_eq!(stand(&mut rig).term, last);
    // then it stands no more, and does not spin,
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
    // and what it tells others can be believed.
    assert!(rig.disk.as_ref().unwrap().ceiling < Term::END);
}

#[test]
fn no_promise_is_longer_than_the_longest_lease_that_can_be_configured() {
    let year = Duration::from_secs(365 * 86_400);
    let mut rig = free_witness();
    let mut request = rig.vote_request(B, 9);
    request.lease = year;
    let mut out = rig.request(B, Request::Vote(request));
    out.extend(rig.pass(H * 2));
    let [Vote::Denied(denial)] = votes(&out)[..] else { panic!("{:?}", votes(&out)) };
    assert_eq!(denial.reason, DenialReason::LeaseNotDurable);
    // Nor is one renewed for as long, and nobody waits so long for its master.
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
fn a_node_whose_terms_nobody_believes_says_so_and_so_do_the_others() {
    // Given a cluster whose witness comes back with terms that no election can have reached,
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
    net.give_disk(W, disk);
    net.start(W);
    net.run(Duration::from_secs(20));
    let told = |node, about| {
        let alarms = net.whole(node).alarms;
        let told = alarms.iter().find(|(name, _, _)| *name == AlarmName::ImplausibleNode(about));
        told.map_or_else(String::new, |(_, _, message)| message.to_string())
    };
    assert!(told(W, W).contains("state directory"), "{:?}", net.alarms(W));
    assert!(told(A, W).starts_with("witness "), "{:?}", net.alarms(A));
    // then what helps is what the alarm says, and no start.
    let verdict = net.whole(A).verdict.remove(0);
    let remedy = verdict.remedy.join("; ");
    assert!(remedy.contains("state directory"), "{verdict:?}");
    // And it does.
    net.kill(W);
    net.lose_disk(W);
    net.start(W);
    net.run(Duration::from_secs(60));
    assert!([A, B, W].iter().all(|node| net.alarms(*node).is_empty()));
}
