//! Leader duties that exchange inputs and outputs with the server on their node.

use alloc::vec::Vec;

use synod_consensus::StateMachine;

use crate::{Duties, Orders};

/// [`Duties`] that receive inputs from the server on their node and send outputs to it.
///
/// Inputs and outputs are local values: they are neither replicated nor serialized. Both belong to
/// one [`Run`](crate::Run) of the duties, and the server is notified when a run starts and ends.
///
/// - **An input is delivered in order and at most once**, and only to the run for which it was
///   sent. Delivery is immediate, so a deposed leader's duties may receive it. Use
///   [`Duties::asked`] for a request that must see the earlier writes of other clients.
/// - **An output is released after leadership is confirmed.** It waits for a linearizable read that
///   starts after the output was produced, and is dropped if the state then has a later
///   [begin](Duties::begin) command. No successor's duties had therefore started when an input, a
///   timer or an applied command caused the output. A worker that gets an answer can rely on a
///   timeout counted from its own request. Duties without a begin command lack this guarantee.
/// - **Outputs are released in order, without gaps.** Those that still wait when the run ends are
///   dropped.
///
/// Confirmation does not wait for proposals. Duties must keep an output that depends on a proposal
/// until they see that it is applied.
pub trait InteractiveDuties<S: StateMachine>: Duties<S> {
    /// A message from the server.
    type Input;
    /// A message to the server.
    type Output;

    /// Whether outputs wait until leadership is confirmed. Set it to false only if an output of a
    /// deposed leader does no harm.
    const CONFIRMS_OUTPUTS: bool = true;

    /// Maximum number of queued inputs. Further senders wait. Must not be zero.
    const MAX_INPUTS: usize = 256;

    /// Maximum number of outputs that wait for confirmation, and of those that wait for the server.
    /// The duties are [restarted](Orders::restart) beyond either limit. Must not be zero.
    const MAX_OUTPUTS: usize = 1 << 18;

    /// Called for each input.
    fn receive(&mut self, state: &S, input: Self::Input, orders: &mut Orders<Self::Timer>);

    /// Moves the pending outputs to `outputs`, which is empty. Called after the start, and after each batch of
    /// inputs, applied commands, queries and timers. Work that is done once per batch belongs here.
    fn flush(
        &mut self,
        state: &S,
        orders: &mut Orders<Self::Timer>,
        outputs: &mut Vec<Self::Output>,
    );
}

/// An input was not delivered, because the run of the duties for which it was sent has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("this node does not run the leader's duties; nothing was changed")]
pub struct NotLeader;
