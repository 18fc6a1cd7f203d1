//! The state machine: applies the commands of the log.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::num::NonZeroU32;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_consensus::{Epoch, Index, RestoreError, StateMachine};

use crate::clients::{Clients, Last};
use crate::message::FREE_REASON_BYTES;
use crate::tasks::{Address, QUEUE_BYTES, Task, Tasks};
use crate::{Action, Answer, Command, Done, Failed, Name, Offer, Push, Query};
use crate::{Request, Response, State, Take, snapshot};

/// Maximum number of tasks in all queues.
pub const MAX_TASKS: usize = 1_000_000;
/// Maximum number of queues beside the default one.
pub const MAX_QUEUES: usize = 1_000;
/// The reason for the failure of an attempt that expired.
const SILENT: &str = "the worker was silent";

/// All queues of a cluster. A clone takes constant time.
#[derive(Clone, Default)]
pub struct Queues {
    pub(crate) counters: Counters,
    /// The number of the newest delay.
    pub(crate) delays: u64,
    /// Whether a [`Request`] was applied or the clock started.
    pub(crate) is_extended: bool,
    /// The replicated clock, once it is started.
    pub(crate) clock_s: Option<u64>,
    pub(crate) tasks: Tasks,
    pub(crate) clients: Clients,
}

/// The start of a snapshot in both formats. It cannot gain a field.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Counters {
    /// The epoch of the newest begin command. Commands of other epochs are ignored.
    pub(crate) duties_epoch: Epoch,
    tasks: u64,
    attempts: u64,
}

impl Queues {
    /// The number of tasks of all queues that are in `state`.
    pub fn count(&self, state: State) -> u64 {
        self.tasks.count(state)
    }

    pub fn total(&self) -> u64 {
        self.tasks.total()
    }

    /// Whether a worker of this queue would get a task.
    pub fn has_waiting(&self, name: &Name) -> bool {
        self.summary(name).waiting > 0
    }

    /// The attempts that are running.
    pub fn attempts(&self) -> impl Iterator<Item = u64> {
        self.tasks.attempts().keys().copied()
    }

    /// The number and the log index of the last request of a client of the default queue, unless the
    /// client was evicted.
    pub(crate) fn last_request(&self, client: u64) -> Option<(u64, Index)> {
        let last = self.clients.requests().get(&(Name::default(), client))?;
        Some((last.number, last.index))
    }

    /// Prepares a restored state for a new cluster, whose attempts are numbered above `attempt`. A
    /// worker that got its task after the backup then cannot end another worker's attempt.
    pub fn resume_beyond(&mut self, attempt: u64) {
        self.counters.attempts = attempt.max(self.counters.attempts);
    }

    /// The offer of a running attempt.
    pub(crate) fn offer(&self, attempt: u64) -> Option<Offer> {
        let address = self.tasks.attempts().get(&attempt)?;
        let Task { work, timeout, .. } = self.tasks.indexed(address, State::Taken);
        let silence_ms = timeout.duration_ms;
        Some(Offer { task: address.1, attempt, work: work.clone(), silence_ms })
    }

    /// The task of a running attempt, if a request to `queue` may name it.
    pub(crate) fn attempted(&self, queue: &Name, attempt: u64) -> Option<Address> {
        // Permissions are checked against the queue of the request. Only a user with rights to all
        // queues may use the default one.
        let address = self.tasks.attempts().get(&attempt)?;
        (queue.is_default() || *queue == address.0).then(|| address.clone())
    }

    /// The response to a request that must not be applied, because it is a repetition or is late.
    fn stored_response(&self, request: &Request) -> Option<Response> {
        let last = self.clients.requests().get(&(request.queue.clone(), request.client?))?;
        match &last.response {
            _ if request.number < last.number => Some(Response::Late),
            _ if request.number > last.number => None,
            // A response is repeated only while it is true.
            Response::Offered(offer) => self.offer(offer.attempt).map(Response::Offered),
            Response::Empty | Response::Full => None,
            response => Some(response.clone()),
        }
    }

    fn apply_once(&mut self, index: Index, request: Request) -> Response {
        if let Some(response) = self.stored_response(&request) {
            if let Response::Offered(offer) = &response {
                self.renew(offer.attempt);
            }
            return response;
        }

        let Request { queue, client, number, action } = request;
        let response = match action {
            Action::Push { work, delay_ms } => self.push(&queue, work, delay_ms),
            Action::Take { silence_ms } => self.take(&queue, silence_ms),
            Action::Done { attempt } => self.done(&queue, attempt),
            Action::Fail(failed) => self.fail(&queue, failed),
            Action::Retry { task } => self.retry(&queue, task),
            Action::Purge { state, task } => self.purge(&queue, state, task),
            Action::Limit { max_attempts } => self.limit(&queue, max_attempts),
        };
        if let Some(client) = client {
            let last = Last { number, response: response.clone(), index };
            self.clients.record((queue, client), last);
        }
        response
    }

