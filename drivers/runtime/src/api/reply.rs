//! Delivery of a request's outcome to its caller.
//!
//! Next: the service, which either implements [`Reply`] or awaits a [`Oneshot`], as
//! `Handle::write` does.

use std::vec::Drain;

use synod_consensus::{Outcome, Refusal, StateMachine};
use synod_replica::Answer;
use tokio::sync::oneshot;

/// Receives one answer. Must not block: it runs on an apply thread, on the core thread, or on the
/// caller's thread if the request queue refuses it.
pub trait Reply<S: StateMachine>: Sized + Send + 'static {
    /// A proposal ended.
    fn written(self, outcome: Outcome<S::Response>);

    /// A read ended.
    fn read(self, outcome: Outcome<S::Answer>);

    /// An operation on the group ended.
    fn operated(self, outcome: Outcome<()>);

    /// Whether there is room for the answer to a read. If not, the state machine is not asked.
    fn has_room(&self) -> bool {
        true
    }

    /// A read comes back unanswered, since there was no [room](Self::has_room). It may be made again, as a
    /// [local](crate::Call::Local) one: this node has applied what its answer must reflect.
    fn postponed(self, query: S::Query) {
        drop(query);
        self.read(Outcome::Refused(Refusal::Busy));
    }

    /// Whether an answer is so large that it is to be delivered before there is another.
    fn is_large(answer: &S::Answer) -> bool {
        let _ = answer;
        false
    }

    /// Delivers many answers at once. Override it if the receiver can be woken once for all.
    fn all(answers: Drain<'_, (Self, Answer<S>)>) {
        for (reply, answer) in answers {
            reply.one(answer);
        }
    }

    /// A request ended.
    fn one(self, answer: Answer<S>) {
        match answer {
            Answer::Written(outcome) => self.written(outcome),
            Answer::Read(outcome) => self.read(outcome),
            Answer::Operated(outcome) => self.operated(outcome),
        }
    }
}

/// A reply that can be awaited, for programs that embed a node.
pub struct Oneshot<S: StateMachine>(oneshot::Sender<Answer<S>>);

impl<S: StateMachine> Oneshot<S> {
    pub(crate) fn new() -> (Self, oneshot::Receiver<Answer<S>>) {
        let (sender, receiver) = oneshot::channel();
        (Self(sender), receiver)
    }

    fn send(self, answer: Answer<S>) {
        // The caller may have given up.
        drop(self.0.send(answer));
    }
}

impl<S> Reply<S> for Oneshot<S>
where
    S: StateMachine + 'static,
    S::Response: Send,
    S::Answer: Send,
{
    fn written(self, outcome: Outcome<S::Response>) {
        self.send(Answer::Written(outcome));
    }

    fn read(self, outcome: Outcome<S::Answer>) {
        self.send(Answer::Read(outcome));
    }

    fn operated(self, outcome: Outcome<()>) {
        self.send(Answer::Operated(outcome));
    }
}
