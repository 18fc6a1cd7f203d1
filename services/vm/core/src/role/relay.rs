//! The relay: numbers inputs, drops duplicate outputs, and asks for a handover when it reaches only
//! the backup.
//!
//! The relay never decides which replica is live. It follows the primary with the newest epoch.

use alloc::vec::Vec;

use synod_engine::{Input, LinkState, NodeId};

use super::{Next, Unacknowledged};
use crate::config::TICKS_PER_TIMEOUT;
use crate::node::{Core, Cx};
use crate::{Event, Inbound, Message, Outbound, Request, Standing, StreamId, Vm};

/// Consecutive ticks with a responsive backup and an unresponsive primary before a handover. The
/// links of a relay that was cut off return at different times, and that must not move the guest.
const HANDOVER_TICKS: u32 = 3 * TICKS_PER_TIMEOUT;

/// The halt reason of a relay.
const REPLACED: &str = "a newer relay has replaced this one";

#[derive(Clone, Debug)]
pub(crate) struct Relay {
    /// The newest epoch that this relay has seen, and its primary.
    primary: Option<(u64, NodeId)>,
    /// The spare that this relay has asked to be the first primary.
    appointed: Option<NodeId>,
    inputs: Unacknowledged<Inbound>,
    sent_inputs: u64,
    /// The number of the next output. `None` until the first message with outputs sets it.
    delivered: Option<u64>,
    /// Whether the outputs have reached the guest's switch to this relay.
    is_attached: bool,
    /// Whether the last output has arrived. It is never confirmed, so that a successor gets it too.
    has_exit: bool,
    /// Consecutive ticks at which only the backup was responsive.
    stranded_ticks: u32,
}

impl Default for Relay {
    fn default() -> Self {
        Self {
            primary: None,
            appointed: None,
            inputs: Unacknowledged::at(0),
            sent_inputs: 0,
            delivered: None,
            is_attached: false,
            has_exit: false,
            stranded_ticks: 0,
        }
    }
}

impl Relay {
    pub(crate) fn step(&mut self, core: &Core, cx: &mut Cx<'_>, input: Input<Vm>) -> Next {
        match input {
            Input::Request { request: Request::Input(input), .. } => self.inputs.push(input),
            Input::Request { request: Request::Move, .. } => {
                core.members.with(Standing::Backup).for_each(|id| cx.send(id, Message::TakeOver));
            }
            Input::Message { from, message } => return self.on_message(core, cx, from, message),
            Input::Link { peer, state: LinkState::Opened } if Some(peer) == self.primary() => {
                self.sent_inputs = 0;
            }
            Input::Timer(()) => self.tick(core, cx),
            Input::Flush => while self.sent_inputs < self.inputs.end && self.send(cx) {},
            _ => {}
        }
        Next::Stay
    }

    fn primary(&self) -> Option<NodeId> {
        self.primary.map(|(_, id)| id)
    }

    /// Sends a batch of inputs. Returns false if there is no primary.
    fn send(&mut self, cx: &mut Cx<'_>) -> bool {
        let Some(primary) = self.primary() else { return false };
        let (first, inputs) =
            self.inputs.batch(&mut self.sent_inputs, self.inputs.end, Inbound::size_bytes);
        let delivered = self.delivered.unwrap_or(0) - u64::from(self.has_exit);
        cx.send(primary, Message::Inputs { first, inputs, delivered });
        true
    }

    fn on_message(&mut self, core: &Core, cx: &mut Cx<'_>, from: NodeId, message: Message) -> Next {
        match message {
            Message::Notice(notice) => cx.emit(Event::Notice(from, notice)),
            Message::Status(status) => match status.standing {
                Standing::Primary { epoch, .. } => self.follow(cx, epoch, from),
                Standing::Spare => self.appoint(core, cx),
                _ => {}
            },
            Message::Outputs { epoch, first, outputs, stable, confirmed } => {
                self.follow(cx, epoch, from);
                if self.primary() == Some(from) {
                    if *self.delivered.get_or_insert(confirmed) < confirmed {
                        return Next::Halt(REPLACED.into());
                    }
                    self.inputs.acknowledge(stable);
                    self.deliver(core, cx, first, outputs);
                }
            }
            Message::Replaced => return Next::Halt(REPLACED.into()),
            _ => {}
        }
        Next::Stay
    }

    fn follow(&mut self, cx: &mut Cx<'_>, epoch: u64, primary: NodeId) {
        if self.primary.is_none_or(|(known, _)| known < epoch) {
            let is_new = self.primary() != Some(primary);
            self.primary = Some((epoch, primary));
            if is_new {
                self.sent_inputs = 0;
                self.send(cx);
            }
        }
    }

    /// Passes on the outputs that are new. After a gap the primary sends them all again.
    fn deliver(&mut self, core: &Core, cx: &mut Cx<'_>, first: u64, outputs: Vec<Outbound>) {
        let Some(delivered) = self.delivered.as_mut().filter(|next| first <= **next) else {
            return;
        };
        self.is_attached |= core.id == Vm::RELAY;
        for output in outputs.into_iter().skip((*delivered - first) as usize) {
            *delivered += 1;
            self.has_exit |= matches!(output, Outbound::Exit(_));
            self.is_attached |= output == Outbound::Attached(core.id);
            // Of the outputs for its predecessors, a relay takes over only these.
            let is_inherited = matches!(
                output,
                Outbound::Data(StreamId::STDOUT | StreamId::STDERR, _) | Outbound::Exit(_)
            );
            if self.is_attached || is_inherited {
                cx.emit(Event::Output(output));
            }
        }
    }

    /// Appoints the first primary. Only the first relay does so, and it never asks a second spare.
    fn appoint(&mut self, core: &Core, cx: &mut Cx<'_>) {
        if core.id == Vm::RELAY && self.primary.is_none() {
            self.appointed = self.appointed.or(core.members.with(Standing::Spare).next());
            if let Some(spare) = self.appointed {
                cx.send(spare, Message::Appoint);
            }
        }
    }

    fn tick(&mut self, core: &Core, cx: &mut Cx<'_>) {
        self.send(cx);
        let has_primary = self.primary().and_then(|id| core.members.standing(id)).is_some();
        let backup = core.members.with(Standing::Backup).last();
        let Some(backup) = backup.filter(|_| !has_primary && !core.config.has_own_address) else {
            self.stranded_ticks = 0;
            return;
        };
        self.stranded_ticks += 1;
        if self.stranded_ticks > HANDOVER_TICKS {
            cx.send(backup, Message::Unreachable);
        }
    }
}
