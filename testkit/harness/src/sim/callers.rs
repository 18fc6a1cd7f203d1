//! Simulated clients of any service. Each makes calls sequentially, and retries at each node in
//! turn until it gets a response or times out. The history is checked against the service's model.
//!
//! A service with its own clients shares the [`operator`](super::operator), its
//! [`rivals`](super::rivals), and the checks at the [end](super::recovery).

use std::time::Duration;

use bytes::Bytes;
use synod_check::{DEFAULT_MAX_STEPS, Operation, Return, Verdict as CheckVerdict, check};
use synod_consensus::{Outcome as Ended, Refusal, ReplicatedLog, StateMachine};
use synod_engine::{NodeId, Violation};
use synod_replica::Duties;
use synod_sim::replicated::{Answer as Reply, Call, Replica};
use synod_sim::{ClientId, Outside, Plan, Verdict, Workload};

use super::WRITE_ACKNOWLEDGED;
use super::draw::ClientSettings;
use super::operator::{OPERATOR, Operator};
use super::rivals::{RIVALS, Rivals};
use super::served::ClientSet;
use crate::workload::{Calls, Outcome};

/// Adapts a service's workload to the simulator.
pub trait Simulated: crate::workload::CheckedWorkload {
    /// The replicated state machine.
    type State: StateMachine + Clone;

    /// The leader's background duties, or `()` if there are none.
    type Duties: Duties<Self::State>;

    /// Coverage points that a large batch must reach at least once. Include [`WRITE_ACKNOWLEDGED`].
    const POINTS: &'static [&'static str];

    /// The clients of a run under this plan.
    fn under(plan: &Plan) -> Self;

    /// The state before all calls.
    fn state(&self) -> Self::State;

    /// The call as a replica takes it.
    fn request(&self, call: &Self::Call) -> Call<<Self::State as StateMachine>::Query>;

    /// The answer to a call that was written to the log.
    fn written(&self, response: <Self::State as StateMachine>::Response) -> Self::Answer;

    /// Converts the result of a read. Returns `None` if another node must be asked.
    fn read(&self, answer: <Self::State as StateMachine>::Answer) -> Option<Self::Answer>;

    /// The coverage point that this response reaches, if any.
    fn point(&self, answer: &Self::Answer) -> Option<&'static str> {
        let _ = answer;
        None
    }
}

/// A replica of such a service.
pub(super) type Serving<W> = Replica<<W as Simulated>::State, <W as Simulated>::Duties>;

type World<'a, L, W> = Outside<'a, L, Serving<W>>;

/// A client that sends empty writes to all nodes. They wake a hibernating
/// group, so that nodes that lost track of the leader learn of it.
const WAKER: ClientId = ClientId(u32::MAX);
const WAKE_EVERY: Duration = Duration::from_secs(10);

/// All clients of one run. The last client only reads the final state.
pub(super) struct Callers<W: Simulated> {
    workload: W,
    settings: ClientSettings,
    lanes: Vec<Lane<W>>,
    calls: Calls<W>,
    /// Calls that are no evidence: they surely did nothing, or were reads without an answer.
    void: Vec<usize>,
    operator: Option<Operator>,
    rivals: Option<Rivals>,
    is_quiet: bool,
    is_closing: bool,
    has_seen_all: bool,
}

struct Lane<W: Simulated> {
    client: W::Client,
    node: usize,
    /// Whether a refusal has already chosen the next node. After a timeout, the client moves on by
    /// one.
    is_directed: bool,
    /// Wake-ups before this time are stale.
    due: Duration,
    task: Option<Task<W>>,
}

/// A call and its repetitions.
struct Task<W: Simulated> {
    call: W::Call,
    /// The call's index in `calls`.
    place: usize,
    numbers: Vec<u64>,
    /// Number of attempts that were refused and had no effect.
    refused: usize,
    give_up: Duration,
}

impl<W: Simulated> Callers<W> {
    pub(super) fn new(workload: W, settings: ClientSettings) -> Self {
        let lane = |number: u32| Lane {
            client: workload.client(number.into()),
            node: number as usize,
            is_directed: false,
            due: Duration::ZERO,
            task: None,
        };
        Self {
            lanes: (0..=settings.sessions * settings.lanes).map(lane).collect(),
            workload,
            calls: Vec::new(),
            void: Vec::new(),
            operator: settings.churn.map(|think| Operator::new(think, settings.arbiters)),
            rivals: settings.rivals.map(Rivals::new),
            is_quiet: false,
            is_closing: false,
            has_seen_all: false,
            settings,
        }
    }

    fn is_last(&self, client: ClientId) -> bool {
        client.0 as usize + 1 == self.lanes.len()
    }

