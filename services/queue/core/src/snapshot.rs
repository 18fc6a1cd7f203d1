//! The three formats of snapshots and backups.
//!
//! The *plain* format is that of releases up to 0.1.2, and the *extended* one begins with a mark. The format is the
//! only record of `is_extended`, which changes how a command is applied. A node that takes a snapshot before
//! its log has started the clock, as while it catches up on an old log, must therefore write the plain one.
//! Once the clock is started, the *clocked* format adds the clock and the starts of all timeouts to that.

use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::iter::once;
use core::num::NonZeroU32;

use bytes::Bytes;
use synod_codec::Malformed;
use synod_consensus::RestoreError;

use crate::clients::{Client, Last};
use crate::state::Counters;
use crate::tasks::Task;
use crate::{Name, Offer, Queues, State};

/// A plain snapshot begins with a number, and no number has ten bytes with the top bit set.
const EXTENDED: &[u8] = b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\xffqueues 1";
const CLOCKED: &[u8] = b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\xffqueues 2";
/// Room for a client's last request in a snapshot.
const CLIENT_BYTES: usize = 128;

/// The waiting tasks by number, the offers by attempt, and the clients by id.
type Plain = (Counters, Vec<(u64, Arc<str>)>, Vec<(u64, Offer)>, Vec<(u64, Last)>);
/// The number of the newest delay, the queues, and the clients.
type Extended = (Counters, u64, Vec<ExtendedQueue>, Vec<(Client, Last)>);
type ExtendedQueue = (Name, Option<NonZeroU32>, Vec<((State, u64), Task)>);
/// The clock, and the start of each task's timeout in the order of the tasks.
type Times = (u64, Vec<u64>);

pub(crate) fn encode(state: &Queues) -> Vec<u8> {
    // A buffer that grows by doubling would take up to three times its size.
    let clients_bytes = CLIENT_BYTES * state.clients.requests().len();
    let mut bytes = Vec::with_capacity(state.tasks.memory_bytes() / 2 + clients_bytes);
    match state.is_extended {
        true => encode_extended(state, &mut bytes),
        false => encode_plain(state, &mut bytes),
    }
    bytes
}

pub(crate) fn decode(bytes: &[u8]) -> Result<Queues, RestoreError> {
    let state = match (bytes.strip_prefix(CLOCKED), bytes.strip_prefix(EXTENDED)) {
        (Some(rest), _) => {
            synod_codec::decode(rest).map(|(extended, times)| restore(extended, Some(times)))
        }
        (_, Some(rest)) => synod_codec::decode(rest).map(|extended| restore(extended, None)),
        _ => decode_plain(bytes),
    };
    state.map_err(|error| RestoreError(error.to_string()))
}

/// The state for a digest, a row at a time.
pub(crate) fn digest_chunks(state: &Queues) -> impl Iterator<Item = Bytes> {
    fn row(row: &impl serde::Serialize) -> Bytes {
        synod_codec::to_vec(row).into()
    }

    let queues = state.tasks.queues().iter().flat_map(|(name, queue)| {
        let tasks = queue.tasks.iter().map(|((state, number), task)| {
            // Other tasks keep the timeout of their last attempt, unless a plain snapshot has lost it.
            let timeout = matches!(state, State::Taken | State::Delayed).then_some(task.timeout);
            row(&(state, number, &task.work, task.failures, &task.reason, timeout))
        });
        [row(&(name, queue.max_attempts, queue.tasks.len()))].into_iter().chain(tasks)
    });
    let clients = state.clients.requests().iter().map(|client| row(&client));
    let head = (state.counters, state.delays, state.is_extended, state.tasks.queues().len());
    // A state without a clock keeps the digest that nodes without one compute.
    let times = state.clock_s.into_iter().flat_map(|clock_s| once(clock_s).chain(starts(state)));
    [row(&head)].into_iter().chain(queues).chain(clients).chain(times.map(|time_s| row(&time_s)))
}

