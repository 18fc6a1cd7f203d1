//! Raft with the election of the paper (§5.2), without the additions of the thesis: there are no
//! pre-votes (§9.6), and a node votes even while it has a leader (§4.2.3).
//!
//! This wraps the normal engine. Each pre-vote is granted immediately, and each vote request is
//! marked as a leadership transfer. A candidate requests votes before its own is durable, and
//! continues until its timeout despite refusals. This allows comparison with the paper's figures,
//! but it is not safe.

use std::hash::Hasher;

use synod_consensus::ReplicatedLog;
use synod_engine::{Context, Corrupt, Effect, Engine, Input, Instant, To, When, Without};
use synod_raft::{Message, Raft};

/// A node that requests votes as soon as its election timer fires.
#[derive(Clone)]
pub(crate) struct Plain(Raft<Without>);

impl Plain {
    pub(crate) fn raft(&self) -> &Raft<Without> {
        &self.0
    }

    /// Forwards an input and its effects. Events and tasks are dropped, because nothing consumes
    /// them.
    fn pass(&mut self, context: &mut Context<'_, Self>, input: Input<Raft<Without>>) {
        let (now, mut effects) = (context.now(), Vec::new());
        self.0.step(&mut Context::new(now, context.random(), &mut effects), input);
        let mut asked = Vec::new();
        for effect in effects {
            match effect {
                Effect::Send {
                    to: To::Node(to), message: Message::PreVote { term, .. }, ..
                } => {
                    asked.push((to, term));
                }
                Effect::Send {
                    to: To::Node(to), message: message @ Message::Vote { .. }, ..
                } => {
                    context.send_now(to, message);
                }
                Effect::Send { to: To::Node(to), message, when: When::Held } => {
                    context.send(to, message);
                }
                Effect::Send { to: To::Node(to), message, when: When::Now } => {
                    context.send_now(to, message);
                }
                Effect::Send { to: To::Others, message, .. } => context.send_others(message),
                Effect::Persist(record) => context.persist(record),
                Effect::SetTimer { timer, after } => context.set_timer(timer, after),
                Effect::CancelTimer(timer) => context.cancel_timer(timer),
                Effect::StartTask { .. } | Effect::AbortTask(_) | Effect::Emit { .. } => {}
            }
        }
        for (from, term) in asked {
            let message = Message::PreVoteReply { term, granted: true, better: None };
            self.pass(context, Input::Message { from, message });
        }
    }
}

impl Engine for Plain {
    type Config = <Raft<Without> as Engine>::Config;
    type Message = Message;
    type Record = <Raft<Without> as Engine>::Record;
    type Timer = <Raft<Without> as Engine>::Timer;
    type Request = <Raft<Without> as Engine>::Request;
    type Event = <Raft<Without> as Engine>::Event;
    type Task = <Raft<Without> as Engine>::Task;
    type Output = <Raft<Without> as Engine>::Output;
    type Rules = <Raft<Without> as Engine>::Rules;
    type View = <Raft<Without> as Engine>::View;

    fn new(config: Self::Config) -> Self {
        Self(Raft::new(config))
    }

    fn replay(&mut self, record: Self::Record) -> Result<(), Corrupt> {
        self.0.replay(record)
    }

    fn step(&mut self, context: &mut Context<'_, Self>, input: Input<Self>) {
        let input = match input {
            Input::Message { from, message: Message::Vote { term, last, .. } } => {
                Input::Message { from, message: Message::Vote { term, last, transfer: true } }
            }
            Input::Message { message: Message::VoteReply { term, granted: false }, .. }
                if term <= self.0.status().epoch =>
            {
                return;
            }
            Input::Message { from, message } => Input::Message { from, message },
            Input::Start => Input::Start,
            Input::Timer(timer) => Input::Timer(timer),
            Input::Request { token, request } => Input::Request { token, request },
            Input::Cancel(token) => Input::Cancel(token),
            Input::Link { peer, state } => Input::Link { peer, state },
            Input::TaskDone { id, output } => Input::TaskDone { id, output },
            Input::Applied(position) => Input::Applied(position),
            Input::Flush => Input::Flush,
        };
        self.pass(context, input);
    }

    fn fingerprint<H: Hasher>(&self, now: Instant, hasher: &mut H) {
        self.0.fingerprint(now, hasher);
    }

    fn view(&self) -> Self::View {
        self.0.view()
    }
}
