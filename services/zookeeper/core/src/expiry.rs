//! The leader's duty: ends the sessions that no node renews.
//!
//! Renewals go through the log, so a session is also silent while the log takes no writes. The leader
//! therefore commits a probe first, and then leaves the nodes time for their pending renewals.

use alloc::collections::BTreeSet;
use core::time::Duration;

use bytes::Bytes;
use synod_consensus::{Epoch, StateMachine};
use synod_replica::{Duties, Orders};

use crate::command::Entry;
use crate::{Applied, Rules, Server};

/// Time between an applied probe and the expiry. Nodes repeat a failed renewal twice as often.
pub(crate) const GRACE_MS: u64 = 400;
/// Time after which a proposal counts as lost.
const RETRY: Duration = Duration::from_secs(1);

/// A state machine that contains a [`Server`], which its driver shares with the connections.
pub trait Replicated: StateMachine<Response = Applied> {
    /// The rules of the server.
    type Rules: Rules;

    /// Runs `look` on the server.
    fn with_server<T>(&self, look: impl FnOnce(&Server<Self::Rules>) -> T) -> T;
}

/// The timers of [`Expiry`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Timer {
    /// The timeout or the grace period of a session has ended.
    Session(i64),
    /// A probe is due.
    Probe,
}

/// The timeouts of all sessions. They start again with each leader.
#[derive(Debug, Default)]
pub struct Expiry {
    /// The sessions whose timeout has ended, and that wait for a probe.
    silent: BTreeSet<i64>,
    /// The sessions in their grace period.
    probed: BTreeSet<i64>,
}

fn duration(timeout_ms: i32) -> Duration {
    Duration::from_millis(timeout_ms.unsigned_abs().into())
}

impl Expiry {
    fn forget(&mut self, session: i64) {
        self.silent.remove(&session);
        self.probed.remove(&session);
    }
}

impl<S: Replicated> Duties<S> for Expiry {
    // Probes are admitted like renewals. While the node refuses those, no session ends.
    const USES_DISK_RESERVE: bool = false;
    type Timer = Timer;

    fn begin(epoch: Epoch) -> Option<Bytes> {
        Some(Entry::Begin { epoch: epoch.0 }.encode())
    }

    fn has_begun(state: &S, epoch: Epoch) -> bool {
        state.with_server(|server| server.state().epoch == epoch.0)
    }

    fn start(state: &S, orders: &mut Orders<Timer>) -> Self {
        // Clients could not reach the cluster during the election, so each gets its whole timeout.
        state.with_server(|server| {
            let sessions = server.state().sessions.iter();
            for (id, session) in sessions.filter(|_| server.rules.new_leader_times_sessions()) {
                orders.set_timer(Timer::Session(*id), duration(session.timeout_ms));
            }
        });
        Self::default()
    }

    fn applied(&mut self, applied: &Applied, orders: &mut Orders<Timer>) {
        match applied {
            Applied::Renewed(sessions) => {
                for (session, timeout_ms) in sessions {
                    self.forget(*session);
                    orders.set_timer(Timer::Session(*session), duration(*timeout_ms));
                }
            }
            Applied::Ended(session) => {
                self.forget(*session);
                orders.cancel_timer(Timer::Session(*session));
            }
            Applied::Probed => {
                for session in core::mem::take(&mut self.silent) {
                    self.probed.insert(session);
                    orders.set_timer(Timer::Session(session), Duration::from_millis(GRACE_MS));
                }
            }
            Applied::Replaced => orders.restart(),
            Applied::Done | Applied::Failed(_) => {}
        }
    }

    fn fired(&mut self, state: &S, timer: Timer, orders: &mut Orders<Timer>) {
        match timer {
            Timer::Probe if self.silent.is_empty() => {}
            Timer::Probe => {
                orders.propose(Entry::Probe.encode());
                orders.set_timer(Timer::Probe, RETRY);
            }
            Timer::Session(session) if self.probed.remove(&session) => {
                let stored =
                    state.with_server(|server| server.state().sessions.get(&session).copied());
                let Some(stored) = stored else { return };

                // A renewal may be in the log already, and must win. If the proposal is lost, the
                // next attempt starts with another probe.
                let (epoch, renewed) = (orders.epoch().0, stored.renewed);
                orders.propose(Entry::Expire { epoch, session, renewed }.encode());
                orders.set_timer(timer, RETRY);
            }
            Timer::Session(session) => {
                // A probe serves all sessions that are silent when it is applied.
                if self.silent.is_empty() {
                    orders.set_timer(Timer::Probe, Duration::ZERO);
                }
                self.silent.insert(session);
            }
        }
    }
}