    fn push(&mut self, queue: &Name, work: Arc<str>, delay_ms: u64) -> Response {
        if self.tasks.total() >= MAX_TASKS as u64 || !self.has_room_for(queue) {
            return Response::Full;
        }
        self.counters.tasks += 1;
        self.enqueue((queue.clone(), self.counters.tasks), Task::new(work), delay_ms);
        Response::Pushed(self.counters.tasks)
    }

    fn take(&mut self, name: &Name, silence_ms: u64) -> Response {
        let queue = self.tasks.queues().get(name);
        let oldest = queue.and_then(|queue| queue.range(State::Waiting, 0).next());
        let Some((number, _)) = oldest else { return Response::Empty };

        let address = (name.clone(), number);
        let mut task = self.tasks.remove(&address, State::Waiting);
        self.counters.attempts += 1;
        let attempt = self.counters.attempts;
        task.timeout = self.timeout(attempt, silence_ms);
        let offer = Offer { task: number, attempt, work: task.work.clone(), silence_ms };
        self.tasks.insert(address, State::Taken, task);
        Response::Offered(offer)
    }

    fn done(&mut self, queue: &Name, attempt: u64) -> Response {
        let Some(address) = self.attempted(queue, attempt) else { return Response::Over };
        self.tasks.remove(&address, State::Taken);
        Response::Done
    }

    fn fail(&mut self, queue: &Name, failed: Failed) -> Response {
        let Some(address) = self.attempted(queue, failed.attempt) else { return Response::Over };
        let mut task = self.tasks.remove(&address, State::Taken);
        if !failed.uncounted {
            task.failures = task.failures.saturating_add(1);
            task.reason = failed.reason;
            let limit = self.tasks.queues().get(&address.0).and_then(|queue| queue.max_attempts);
            if limit.is_some_and(|limit| task.failures >= limit.get()) {
                self.tasks.insert(address, State::Dead, task);
                return Response::Failed(State::Dead);
            }
        }
        Response::Failed(self.enqueue(address, task, failed.delay_ms))
    }

    fn retry(&mut self, queue: &Name, only: Option<u64>) -> Response {
        let numbers = self.select(queue, State::Dead, only);
        for number in &numbers {
            let address = (queue.clone(), *number);
            let Task { work, .. } = self.tasks.remove(&address, State::Dead);
            self.enqueue(address, Task::new(work), 0);
        }
        Response::Retried(numbers.len() as u64)
    }

    fn purge(&mut self, queue: &Name, state: Option<State>, only: Option<u64>) -> Response {
        let before = self.tasks.total();
        for state in State::ALL.into_iter().filter(|each| state.is_none_or(|only| only == *each)) {
            for number in self.select(queue, state, only) {
                self.tasks.remove(&(queue.clone(), number), state);
            }
        }
        Response::Purged(before - self.tasks.total())
    }

    fn limit(&mut self, queue: &Name, max_attempts: Option<NonZeroU32>) -> Response {
        if max_attempts.is_some() && !self.has_room_for(queue) {
            return Response::Full;
        }
        self.tasks.set_limit(queue, max_attempts);
        Response::Limited
    }

    fn expire(&mut self, attempt: u64) {
        // A plain snapshot has no failures. A node that counted them while it replays such a log
        // would disagree with a node that was restored from a snapshot.
        let uncounted = !self.is_extended;
        let failed = Failed { attempt, delay_ms: 0, reason: Some(SILENT.into()), uncounted };
        self.fail(&Name::default(), failed);
    }

    fn renew(&mut self, attempt: u64) {
        if let Some(address) = self.tasks.attempts().get(&attempt).cloned() {
            let mut task = self.tasks.remove(&address, State::Taken);
            task.timeout = self.timeout(attempt, task.timeout.duration_ms);
            self.tasks.insert(address, State::Taken, task);
        }
    }

    fn end_delay(&mut self, delay: u64) {
        if let Some(address) = self.tasks.delays().get(&delay).cloned() {
            let task = self.tasks.remove(&address, State::Delayed);
            self.enqueue(address, task, 0);
        }
    }

    /// Makes a task wait, at once or after a delay. Returns its state.
    fn enqueue(&mut self, address: Address, mut task: Task, delay_ms: u64) -> State {
        let state = if delay_ms == 0 { State::Waiting } else { State::Delayed };
        if state == State::Delayed {
            self.delays += 1;
            task.timeout = self.timeout(self.delays, delay_ms);
        }
        self.tasks.insert(address, state, task);
        state
    }

