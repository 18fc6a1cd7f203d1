//! The named queues as the simulator calls them.

use std::time::Duration;

use synod_consensus::{Index, StateMachine};
use synod_harness::sim::{Simulated, WRITE_ACKNOWLEDGED};
use synod_queue_core::{Answer as QueryAnswer, Command, Query, Queues, Response, State, Watch};
use synod_sim::Plan;
use synod_sim::replicated::Call as ReplicaCall;

use super::{Answer, Body, Call, Tasks};

/// Worker timeout. Longer than a leader takes to step down and be replaced.
const SILENCE: Duration = Duration::from_secs(4);

impl Simulated for Tasks {
    type State = Queues;
    type Duties = Watch;

    const POINTS: &'static [&'static str] = &[
        WRITE_ACKNOWLEDGED,
        "task taken",
        "task done",
        "task given back",
        "task delayed",
        "task dead",
        "task retried",
        "task purged",
        "attempt over",
        "worker goes on",
        "leader elected",
        "snapshot installed",
        "crash between write and sync",
        "partition of the leader",
        "pause of the leader",
        "write of unknown fate",
        "members changed",
        "leadership moved",
        "a core works alone",
    ];

    fn under(plan: &Plan) -> Self {
        // Clocks run up to a tenth too fast. Clients cannot rely on timeouts if clocks jump.
        let mut tasks = Self::new(0, SILENCE, if plan.mix.step.runs_ppm == 0 { 90 } else { 0 });
        // A simulation has no other users, so it can cover the default queue's own rules.
        tasks.queues[0] = Default::default();
        tasks
    }

    fn state(&self) -> Queues {
        let mut queues = Queues::default();
        queues.apply(Index::ZERO, &Command::StartClock.encode());
        queues
    }

    fn request(&self, call: &Call) -> ReplicaCall<Query> {
        match call.body.clone() {
            Body::Change(request) => ReplicaCall::Write(Command::Request(request).encode()),
            Body::Ask(question) => ReplicaCall::Read(Query::About(call.queue.clone(), question)),
        }
    }

    fn written(&self, response: Response) -> Answer {
        Answer::Written(response)
    }

    fn read(&self, answer: QueryAnswer) -> Option<Answer> {
        (answer != QueryAnswer::AskLeader).then_some(Answer::Read(answer))
    }

    fn point(&self, answer: &Answer) -> Option<&'static str> {
        Some(match answer {
            Answer::Written(Response::Offered(_)) => "task taken",
            Answer::Written(Response::Done) => "task done",
            Answer::Written(Response::Failed(State::Waiting)) => "task given back",
            Answer::Written(Response::Failed(State::Delayed)) => "task delayed",
            Answer::Written(Response::Failed(State::Dead)) => "task dead",
            Answer::Written(Response::Retried(1)) => "task retried",
            Answer::Written(Response::Purged(1)) => "task purged",
            Answer::Written(Response::Over) | Answer::Read(QueryAnswer::Stop) => "attempt over",
            Answer::Read(QueryAnswer::GoOn) => "worker goes on",
            Answer::Written(_) | Answer::Read(_) => return None,
        })
    }
}
