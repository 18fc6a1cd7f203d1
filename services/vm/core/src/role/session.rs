//! The primary's end of its session with a relay, and the inputs that it hands to its guest.
//!
//! The relay with the highest id wins. The switch to it is an input of the guest, so every later
//! primary learns of it from the log.

use alloc::vec;
use alloc::vec::Vec;

use synod_engine::NodeId;

use super::Ledger;
use crate::config::TICKS_PER_TIMEOUT;
use crate::node::{Core, Cx};
use crate::{Event, Inbound, Message, Order, Outbound, Position, Rules};

/// Ticks of silence after which the guest sees the end of the relay's connections.
const HANG_UP_TICKS: u32 = 20 * TICKS_PER_TIMEOUT;

#[derive(Clone, Debug)]
pub(super) struct Session {
    pub(super) relay: NodeId,
    /// Number of inputs of any kind that the guest has consumed or has in its buffer.
    pub(super) inputs: u64,
    /// Number of those that came from this relay.
    relayed: u64,
    pub(super) sent_outputs: u64,
    silent_ticks: u32,
    /// The last value of [`Inbound::Unattended`] that this primary gave its guest.
    is_unattended: Option<bool>,
}

impl Session {
    pub(super) fn new(position: Position) -> Self {
        Self {
            relay: NodeId(position.relay),
            inputs: position.inputs,
            relayed: position.relayed,
            sent_outputs: 0,
            silent_ticks: 0,
            is_unattended: None,
        }
    }

    pub(super) fn deliver(&mut self, cx: &mut Cx<'_>, inputs: Vec<Inbound>) {
        self.inputs += inputs.len() as u64;
        cx.emit(Event::Order(Order::Deliver(inputs)));
    }

    /// Switches to `relay` if it is newer. Returns whether it is the current relay.
    pub(super) fn admit(&mut self, core: &Core, cx: &mut Cx<'_>, relay: NodeId) -> bool {
        if relay < self.relay && core.rules.replaced_relay_is_refused() {
            cx.send(relay, Message::Replaced);
            return false;
        }
        if relay != self.relay {
            (self.relay, self.relayed, self.sent_outputs) = (relay, 0, 0);
            self.deliver(cx, vec![Inbound::RelayLost, Inbound::Attached(relay)]);
        }
        self.silent_ticks = 0;
        self.update_attendance(core, cx);
        true
    }

    /// Hands the guest the inputs that are new to it. After a gap the relay sends them all again.
    pub(super) fn receive(&mut self, cx: &mut Cx<'_>, first: u64, mut inputs: Vec<Inbound>) {
        let end = first + inputs.len() as u64;
        if (first..end).contains(&self.relayed) {
            inputs.drain(..(self.relayed - first) as usize);
            self.relayed = end;
            self.deliver(cx, inputs);
        }
    }

    /// Whether the relay may receive outputs. Until the backup has the switch to this
    /// relay, a failover could return to the previous one, which would miss what this one has
    /// confirmed. A guest that has ended logs no more switches.
    fn is_established(&self, ledger: &Ledger, released: Position) -> bool {
        released.relay == self.relay.0 || ledger.has_ended && released == ledger.position
    }

    /// Sends one batch of released outputs. An empty batch is sent only as a heartbeat. Returns
    /// whether the batch had outputs.
    pub(super) fn send(
        &mut self,
        cx: &mut Cx<'_>,
        ledger: &Ledger,
        epoch: u64,
        released: Position,
        is_heartbeat: bool,
    ) -> bool {
        if !self.is_established(ledger, released) {
            return false;
        }
        let (first, outputs) =
            ledger.outputs.batch(&mut self.sent_outputs, released.outputs, Outbound::size_bytes);
        let has_outputs = !outputs.is_empty();
        if has_outputs || is_heartbeat {
            let stable = if released.relay == self.relay.0 { released.relayed } else { 0 };
            let confirmed = ledger.outputs.first().max(ledger.outputs.acknowledged);
            cx.send(self.relay, Message::Outputs { epoch, first, outputs, stable, confirmed });
        }
        has_outputs
    }

    pub(super) fn tick(&mut self, core: &Core, cx: &mut Cx<'_>) {
        self.silent_ticks = self.silent_ticks.saturating_add(1);
        if self.silent_ticks == HANG_UP_TICKS {
            self.deliver(cx, vec![Inbound::RelayLost]);
        }
        self.update_attendance(core, cx);
    }

    fn update_attendance(&mut self, core: &Core, cx: &mut Cx<'_>) {
        let is_unattended = self.silent_ticks > TICKS_PER_TIMEOUT;
        if core.config.has_own_address
            && self.is_unattended.replace(is_unattended) != Some(is_unattended)
        {
            self.deliver(cx, vec![Inbound::Unattended(is_unattended)]);
        }
    }
}