    /// The numbers of a queue's tasks in `state`: all of them, or `only` one.
    fn select(&self, name: &Name, state: State, only: Option<u64>) -> Vec<u64> {
        let Some(queue) = self.tasks.queues().get(name) else { return Vec::new() };
        let numbers = queue.range(state, only.unwrap_or(0)).map(|(number, _)| number);
        numbers.take_while(|number| only.is_none_or(|only| only == *number)).collect()
    }

    fn has_room_for(&self, queue: &Name) -> bool {
        queue.is_default()
            || self.tasks.queues().contains_key(queue)
            || self.tasks.named_queues() < MAX_QUEUES
    }
}

/// The request in a client's command. `None` for the commands of the duties.
fn request_of(command: Command) -> Option<Request> {
    let (client, number, action) = match command {
        Command::Push(Push { client, number, work }) => {
            (client, number, Action::Push { work, delay_ms: 0 })
        }
        Command::Take(Take { client, number, silence_ms }) => {
            (client, number, Action::Take { silence_ms })
        }
        Command::Done(Done { client, number, attempt }) => {
            (client, number, Action::Done { attempt })
        }
        Command::Request(request) => return Some(request),
        Command::Begin(_)
        | Command::Expire(..)
        | Command::EndDelays(..)
        | Command::StartClock
        | Command::Tick(..)
        | Command::Renew(_) => return None,
    };
    Some(Request { queue: Name::default(), client, number, action })
}

impl StateMachine for Queues {
    type Response = Response;
    type Query = Query;
    type Answer = Answer;
    type Frozen = Self;

    fn apply(&mut self, index: Index, command: &[u8]) -> Response {
        // Every node ignores an invalid command alike.
        let Ok(command) = synod_codec::decode::<Command>(command) else { return Response::Noted };
        self.is_extended |= matches!(command, Command::Request(_) | Command::StartClock);

        let current = self.counters.duties_epoch;
        match &command {
            Command::Begin(epoch) => self.counters.duties_epoch = current.max(*epoch),
            Command::Expire(epoch, attempt) if *epoch == current => self.expire(*attempt),
            Command::EndDelays(epoch, delays) if *epoch == current => {
                delays.iter().for_each(|delay| self.end_delay(*delay));
            }
            Command::StartClock => self.clock_s = self.clock_s.or(Some(0)),
            Command::Tick(epoch, value_s) if *epoch == current => {
                self.clock_s = self.clock_s.map(|clock_s| clock_s.max(*value_s));
            }
            Command::Renew(attempt) => self.renew(*attempt),
            // A client's request, or a command of a deposed leader.
            _ => {}
        }
        request_of(command).map_or(Response::Noted, |request| self.apply_once(index, request))
    }

    fn read(&self, query: &Query) -> Answer {
        self.answer(query)
    }

    fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.tasks.memory_bytes()
    }

    fn growth_bytes(&self, command: &[u8]) -> usize {
        let Some(request) = synod_codec::decode(command).ok().and_then(request_of) else {
            return 0;
        };
        if self.stored_response(&request).is_some() {
            return 0;
        }

        let exists = self.tasks.queues().contains_key(&request.queue);
        let queue_bytes = if exists { 0 } else { QUEUE_BYTES };
        match request.action {
            Action::Push { work, .. } => queue_bytes + Task::new(work).memory_bytes(),
            Action::Limit { max_attempts: Some(_) } => queue_bytes,
            // A worker must be able to give its task back on a full node.
            Action::Fail(Failed { reason: Some(reason), .. }) => {
                2 * reason.len().saturating_sub(FREE_REASON_BYTES)
            }
            _ => 0,
        }
    }

    fn uses_disk_reserve(command: &[u8]) -> bool {
        synod_codec::decode(command).is_ok_and(|command| {
            request_of(command).is_none_or(|request| !request.action.may_grow())
        })
    }

    fn freeze(&self) -> Self {
        self.clone()
    }

    fn chunks(frozen: &Self) -> impl Iterator<Item = Bytes> {
        const CHUNK_BYTES: usize = 256 << 10;
        let bytes = Bytes::from(snapshot::encode(frozen));
        let starts = (0..bytes.len()).step_by(CHUNK_BYTES);
        starts.map(move |start| bytes.slice(start..bytes.len().min(start + CHUNK_BYTES)))
    }

    fn restore(&self, chunks: impl Iterator<Item = Bytes>) -> Result<Self, RestoreError> {
        snapshot::decode(&Vec::from_iter(chunks).concat())
    }

    fn digest_version(&self) -> Option<u64> {
        Some(1)
    }

    fn digest_chunks(frozen: &Self) -> impl Iterator<Item = Option<Bytes>> {
        snapshot::digest_chunks(frozen).map(Some)
    }
}
