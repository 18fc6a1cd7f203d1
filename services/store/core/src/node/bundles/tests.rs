//! A coordinator whose replica and peers are played by the tests.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::{format, vec};

use bytes::Bytes;
use synod_engine::{
    Context, Effect, Engine, Input, LinkState, Random, SmallMap, TaskId, To, Token,
};

use super::*;
use crate::job::Stage;
use crate::row::Dot;
use crate::{
    Backlog, Batch, Call, Config, Conflicts, DEFAULT_KEYSPACE, DiskIncarnation, Done, Event, Hello,
    Holdings, Job, Keyspace, Layout, Level, Message, Operation, Outcome, Refusal, Request, Ring,
    Store, Tuning,
};

const PEER: NodeId = NodeId(2);

/// Node 1 of two. Each write needs both, and reads nothing first.
struct Coordinator {
    engine: Store,
    layout: Arc<Layout>,
    batch: Option<Batch>,
    /// The id and the number of rows of each `Merge` that was sent.
    merges: Vec<(u64, usize)>,
    /// Whether each write that has ended was acknowledged.
    answers: Vec<bool>,
}

fn holdings(node: u64) -> Holdings {
    Holdings { life: DiskIncarnation(node), keys: 0, tombstones: 0, hints: 0 }
}

impl Coordinator {
    fn new() -> Self {
        let nodes = SmallMap::from([1, 2].map(|node| (NodeId(node), DiskIncarnation(node))));
        let keyspace =
            Keyspace { name: DEFAULT_KEYSPACE.into(), n: 2, conflicts: Conflicts::Siblings };
        let ring = Ring {
            epoch: 1,
            next: nodes.clone(),
            nodes,
            keyspaces: vec![keyspace],
            ..Ring::default()
        };
        let hello = Hello {
            ring: ring.clone(),
            holdings: Some(holdings(PEER.0)),
            is_disk_low: false,
            is_astray: false,
            is_repaired: true,
            wall_us: None,
            your_lead_us: 0,
        };
        let mut node = Self {
            engine: Store::new(Config::new(NodeId(1))),
            layout: Arc::new(Layout::of(ring.clone())),
            batch: None,
            merges: Vec::new(),
            answers: Vec::new(),
        };
        node.step(Input::Start);
        node.step(Input::Request { token: Token(0), request: Request::Ring(ring) });
        node.run_batch();
        node.step(Input::Link { peer: PEER, state: LinkState::Opened });
        node.step(Input::Message { from: PEER, message: Message::Hello(Box::new(hello)) });
        node
    }

    fn step(&mut self, input: Input<Store>) {
        let (mut random, mut effects) = (Random::new(1), Vec::new());
        self.engine.step(&mut Context::new(Instant::START, &mut random, &mut effects), input);
        for effect in effects {
            match effect {
                Effect::Send {
                    to: To::Node(PEER),
                    message: Message::Ask { id, job: Job::Merge(rows), .. },
                    ..
                } => self.merges.push((id, rows.len())),
                Effect::StartTask { task, .. } => self.batch = Some(task),
                Effect::Emit { event: Event::Answered(_, answer), .. } => {
                    self.answers.push(answer.is_ok());
                }
                _ => {}
            }
        }
    }

    fn run_batch(&mut self) {
        self.step(Input::Flush);
        let author = |(_, job)| {
            // Handoff and repair get nowhere.
            let Job::Write(_, write) = job else { return Outcome::Refused(Refusal::Busy) };
            let mut row = Row::default();
            row.write(write, Dot { incarnation: DiskIncarnation(1), number: 1 }, 0);
            Outcome::Row(row)
        };
        let done = Done {
            stage: Stage::Final { early: Vec::new() },
            gaps: Vec::new(),
            outcomes: self.batch.take().unwrap().jobs.into_iter().map(author).map(Some).collect(),
            layout: self.layout.clone(),
            holdings: holdings(1),
            has_chores: false,
            backlog: Backlog::Clear,
            next_deadline_ms: None,
        };
        self.step(Input::TaskDone { id: TaskId(0), output: Some(done) });
    }

    /// Writes values of these sizes in one batch. `None` is a deletion.
    fn write(&mut self, sizes: &[Option<usize>]) {
        for (number, size) in (1..).zip(sizes) {
            let value = size.map(|size| Bytes::from(vec![7; size]));
            let operation =
                Operation::Put { key: format!("{number}").into(), value, context: None };
            let tuning = Tuning { w: Level::All, r: Level::Count(1), ..Tuning::default() };
            let call = Call { keyspace: DEFAULT_KEYSPACE.into(), operation, tuning };
            self.step(Input::Request { token: Token(number), request: Request::Call(call.into()) });
        }
        self.run_batch();
    }

    fn reply(&mut self, merge: usize, outcome: Outcome) {
        let message = Message::Reply(self.merges[merge].0, outcome);
        self.step(Input::Message { from: PEER, message });
    }

    fn sizes(&self) -> Vec<usize> {
        self.merges.iter().map(|(_, rows)| *rows).collect()
    }
}

#[test]
fn writes_of_one_batch_share_a_message_and_its_reply() {
    let mut node = Coordinator::new();
    node.write(&[Some(256); 100]);
    assert_eq!(node.sizes(), [64, 36]);
    assert!(node.answers.is_empty());

    node.reply(1, Outcome::Stored);
    assert_eq!(node.answers, [true; 36]);
    node.reply(0, Outcome::Refused(Refusal::DiskFailed));
    assert_eq!(node.answers[36..], [false; 64]);
}

#[test]
fn large_values_and_deletions_are_kept_apart() {
    let mut node = Coordinator::new();
    node.write(&[Some(1), None, Some(1), None, None, Some(MAX_BYTES), Some(1)]);
    assert_eq!(node.sizes(), [2, 3, 1, 1]);
}

#[test]
fn a_partition_that_is_not_ready_fails_only_its_own_write() {
    let mut node = Coordinator::new();
    node.write(&[Some(1); 3]);
    node.reply(0, Outcome::Refused(Refusal::NotReady));
    assert_eq!(node.sizes(), [3, 1, 1, 1]);

    node.reply(1, Outcome::Refused(Refusal::NotReady));
    node.reply(2, Outcome::Stored);
    node.reply(3, Outcome::Stored);
    assert_eq!(node.answers, [false, true, true]);
}
