//! The buffer of replies to one client. Any thread can write to it.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::vec::Drain;

use synod_client::wire::{HELLO, write_admin, write_reply};
use synod_consensus::Refusal;
use synod_http::{IdPermutation, ReadinessProbe};
use synod_io::sync::lock;
use synod_kv_core::message::{Answer as KvAnswer, Response, Revision};
use synod_kv_core::wire::{self, Leader};
use synod_net::hello::Version;
use synod_runtime::{Answer, Outcome, Reply};
use tokio::sync::{Notify, oneshot};

use crate::addresses::Addresses;
use crate::admission::Admitted;
use crate::mvcc::{Task, bounded};
use crate::queue::{Ask, Asked};
use crate::unread::Unread;
use crate::watched::{Answered, Question, Watched};

/// Interval at which a connection with paused watches checks the node's congestion.
const CONGESTION_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum capacity of an empty buffer that is kept for later replies.
const MAX_SPARE_BYTES: usize = 64 << 10;

/// Answers to one client that it has not been sent yet.
#[derive(Debug)]
pub(crate) struct Outbox {
    waiting: Mutex<Waiting>,
    wake: Notify,
    max_unread_bytes: usize,
    max_bytes: usize,
    /// Whether `max_unread_bytes` is reached. Reads are postponed while it is.
    is_full: AtomicBool,
    /// Total weight of the in-flight requests from the connection's queue.
    active_weight: AtomicU32,
    addresses: Arc<Addresses>,
    /// The mapping that hides the real session ids from the client.
    veil: Option<IdPermutation>,
    version: Version,
}

#[derive(Debug)]
struct Waiting {
    bytes: Vec<u8>,
    unread: Unread,
    /// Reads that came back, since there was no room for their answers.
    postponed: Vec<Asked>,
    in_flight: u32,
    /// Whether the connection has been woken since it last took the bytes.
    woken: bool,
    has_admin_request: bool,
    overflowed: bool,
}

/// The outbox exceeded its limit and dropped replies. The connection must close.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Overflowed;

impl Outbox {
    /// An outbox that answers no more reads beyond `max_unread_bytes`, and overflows beyond `max_bytes`.
    pub(crate) fn new(
        max_unread_bytes: usize,
        max_bytes: usize,
        addresses: Arc<Addresses>,
        unread: Unread,
    ) -> Self {
        let waiting = Waiting {
            bytes: Vec::new(),
            unread,
            postponed: Vec::new(),
            in_flight: 0,
            woken: false,
            has_admin_request: false,
            overflowed: false,
        };
        Self {
            waiting: Mutex::new(waiting),
            wake: Notify::new(),
            max_unread_bytes,
            max_bytes,
            is_full: AtomicBool::new(false),
            active_weight: AtomicU32::new(0),
            addresses,
            veil: None,
            version: HELLO.newest,
        }
    }

    /// Sets the connection's version, and the mapping that hides session ids from its client.
    pub(crate) fn for_client(self, version: Version, veil: Option<IdPermutation>) -> Self {
        Self { veil, version, ..self }
    }

    /// Counts requests that are about to be made.
    pub(crate) fn expect(&self, requests: u32) {
        self.lock().in_flight += requests;
    }

    /// Waits until there is something to take, or the congestion may have changed. `is_paused` says
    /// that the connection waits for the end of a congestion.
    pub(crate) async fn filled(&self, is_paused: bool) {
        if is_paused {
            tokio::time::timeout(CONGESTION_INTERVAL, self.wake.notified()).await.ok();
        } else {
            self.wake.notified().await;
        }
    }

    /// Whether the node's clients together have too many unread replies.
    pub(crate) fn is_congested(&self) -> bool {
        self.lock().unread.is_congested()
    }

    /// Records that all earlier output is sent, and that the connection now sends `size_bytes`.
    pub(crate) fn begin_batch(&self, size_bytes: usize) {
        let waiting = &mut *self.lock();
        waiting.unread.sending_bytes = size_bytes;
        waiting.unread.charge(waiting.bytes.len());
    }

    /// Moves all answers into `bytes`, which is empty. Returns the reads that found no room.
    pub(crate) fn take(&self, bytes: &mut Vec<u8>) -> Result<Vec<Asked>, Overflowed> {
        if bytes.capacity() > MAX_SPARE_BYTES {
            *bytes = Vec::new();
        }
        let mut waiting = self.lock();
        waiting.woken = false;
        std::mem::swap(&mut waiting.bytes, bytes);
        self.is_full.store(false, Ordering::Relaxed);
        if waiting.overflowed {
            Err(Overflowed)
        } else {
            Ok(std::mem::take(&mut waiting.postponed))
        }
    }

    /// Whether there is room for answers to reads.
    pub(crate) fn has_room(&self) -> bool {
        !self.is_full.load(Ordering::Relaxed)
    }

    /// Total weight of the in-flight requests from the connection's queue.
    pub(crate) fn active_weight(&self) -> u32 {
        self.active_weight.load(Ordering::Relaxed)
    }

    /// Requests without an answer.
    pub(crate) fn in_flight(&self) -> u32 {
        self.lock().in_flight
    }

