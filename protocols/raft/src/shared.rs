//! Connects the handlers of [`synod_log`] to this protocol's settings, rules, timers and messages.

use synod_consensus::Epoch;
use synod_log::{
    LeaseRules, Numbered, Protocol, Settings, SharedMessage, SharedRules, SharedTimer,
};

use crate::{Config, Message, Raft, Rules, Timer};

impl<R: Rules> Config<R> {
    /// The settings of the shared handlers.
    pub(crate) fn shared(&self) -> Settings {
        Settings {
            node: self.part.node,
            bounds: self.bounds,
            timing: self.timing,
            priority_takeover_ms: self.priority_takeover_ms,
            forward_proposals: self.forward_proposals,
            rules: SharedRules {
                both_majorities: self.rules.both_majorities(),
                read_is_confirmed: self.rules.read_is_confirmed(),
                read_answer_is_fresh: self.rules.read_answer_is_fresh(),
                forwarded_once: self.rules.forwarded_once(),
                lease_is_kept: self.rules.promise_is_kept(),
                lease: LeaseRules {
                    counts_from_send: self.rules.lease_counts_from_send(),
                    allows_for_drift: self.rules.lease_allows_for_drift(),
                },
            },
        }
    }
}

impl<R: Rules> Protocol for Raft<R> {
    fn shared_timer(timer: SharedTimer) -> Timer {
        match timer {
            SharedTimer::Transfer => Timer::Transfer,
            SharedTimer::Read => Timer::Read,
            SharedTimer::Forward => Timer::Forward,
        }
    }

    fn shared_message(term: Epoch, message: SharedMessage) -> Message {
        match message {
            SharedMessage::ReadIndex(id) => Message::ReadIndex { term, id },
            SharedMessage::ReadIndexReply(id, result) => {
                Message::ReadIndexReply { term, id, result }
            }
            SharedMessage::Forward(Numbered { lane, first, items }) => {
                Message::Forward { term, lane, first, commands: items }
            }
            SharedMessage::Forwarded(Numbered { lane, first, items }) => {
                Message::Forwarded { term, lane, first, answers: items }
            }
        }
    }
}
