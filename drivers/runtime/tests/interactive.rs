//! Tests of duties with inputs and outputs, on real clocks and sockets.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use synod_consensus::Epoch;
use synod_engine::GroupId;
use synod_raft::Raft;
use synod_replica::{Duties, InteractiveDuties, Orders};
use synod_runtime::{
    AnyNode, AnySeed, Disk, DutiesHandle, DutiesSession, Endpoints, FreeSpace, InputRefused,
    NotLeader, Oneshot, Outcome, Seed, start_mixed,
};
use tokio::time::timeout;

use crate::harness::{Lines, TIMEOUT, addresses, config, raft, until};

enum Input {
    /// Proposes a line. The output is the number of lines once it is applied.
    Append,
    /// Outputs the numbers below this one.
    Count(usize),
}

struct Appender(Vec<usize>);

impl Duties<Lines> for Appender {
    const USES_DISK_RESERVE: bool = false;
    type Timer = ();

    fn begin(_: Epoch) -> Option<Bytes> {
        None
    }

    fn has_begun(_: &Lines, _: Epoch) -> bool {
        true
    }

    fn start(_: &Lines, _: &mut Orders<()>) -> Self {
        Self(Vec::new())
    }

    fn applied(&mut self, lines: &usize, _: &mut Orders<()>) {
        self.0.push(*lines);
    }

    fn fired(&mut self, _: &Lines, (): (), _: &mut Orders<()>) {}
}

impl InteractiveDuties<Lines> for Appender {
    type Input = Input;
    type Output = usize;
    const MAX_INPUTS: usize = 2;
    const MAX_OUTPUTS: usize = 100;

    fn receive(&mut self, _: &Lines, input: Input, orders: &mut Orders<()>) {
        match input {
            Input::Append => orders.propose("line"),
            Input::Count(end) => self.0.extend(0..end),
        }
    }

    fn flush(&mut self, _: &Lines, _: &mut Orders<()>, outputs: &mut Vec<usize>) {
        outputs.append(&mut self.0);
    }
}

type Connection = DutiesHandle<Input, usize>;

fn start_cluster(
    dir: &Path,
    size: usize,
    free: &Arc<AtomicU64>,
) -> (Vec<AnyNode>, Vec<Connection>) {
    let addresses = addresses(size);
    let start = |node: usize| {
        let mut config = config(node as u64, &dir.join(node.to_string()), &addresses);
        let free = free.clone();
        config.free_space = FreeSpace::of(move |_| Ok(free.load(Ordering::Relaxed)));
        let seed = Seed { group: GroupId(0), engine: raft(&config), empty: Lines::default() };
        let mut seed = AnySeed::with_duties::<Raft, _, Oneshot<_>, Appender>(seed);
        let duties = seed.connect_duties::<Lines, Oneshot<_>, Appender>().unwrap();
        assert!(seed.connect_duties::<Lines, Oneshot<_>, Appender>().is_none());
        (start_mixed(&config, Endpoints::default(), |_| vec![seed]).unwrap(), duties)
    };
    (1..=size).map(start).unzip()
}

fn ample_space() -> Arc<AtomicU64> {
    Arc::new(AtomicU64::new(u64::MAX))
}

async fn next_session(duties: &mut Connection) -> DutiesSession<Input, usize> {
    timeout(TIMEOUT, duties.next_session()).await.unwrap().unwrap()
}

#[tokio::test]
async fn duties_exchange_messages_in_order_and_restart_if_the_server_fails() {
    let dir = tempfile::tempdir().unwrap();
    let (mut nodes, mut duties) = start_cluster(dir.path(), 1, &ample_space());
    let mut session = next_session(&mut duties[0]).await;
    let sender = session.sender();
    for _ in 0..50 {
        sender.send(Input::Append).await.unwrap();
    }
    for lines in 1..=50 {
        assert_eq!(session.recv().await, Some(lines));
    }

    drop(session);
    let mut session = next_session(&mut duties[0]).await;
    assert_eq!(sender.send(Input::Append).await, Err(NotLeader), "its run has ended");

    // The second batch finds the output queue full.
    let sender = session.sender();
    sender.try_send(Input::Count(100)).unwrap();
    assert_eq!(session.recv().await, Some(0));
    sender.try_send(Input::Count(100)).unwrap();
    let mut third = next_session(&mut duties[0]).await;
    assert_eq!(sender.try_send(Input::Append), Err(InputRefused::NotLeader));
    let mut outputs = Vec::new();
    while session.recv_many(&mut outputs, 1000).await > 0 {}
    assert!((1..100).chain(0..100).zip(outputs).all(|(expected, output)| expected == output));

    nodes.remove(0).shutdown().await;
    assert_eq!(third.recv().await, None);
    assert!(duties[0].next_session().await.is_none());
}

#[tokio::test]
async fn a_leader_without_a_majority_releases_no_output() {
    let dir = tempfile::tempdir().unwrap();
    let (mut nodes, mut duties) = start_cluster(dir.path(), 2, &ample_space());
    let [first, second] = &mut duties[..] else { unreachable!() };
    let (leader, mut session) = loop {
        let (leader, mut session) = tokio::select! {
            session = next_session(first) => (0, session),
            session = next_session(second) => (1, session),
        };
        // A busy machine may cause another election.
        if session.sender().send(Input::Count(1)).await.is_ok() && session.recv().await.is_some() {
            break (leader, session);
        }
    };
    nodes.remove(1 - leader).shutdown().await;
    // The leader may already have stepped down.
    session.sender().send(Input::Count(1)).await.ok();
    assert_eq!(timeout(TIMEOUT, session.recv()).await, Ok(None));
    assert_eq!(session.sender().send(Input::Append).await, Err(NotLeader));
    assert!(timeout(Duration::from_millis(50), duties[leader].next_session()).await.is_err());
}

#[tokio::test]
async fn proposals_that_may_not_use_the_reserve_are_dropped_on_a_low_disk() {
    let (dir, free) = (tempfile::tempdir().unwrap(), ample_space());
    let (nodes, mut duties) = start_cluster(dir.path(), 1, &free);
    let handle = nodes[0].group::<Lines, Oneshot<_>>(GroupId(0)).unwrap();
    let mut session = next_session(&mut duties[0]).await;
    free.store(0, Ordering::Relaxed);
    until("the disk is low", || handle.status().disk == Disk::Low).await;
    session.sender().send(Input::Append).await.unwrap();
    session.sender().send(Input::Count(1)).await.unwrap();
    assert_eq!(session.recv().await, Some(0));
    free.store(u64::MAX, Ordering::Relaxed);
    until("the disk has room", || handle.status().disk == Disk::Ample).await;
    assert_eq!(handle.write("first").await, Outcome::Done(1));
}
