//! Connects the handlers of [`synod_log`] to this protocol's settings, rules, timers and messages.

use synod_consensus::Epoch;
use synod_log::{
    LeaseRules, Numbered, Protocol, Settings, SharedMessage, SharedRules, SharedTimer, Timing,
};

use crate::{Config, Message, Rules, Timer, Zab};

impl<R: Rules> Config<R> {
    /// The settings of the shared handlers.
    pub(crate) fn shared(&self) -> Settings {
        Settings {
            node: self.part.node,
            bounds: self.bounds,
            // The sync limit is the timeout of transfers and of follower reads.
            timing: Timing {
                election_timeout_min_ms: self.sync_limit_ms,
                election_timeout_max_ms: self.sync_limit_ms,
                heartbeat_ms: self.heartbeat_ms,
                lease: None,
            },
            priority_takeover_ms: self.priority_takeover_ms,
            forward_proposals: self.forward_proposals,
            rules: SharedRules {
                both_majorities: self.rules.both_majorities(),
                read_is_confirmed: self.rules.read_is_confirmed(),
                read_answer_is_fresh: self.rules.read_answer_is_fresh(),
                forwarded_once: self.rules.forwarded_once(),
                // ZAB has no leases, so these rules never apply.
                lease_is_kept: true,
                lease: LeaseRules { counts_from_send: true, allows_for_drift: true },
            },
        }
    }
}

impl<R: Rules> Protocol for Zab<R> {
    fn shared_timer(timer: SharedTimer) -> Timer {
        match timer {
            SharedTimer::Transfer => Timer::Transfer,
            SharedTimer::Read => Timer::Read,
            SharedTimer::Forward => Timer::Forward,
        }
    }

    fn shared_message(epoch: Epoch, message: SharedMessage) -> Message {
        match message {
            SharedMessage::ReadIndex(id) => Message::Sync { epoch, id },
            SharedMessage::ReadIndexReply(id, result) => Message::SyncReply { epoch, id, result },
            SharedMessage::Forward(Numbered { lane, first, items }) => {
                Message::Request { epoch, lane, first, commands: items }
            }
            SharedMessage::Forwarded(Numbered { lane, first, items }) => {
                Message::Requested { epoch, lane, first, answers: items }
            }
        }
    }
}
