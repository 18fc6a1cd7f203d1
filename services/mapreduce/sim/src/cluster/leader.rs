//! The leader's side of a simulated node: the duties with a check of their orders, and the server
//! in front of them.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use synod_consensus::Epoch;
use synod_engine::{SmallMap, Violation};
use synod_mapreduce_core::cluster::{
    Answer, Duty, DutyInput, JobId, Jobs, Orders, Query, Report, Response, Step, WorkerId,
};
use synod_mapreduce_core::{Attempt, Phase, Task};
use synod_replica::{Duties, InteractiveDuties};
use synod_sim::Caller;
use synod_sim::replicated::{Front, Port};

type Proposals = synod_replica::Orders<()>;
type State = Jobs;
type Output = (WorkerId, Result<Orders, Violation>);

/// The production duties. Orders are replaced by a violation if the committed state contradicts
/// them, or has changed in a forbidden way.
pub(super) struct CheckedDuty<const CONFIRMS_OUTPUTS: bool = true> {
    duty: Duty,
    /// The committed results of the reduces.
    results: BTreeMap<(JobId, Task), Attempt>,
}

impl<const CONFIRMS_OUTPUTS: bool> CheckedDuty<CONFIRMS_OUTPUTS> {
    fn check(&mut self, state: &State, orders: Orders) -> Result<Orders, Violation> {
        for assignment in &orders.start {
            let (job, Step::Task(work)) = (assignment.id.0, &assignment.step) else { continue };
            let tasks = state.tasks().find(|(other, _)| *other == job).map(|(_, tasks)| tasks);
            if tasks.is_some_and(|tasks| work.attempt.epoch > tasks.epoch()) {
                let detail = format!("job {job}: the epoch of {} is not committed", work.attempt);
                return Err(Violation { invariant: "Orders follow committed changes", detail });
            }
        }
        for (job, tasks) in state.tasks() {
            for (source, _) in tasks.results(Phase::Reduce) {
                let attempt = source.attempt;
                let first = *self.results.entry((job, attempt.task)).or_insert(attempt);
                if first != attempt {
                    let detail = format!("job {job}: {attempt} after {first}");
                    return Err(Violation {
                        invariant: "The result of a reduce never changes",
                        detail,
                    });
                }
            }
        }
        Ok(orders)
    }
}

impl<const CONFIRMS_OUTPUTS: bool> Duties<State> for CheckedDuty<CONFIRMS_OUTPUTS> {
    type Timer = ();

    fn begin(epoch: Epoch) -> Option<Bytes> {
        Duty::begin(epoch)
    }

    fn has_begun(state: &State, epoch: Epoch) -> bool {
        Duty::has_begun(state, epoch)
    }

    fn start(state: &State, proposals: &mut Proposals) -> Self {
        Self { duty: Duty::start(state, proposals), results: BTreeMap::new() }
    }

    fn applied(&mut self, response: &Response, proposals: &mut Proposals) {
        self.duty.applied(response, proposals);
    }

    fn fired(&mut self, state: &State, (): (), proposals: &mut Proposals) {
        self.duty.fired(state, (), proposals);
    }

    fn asked(&mut self, state: &State, query: &Query, proposals: &mut Proposals) -> Option<Answer> {
        self.duty.asked(state, query, proposals)
    }
}

impl<const CONFIRMS_OUTPUTS: bool> InteractiveDuties<State> for CheckedDuty<CONFIRMS_OUTPUTS> {
    type Input = DutyInput;
    type Output = Output;

    const CONFIRMS_OUTPUTS: bool = CONFIRMS_OUTPUTS;

    fn receive(&mut self, state: &State, input: DutyInput, proposals: &mut Proposals) {
        self.duty.receive(state, input, proposals);
    }

    fn flush(&mut self, state: &State, proposals: &mut Proposals, outputs: &mut Vec<Output>) {
        let mut all = Vec::new();
        self.duty.flush(state, proposals, &mut all);
        outputs.extend(all.into_iter().map(|(worker, orders)| (worker, self.check(state, orders))));
    }
}

/// The position of a message on a link. The simulator reorders messages and TCP does not, so a
/// receiver drops those that were overtaken.
pub(super) type Stamp = (Duration, u64);

/// A message from a node to a worker.
#[derive(Clone, Debug)]
pub(super) enum Down {
    NotLeader,
    Orders(WorkerId, Stamp, Result<Orders, Violation>),
}

/// Passes reports to the duties, and orders to the workers.
#[derive(Default)]
pub(super) struct Server {
    /// The latest call of each worker.
    links: SmallMap<WorkerId, Caller>,
    sent: u64,
}

impl Front<DutyInput, Output> for Server {
    type Call = Report;
    type Answer = Down;

    fn call(&mut self, port: &mut Port<'_, DutyInput, Down>, caller: Caller, report: Report) {
        let latest = self.links.entry(report.info.id).or_insert(caller);
        if latest.call <= caller.call {
            *latest = caller;
            if port.send(DutyInput::Report { report, is_isolating: true }).is_err() {
                port.answer(caller, Down::NotLeader);
            }
        }
    }

    fn output(&mut self, port: &mut Port<'_, DutyInput, Down>, (worker, orders): Output) {
        self.sent += 1;
        port.answer(self.links[&worker], Down::Orders(worker, (port.now(), self.sent), orders));
    }

    fn started(&mut self, port: &mut Port<'_, DutyInput, Down>) {
        // The time keeps incarnations distinct when a shrunk run has no random draws.
        let incarnation = port.rng().bits() ^ port.now().as_nanos() as u64;
        let start = DutyInput::Start { incarnation, now_ms: port.now().as_millis() as u64 };
        port.send(start).expect("the duties have just started");
    }
}
