//! The state machine: the replicated state of the queue.

use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};
use synod_consensus::{Epoch, Index, RestoreError, StateMachine};

use crate::{Answer, Command, Done, Offer, Push, Query, Response, Take};

/// Maximum number of waiting and assigned tasks.
pub const MAX_TASKS: usize = 1_000_000;
/// Maximum number of clients whose last request is remembered. Beyond it, the longest-idle client
/// is evicted, and a request that it repeats is applied again.
pub const MAX_CLIENTS: usize = 10_000;
/// The memory of a task beside its description, in bytes.
const TASK_BYTES: usize = 128;

/// The queue. Its maps are persistent, so a clone takes constant time.
#[derive(Clone, Default)]
pub struct Queue {
    counters: Counters,
    /// The memory of the waiting and assigned tasks.
    tasks_bytes: usize,
    waiting: OrdMap<u64, Arc<str>>,
    /// The assigned tasks, by attempt.
    taken: OrdMap<u64, Offer>,
    clients: OrdMap<u64, Last>,
    /// The clients by the index of their last request, so that eviction needs no scan.
    by_age: OrdSet<(Index, u64)>,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct Counters {
    /// The epoch of the newest begin command. Commands of other epochs are ignored.
    duties_epoch: Epoch,
    tasks: u64,
    attempts: u64,
}

/// A client's last request, with its response and log index.
#[derive(Clone, Serialize, Deserialize)]
struct Last {
    number: u64,
    response: Response,
    index: Index,
}

impl Last {
    /// Drops the description from an offer, which would keep it in memory after the task is done.
    fn without_work(mut self) -> Self {
        if let Response::Offered(offer) = &mut self.response {
            offer.work = Arc::default();
        }
        self
    }
}

/// The memory of a task. Its description counts twice, because a snapshot is built in memory.
fn task_bytes(work: &str) -> usize {
    TASK_BYTES + 2 * work.len()
}

impl Queue {
    /// The epoch of the duties whose commands are accepted.
    #[must_use]
    pub fn duties_epoch(&self) -> Epoch {
        self.counters.duties_epoch
    }

    /// The number of tasks that wait for a worker.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// The number of assigned tasks.
    #[must_use]
    pub fn taken(&self) -> usize {
        self.taken.len()
    }

    /// The assigned tasks.
    pub fn offers(&self) -> impl Iterator<Item = &Offer> {
        self.taken.values()
    }

    /// The task of this attempt, unless the attempt has ended.
    #[must_use]
    pub fn offer(&self, attempt: u64) -> Option<&Offer> {
        self.taken.get(&attempt)
    }

    /// Applies a request once. A repeated request gets the stored response while that is still true.
    fn once(
        &mut self,
        index: Index,
        client: Option<u64>,
        number: u64,
        act: impl FnOnce(&mut Self) -> Response,
    ) -> Response {
        let Some(client) = client else { return act(self) };
        match self.clients.get(&client) {
            Some(last) if number < last.number => return Response::Late,
            Some(last) if number == last.number && self.is_true(&last.response) => {
                return self.with_work(last).response;
            }
            Some(last) => {
                self.by_age.remove(&(last.index, client));
            }
            None if self.clients.len() >= MAX_CLIENTS => {
                self.by_age.remove_min().and_then(|(_, silent)| self.clients.remove(&silent));
            }
            None => {}
        }
        let response = act(self);
        self.by_age.insert((index, client));
        self.clients
            .insert(client, Last { number, response: response.clone(), index }.without_work());
        response
    }

    /// Undoes [`Last::without_work`], if the attempt still runs.
    fn with_work(&self, last: &Last) -> Last {
        let mut last = last.clone();
        if let Response::Offered(offer) = &mut last.response
            && let Some(running) = self.taken.get(&offer.attempt)
        {
            offer.work = running.work.clone();
        }
        last
    }

    fn is_true(&self, response: &Response) -> bool {
        match response {
            Response::Offered(offer) => self.taken.contains_key(&offer.attempt),
            Response::Empty | Response::Full => false,
            _ => true,
        }
    }

    fn push(&mut self, work: Arc<str>) -> Response {
        if self.waiting.len() + self.taken.len() >= MAX_TASKS {
            return Response::Full;
        }
        self.counters.tasks += 1;
        self.tasks_bytes += task_bytes(&work);
        self.waiting.insert(self.counters.tasks, work);
        Response::Pushed(self.counters.tasks)
    }

