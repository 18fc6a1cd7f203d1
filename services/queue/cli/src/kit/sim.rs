//! The work queue as the simulator calls it: the smallest service that has all that one has.

use std::time::Duration;

use synod_harness::sim::Simulated;
use synod_queue::{Answer as QueryAnswer, Command, Query, Queue, Response, Watch};
use synod_sim::Plan;
use synod_sim::replicated::Call as Request;

use crate::kit::workload::{Answer, Call, Tasks};

/// Worker timeout. Longer than a leader takes to step down and be replaced.
const SILENCE: Duration = Duration::from_secs(4);

/// The part of `SILENCE` that workers can rely on, since clocks run up to a tenth too fast.
const RELIED_ON: Duration = Duration::from_millis(3_600);

impl Simulated for Tasks {
    type State = Queue;
    type Duties = Watch;

    const POINTS: &'static [&'static str] = &[
        "task taken",
        "task done",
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
        // Workers cannot rely on timeouts if clocks jump.
        let relied_on = if plan.mix.step.runs_ppm == 0 { RELIED_ON } else { Duration::ZERO };
        Self::new(0, SILENCE, relied_on)
    }

    fn state(&self) -> Queue {
        Queue::default()
    }

    fn request(&self, call: &Call) -> Request<Query> {
        Request::Write(match call.clone() {
            Call::Push(push) => Command::Push(push).encode(),
            Call::Take { take, .. } => Command::Take(take).encode(),
            Call::Done { done, .. } => Command::Done(done).encode(),
            Call::Working { attempt, .. } => return Request::Read(Query::Working(attempt)),
            Call::Size => return Request::Read(Query::Size),
        })
    }

    fn written(&self, response: Response) -> Answer {
        Answer::Written(response)
    }

    fn read(&self, answer: QueryAnswer) -> Option<Answer> {
        (answer != QueryAnswer::AskLeader).then_some(Answer::Read(answer))
    }

    fn point(&self, answer: &Answer) -> Option<&'static str> {
        match answer {
            Answer::Written(Response::Offered(_)) => Some("task taken"),
            Answer::Written(Response::Done) => Some("task done"),
            Answer::Written(Response::Over) | Answer::Read(QueryAnswer::Stop) => {
                Some("attempt over")
            }
            Answer::Read(QueryAnswer::GoOn) => Some("worker goes on"),
            Answer::Written(_) | Answer::Read(_) => None,
        }
    }
}
