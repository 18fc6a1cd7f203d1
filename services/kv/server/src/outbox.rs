//! The buffer of replies to one client. Any thread can write to it.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::vec::Drain;

use synod_consensus::Refusal;
use synod_http::{IdPermutation, ReadinessProbe};
use synod_io::sync::lock;
use synod_kv_core::message::{Answer as KvAnswer, Response, Revision};
use synod_kv_core::wire::{self, Leader};
use synod_runtime::{Answer, Outcome, Reply};
use tokio::sync::{Notify, oneshot};

use crate::addresses::Addresses;
use crate::mvcc::{Task, bounded};
use crate::queue::{Ask, Asked};
use crate::watched::{Answered, Question, Watched};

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
}

#[derive(Debug, Default)]
struct Waiting {
    bytes: Vec<u8>,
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
    ) -> Self {
        Self {
            waiting: Mutex::default(),
            wake: Notify::new(),
            max_unread_bytes,
            max_bytes,
            is_full: AtomicBool::new(false),
            active_weight: AtomicU32::new(0),
            addresses,
            veil: None,
        }
    }

    /// Sets the mapping that hides session ids from the client.
    pub(crate) fn veiled(self, veil: Option<IdPermutation>) -> Self {
        Self { veil, ..self }
    }

    /// Counts requests that are about to be made.
    pub(crate) fn expect(&self, requests: u32) {
        self.lock().in_flight += requests;
    }

    /// Waits until there is something to take.
    pub(crate) async fn filled(&self) {
        self.wake.notified().await;
    }

    /// Moves all answers into `bytes`, which is empty. Returns the reads that found no room.
    pub(crate) fn take(&self, bytes: &mut Vec<u8>) -> Result<Vec<Asked>, Overflowed> {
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
        wire::admin::write(payload, &mut waiting.bytes);
        self.wake.notify_one();
    }

    /// Adds the answer to one request; true if the connection must be woken.
    fn push(&self, id: u64, mut outcome: wire::Outcome) -> bool {
        if let (Some(veil), wire::Outcome::Written(Response::Opened { session, .. })) =
            (&self.veil, &mut outcome)
        {
            session.0 = veil.hide(session.0);
        }
        let reply = wire::Reply { id, outcome };
        let mut waiting = self.lock();
        waiting.in_flight -= 1;
        if waiting.bytes.len() > self.max_bytes {
            waiting.overflowed = true;
        } else {
            reply.write(&mut waiting.bytes);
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

    fn refused(&self, refusal: Refusal) -> wire::Outcome {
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

/// The destination of the reply to one request.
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
        Self(To::Client { outbox, id, at_least, weight })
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

    /// Rejects an invalid request that was not proposed.
    pub(crate) fn refuse(mut self, what: String) {
        self.lighten();
        if let To::Client { outbox, id, .. } = self.0 {
            outbox.answer(id, wire::Outcome::BadRequest(what));
        }
    }

    pub(crate) fn readiness(question: ReadinessProbe) -> Self {
        Self(To::Readiness(question))
    }

    /// Delivers an answer. Returns the outbox whose connection must be woken, if any.
    fn deliver(self, answer: Answer<Watched>) -> Option<Arc<Outbox>> {
        match self.0 {
            To::Client { outbox, id, at_least, weight } => {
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
        if let To::Client { outbox, id, at_least, weight } = self.0 {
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
mod tests {
    use std::collections::BTreeMap;

    use bytes::BytesMut;
    use synod_engine::NodeId;
    use synod_kv_core::message::{Entry, Query};
    use synod_kv_core::wire::{FromServer, Outcome as WireOutcome};

    use super::*;

    fn outbox(max_bytes: usize) -> Arc<Outbox> {
        let configured = BTreeMap::from([(NodeId(2), "there:1".to_owned())]);
        let addresses = Addresses::new(configured, Arc::default, |_| None);
        Arc::new(Outbox::new(max_bytes / 2, max_bytes, Arc::new(addresses)))
    }

    fn replies(outbox: &Outbox) -> Vec<(u64, WireOutcome)> {
        let mut bytes = Vec::new();
        outbox.take(&mut bytes).unwrap();
        let mut bytes = BytesMut::from(&bytes[..]);
        let next = || match FromServer::read(&mut bytes).unwrap()? {
            FromServer::Reply(reply) => Some((reply.id, reply.outcome)),
            other => panic!("{other:?} is no reply"),
        };
        std::iter::from_fn(next).collect()
    }

    #[test]
    fn a_refusal_names_the_leader() {
        let outbox = outbox(1_000);
        outbox.expect(1);
        let refusal = Refusal::NotLeader { leader: Some(NodeId(2)) };
        ReplyTo::client(outbox.clone(), 7).written(Outcome::Refused(refusal));
        let leader = Some(Leader { node: NodeId(2), address: Some("there:1".into()) });
        assert_eq!(replies(&outbox), [(7, WireOutcome::Refused { refusal, leader })]);
        assert_eq!(outbox.in_flight(), 0);
    }

    #[test]
    fn a_batch_of_answers_wakes_a_connection_once() {
        let outbox = outbox(1_000);
        outbox.expect(4);
        let push = |id| outbox.push(id, WireOutcome::Unknown);
        assert_eq!([push(1), push(2), push(3)], [true, false, false]);
        assert_eq!(replies(&outbox).len(), 3);
        assert!(push(4), "what was taken does not wake for what comes next");
    }

    #[test]
    fn a_read_without_room_for_its_answer_comes_back_and_is_asked_again() {
        let outbox = outbox(1_000);
        let read = |id| ReplyTo::weighty(outbox.clone(), id, 0, 5);
        let value = |bytes: usize| {
            let entry = Some(Entry { value: vec![0; bytes].into(), ..Entry::default() });
            Outcome::Done(Answered::Plain(KvAnswer::Value { revision: 1, entry }))
        };
        outbox.expect(3);
        let [first, second] = [read(1), read(2)];
        assert_eq!((first.has_room(), outbox.active_weight()), (true, 10));
        first.read(value(600));
        assert!(!second.has_room());
        second.postponed(Question::Plain(Query::Get { key: "k".into() }));
        assert_eq!((outbox.active_weight(), outbox.in_flight()), (0, 2));
        let mut bytes = Vec::new();
        let postponed = outbox.take(&mut bytes).unwrap();
        assert!(matches!(postponed[..], [Asked { id: 2, ask: Ask::Read { is_local: true, .. } }]));
        assert!(outbox.has_room());
    }

    #[test]
    fn answers_beyond_the_bound_are_dropped_and_the_connection_is_notified() {
        let outbox = outbox(100);
        outbox.expect(100);
        for id in 0..100 {
            outbox.push(id, WireOutcome::Unknown);
        }
        let mut bytes = Vec::new();
        assert!(outbox.take(&mut bytes).is_err());
        assert!(bytes.len() < 200);
        assert_eq!(outbox.in_flight(), 0, "dropped answers are answers");
    }
}
