//! Tests that the invariant checker finds real violations and no others.

use synod_consensus::Epoch;
use synod_election::failover::{Cause, Event, Failover, Message, Progress, Request, Safety, Timer};
use synod_engine::{
    Effect, Input, Instant, Invariants, NodeId, Sometimes, Sound, Stepped, To, Violation, When,
};
use synod_stage::Stepper;

use super::behaviour::{config, heartbeat, leadership, node, wrote};

fn safety() -> Safety {
    Safety::new(&config(1, Sound))
}

fn found(result: Result<(), Violation>) -> Option<&'static str> {
    result.err().map(|violation| violation.invariant)
}

fn sends(safety: &mut Safety, node: u64, to: u64, message: Message) -> Option<&'static str> {
    let send = Effect::Send { to: To::Node(NodeId(to)), message, when: When::Held };
    found(Invariants::<Failover>::performed(safety, NodeId(node), &send))
}

fn votes(safety: &mut Safety, node: u64, candidate: u64, epoch: u64) -> Option<&'static str> {
    sends(safety, node, candidate, Message::AuthAck { epoch: Epoch(epoch) })
}

fn is_led(safety: &mut Safety, node: u64, leader: u64, epoch: u64) -> Option<&'static str> {
    let led = Effect::Emit { event: Event::Led(leadership(leader, epoch)), when: When::Held };
    found(Invariants::<Failover>::performed(safety, NodeId(node), &led))
}

/// Runs the checker on a node's state, with a vote request if `cause` is given.
fn steps(
    safety: &mut Safety,
    id: u64,
    node: &Stepper<Failover>,
    cause: Option<Cause>,
) -> Option<&'static str> {
    let ask = |cause| {
        let message =
            Message::AuthRequest { epoch: Epoch(10), leadership: leadership(1, 1), cause };
        Effect::Send { to: To::Node(NodeId(2)), message, when: When::Held }
    };
    let effects: Vec<_> = cause.map(ask).into_iter().collect();
    let (node, now) = (&node.engine, Instant::START);
    let step = Stepped { node: NodeId(id), now, effects: &effects, after: node };
    found(safety.stepped(&step, &mut Sometimes::default()))
}

#[test]
fn a_leader_without_votes_from_most_shards_is_detected() {
    let mut safety = safety();
    assert_eq!(is_led(&mut safety, 1, 1, 1), None, "in the beginning");
    assert_eq!(votes(&mut safety, 2, 4, 10), None);
    assert_eq!(is_led(&mut safety.clone(), 4, 4, 10), Some("A majority elects"));
    assert_eq!(votes(&mut safety, 5, 4, 10), None);
    assert_eq!(is_led(&mut safety.clone(), 4, 4, 10), Some("A majority elects"), "one shard's");
    assert_eq!(votes(&mut safety, 3, 4, 10), None);
    assert_eq!(is_led(&mut safety, 4, 4, 10), None);
    assert_eq!(is_led(&mut safety, 4, 1, 1), Some("Epochs rise"));
}

#[test]
fn two_votes_in_one_block_of_epochs_are_detected() {
    let mut safety = safety();
    assert_eq!(votes(&mut safety, 2, 4, 10), None);
    assert_eq!(votes(&mut safety, 2, 4, 10), None, "the same again");
    assert_eq!(votes(&mut safety, 3, 6, 12), None, "another node's");
    assert_eq!(votes(&mut safety, 2, 6, 12), Some("One vote per epoch"));
    assert_eq!(votes(&mut safety, 2, 6, 18), None, "in the next block");
}

#[test]
fn a_candidate_whose_primary_no_majority_suspects_is_detected() {
    let mut safety = safety();
    let (replica, failed) = (node(4, &[]), Some(Cause::Failed));
    assert_eq!(steps(&mut safety, 4, &replica, None), None, "it does not stand");
    assert_eq!(steps(&mut safety, 4, &replica, failed), Some("A majority misses"));
    let misses = |primary| heartbeat(2, Progress::default(), &[primary]);
    assert_eq!(sends(&mut safety, 2, 4, misses(1)), None);
    assert_eq!(sends(&mut safety, 3, 4, misses(2)), None);
    assert_eq!(steps(&mut safety, 4, &replica, failed), Some("A majority misses"), "one does");
    assert_eq!(sends(&mut safety, 3, 4, misses(1)), None);
    assert_eq!(steps(&mut safety, 4, &replica, failed), None);
}

#[test]
fn a_takeover_from_a_primary_that_leads_or_has_more_data_is_detected() {
    let (replica, hands_over) = (node(4, &[]), Some(Cause::HandOver));
    let mut primary = node(1, &[]);
    let mut safety = safety();
    assert_eq!(steps(&mut safety, 1, &primary, None), None);
    assert_eq!(steps(&mut safety, 4, &replica, hands_over), None, "it does not lead yet");
    primary.request(0, Request::Reached(wrote(1, 10)));
    assert_eq!(steps(&mut safety, 1, &primary, None), None);
    let loses = Some("A handover loses nothing");
    assert_eq!(steps(&mut safety, 4, &replica, hands_over), loses, "ten writes");
    let mut primary = node(1, &[]);
    primary.receive(2, heartbeat(2, Progress::default(), &[]));
    primary.step(Input::Timer(Timer::Return));
    assert_eq!(steps(&mut safety, 1, &primary, None), None);
    assert_eq!(steps(&mut safety, 4, &replica, hands_over), loses, "it leads");
    assert_eq!(steps(&mut safety, 4, &replica, Some(Cause::Force)), None, "whatever is lost");
}
