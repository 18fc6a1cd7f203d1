//! Simulated producers and workers, and the checks of the answers that they receive.

use std::collections::BTreeMap;
use std::time::Duration;

use synod_check::{DEFAULT_MAX_STEPS, Operation, check};
use synod_consensus::{Outcome, Refusal};
use synod_engine::{Engine, Instant, Violation};
use synod_queue::{Answer, Client, Command, Hold, Model, Query, Response, Step};
use synod_sim::replicated::{Answer as Reply, Call};
use synod_sim::{App, ClientId, Outside, Verdict, Workload};

/// Time after which an unanswered request is sent again.
const RETRY_INTERVAL: Duration = Duration::from_millis(300);

/// All clients of a run.
pub(crate) struct Clients {
    actors: Vec<Actor>,
    pushes: u64,
    /// The newest lease of each task.
    promises: BTreeMap<u64, Promise>,
    history: Vec<Operation<(u64, Step), ()>>,
}

struct Actor {
    client: Client,
    incarnation: u64,
    is_worker: bool,
    /// The index of the node that receives its requests.
    target: usize,
    pending: Option<Pending>,
    at: Option<Work>,
}

/// A worker's current task.
struct Work {
    hold: Hold,
    /// The time at which the worker finishes.
    done: Instant,
    /// Whether the worker stalls: it sends no reports and ignores the end of its lease.
    sleeps: bool,
}

/// A request that is repeated until it is answered.
struct Pending {
    request: Request,
    /// The time of the first attempt.
    since: Instant,
    /// The time of the last attempt. `None` after a redirect, so that the next is immediate.
    last: Option<Instant>,
    /// The number and time of each call.
    calls: Vec<(u64, Instant)>,
}

#[derive(Clone)]
enum Request {
    Write(Command),
    Working(u64),
}

/// A lease: no other worker may get the task before `until`.
struct Promise {
    attempt: u64,
    /// The time at which the worker received the lease.
    given_at: Instant,
    until: Instant,
}

impl Clients {
    /// Creates two producers that push `pushes` tasks in all, and `workers` workers.
    pub(crate) fn new(pushes: u64, workers: u64) -> Self {
        let actor = |id| Actor {
            client: Client::new(id),
            incarnation: 1,
            is_worker: id >= 2,
            target: id as usize,
            pending: None,
            at: None,
        };
        let actors = (0..2 + workers).map(actor).collect();
        Self { actors, pushes, promises: BTreeMap::new(), history: Vec::new() }
    }

    /// Describes the unfinished work, if any.
    pub(crate) fn missing(&self) -> Option<String> {
        let pushes = self.actors.iter().any(|actor| !actor.is_worker && actor.pending.is_some());
        (pushes || self.pushes > 0).then(|| "tasks are not pushed yet".to_owned())
    }

    /// Records an operation in the history. Without `ended`, its outcome is unknown.
    fn record(&mut self, actor: usize, step: (u64, Step), since: Instant, ended: Option<Instant>) {
        let (client, since) = (actor as u64, since.as_nanos());
        self.history.push(match ended {
            Some(at) => Operation::returned(client, since..=at.as_nanos(), step, ()),
            None => Operation::unknown(client, since, step),
        });
    }

    /// Abandons the pending request, whose outcome stays unknown.
    fn give_up(&mut self, id: usize) {
        let Some(Pending { request: Request::Write(command), since, .. }) =
            self.actors[id].pending.take()
        else {
            return;
        };
        match (command, &self.actors[id].at) {
            (Command::Push(push), _) => {
                self.record(id, (name(&push.work), Step::Pushed), since, None);
            }
            (Command::Done(done), Some(Work { hold, .. })) => {
                let step = (name(&hold.offer.work), Step::Done(done.attempt));
                self.record(id, step, since, None);
            }
            _ => {}
        }
    }

    /// Whether a worker must stop, since another may have its task.
    fn stops_in_time(&mut self, id: usize, now: Instant) -> bool {
        let at = &self.actors[id].at;
        let stops =
            at.as_ref().is_some_and(|current| current.hold.until() <= now && !current.sleeps);
        if stops {
            self.give_up(id);
            self.actors[id].at = None;
        }
        stops
    }