    /// Starts an idle client's next call, or pauses it.
    fn begin_call<L: ReplicatedLog>(&mut self, world: &mut World<'_, L, W>, client: ClientId) {
        let is_last = self.is_last(client);
        let is_free = self.lanes.iter().all(|lane| lane.task.is_none());
        let lane = &mut self.lanes[client.0 as usize];
        let call = match (self.is_closing, is_last) {
            (false, false) if !self.is_quiet || client.0 == 0 => {
                Some(self.workload.draw(&mut lane.client, world.rng()))
            }
            // The final client waits for the others, which may still change the state.
            (true, true) if is_free && !self.has_seen_all => {
                let call = self.workload.last(&mut lane.client);
                self.has_seen_all = call.is_none();
                call
            }
            _ => None,
        };
        let Some(call) = call else { return self.rest(world, client) };
        let timeout = Duration::from_millis(world.rng().between(5_000, 60_000));
        let give_up = if is_last { Duration::MAX } else { world.now() + timeout };
        let (place, numbers) = (self.calls.len(), Vec::new());
        let now = world.now().as_nanos() as u64;
        self.calls.push(Operation::unknown(client.0.into(), now, call.clone()));
        let twice = world.rng().chance(self.settings.twice_ppm) && self.workload.may_repeat(&call);
        lane.task = Some(Task { call, place, numbers, refused: 0, give_up });
        self.attempt(world, client);
        if twice {
            self.attempt(world, client);
        }
    }

    /// Makes the client's call, once more if it was made before.
    fn attempt<L: ReplicatedLog>(&mut self, world: &mut World<'_, L, W>, client: ClientId) {
        let nodes = world.nodes().len();
        let timeout = Duration::from_millis(world.rng().between(150, 900));
        let timeout = if self.is_quiet && !self.is_closing { 10 * timeout } else { timeout };
        let lane = &mut self.lanes[client.0 as usize];
        let node = world.nodes()[lane.node % nodes];
        lane.due = world.now() + timeout;
        let Some(task) = &mut lane.task else { return };
        task.numbers.push(world.call(client, node, self.workload.request(&task.call)));
        world.wake(client, timeout);
    }

    fn rest<L: ReplicatedLog>(&mut self, world: &mut World<'_, L, W>, client: ClientId) {
        let most = self.settings.think.as_nanos() as u64;
        let pause = Duration::from_millis(1) + Duration::from_nanos(world.rng().below(most + 1));
        self.lanes[client.0 as usize].due = world.now() + pause;
        world.wake(client, pause);
    }

    /// The call is over for the client.
    fn end<L: ReplicatedLog>(
        &mut self,
        world: &mut World<'_, L, W>,
        client: ClientId,
        outcome: &Outcome<W::Answer>,
    ) {
        let lane = &mut self.lanes[client.0 as usize];
        let Some(Task { call, place, .. }) = lane.task.take() else { return };
        match outcome {
            Outcome::Done(answer) => {
                self.workload.point(answer).into_iter().for_each(|point| world.reached(point));
                if self.workload.is_stored(&call, answer) {
                    world.reached(WRITE_ACKNOWLEDGED);
                }
                let at = world.now().as_nanos() as u64;
                self.calls[place].returned = Some(Return { at, output: answer.clone() });
            }
            Outcome::NotDone(_) => self.void.push(place),
            Outcome::Unknown(_) if self.workload.is_read(&call) => self.void.push(place),
            Outcome::Unknown(_) => world.reached("write of unknown fate"),
        }
        self.workload.ended(&mut lane.client, &call, outcome);
        self.rest(world, client);
    }

    /// Abandons the call. Its outcome is unknown unless all attempts were refused.
    fn give_up<L: ReplicatedLog>(&mut self, world: &mut World<'_, L, W>, client: ClientId) {
        let task = self.lanes[client.0 as usize].task.as_ref();
        let is_refused = task.is_some_and(|task| task.refused == task.numbers.len());
        let outcome = match is_refused {
            true => Outcome::NotDone("refused".into()),
            false => Outcome::Unknown("no answer".into()),
        };
        self.end(world, client, &outcome);
    }

    /// This copy of the call did nothing: asks the leader, or the next node.
    fn redirect<L: ReplicatedLog>(
        &mut self,
        world: &mut World<'_, L, W>,
        client: ClientId,
        leader: Option<NodeId>,
    ) {
        let hint = leader.and_then(|node| world.nodes().iter().position(|known| *known == node));
        let lane = &mut self.lanes[client.0 as usize];
        lane.node = hint.unwrap_or(lane.node + 1);
        lane.is_directed = true;
        let soon = Duration::from_millis(world.rng().between(1, 60));
        lane.due = world.now() + soon;
        world.wake(client, soon);
    }
}

impl<W: Simulated> ClientSet for Callers<W> {
    fn quieten(&mut self) {
        self.is_quiet = true;
        self.operator.iter_mut().for_each(Operator::close);
        self.rivals.iter_mut().for_each(Rivals::close);
    }

    fn close(&mut self) {
        self.quieten();
        self.is_closing = true;
    }

