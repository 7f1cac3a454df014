//! Batched votes: no group's vote waits for another, and none is dropped.

use std::cmp::Reverse;

use super::*;

/// More than a link has connections.
const GROUPS: u8 = 32;

/// Two nodes with many groups and one link, that speak these versions: `a`, and its peer `b`.
async fn candidate_and_voter(a: (u16, u16), b: (u16, u16)) -> (Node, Node) {
    let mut settings = pair(1);
    settings.groups = (0..GROUPS).map(|group| format!("group-{group}")).collect();
    let of_a = Settings { version: a, ..settings.clone() };
    let of_b = Settings { version: b, ..seen_from(&settings, B, 0xb) };
    let (mut a, mut b) = (Node::start(of_a).await, Node::start(of_b).await);
    // Each has heard the other, as in any cluster.
    exchange_heartbeat(&mut a, B, &mut b).await;
    exchange_heartbeat(&mut b, A, &mut a).await;
    (a, b)
}

async fn exchange_heartbeat(from: &mut Node, to: NodeId, peer: &mut Node) {
    from.transport.send(to, &heartbeat(1));
    let (id, _) = wait_request(peer).await;
    let Request::Heartbeat(beat) = heartbeat(1) else { panic!() };
    peer.transport.answer(id, answer_to(&beat));
    from.wait_answer().await;
}

async fn wait_request(node: &mut Node) -> (RequestId, Request) {
    node.wait(|input| match input {
        Input::Request { id, request, .. } => Some((*id, request.clone())),
        _ => None,
    })
    .await
}

/// The group of the next vote request, and what it waits for.
async fn wait_ballot(voter: &mut Node) -> (GroupId, RequestId) {
    let (id, request) = wait_request(voter).await;
    let Request::Vote(vote) = request else { panic!("{request:?}") };
    assert_eq!(Request::Vote(vote.clone()), ballot(vote.group));
    (vote.group, id)
}

fn ballot(group: GroupId) -> Request {
    Request::Vote(VoteRequest {
        send: SendNumber(u64::from(group.0) + 10),
        group,
        term: Term(4),
        lease: Duration::from_millis(300),
        rank: Rank {
            reference: true,
            standing: Standing::Ready,
            preflight_ok: true,
            holds: false,
            priority: Priority::LEAST,
            name: Reverse(NameRank(0)),
        },
        digest: Digest([7; 32]),
        reference: None,
        exception: None,
        cause: Cause::MasterCrashed,
        evidence: None,
    })
}

fn granted(group: GroupId) -> Answer {
    let send = SendNumber(u64::from(group.0) + 10);
    Answer::Vote(VoteAnswer { send, group, term: Term(4), vote: Vote::Granted })
}

fn groups() -> impl DoubleEndedIterator<Item = GroupId> {
    (0..GROUPS).map(GroupId)
}

/// The most connections that were open, as a core was told.
fn most_open(told: &[Input]) -> u16 {
    told.iter().fold(0, |most, input| match input {
        Input::Connections { open, .. } => most.max(*open),
        _ => most,
    })
}

#[tokio::test]
async fn votes_of_one_step_need_one_connection_and_each_is_answered_for_itself() {
    let (mut a, mut b) = candidate_and_voter((1, 1), (1, 1)).await;
    groups().for_each(|group| a.transport.send(B, &ballot(group)));
    let mut asked = Vec::new();
    for _ in groups() {
        asked.push(wait_ballot(&mut b).await);
    }
    // The voter holds the first back; the others do not wait for it.
    for (group, id) in asked.into_iter().rev() {
        b.transport.answer(id, granted(group));
        assert_eq!(a.wait_answer().await.1, granted(group));
    }
    assert!(most_open(&b.told()) <= 4);
}

#[tokio::test]
async fn votes_that_are_held_back_hold_up_no_later_one() {
    let (mut a, mut b) = candidate_and_voter((1, 1), (1, 1)).await;
    let (mut asked, mut most) = (Vec::new(), 0);
    for group in groups() {
        a.transport.send(B, &ballot(group));
        let come = b.wait(|input| match input {
            Input::Request { id, request: Request::Vote(vote), .. } => Some((vote.group, *id)),
            Input::Connections { open, .. } => {
                most = most.max(*open);
                None
            }
            _ => None,
        });
        asked.push(come.await);
    }
    for (group, id) in asked {
        b.transport.answer(id, granted(group));
        assert_eq!(a.wait_answer().await.1, granted(group));
    }
    assert!(most <= 8, "{most}");
}

#[tokio::test]
async fn a_neighbour_of_the_version_before_gets_every_vote_request_too() {
    for (candidate, voter) in [((1, 1), (1, 0)), ((1, 0), (1, 1))] {
        let (mut a, mut b) = candidate_and_voter(candidate, voter).await;
        groups().for_each(|group| a.transport.send(B, &ballot(group)));
        let mut answered = Vec::new();
        for _ in groups() {
            let (group, id) = wait_ballot(&mut b).await;
            b.transport.answer(id, granted(group));
            let (_, Answer::Vote(vote)) = a.wait_answer().await else { panic!() };
            answered.push(vote.group);
        }
        answered.sort();
        assert_eq!(answered, groups().collect::<Vec<_>>());
        for reason in Rejection::ALL {
            assert_eq!(a.stats.rejections(reason) + b.stats.rejections(reason), 0, "{reason:?}");
        }
    }
}
