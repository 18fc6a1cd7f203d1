//! The relay: numbers inputs, drops duplicate outputs, and finds each primary a backup.
//!
//! The relay never decides which replica is live. It follows the primary with the newest epoch.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use synod_engine::{Input, LinkState, NodeId};

use super::Unacknowledged;
use crate::config::TICKS_PER_TIMEOUT;
use crate::node::{Core, Cx};
use crate::{Event, Inbound, Message, Request, Rules, Standing, Status, Vm};

/// Ticks of silence after which a replica is retired, unless it is the primary's backup.
const RETIRE_TICKS: u32 = 20 * TICKS_PER_TIMEOUT;

#[derive(Clone, Debug)]
pub(crate) struct Relay {
    /// The replicas with an open link.
    replicas: BTreeMap<NodeId, Replica>,
    pair: Option<Pair>,
    inputs: Unacknowledged<Inbound>,
    sent_inputs: u64,
    delivered: u64,
}

#[derive(Clone, Debug)]
struct Replica {
    status: Status,
    silent_ticks: u32,
}

#[derive(Clone, Copy, Debug)]
struct Pair {
    primary: NodeId,
    /// `None` while the first primary starts.
    epoch: Option<u64>,
    follower: Option<NodeId>,
}

impl Default for Relay {
    fn default() -> Self {
        let inputs = Unacknowledged::at(0);
        Self { replicas: BTreeMap::new(), pair: None, inputs, sent_inputs: 0, delivered: 0 }
    }
}

impl Relay {
    pub(crate) fn replicas(&self) -> impl Iterator<Item = (NodeId, Status)> {
        self.replicas.iter().map(|(id, replica)| (*id, replica.status))
    }

    pub(crate) fn step<R: Rules>(
        &mut self,
        core: &Core<R>,
        cx: &mut Cx<'_, R>,
        input: Input<Vm<R>>,
    ) {
        match input {
            Input::Request { request: Request::Input(input), .. } => self.inputs.push(input),
            Input::Request { request: Request::Move, .. } => {
                if let Some(backup) = self.pair.and_then(|pair| pair.follower) {
                    cx.send(backup, Message::TakeOver);
                }
            }
            Input::Message { from, message } => self.on_message(core, cx, from, message),
            Input::Link { peer, state: LinkState::Opened } if Some(peer) == self.primary() => {
                self.sent_inputs = 0;
            }
            Input::Link { peer, state: LinkState::Closed } => {
                self.replicas.remove(&peer);
                let is_spare = |replica: &Replica| replica.status.standing == Standing::Spare;
                let is_gone = |pair: Pair| !self.replicas.contains_key(&pair.primary);
                if self.pair.is_some_and(is_gone) && self.replicas.values().all(is_spare) {
                    cx.emit(Event::Lost);
                }
            }
            Input::Timer(()) => self.tick(cx),
            Input::Flush => while self.sent_inputs < self.inputs.end && self.send(cx) {},
            _ => {}
        }
    }

    fn primary(&self) -> Option<NodeId> {
        self.pair.filter(|pair| pair.epoch.is_some()).map(|pair| pair.primary)
    }

    /// Sends a batch of inputs. Returns false if there is no primary.
    fn send<R: Rules>(&mut self, cx: &mut Cx<'_, R>) -> bool {
        let Some(primary) = self.primary() else { return false };
        let (first, inputs) =
            self.inputs.batch(&mut self.sent_inputs, self.inputs.end, Inbound::size_bytes);
        cx.send(primary, Message::Inputs { first, inputs, delivered: self.delivered });
        true
    }

    fn on_message<R: Rules>(
        &mut self,
        core: &Core<R>,
        cx: &mut Cx<'_, R>,
        from: NodeId,
        message: Message,
    ) {
        match message {
            Message::Notice(notice) => cx.emit(Event::Notice(from, notice)),
            Message::Status(status) => {
                self.replicas.insert(from, Replica { status, silent_ticks: 0 });
                if let Standing::Primary { epoch, follower, .. } = status.standing {
                    self.update_pair(cx, Pair { primary: from, epoch: Some(epoch), follower });
                }
                self.assign_spare(core, cx);
            }
            Message::Outputs { epoch, first, outputs, stable } => {
                if self.pair.is_some_and(|pair| pair.epoch < Some(epoch)) {
                    self.update_pair(
                        cx,
                        Pair { primary: from, epoch: Some(epoch), follower: None },
                    );
                }
                // After a gap the primary sends them all again.
                if self.primary() == Some(from) && first <= self.delivered {
                    self.inputs.acknowledge(stable);
                    for output in outputs.into_iter().skip((self.delivered - first) as usize) {
                        self.delivered += 1;
                        cx.emit(Event::Output(output));
                    }
                }
            }
            _ => {}
        }
    }

    fn update_pair<R: Rules>(&mut self, cx: &mut Cx<'_, R>, new: Pair) {
        let Some(old) = self.pair.filter(|old| old.epoch <= new.epoch) else { return };
        self.pair = Some(new);
        if old.primary != new.primary {
            self.sent_inputs = 0;
        }
        for id in old.follower.into_iter().chain([old.primary]) {
            if id != new.primary && Some(id) != new.follower {
                self.retire(cx, id);
            }
        }
    }

    fn retire<R: Rules>(&mut self, cx: &mut Cx<'_, R>, id: NodeId) {
        if self.replicas.remove(&id).is_some() {
            cx.emit(Event::Retired(id));
        }
    }

    /// Assigns a vacant role to a spare. Repeating this is safe: only a spare obeys, and a primary
    /// accepts one backup.
    fn assign_spare<R: Rules>(&mut self, core: &Core<R>, cx: &mut Cx<'_, R>) {
        let first = |standing| {
            let mut responsive = self
                .replicas
                .iter()
                .filter(|(_, replica)| replica.silent_ticks <= TICKS_PER_TIMEOUT);
            responsive.find(|(_, replica)| replica.status.standing == standing).map(|(id, _)| *id)
        };
        let Some(spare) = first(Standing::Spare) else { return };
        match self.pair {
            None => {
                self.pair = Some(Pair { primary: spare, epoch: None, follower: None });
                cx.send(spare, Message::Appoint);
            }
            Some(Pair { primary, epoch: None, .. }) => cx.send(primary, Message::Appoint),
            Some(Pair { primary, follower: None, .. }) => {
                if core.config.replicated && first(Standing::Joining).is_none() {
                    cx.send(spare, Message::Follow(primary));
                }
            }
            Some(Pair { follower: Some(_), .. }) => {}
        }
    }

    fn tick<R: Rules>(&mut self, cx: &mut Cx<'_, R>) {
        self.send(cx);
        self.replicas.values_mut().for_each(|replica| replica.silent_ticks += 1);
        let Some(Pair { primary, follower, .. }) = self.pair else { return };
        if self
            .replicas
            .get(&primary)
            .is_some_and(|replica| replica.silent_ticks <= TICKS_PER_TIMEOUT)
        {
            let silent =
                self.replicas.iter().filter(|(_, replica)| replica.silent_ticks > RETIRE_TICKS);
            let silent: Vec<_> =
                silent.map(|(id, _)| *id).filter(|id| Some(*id) != follower).collect();
            silent.into_iter().for_each(|id| self.retire(cx, id));
        }
    }
}