    /// Records a lease, and checks that it overlaps no other lease of the task.
    fn promise(&mut self, hold: &Hold, now: Instant) -> Result<(), Violation> {
        let (attempt, until) = (hold.offer.attempt, hold.until());
        let new = Promise { attempt, given_at: now, until };
        let Some(known) = self.promises.get_mut(&hold.offer.task) else {
            self.promises.insert(hold.offer.task, new);
            return Ok(());
        };
        let is_broken = if attempt == known.attempt {
            known.until = known.until.max(until);
            false
        } else if attempt > known.attempt {
            std::mem::replace(known, new).until > now
        } else {
            until > known.given_at
        };
        let detail = || format!("attempt {attempt} of task {}, and another", hold.offer.task);
        let invariant = "No Task Is Worked Twice In Time";
        if is_broken { Err(Violation { invariant, detail: detail() }) } else { Ok(()) }
    }

    /// Ends a worker's attempt, and checks that its lease had run out.
    fn over(&mut self, id: usize, now: Instant) -> Result<(), Violation> {
        match self.actors[id].at.take() {
            Some(Work { hold, .. }) if hold.until() > now => {
                let detail = format!("attempt {} of a worker in time", hold.offer.attempt);
                Err(Violation { invariant: "Who Reports In Time Keeps The Task", detail })
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Handles the response to a request. Returns a coverage point.
    fn responded(
        &mut self,
        id: usize,
        response: Response,
        since: Instant,
        now: Instant,
        work: Duration,
        sleeps: bool,
    ) -> Result<&'static str, Violation> {
        let Some(Pending { request: Request::Write(command), .. }) = self.actors[id].pending.take()
        else {
            return Ok("answered twice");
        };
        let held = self.actors[id].at.as_ref().map(|current| name(&current.hold.offer.work));
        match (command, response) {
            (Command::Push(push), Response::Pushed(_)) => {
                self.record(id, (name(&push.work), Step::Pushed), since, Some(now));
                Ok("task pushed")
            }
            (Command::Take(_), Response::Offered(offer)) => {
                let step = (name(&offer.work), Step::Offered(offer.attempt));
                self.record(id, step, since, Some(now));
                let hold = Hold::new(offer, since);
                if hold.until() <= now {
                    return Ok("offer came too late");
                }
                self.promise(&hold, now)?;
                self.actors[id].at = Some(Work { hold, done: now + work, sleeps });
                Ok("task taken")
            }
            (Command::Done(done), Response::Done) => {
                let work = held.expect("a finished worker had a task");
                self.record(id, (work, Step::Done(done.attempt)), since, Some(now));
                self.actors[id].at = None;
                Ok("task done")
            }
            (Command::Done(done), Response::Over) => {
                let work = held.expect("a finished worker had a task");
                self.record(id, (work, Step::Over(done.attempt)), since, Some(now));
                self.over(id, now)?;
                Ok("attempt expired")
            }
            (Command::Take(_), Response::Empty) => Ok("nothing to do"),
            (command, response) => {
                let detail = format!("{response:?} to {command:?}");
                Err(Violation { invariant: "Answers Fit", detail })
            }
        }
    }
}

/// The work of each task is a number.
fn name(work: &str) -> u64 {
    work.parse().expect("the work of each task is a number")
}

fn now<E: Engine, A: App<E>>(world: &Outside<'_, E, A>) -> Instant {
    Instant::START + world.now()
}

impl Actor {
    /// Chooses the next request.
    fn decide(&mut self, pushes: &mut u64, silence: Duration, now: Instant) -> Option<Request> {
        if !self.is_worker {
            *pushes = pushes.checked_sub(1)?;
            let push = self.client.push(pushes.to_string());
            return Some(Request::Write(Command::Push(push)));
        }
        match &self.at {
            None => Some(Request::Write(Command::Take(self.client.take(silence)))),
            Some(Work { hold, done, .. }) if *done <= now => {
                Some(Request::Write(Command::Done(self.client.done(hold.offer.attempt))))
            }
            Some(Work { sleeps: true, .. }) => None,
            Some(Work { hold, .. }) => Some(Request::Working(hold.offer.attempt)),
        }
    }
}

impl<E, A> Workload<E, A> for Clients
where
    E: Engine,
    A: App<E, Call = Call<Query>, Answer = Reply<Response, Answer>>,
{
    fn begin(&mut self, world: &mut Outside<'_, E, A>) {
        let clients = 0..self.actors.len() as u32;
        clients.for_each(|id| world.wake(ClientId(id), Duration::from_millis(u64::from(id))));
    }

    fn woken(&mut self, world: &mut Outside<'_, E, A>, client: ClientId) {
        let (id, now) = (client.0 as usize, now(world));
        let pause = Duration::from_millis(world.rng().between(10, 400));
        world.wake(client, pause);
        if self.stops_in_time(id, now) {
            world.reached("worker stops in time");
        }
        let silence = Duration::from_millis(world.rng().between(1_000, 4_000));
        if self.actors[id].at.is_some() && world.rng().chance(20_000) {
            world.reached("worker dies");
            self.give_up(id);
            let actor = &mut self.actors[id];
            (actor.at, actor.incarnation) = (None, actor.incarnation + 1);
            actor.client = Client::new(actor.incarnation << 32 | u64::from(client.0));
            return;
        }
        let actor = &mut self.actors[id];
        if actor.pending.is_none() {
            let request = actor.decide(&mut self.pushes, silence, now);
            actor.pending = request.map(|request| Pending {
                request,
                since: now,
                last: None,
                calls: Vec::new(),
            });
        }
        let Some(pending) = &mut actor.pending else { return };
        // Half of the workers report to the node that they know, and to no other.
        let is_sticky = id % 2 == 1 && matches!(pending.request, Request::Working(_));
        match pending.last {
            Some(last) if now.since(last) < RETRY_INTERVAL => return,
            Some(_) => actor.target += usize::from(!is_sticky),
            None => {}
        }
        let call = match &pending.request {
            Request::Write(command) => Call::Write(command.encode()),
            Request::Working(attempt) => Call::Read(Query::Working(*attempt)),
        };
        let node = world.nodes()[actor.target % world.nodes().len()];
        pending.last = Some(now);
        pending.calls.push((world.call(client, node, call), now));
    }

    fn answered(
        &mut self,
        world: &mut Outside<'_, E, A>,
        client: ClientId,
        call: u64,
        answer: A::Answer,
    ) {
        let (id, now) = (client.0 as usize, now(world));
        if self.stops_in_time(id, now) {
            world.reached("worker stops in time");
        }
        let actor = &mut self.actors[id];
        let Some(pending) = &mut actor.pending else { return };
        let Some((_, asked)) = pending.calls.iter().find(|(it, _)| *it == call) else { return };
        let (since, asked) = (pending.since, *asked);
        let result = match answer {
            Reply::Written(Outcome::Done(response)) => {
                let work = Duration::from_millis(world.rng().below(6_000));
                let sleeps = world.rng().chance(100_000);
                self.responded(id, response, since, now, work, sleeps)
            }
            Reply::Read(Outcome::Done(Answer::GoOn)) => {
                actor.pending = None;
                let Some(Work { hold, .. }) = &mut actor.at else { return };
                hold.go_on(asked);
                let hold = hold.clone();
                self.promise(&hold, now).map(|()| "worker goes on")
            }
            Reply::Read(Outcome::Done(Answer::Stop)) => {
                actor.pending = None;
                self.over(id, now).map(|()| "worker is stopped")
            }
            Reply::Written(Outcome::Refused(Refusal::NotLeader { leader }))
            | Reply::Read(Outcome::Refused(Refusal::NotLeader { leader })) => {
                let place = |leader| world.nodes().iter().position(|node| *node == leader);
                actor.target = leader.and_then(place).unwrap_or(actor.target + 1);
                pending.last = None;
                Ok("sent elsewhere")
            }
            Reply::Read(Outcome::Done(Answer::AskLeader)) => {
                actor.target += 1;
                actor.pending = None;
                Ok("sent to the leader")
            }
            _ => Ok("not answered"),
        };
        match result {
            Ok(point) => world.reached(point),
            Err(violation) => world.violated(violation),
        }
    }

    /// Checks that the history of each task is linearizable.
    fn finish(&mut self) -> Verdict {
        (0..self.actors.len()).for_each(|id| self.give_up(id));
        match check(&PerTask, &self.history, DEFAULT_MAX_STEPS) {
            synod_check::Verdict::Ok => Verdict::Sound,
            illegal => Verdict::Violated(Violation {
                invariant: "Linearizability",
                detail: format!("{illegal:?}"),
            }),
        }
    }
}

/// The model, partitioned by task.
struct PerTask;

impl synod_check::Model for PerTask {
    type Input = (u64, Step);
    type Output = ();
    type State = Model;
    type Key = u64;

    fn key(&self, (task, _): &(u64, Step)) -> u64 {
        *task
    }

    fn initial(&self) -> Model {
        Model::default()
    }

    fn step(&self, state: &Model, (_, step): &(u64, Step), _: Option<&()>) -> Option<Model> {
        state.after(*step)
    }
}
