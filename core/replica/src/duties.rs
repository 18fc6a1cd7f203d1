//! Leader-only work, such as assigning tasks, watching timeouts and repairing data.

use bytes::Bytes;
use synod_consensus::{Epoch, StateMachine};

use crate::Orders;

/// The leader-only work of a service, as a pure machine beside its state machine.
///
/// Duties normally run on one node at a time, but a deposed leader may not yet know that it was
/// replaced. Duties may be lost at any moment, so anything that a service must keep belongs in its
/// state. These rules make overlapping duties safe:
///
/// - **Duties begin in the log.** A new leader proposes [`begin`](Self::begin). Once that is
///   applied, the state includes all earlier commands, and [`start`](Self::start) builds the duties
///   from it. Their timers start from zero.
/// - **Duties are fenced in the state.** Each of their commands carries its [epoch](Orders::epoch),
///   and the state ignores commands from epochs before the newest begin command. Log order is not
///   enough: a deposed leader's proposal may be committed after its successor's.
/// - **Leadership is confirmed before duties answer.** A worker's report is a linearizable read.
///   Duties [receive](Self::asked) it once a majority has confirmed that no other node led when it
///   was made. A successor therefore begins later, and waits for a full timeout. A worker that got
///   an answer can rely on a timeout counted from its own request.
/// - **A proposal may get lost.** Duties observe the [applied](Self::applied) commands, and use a
///   timer to propose again until theirs is applied.
///
/// A timeout for workers must be longer than the time for a leader to step down and the next one to
/// be found.
///
/// Duties that exchange messages with a server also implement
/// [`InteractiveDuties`](crate::InteractiveDuties).
pub trait Duties<S: StateMachine>: Sized {
    /// Whether the service has duties.
    const EXIST: bool = true;

    /// Whether the duties' proposals may use the disk reserve. If false, they are dropped while the
    /// node refuses the writes of clients, for lack of space or because it is overloaded.
    const USES_DISK_RESERVE: bool = true;

    type Timer: Copy + Ord;

    /// The command that begins the duties of `epoch`. `None` if [none is needed](Self::has_begun).
    fn begin(epoch: Epoch) -> Option<Bytes>;

    /// Whether the newest begin command applied to `state` is that of `epoch`. A service whose
    /// duties need no fencing always returns true, and its duties start as soon as the node leads.
    fn has_begun(state: &S, epoch: Epoch) -> bool;

    /// Starts the duties from the current state, after their begin command was applied or a
    /// snapshot was installed.
    fn start(state: &S, orders: &mut Orders<Self::Timer>) -> Self;

    /// Called with the response of every applied command, from any proposer.
    fn applied(&mut self, response: &S::Response, orders: &mut Orders<Self::Timer>);

    /// Called when a timer fires.
    fn fired(&mut self, state: &S, timer: Self::Timer, orders: &mut Orders<Self::Timer>);

    /// Called for a query once this node's leadership was confirmed after the query arrived. `None`
    /// leaves the answer to [`StateMachine::read`], which also answers on all other nodes.
    fn asked(
        &mut self,
        state: &S,
        query: &S::Query,
        orders: &mut Orders<Self::Timer>,
    ) -> Option<S::Answer> {
        let _ = (state, query, orders);
        None
    }
}

/// No duties: all nodes behave the same.
impl<S: StateMachine> Duties<S> for () {
    const EXIST: bool = false;
    type Timer = ();

    fn begin(_: Epoch) -> Option<Bytes> {
        None
    }

    fn has_begun(_: &S, _: Epoch) -> bool {
        false
    }

    fn start(_: &S, _: &mut Orders<()>) -> Self {}
    fn applied(&mut self, _: &S::Response, _: &mut Orders<()>) {}
    fn fired(&mut self, _: &S, (): (), _: &mut Orders<()>) {}
}
