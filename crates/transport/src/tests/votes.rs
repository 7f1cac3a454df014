//! Tests vote requests for many VIP groups sent in one batch: no vote waits for another, and none is dropped.

use std::cmp::Reverse;

use super::*;

/// The number of groups, which exceeds the number of connections per link.
const GROUPS: u8 = 32;

/// Starts nodes `a` and `b` with many groups and one link.
async fn candidate_and_voter() -> (Node, Node) {
    let mut settings = pair(1);
    settings.groups = (0..GROUPS).map(|group| format!("group-{group}")).collect();
    let voter = Node::start(seen_from(&settings, B, 0xb)).await;
    (Node::start(settings).await, voter)
}

async fn wait_request(node: &mut Node) -> (RequestId, Request) {
    node.wait(|input| match input {
        Input::Request { id, request, .. } => Some((*id, request.clone())),
        _ => None,
    })
    .await
}

/// Waits for the next vote request, and returns its group and request ID.
async fn wait_vote_request(voter: &mut Node) -> (GroupId, RequestId) {
    let (id, request) = wait_request(voter).await;
    let Request::Vote(vote) = request else { panic!("{request:?}") };
    assert_eq!(Request::Vote(vote.clone()), vote_request(vote.group));
    (vote.group, id)
}

fn vote_request(group: GroupId) -> Request {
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

/// The highest connection count reported in `inputs`.
fn max_connections(inputs: &[Input]) -> u16 {
    inputs.iter().fold(0, |max_open, input| match input {
        Input::Connections { open, .. } => max_open.max(*open),
        _ => max_open,
    })
}

#[tokio::test]
async fn batched_votes_share_a_connection_and_are_answered_independently() {
    let (mut a, mut b) = candidate_and_voter().await;
    groups().for_each(|group| a.transport.send(B, &vote_request(group)));
    let mut pending = Vec::new();
    for _ in groups() {
        pending.push(wait_vote_request(&mut b).await);
    }
    // The voter answers in reverse order, so no vote may wait for an earlier request.
    for (group, id) in pending.into_iter().rev() {
        b.transport.answer(id, granted(group));
        assert_eq!(a.wait_answer().await.1, granted(group));
    }
    assert!(max_connections(&b.drain_inputs()) <= 4);
}

#[tokio::test]
async fn unanswered_vote_requests_do_not_block_vote_requests_for_other_vip_groups() {
    let (mut a, mut b) = candidate_and_voter().await;
    let (mut pending, mut max_open) = (Vec::new(), 0);
    for group in groups() {
        a.transport.send(B, &vote_request(group));
        let wait = b.wait(|input| match input {
            Input::Request { id, request: Request::Vote(vote), .. } => Some((vote.group, *id)),
            Input::Connections { open, .. } => {
                max_open = max_open.max(*open);
                None
            }
            _ => None,
        });
        pending.push(wait.await);
    }
    for (group, id) in pending {
        b.transport.answer(id, granted(group));
        assert_eq!(a.wait_answer().await.1, granted(group));
    }
    assert!(max_open <= 8, "{max_open}");
}

/// Only for 0.6.0 peers: they send vote requests singly until they know the voter's version.
#[tokio::test]
async fn a_single_vote_request_is_answered() {
    let settings = pair(1);
    let mut voter = Node::start(settings.clone()).await;
    let body =
        wire::encode_request(&vote_request(GroupId(0)), &seen_from(&settings, B, 0xb).names());
    let request = hostile::forge_as("POST", &hostile::from_b(1), "/v1/vote", &body.unwrap());

    let (response, ()) = tokio::join!(send_raw(settings.listen[0], &request), async {
        let (group, id) = wait_vote_request(&mut voter).await;
        voter.transport.answer(id, granted(group));
    });
    assert!(response.ends_with(r#""vote":"granted"}"#), "{response}");
}

#[tokio::test]
async fn out_of_range_election_term_in_a_batched_vote_response_is_reported() {
    let (mut a, mut b) = candidate_and_voter().await;
    a.transport.send(B, &vote_request(GroupId(0)));
    let (group, id) = wait_vote_request(&mut b).await;
    let vote = VoteAnswer { send: SendNumber(10), group, term: Term::END, vote: Vote::Granted };
    b.transport.answer(id, Answer::Vote(vote));
    let reported = a.wait(|input| match input {
        Input::Implausible { peer, what } => Some((*peer, what.to_string())),
        _ => None,
    });
    assert_eq!(reported.await, (B, "term 9007199254740992".to_owned()));
}
