//! Tests of leader duties, with the work queue on real clocks.

use std::time::{Duration, Instant};

use synod_consensus::Outcome;
use synod_engine::{GroupId, NodeId};
use synod_queue::{Answer, Client, Command, Offer, Query, Queue, Response, Watch};
use synod_raft::Raft;
use synod_runtime::{AnyNode, AnySeed, Endpoints, Handle, Oneshot, Seed, start_mixed};
use tokio::time::sleep;

use crate::harness::{TIMEOUT, addresses, config, raft, until};

type QueueHandle = Handle<Queue, Oneshot<Queue>>;

const QUEUE: GroupId = GroupId(3);
/// Longer than a change of leader takes here.
const SILENCE: Duration = Duration::from_secs(2);

fn handles(nodes: &[AnyNode]) -> Vec<QueueHandle> {
    nodes.iter().map(|node| node.group(QUEUE).expect("every node hosts the queue")).collect()
}

/// Asks one node after the other until one answers this.
async fn ask(nodes: &[AnyNode], command: Command) -> Response {
    let (command, begin) = (command.encode(), Instant::now());
    loop {
        for handle in handles(nodes) {
            if let Outcome::Done(response) = handle.write(command.clone()).await {
                return response;
            }
        }
        assert!(begin.elapsed() < TIMEOUT, "nobody takes it");
        sleep(Duration::from_millis(5)).await;
    }
}

/// Takes a task as soon as there is one, and may then be silent for so long.
async fn take(nodes: &[AnyNode], worker: &mut Client, silence: Duration) -> Offer {
    loop {
        match ask(nodes, Command::Take(worker.take(silence))).await {
            Response::Offered(offer) => return offer,
            Response::Empty => sleep(Duration::from_millis(20)).await,
            response => panic!("{response:?}"),
        }
    }
}

/// Sends a worker's report and returns the leader's answer.
async fn report(nodes: &[AnyNode], attempt: u64) -> Answer {
    loop {
        for handle in handles(nodes) {
            match handle.query(Query::Working(attempt)).await {
                Outcome::Done(Answer::AskLeader) | Outcome::Refused(_) | Outcome::Unknown => {}
                Outcome::Done(answer) => return answer,
            }
        }
        sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn a_leader_gives_up_silent_workers_and_so_does_its_successor() {
    let dirs: Vec<_> = (0..3).map(|_| tempfile::tempdir().unwrap()).collect();
    let addresses = addresses(3);
    let begin = |node: usize| {
        let config = config(node as u64 + 1, dirs[node].path(), &addresses);
        let seed = |_: &_| {
            let seed = Seed { group: QUEUE, engine: raft(&config), empty: Queue::default() };
            vec![AnySeed::with_duties::<Raft, _, Oneshot<_>, Watch>(seed)]
        };
        start_mixed(&config, Endpoints::default(), seed).unwrap()
    };
    let mut nodes: Vec<_> = (0..3).map(begin).collect();
    let [mut one, mut two, mut three] = [1, 2, 3].map(Client::new);
    ask(&nodes, Command::Push(one.push("a"))).await;

    // The leader received a report at this time or later.
    let mut last_report = Instant::now();
    let offer = take(&nodes, &mut one, SILENCE).await;
    let end = Instant::now() + 2 * SILENCE;
    while Instant::now() < end {
        let asked = Instant::now();
        let answer = report(&nodes, offer.attempt).await;
        if answer == Answer::Stop && last_report.elapsed() > SILENCE * 9 / 10 {
            // The machine stood still, so the worker was silent indeed.
            break;
        }
        assert_eq!(answer, Answer::GoOn);
        last_report = asked;
        sleep(SILENCE / 5).await;
    }
    let again = take(&nodes, &mut two, SILENCE).await;
    assert!(last_report.elapsed() > SILENCE * 9 / 10, "it is given up once it is silent");
    assert_eq!((again.task, again.attempt), (offer.task, offer.attempt + 1));
    assert_eq!(report(&nodes, offer.attempt).await, Answer::Stop);
    assert_eq!(ask(&nodes, Command::Done(one.done(offer.attempt))).await, Response::Over);

    let mut leader = None;
    until("somebody leads", || {
        leader = handles(&nodes).iter().find_map(|handle| handle.status().log.leader);
        leader.is_some()
    })
    .await;
    let NodeId(leader) = leader.expect("somebody leads");
    nodes.remove(leader as usize - 1).shutdown().await;
    let last = take(&nodes, &mut three, TIMEOUT).await;
    assert_eq!((last.task, last.attempt), (offer.task, again.attempt + 1));
    assert_eq!(ask(&nodes, Command::Done(three.done(last.attempt))).await, Response::Done);
}
