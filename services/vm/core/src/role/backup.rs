//! The backup: acknowledges the log on arrival, has its guest replay it, and goes live if it wins
//! the test-and-set.

use alloc::format;
use alloc::vec::Vec;
use core::mem;

use synod_engine::{Input, LinkState, NodeId};

use super::peer::{LOST, Peer};
use super::{Ledger, Next};
use crate::node::{Core, Cx, notify};
use crate::{
    Done, Entry, Event, Message, Notice, Order, Request, Rules, Standing, Status, Suspicion, Vm,
};

#[derive(Clone, Debug)]
pub(crate) struct Backup {
    pub(crate) ledger: Ledger,
    primary: Peer,
    received: u64,
    owes_ack: bool,
    stage: Stage,
}

#[derive(Clone, Copy, Debug)]
enum Stage {
    /// The primary releases outputs without waiting, so this replica may lack their log entries.
    CatchingUp,
    /// The output rule holds, in this epoch.
    Protecting(u64),
    /// The backup has won this epoch, and its guest consumes the rest of the log.
    Won(u64),
}

impl Backup {
    pub(crate) fn new(cx: &mut Cx<'_>, ledger: Ledger, primary: NodeId) -> Self {
        cx.send(primary, Message::Join(ledger.position));
        let (received, primary) = (ledger.position.entries, Peer::new(primary));
        Self { ledger, primary, received, owes_ack: false, stage: Stage::CatchingUp }
    }

    pub(crate) fn status(&self) -> Status {
        let is_behind = matches!(self.stage, Stage::CatchingUp);
        let standing = if is_behind { Standing::Joining } else { Standing::Backup };
        self.ledger.status(standing, self.primary.is_claiming())
    }

    pub(crate) fn step(&mut self, core: &mut Core, cx: &mut Cx<'_>, input: Input<Vm>) -> Next {
        match (self.stage, input) {
            (_, Input::Request { request: Request::Ran(progress), .. }) => {
                self.ledger.record(progress);
                let replayed = self.ledger.position.entries;
                assert!(replayed <= self.received, "a backup's guest has made an entry of its own");
                self.owes_ack = true;
            }
            (Stage::Won(_), _) => {}
            (Stage::Protecting(_), Input::Message { message: Message::TakeOver, .. })
                if core.health.interface.is_none() =>
            {
                return self.suspect(core, cx, Suspicion::Moved);
            }
            (Stage::Protecting(_), Input::Message { from, message: Message::Unreachable }) => {
                // A replaced relay must not pull the guest away from its successor.
                let newest = core.members.with(Standing::Relay).last();
                if newest <= Some(from) && self.ledger.position.relay <= from.0 {
                    return self.suspect(core, cx, Suspicion::Unreachable);
                }
            }
            (_, Input::Message { from, message }) if from == self.primary.id => {
                return self.on_message(core, cx, message);
            }
            (_, Input::Link { peer, state: LinkState::Closed }) if peer == self.primary.id => {
                return self.suspect(core, cx, Suspicion::Closed);
            }
            (stage, Input::Timer(())) => {
                self.owes_ack = true;
                if let Some(why) = self.primary.tick(core, cx) {
                    return self.suspect(core, cx, why);
                }
                // A backup with a fault of its own would serve no better.
                let can_take_over = matches!(stage, Stage::Protecting(_)) && core.health.is_good();
                if self.primary.is_unplugged() && can_take_over {
                    return self.suspect(core, cx, Suspicion::NoInterface);
                }
            }
            (Stage::Protecting(epoch), Input::TaskDone { output: Done::Claimed(answer), .. }) => {
                match self.primary.answered(core, cx, answer) {
                    Some(true) => self.stage = Stage::Won(epoch + 1),
                    Some(false) => return Next::Halt(LOST.into()),
                    None => {}
                }
            }
            (stage, Input::Flush) if mem::take(&mut self.owes_ack) => {
                let (received, replayed) = (self.received, self.ledger.position.entries);
                let protects = matches!(stage, Stage::Protecting(_));
                cx.send(self.primary.id, Message::Ack { received, replayed, protects });
            }
            _ => {}
        }
        let has_unread = self.ledger.position.entries < self.received;
        match self.stage {
            Stage::Won(_) if has_unread && core.rules.backup_consumes_the_log_first() => Next::Stay,
            Stage::Won(epoch) => Next::GoLive(epoch),
            Stage::CatchingUp | Stage::Protecting(_) => Next::Stay,
        }
    }

    fn on_message(&mut self, core: &mut Core, cx: &mut Cx<'_>, message: Message) -> Next {
        self.primary.on_received(&message);
        match message {
            Message::Log { first, .. } if first != self.received => {
                return self.suspect(core, cx, Suspicion::Closed);
            }
            Message::Log { entries, delivered, epoch, .. } => {
                self.ledger.outputs.acknowledge(delivered);
                self.receive(cx, entries, epoch);
            }
            Message::Backlog { first, outputs } => self.ledger.outputs.prepend(first, outputs),
            Message::Dismiss => return Next::Halt("the primary continues without it".into()),
            _ => {}
        }
        Next::Stay
    }

    fn receive(&mut self, cx: &mut Cx<'_>, entries: Vec<Entry>, epoch: Option<u64>) {
        if let (Stage::CatchingUp, Some(epoch)) = (self.stage, epoch) {
            (self.stage, self.owes_ack) = (Stage::Protecting(epoch), true);
            notify(cx, Notice::Protects);
        }
        if !entries.is_empty() {
            self.received += entries.len() as u64;
            self.owes_ack = true;
            cx.emit(Event::Order(Order::Replay(entries)));
        }
    }

    fn suspect(&mut self, core: &mut Core, cx: &mut Cx<'_>, why: Suspicion) -> Next {
        let Stage::Protecting(epoch) = self.stage else {
            return Next::Halt(format!("it lost the primary before it had caught up: {why}"));
        };
        self.primary.claim(core, cx, epoch, why);
        Next::Stay
    }
}