    fn missing(&self) -> Option<String> {
        if let Some(missing) = self.operator.as_ref().and_then(Operator::missing) {
            return Some(missing);
        }
        if let Some(busy) = self.lanes.iter().position(|lane| lane.task.is_some()) {
            return Some(format!("client {busy} has no answer"));
        }
        (!self.has_seen_all).then(|| "the final state has not been read".into())
    }

    fn may_change_members(&self) -> bool {
        self.rivals.is_some() || self.operator.as_ref().is_some_and(Operator::may_change_members)
    }

    fn counts(&self, node: NodeId) -> bool {
        self.operator.as_ref().is_none_or(|operator| operator.counts(node))
    }

    fn asked(&self) -> usize {
        self.calls.len()
    }

    fn unanswered_since(&self, first: usize) -> Option<String> {
        let answered = self.calls[first..].iter().any(|call| call.returned.is_some());
        (!answered).then(|| "no call is answered".into())
    }
}

impl<L: ReplicatedLog, W: Simulated> Workload<L, Serving<W>> for Callers<W> {
    fn begin(&mut self, world: &mut World<'_, L, W>) {
        world.wake(WAKER, WAKE_EVERY);
        if self.operator.is_some() {
            Operator::begin(world);
        }
        self.rivals.iter_mut().for_each(|rivals| rivals.begin(world));
        (0..self.lanes.len() as u32).for_each(|lane| self.rest(world, ClientId(lane)));
    }

    fn woken(&mut self, world: &mut World<'_, L, W>, client: ClientId) {
        if client == WAKER {
            for node in world.nodes().to_vec() {
                world.call(WAKER, node, Call::Write(Bytes::new()));
            }
            return world.wake(WAKER, WAKE_EVERY);
        }
        if client == OPERATOR {
            return self.operator.iter_mut().for_each(|operator| operator.woken(world));
        }
        if client.0 >= RIVALS {
            return self.rivals.iter_mut().for_each(|rivals| rivals.woken(world, client));
        }
        let now = world.now();
        let lane = &mut self.lanes[client.0 as usize];
        if now < lane.due {
            return;
        }
        let Some(task) = &lane.task else { return self.begin_call(world, client) };
        // Retry a non-idempotent call only if it certainly had no effect.
        let may_go_on = task.refused == task.numbers.len() || self.workload.may_repeat(&task.call);
        if now >= task.give_up || !may_go_on {
            return self.give_up(world, client);
        }
        if !std::mem::take(&mut lane.is_directed) {
            lane.node += 1;
        }
        self.attempt(world, client);
    }

    fn answered(
        &mut self,
        world: &mut World<'_, L, W>,
        client: ClientId,
        call: u64,
        reply: Reply<<W::State as StateMachine>::Response, <W::State as StateMachine>::Answer>,
    ) {
        if client == WAKER {
            return;
        }
        if client == OPERATOR {
            if let Some(operator) = &mut self.operator {
                operator.answered(world, call, reply);
            }
            return;
        }
        if client.0 >= RIVALS {
            return self.rivals.iter_mut().for_each(|it| it.answered(world, client, &reply));
        }
        let lane = &mut self.lanes[client.0 as usize];
        let Some(task) = lane.task.as_mut().filter(|task| task.numbers.contains(&call)) else {
            return;
        };
        match reply {
            Reply::Written(Ended::Done(response)) => {
                let answer = self.workload.written(response);
                self.end(world, client, &Outcome::Done(answer));
            }
            Reply::Read(Ended::Done(answer)) => match self.workload.read(answer) {
                Some(answer) => self.end(world, client, &Outcome::Done(answer)),
                None => self.redirect(world, client, None),
            },
            Reply::Written(Ended::Refused(refusal)) | Reply::Read(Ended::Refused(refusal)) => {
                task.refused += 1;
                let leader = match refusal {
                    Refusal::NotLeader { leader } => leader,
                    _ => None,
                };
                self.redirect(world, client, leader);
            }
            // A retry may reveal the outcome.
            Reply::Written(Ended::Unknown) | Reply::Read(Ended::Unknown) => {}
            Reply::Changed(_)
            | Reply::Transferred(_)
            | Reply::Stale { .. }
            | Reply::Status { .. } => {}
        }
    }

    fn finish(&mut self) -> Verdict {
        self.void.sort_unstable_by(|one, other| other.cmp(one));
        for call in self.void.drain(..) {
            self.calls.swap_remove(call);
        }
        let history = self.workload.history(std::mem::take(&mut self.calls));
        let detail = match check(&W::Model::default(), &history, DEFAULT_MAX_STEPS) {
            CheckVerdict::Ok => match self.workload.examine(&history) {
                Ok(()) => return Verdict::Sound,
                Err(detail) => detail,
            },
            CheckVerdict::Illegal(found) => found.explain(&history).to_string(),
            undecided @ CheckVerdict::Unknown { .. } => {
                return Verdict::Undecided(undecided.to_string());
            }
        };
        Verdict::Violated(Violation { invariant: "Linearizability", detail })
    }
}
