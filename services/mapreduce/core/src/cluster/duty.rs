//! The leader's duties: runs the dispatcher, proposes its changes, and holds its orders until those
//! changes are committed.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use synod_consensus::Epoch;
use synod_engine::{Instant, NodeId, SmallSet};
use synod_replica::{Duties, InteractiveDuties};

use super::dispatcher::Dispatcher;
use super::job::Change;
use super::state::{Batch, Mark};
use super::{Answer, Command, JobId, Jobs, Orders, Query, Report, Response, WorkerId};
use crate::rules::Rules;

type Proposals = synod_replica::Orders<()>;

/// Interval between checks for silent workers, slow tasks and lost proposals.
const TICK: Duration = Duration::from_millis(250);
/// Time after which a batch that was not applied is proposed again.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// A batch takes no further change once it has this size.
const BATCH_BYTES: usize = 256 << 10;
/// Number of held orders at which the duties restart. The log has then stalled for a long time.
const MAX_HELD: usize = 1 << 16;

/// A message from the server to the [`Duty`].
#[derive(Clone, Debug)]
pub enum DutyInput {
    /// The first message of each run of the duties, which have neither randomness nor a wall clock.
    Start {
        /// A random number that identifies the run.
        incarnation: u64,
        /// The current time, in milliseconds since 1970.
        now_ms: u64,
    },
    /// The report of a worker.
    Report {
        report: Report,
        is_isolating: bool,
    },
    /// A worker has stopped for good.
    Left(WorkerId),
    Draining(SmallSet<NodeId>),
}

pub struct Duty {
    /// `None` until [`DutyInput::Start`].
    dispatcher: Option<Dispatcher>,
    incarnation: u64,
    /// The last batch that was applied.
    mark: Mark,
    proposed: Option<Proposed>,
    /// Changes that wait for the proposed batch.
    changes: VecDeque<(JobId, u32, Change)>,
    /// Number of this run's changes that were applied.
    applied: usize,
    /// Orders, each with the number of changes that must be applied before it leaves.
    held: VecDeque<(usize, WorkerId, Orders)>,
    /// Whether a command was applied since the last flush.
    has_news: bool,
}

/// The batch in flight.
struct Proposed {
    command: Bytes,
    mark: Mark,
    changes: usize,
    since: Instant,
}

impl Duty {
    /// Proposes the next batch, or repeats one that may be lost.
    fn propose(&mut self, now_ms: u64, proposals: &mut Proposals) {
        let now = proposals.now();
        if let Some(proposed) = &mut self.proposed {
            if now.since(proposed.since) >= RETRY_AFTER {
                proposed.since = now;
                proposals.propose(proposed.command.clone());
            }
            return;
        }
        let (mut changes, mut encoded) = (Vec::new(), Vec::new());
        while encoded.len() < BATCH_BYTES
            && let Some(change) = self.changes.pop_front()
        {
            synod_codec::encode(&change, &mut encoded);
            changes.push(change);
        }
        if !changes.is_empty() {
            let (count, mark) = (changes.len(), (self.incarnation, self.mark.1 + 1));
            let batch = Batch { epoch: proposals.epoch(), after: self.mark, mark, now_ms, changes };
            let command = Command::Write(batch).encoded();
            proposals.propose(command.clone());
            self.proposed = Some(Proposed { command, mark, changes: count, since: now });
        }
    }
}

impl Duties<Jobs> for Duty {
    type Timer = ();

    fn begin(epoch: Epoch) -> Option<Bytes> {
        Some(Command::Begin(epoch).encoded())
    }

    fn has_begun(state: &Jobs, epoch: Epoch) -> bool {
        state.contents.epoch == epoch
    }

    fn start(state: &Jobs, _: &mut Proposals) -> Self {
        Self {
            dispatcher: None,
            incarnation: 0,
            mark: state.contents.mark,
            proposed: None,
            changes: VecDeque::new(),
            applied: 0,
            held: VecDeque::new(),
            has_news: true,
        }
    }

    fn applied(&mut self, _: &Response, _: &mut Proposals) {
        self.has_news = true;
    }

    fn fired(&mut self, state: &Jobs, (): (), proposals: &mut Proposals) {
        proposals.set_timer((), TICK);
        if let Some(dispatcher) = &mut self.dispatcher {
            dispatcher.tick(state, proposals.now());
        }
    }

    fn asked(&mut self, state: &Jobs, query: &Query, proposals: &mut Proposals) -> Option<Answer> {
        self.dispatcher.as_ref()?.answer(state, *query, proposals.now())
    }
}

impl InteractiveDuties<Jobs> for Duty {
    type Input = DutyInput;
    type Output = (WorkerId, Orders);

    fn receive(&mut self, state: &Jobs, input: DutyInput, proposals: &mut Proposals) {
        let now = proposals.now();
        match (input, &mut self.dispatcher) {
            (DutyInput::Start { incarnation, now_ms }, _) => {
                assert!(self.dispatcher.is_none(), "a run of the duties starts once");
                (self.incarnation, self.mark) = (incarnation, state.contents.mark);
                self.dispatcher = Some(Dispatcher::new(state, incarnation, now, now_ms));
                proposals.set_timer((), TICK);
            }
            (DutyInput::Report { report, is_isolating }, Some(dispatcher)) => {
                dispatcher.on_report(report, is_isolating, now);
            }
            (DutyInput::Left(worker), Some(dispatcher)) => dispatcher.remove_worker(worker),
            (DutyInput::Draining(nodes), Some(dispatcher)) => dispatcher.draining = nodes,
            (_, None) => unreachable!("the start is the first input"),
        }
    }

    fn flush(&mut self, state: &Jobs, proposals: &mut Proposals, outputs: &mut Vec<Self::Output>) {
        let Some(dispatcher) = &mut self.dispatcher else { return };
        let (now, mark) = (proposals.now(), state.contents.mark);
        if let Some(proposed) = self.proposed.take_if(|proposed| proposed.mark == mark) {
            (self.mark, self.applied) = (mark, self.applied + proposed.changes);
        }
        if mark != self.mark || self.held.len() > MAX_HELD {
            // A foreign mark is that of an earlier run in this epoch, whose batch came late.
            return proposals.restart();
        }
        if core::mem::take(&mut self.has_news) {
            dispatcher.follow(state);
        }
        let orders = dispatcher.dispatch(state, now);
        self.changes.extend(dispatcher.take_changes());
        let now_ms = dispatcher.wall_clock_ms(now);
        let in_flight = self.proposed.as_ref().map_or(0, |proposed| proposed.changes);
        let needed = match state.rules.results_are_durable_before_use() {
            true => self.applied + in_flight + self.changes.len(),
            false => 0,
        };
        self.held.extend(orders.into_iter().map(|(worker, orders)| (needed, worker, orders)));
        self.propose(now_ms, proposals);
        while let Some((_, worker, orders)) =
            self.held.pop_front_if(|(needed, ..)| *needed <= self.applied)
        {
            outputs.push((worker, orders));
        }
    }
}