    fn take(&mut self, silence_ms: u64) -> Response {
        let Some((task, work)) = self.waiting.get_min().cloned() else { return Response::Empty };
        self.waiting.remove(&task);
        self.counters.attempts += 1;
        let offer = Offer { task, attempt: self.counters.attempts, work, silence_ms };
        self.taken.insert(offer.attempt, offer.clone());
        Response::Offered(offer)
    }

    fn expire(&mut self, epoch: Epoch, attempt: u64) {
        if epoch == self.counters.duties_epoch
            && let Some(offer) = self.taken.remove(&attempt)
        {
            self.waiting.insert(offer.task, offer.work);
        }
    }
}

impl StateMachine for Queue {
    type Response = Response;
    type Query = Query;
    type Answer = Answer;
    type Frozen = Self;

    fn apply(&mut self, index: Index, command: &[u8]) -> Response {
        match synod_codec::decode(command) {
            Ok(Command::Push(Push { client, number, work })) => {
                self.once(index, client, number, |queue| queue.push(work))
            }
            Ok(Command::Take(Take { client, number, silence_ms })) => {
                self.once(index, client, number, |queue| queue.take(silence_ms))
            }
            Ok(Command::Done(Done { client, number, attempt })) => {
                self.once(index, client, number, |queue| match queue.taken.remove(&attempt) {
                    Some(offer) => {
                        queue.tasks_bytes -= task_bytes(&offer.work);
                        Response::Done
                    }
                    None => Response::Over,
                })
            }
            Ok(Command::Begin(epoch)) => {
                self.counters.duties_epoch = epoch.max(self.counters.duties_epoch);
                Response::Noted
            }
            Ok(Command::Expire(epoch, attempt)) => {
                self.expire(epoch, attempt);
                Response::Noted
            }
            // Every node comes to the same result.
            Err(_) => Response::Noted,
        }
    }

    fn read(&self, query: &Query) -> Answer {
        match query {
            Query::Working(_) => Answer::AskLeader,
            Query::Size => Answer::Size(self.waiting() as u64, self.taken() as u64),
        }
    }

    fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.tasks_bytes
    }

    fn growth_bytes(&self, command: &[u8]) -> usize {
        let Ok(Command::Push(push)) = synod_codec::decode(command) else { return 0 };
        match push.client.and_then(|client| self.clients.get(&client)) {
            Some(last) if last.number == push.number && self.is_true(&last.response) => 0,
            Some(_) | None => task_bytes(&push.work),
        }
    }

    fn freeze(&self) -> Self {
        self.clone()
    }

    fn chunks(frozen: &Self) -> impl Iterator<Item = Bytes> {
        const CHUNK: usize = 256 << 10;
        let waiting: Vec<_> = frozen.waiting.iter().collect();
        let taken = Vec::from_iter(&frozen.taken);
        let clients =
            Vec::from_iter(frozen.clients.iter().map(|(id, last)| (id, frozen.with_work(last))));

        // A buffer that grows by doubling would take up to three times its size.
        let mut bytes = Vec::with_capacity(frozen.tasks_bytes / 2 + TASK_BYTES * clients.len());
        synod_codec::encode(&(frozen.counters, waiting, taken, clients), &mut bytes);
        let bytes = Bytes::from(bytes);
        let starts = (0..bytes.len()).step_by(CHUNK);
        starts.map(move |start| bytes.slice(start..bytes.len().min(start + CHUNK)))
    }

    fn restore(&self, chunks: impl Iterator<Item = Bytes>) -> Result<Self, RestoreError> {
        type Lists = (Counters, Vec<(u64, Arc<str>)>, Vec<(u64, Offer)>, Vec<(u64, Last)>);
        let bytes: Vec<u8> = Vec::from_iter(chunks).concat();
        let (counters, waiting, taken, clients): Lists =
            synod_codec::decode(&bytes).map_err(|error| RestoreError(error.to_string()))?;
        let works = waiting.iter().map(|(_, work)| work);
        let works = works.chain(taken.iter().map(|(_, offer)| &offer.work));
        let tasks_bytes = works.map(|work| task_bytes(work)).sum();
        let (waiting, taken) = (waiting.into_iter().collect(), taken.into_iter().collect());
        let by_age = clients.iter().map(|(client, last)| (last.index, *client)).collect();
        let clients = clients.into_iter().map(|(id, last)| (id, last.without_work())).collect();
        Ok(Self { counters, tasks_bytes, waiting, taken, by_age, clients })
    }
}