    /// Adds the answer to one request, and wakes the connection.
    pub(crate) fn answer(&self, id: u64, outcome: wire::Outcome) {
        if self.push(id, outcome) {
            self.wake.notify_one();
        }
    }

    /// Counts an admin request. Returns false if the previous one is still unanswered.
    pub(crate) fn expect_admin(&self) -> bool {
        let mut waiting = self.lock();
        let is_first = !std::mem::replace(&mut waiting.has_admin_request, true);
        waiting.in_flight += u32::from(is_first);
        is_first
    }

    /// Adds the reply to the admin request, and wakes the connection.
    pub(crate) fn answer_admin(&self, payload: &[u8]) {
        let mut waiting = self.lock();
        waiting.in_flight -= 1;
        waiting.has_admin_request = false;
        waiting.overflowed |= waiting.bytes.len() > self.max_bytes;
        write_admin(payload, &mut waiting.bytes);
        self.wake.notify_one();
    }

    /// Adds the answer to one request; true if the connection must be woken.
    fn push(&self, id: u64, mut outcome: wire::Outcome) -> bool {
        if let (Some(veil), wire::Outcome::Written(Response::Opened { session, .. })) =
            (&self.veil, &mut outcome)
        {
            session.0 = veil.hide(session.0);
        }
        let mut reply = wire::Reply { id, outcome };
        let waiting = &mut *self.lock();
        if let Some(substitute) = waiting.unread.substitute(&reply.outcome, waiting.bytes.len()) {
            reply.outcome = substitute;
        }
        waiting.in_flight -= 1;
        if waiting.bytes.len() > self.max_bytes {
            waiting.overflowed = true;
        } else {
            write_reply(self.version, &reply, &mut waiting.bytes);
            waiting.unread.charge(waiting.bytes.len());
            if waiting.bytes.len() >= self.max_unread_bytes {
                self.is_full.store(true, Ordering::Relaxed);
            }
        }
        !std::mem::replace(&mut waiting.woken, true)
    }

    /// Keeps a read until there is room; true if the connection must be woken.
    fn postpone(&self, asked: Asked) -> bool {
        let mut waiting = self.lock();
        waiting.postponed.push(asked);
        !std::mem::replace(&mut waiting.woken, true)
    }

    pub(crate) fn refused(&self, refusal: Refusal) -> wire::Outcome {
        let leader = match refusal {
            Refusal::NotLeader { leader: Some(node) } => {
                Some(Leader { node, address: self.addresses.of(node) })
            }
            _ => None,
        };
        wire::Outcome::Refused { refusal, leader }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Waiting> {
        lock(&self.waiting)
    }
}

#[derive(Debug)]
pub struct ReplyTo(To);

#[derive(Debug)]
enum To {
    Client {
        outbox: Arc<Outbox>,
        id: u64,
        /// The minimum acceptable revision of the answer.
        at_least: Revision,
        /// The request's share of the connection's window.
        weight: u32,
        admitted: Admitted,
    },
    /// The node's own probe of whether it has caught up.
    Readiness(ReadinessProbe),
    /// A change of the cluster's state that this node proposed.
    Node(oneshot::Sender<Outcome<Response>>),
    /// A caller of the in-process handle.
    Caller(Waiter),
    /// The reply is discarded.
    Nobody,
}

struct Waiter(oneshot::Sender<Answer<Watched>>);

impl std::fmt::Debug for Waiter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Waiter")
    }
}

impl ReplyTo {
    /// A destination, and the receiver of its answer.
    pub(crate) fn caller() -> (Self, oneshot::Receiver<Answer<Watched>>) {
        let (sender, receiver) = oneshot::channel();
        (Self(To::Caller(Waiter(sender))), receiver)
    }

    pub(crate) fn client(outbox: Arc<Outbox>, id: u64) -> Self {
        Self::weighty(outbox, id, 0, 0)
    }

    /// A client that wants an answer of this revision or a later one, to a request of this weight.
    pub(crate) fn weighty(outbox: Arc<Outbox>, id: u64, at_least: Revision, weight: u32) -> Self {
        outbox.active_weight.fetch_add(weight, Ordering::Relaxed);
        Self(To::Client { outbox, id, at_least, weight, admitted: Admitted::default() })
    }

    /// Keeps the resources of a client's write until it is answered.
    pub(crate) fn holding(mut self, resources: Admitted) -> Self {
        if let To::Client { admitted, .. } = &mut self.0 {
            *admitted = resources;
        }
        self
    }

    pub(crate) fn node(outcome: oneshot::Sender<Outcome<Response>>) -> Self {
        Self(To::Node(outcome))
    }

    pub(crate) fn nobody() -> Self {
        Self(To::Nobody)
    }

    /// Releases the weight of a request that proved cheap, so that others can start.
    pub(crate) fn lighten(&mut self) {
        if let To::Client { outbox, weight, .. } = &mut self.0 {
            outbox.active_weight.fetch_sub(std::mem::take(weight), Ordering::Relaxed);
            outbox.wake.notify_one();
        }
    }