fn starts(state: &Queues) -> impl Iterator<Item = u64> {
    let tasks = state.tasks.queues().values().flat_map(|queue| queue.tasks.values());
    tasks.map(|task| task.timeout.start_s)
}

fn encode_extended(state: &Queues, bytes: &mut Vec<u8>) {
    let queues = state.tasks.queues().iter();
    let queues = Vec::from_iter(
        queues.map(|(name, queue)| (name, queue.max_attempts, Vec::from_iter(&queue.tasks))),
    );
    let clients = Vec::from_iter(state.clients.requests());
    bytes.extend(if state.has_clock() { CLOCKED } else { EXTENDED });
    synod_codec::encode(&(state.counters, state.delays, queues, clients), bytes);
    if let Some(clock_s) = state.clock_s {
        synod_codec::encode(&(clock_s, Vec::from_iter(starts(state))), bytes);
    }
}

fn restore(extended: Extended, times: Option<Times>) -> Queues {
    let (counters, delays, queues, clients) = extended;
    let (clock_s, starts) = times.unzip();
    let mut starts = starts.into_iter().flatten();
    let mut restored = Queues { counters, delays, clock_s, is_extended: true, ..Queues::default() };
    for (name, max_attempts, tasks) in queues {
        restored.tasks.set_limit(&name, max_attempts);
        for ((state, number), mut task) in tasks {
            task.timeout.start_s = starts.next().unwrap_or(0);
            restored.tasks.insert((name.clone(), number), state, task);
        }
    }
    for (client, last) in clients {
        restored.clients.record(client, last);
    }
    restored
}

fn encode_plain(state: &Queues, bytes: &mut Vec<u8>) {
    // Without a request to a named queue, only the default queue can exist.
    let tasks = state.tasks.queues().values().flat_map(|queue| queue.range(State::Waiting, 0));
    let waiting = Vec::from_iter(tasks.map(|(number, task)| (number, &task.work)));
    let offers = state.attempts().filter_map(|attempt| Some((attempt, state.offer(attempt)?)));
    let clients = state.clients.requests().iter().map(|((_, id), last)| (id, last));
    let lists = (state.counters, waiting, Vec::from_iter(offers), Vec::from_iter(clients));
    synod_codec::encode(&lists, bytes);
}

fn decode_plain(bytes: &[u8]) -> Result<Queues, Malformed> {
    let (counters, waiting, offers, clients): Plain = synod_codec::decode(bytes)?;
    let mut restored = Queues { counters, ..Queues::default() };
    let name = Name::default();
    for (number, work) in waiting {
        restored.tasks.insert((name.clone(), number), State::Waiting, Task::new(work));
    }
    for (attempt, offer) in offers {
        let timeout = restored.timeout(attempt, offer.silence_ms);
        let task = Task { timeout, ..Task::new(offer.work) };
        restored.tasks.insert((name.clone(), offer.task), State::Taken, task);
    }
    for (id, last) in clients {
        restored.clients.record((name.clone(), id), last);
    }
    Ok(restored)
}

#[cfg(test)]
mod tests {
    use synod_consensus::{Epoch, Index, StateMachine};

    use super::*;
    use crate::{Command, Push, Take};

    #[test]
    fn a_task_that_waits_again_has_the_same_digest_after_a_plain_snapshot() {
        let mut replayed = Queues::default();
        let commands = [
            Command::Push(Push { client: Some(1), number: 1, work: "work".into() }),
            Command::Take(Take { client: Some(1), number: 2, silence_ms: 500 }),
            Command::Expire(Epoch(0), 1),
        ];
        for (index, command) in (1..).zip(commands) {
            replayed.apply(Index(index), &synod_codec::to_vec(&command));
        }
        let mut restored = decode(&encode(&replayed)).unwrap();

        // Their snapshots differ once the format keeps the timeout of the last attempt.
        (replayed.is_extended, restored.is_extended) = (true, true);
        assert_ne!(encode(&restored), encode(&replayed));
        assert!(digest_chunks(&restored).eq(digest_chunks(&replayed)));
    }
}
