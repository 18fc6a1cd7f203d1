//! Failure detection between primary and backup, and the claim to continue alone.
//!
//! A claim changes nothing until it is answered: the primary keeps to the output rule, and the
//! backup keeps acknowledging. A false suspicion therefore costs nothing while the arbiter is
//! unreachable.

use alloc::string::String;

use synod_engine::NodeId;

use crate::config::TICKS_PER_TIMEOUT;
use crate::node::{Core, Cx, notify};
use crate::{Message, Notice, Rules, Suspicion, Task};

/// Number of timeouts for which a silent logging channel is tolerated while heartbeats arrive.
const LOG_TIMEOUTS: u32 = 4;

/// Number of timeouts for which a replica without its interface holds its claim back. Its peer may
/// notice the silence up to one timeout later.
const YIELD_TIMEOUTS: u32 = 2;

/// The halt reason of the loser of a test-and-set.
pub(super) const LOST: &str = "its peer has won the test-and-set";

#[derive(Clone, Debug)]
pub(super) struct Peer {
    pub(super) id: NodeId,
    silent_ticks: u32,
    log_silent_ticks: u32,
    /// Consecutive ticks at which the peer could not serve the guest's own address.
    unplugged_ticks: u32,
    claim: Option<ArbiterRequest>,
}

#[derive(Clone, Debug)]
struct ArbiterRequest {
    epoch: u64,
    is_in_flight: bool,
    has_failed: bool,
    /// Number of ticks for which the claim has been held back.
    yielded_ticks: u32,
}

impl Peer {
    pub(super) fn new(id: NodeId) -> Self {
        Self { id, silent_ticks: 0, log_silent_ticks: 0, unplugged_ticks: 0, claim: None }
    }

    pub(super) fn on_received(&mut self, message: &Message) {
        self.silent_ticks = 0;
        if message.is_on_logging_channel() {
            self.log_silent_ticks = 0;
        }
    }

    pub(super) fn tick(&mut self, core: &mut Core, cx: &mut Cx<'_>) -> Option<Suspicion> {
        cx.send(self.id, Message::Heartbeat);
        self.start_claim(core, cx);
        self.silent_ticks += 1;
        self.log_silent_ticks += 1;
        let is_unplugged = core.members.lacks_interface(self.id);
        self.unplugged_ticks =
            if is_unplugged { self.unplugged_ticks.saturating_add(1) } else { 0 };
        if self.silent_ticks > TICKS_PER_TIMEOUT {
            return Some(Suspicion::Silent);
        }
        (self.log_silent_ticks > LOG_TIMEOUTS * TICKS_PER_TIMEOUT).then_some(Suspicion::LogSilent)
    }

    /// Whether the peer has been unable to serve the guest's own address for a timeout. A link that
    /// flaps for less than that causes no change.
    pub(super) fn is_unplugged(&self) -> bool {
        self.unplugged_ticks > TICKS_PER_TIMEOUT
    }

    pub(super) fn is_claiming(&self) -> bool {
        self.claim.is_some()
    }

    /// Claims the epoch after this one. A claim cannot be withdrawn: a request that timed out may
    /// still take effect.
    pub(super) fn claim(&mut self, core: &mut Core, cx: &mut Cx<'_>, epoch: u64, why: Suspicion) {
        if self.claim.is_none() {
            notify(cx, Notice::Suspects(self.id, why));
            self.claim = Some(ArbiterRequest {
                epoch: epoch + 1,
                is_in_flight: false,
                has_failed: false,
                yielded_ticks: 0,
            });
            self.start_claim(core, cx);
        }
    }

    fn start_claim(&mut self, core: &mut Core, cx: &mut Cx<'_>) {
        if let Some(claim) = self.claim.as_mut().filter(|claim| !claim.is_in_flight) {
            // A pulled cable makes both replicas claim, if the arbiter is on another network. The one
            // that cannot serve the address must lose. It still claims later, since its peer may be dead.
            if core.health.interface.is_some()
                && claim.yielded_ticks < YIELD_TIMEOUTS * TICKS_PER_TIMEOUT
            {
                claim.yielded_ticks += 1;
                return;
            }
            claim.is_in_flight = true;
            core.start(cx, Task::Claim(claim.epoch));
        }
    }

    /// Whether this node has won; `None` if the arbiter must be asked again.
    pub(super) fn answered(
        &mut self,
        core: &Core,
        cx: &mut Cx<'_>,
        answer: Result<NodeId, String>,
    ) -> Option<bool> {
        let claim = self.claim.as_mut().expect("only a claim is answered");
        match answer {
            Ok(winner) if winner == core.id || !core.rules.only_the_winner_goes_live() => {
                cx.send(self.id, Message::Dismiss);
                Some(true)
            }
            Ok(_) => Some(false),
            Err(why) => {
                claim.is_in_flight = false;
                if !core::mem::replace(&mut claim.has_failed, true) {
                    notify(cx, Notice::NoArbiter(why));
                }
                None
            }
        }
    }
}