    /// Answers a request that was not proposed.
    pub(crate) fn decline(mut self, outcome: wire::Outcome) {
        self.lighten();
        if let To::Client { outbox, id, .. } = self.0 {
            outbox.answer(id, outcome);
        }
    }

    pub(crate) fn readiness(question: ReadinessProbe) -> Self {
        Self(To::Readiness(question))
    }

    /// Delivers an answer. Returns the outbox whose connection must be woken, if any.
    fn deliver(self, answer: Answer<Watched>) -> Option<Arc<Outbox>> {
        match self.0 {
            To::Client { outbox, id, at_least, weight, .. } => {
                outbox.active_weight.fetch_sub(weight, Ordering::Relaxed);
                let outcome = match answer {
                    Answer::Written(Outcome::Done(response)) => wire::Outcome::Written(response),
                    Answer::Read(Outcome::Done(answered)) => match answered {
                        Answered::Plain(answer) if answer.revision() < at_least => {
                            wire::Outcome::Behind { revision: answer.revision() }
                        }
                        Answered::Mvcc(revision, _) if revision < at_least => {
                            wire::Outcome::Behind { revision }
                        }
                        Answered::Plain(answer) => wire::Outcome::Read(answer),
                        Answered::Mvcc(_, reply) => wire::Outcome::Evaluated(bounded(reply)),
                        Answered::Long(read) => {
                            let ask = Ask::Task(Box::new(Task::Scan { read, at_least }));
                            return outbox.postpone(Asked { id, ask }).then_some(outbox);
                        }
                    },
                    // The read has panicked. A client would repeat it after a refusal.
                    Answer::Read(Outcome::Refused(Refusal::Cancelled)) => {
                        wire::Outcome::BadRequest(
                            "the read has met a bug; see the node's log".into(),
                        )
                    }
                    Answer::Operated(Outcome::Done(())) => wire::Outcome::Operated,
                    Answer::Written(Outcome::Refused(refusal))
                    | Answer::Read(Outcome::Refused(refusal))
                    | Answer::Operated(Outcome::Refused(refusal)) => outbox.refused(refusal),
                    Answer::Written(Outcome::Unknown)
                    | Answer::Read(Outcome::Unknown)
                    | Answer::Operated(Outcome::Unknown) => wire::Outcome::Unknown,
                };
                outbox.push(id, outcome).then_some(outbox)
            }
            To::Readiness(question) => {
                if let Answer::Read(Outcome::Done(_)) = answer {
                    question.answered();
                }
                None
            }
            To::Node(waiting) => {
                if let Answer::Written(outcome) = answer {
                    // The proposer may have given up.
                    drop(waiting.send(outcome));
                }
                None
            }
            To::Caller(Waiter(waiting)) => {
                // The caller may have given up.
                drop(waiting.send(answer));
                None
            }
            To::Nobody => None,
        }
    }
}

impl Reply<Watched> for ReplyTo {
    fn written(self, outcome: Outcome<Response>) {
        self.one(Answer::Written(outcome));
    }

    fn read(self, outcome: Outcome<Answered>) {
        self.one(Answer::Read(outcome));
    }

    fn operated(self, outcome: Outcome<()>) {
        self.one(Answer::Operated(outcome));
    }

    fn has_room(&self) -> bool {
        match &self.0 {
            To::Client { outbox, .. } => outbox.has_room(),
            To::Readiness(_) | To::Node(_) | To::Caller(_) | To::Nobody => true,
        }
    }

    fn postponed(self, query: Question) {
        if let To::Client { outbox, id, at_least, weight, .. } = self.0 {
            outbox.active_weight.fetch_sub(weight, Ordering::Relaxed);
            let ask = Ask::Read { query, at_least, is_local: true };
            if outbox.postpone(Asked { id, ask }) {
                outbox.wake.notify_one();
            }
        }
    }

    fn is_large(answered: &Answered) -> bool {
        /// Value size from which accurate accounting of unread bytes matters more than batching
        /// wake-ups.
        const LARGE_BYTES: usize = 4 << 10;
        let answer = match answered {
            Answered::Plain(answer) => answer,
            Answered::Mvcc(_, Ok(done)) => return done.output.size_bytes() >= LARGE_BYTES,
            Answered::Mvcc(_, Err(_)) | Answered::Long(_) => return false,
        };
        match answer {
            KvAnswer::Value { entry, .. } => {
                entry.as_ref().is_some_and(|entry| entry.value.len() >= LARGE_BYTES)
            }
            KvAnswer::Range { .. } | KvAnswer::Changes { .. } => true,
            KvAnswer::Compacted { .. } => false,
        }
    }

    fn all(answers: Drain<'_, (Self, Answer<Watched>)>) {
        let to_wake: Vec<_> = answers.filter_map(|(reply, answer)| reply.deliver(answer)).collect();
        for outbox in to_wake {
            outbox.wake.notify_one();
        }
    }

    fn one(self, answer: Answer<Watched>) {
        if let Some(outbox) = self.deliver(answer) {
            outbox.wake.notify_one();
        }
    }
}

#[cfg(test)]
mod tests;
