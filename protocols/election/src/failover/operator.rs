//! Manual failover: an operator makes a replica take over from a healthy primary.
//!
//! The replica asks its primary to stop. The primary's user stops writing, and the final position
//! is persisted as the end of its leadership. The primary then leads again only through another
//! election, even after a restart, so the replica cannot miss a write. The replica waits until it
//! has reached that position, and then stands immediately.

use synod_engine::{Context, NodeId};

use super::{Cause, Config, Event, Failover, Message, Progress, Request, Role, Rules, Timer};
use crate::Leadership;

/// The state of an operator's failover request on this replica.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Mandate {
    /// Ask the primary to stop.
    TakeOver,
    /// The primary has stopped. Reach this position, then stand.
    Inherit(Progress),
    /// Stand regardless of the data.
    Force,
}

impl<R: Rules> Failover<R> {
    pub(super) fn ask(&mut self, context: &mut Context<'_, Self>, request: Request) {
        match request {
            Request::Reached(progress) => {
                self.data.progress = self.data.progress.max(progress);
                if progress.epoch == self.latest().epoch {
                    self.data.is_fresh = true;
                    if let Some(age) = self.config.data_age() {
                        context.set_timer(Timer::Age, age);
                    }
                }
            }
            Request::Stopped(progress) => self.stop(context, progress),
            Request::TakeOver => self.mandate(context, Mandate::TakeOver),
            Request::Force => self.mandate(context, Mandate::Force),
        }
    }

    fn mandate(&mut self, context: &mut Context<'_, Self>, mandate: Mandate) {
        let Config { node, shards, .. } = &*self.config;
        if self.latest().leader == *node || !shards[self.shard].has_slots {
            return;
        }
        self.mandate = Some(mandate);
        context.set_timer(Timer::Mandate, self.config.mandate());
        if mandate == Mandate::TakeOver {
            context.send(self.latest().leader, Message::HandOver);
        }
    }

    /// Handles a replica's request to take over.
    pub(super) fn hand_over(&mut self, context: &mut Context<'_, Self>, successor: NodeId) {
        if self.latest().leader != self.config.node
            || self.config.shard_of(successor) != Some(self.shard)
        {
            return;
        }
        let epoch = self.latest().epoch;
        if let Some(progress) = self.memory.stopped {
            context.send(successor, Message::Stopped { epoch, progress });
        } else if self.role == Role::Leading {
            if self.config.rules.primary_stops() {
                self.role = Role::Stopping { heir: successor };
                context.emit(Event::Stop);
            } else {
                context.send(successor, Message::Stopped { epoch, progress: self.data.progress });
            }
        }
    }

    /// Handles the local user's confirmation that writes have stopped.
    fn stop(&mut self, context: &mut Context<'_, Self>, progress: Progress) {
        let Role::Stopping { heir } = self.role else { return };
        self.data.progress = progress;
        self.memory.stopped = Some(progress);
        context.persist(self.memory.clone());
        context.send(heir, Message::Stopped { epoch: self.latest().epoch, progress });
        context.emit(Event::Leaderless);
        self.orphan(context);
    }

    /// Handles the primary's confirmation that it stopped at `progress`.
    pub(super) fn inherit(&mut self, ended: Leadership, progress: Progress) {
        if self.mandate == Some(Mandate::TakeOver) && ended == self.latest() {
            self.mandate = Some(Mandate::Inherit(progress));
        }
    }

    /// The reason for this replica to stand for election, if any.
    pub(super) fn cause(&self) -> Option<Cause> {
        let Config { node, shards, rules, .. } = &*self.config;
        let leader = self.latest().leader;
        match self.mandate {
            _ if !shards[self.shard].has_slots => None,
            Some(Mandate::Force) => Some(Cause::Force),
            Some(Mandate::Inherit(all)) if self.data.progress >= all || !rules.heir_has_all() => {
                Some(Cause::HandOver)
            }
            // A primary that has stopped no longer leads, so it need not be suspected first.
            _ if leader == *node || self.has_failed(leader) => Some(Cause::Failed),
            _ => None,
        }
    }
}
