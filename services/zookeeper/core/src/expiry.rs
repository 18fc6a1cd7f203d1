//! The leader's duty: ends the sessions that no node renews.
//!
//! Renewals go through the log, so a session is also silent while the log takes no writes. The leader
//! therefore commits a probe after half the timeout, and counts the other half from then. That leaves
//! the nodes time for their pending renewals, and a node that is cut off time to close its connections.
//!
//! A node ignores a probe that it applies within half the timeout after a renewal. The leader must not
//! count that probe either, however late it applies it.

use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

use bytes::Bytes;
use synod_consensus::{Epoch, StateMachine};
use synod_replica::{Duties, Orders};

use crate::command::Entry;
use crate::{Applied, Rules, Server};

/// Time that is added to each timeout, for the ticks of nodes and the drift of their clocks. Nodes repeat
/// a failed renewal twice as often.
pub(crate) const GRACE_MS: u64 = 400;
/// Time after which a proposal counts as lost.
const RETRY: Duration = Duration::from_secs(1);
/// Interval between the checks whether a read has confirmed the leader's copy.
const CONFIRMATION_POLL: Duration = Duration::from_millis(50);

/// A state machine that contains a [`Server`], which its driver shares with the connections.
pub trait Replicated: StateMachine<Response = Applied> {
    /// Runs `look` on the server, whose [time](Server::set_time) must be current.
    fn with_server<T>(&self, look: impl FnOnce(&Server) -> T) -> T;
}

/// The timers of [`Expiry`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Timer {
    /// Half the timeout of a session has ended, before or after a probe.
    Session(i64),
    /// A probe is due.
    Probe,
}

/// The timeouts of all sessions. They start again with each leader.
#[derive(Debug, Default)]
pub struct Expiry {
    /// The sessions that wait for a linearizable read, with the end of their first half on the
    /// server's clock.
    unconfirmed: BTreeMap<i64, u64>,
    /// The sessions that wait for a probe, with their timeouts.
    silent: BTreeMap<i64, i32>,
    /// The sessions in the second half of their timeout.
    probed: BTreeSet<i64>,
}

fn half(timeout_ms: i32) -> Duration {
    Duration::from_millis(u64::from(timeout_ms.unsigned_abs()) + GRACE_MS) / 2
}

impl Expiry {
    fn forget(&mut self, session: i64) {
        self.unconfirmed.remove(&session);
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
                orders.set_timer(Timer::Session(*id), half(session.timeout_ms));
            }
        });
        Self::default()
    }

    fn applied(&mut self, applied: &Applied, orders: &mut Orders<Timer>) {
        match applied {
            Applied::Renewed(sessions) => {
                for (session, timeout_ms) in sessions {
                    self.forget(*session);
                    orders.set_timer(Timer::Session(*session), half(*timeout_ms));
                }
            }
            Applied::Ended(session) => {
                self.forget(*session);
                orders.cancel_timer(Timer::Session(*session));
            }
            Applied::Probed => {
                for (session, timeout_ms) in core::mem::take(&mut self.silent) {
                    self.probed.insert(session);
                    orders.set_timer(Timer::Session(session), half(timeout_ms));
                }
            }
            Applied::Replaced => orders.restart(),
            Applied::Done | Applied::Failed(_) => {}
        }
    }

    fn fired(&mut self, state: &S, timer: Timer, orders: &mut Orders<Timer>) {
        let find = |id| state.with_server(|server| server.state().sessions.get(&id).copied());
        match timer {
            Timer::Probe if self.silent.is_empty() => {}
            Timer::Probe => {
                orders.propose(Entry::Probe.encode());
                orders.set_timer(Timer::Probe, RETRY);
            }
            Timer::Session(session) if self.probed.remove(&session) => {
                let Some(stored) = find(session) else { return };

                // A renewal may be in the log already, and must win. If the proposal is lost, the
                // next attempt starts with another probe.
                let (epoch, renewed) = (orders.epoch().0, stored.renewed);
                orders.propose(Entry::Expire { epoch, session, renewed }.encode());
                orders.set_timer(timer, RETRY);
            }
            Timer::Session(session) => {
                // A leader that lags may still have to apply a probe from the first half. A read that
                // began after that half shows that there is none.
                let (now_ms, current_ms) =
                    state.with_server(|server| (server.now_ms(), server.current_as_of_ms()));
                if current_ms < *self.unconfirmed.entry(session).or_insert(now_ms) {
                    return orders.set_timer(timer, CONFIRMATION_POLL);
                }
                self.unconfirmed.remove(&session);

                // A probe serves all sessions that are silent when it is applied.
                if self.silent.is_empty() {
                    orders.set_timer(Timer::Probe, Duration::ZERO);
                }
                self.silent.extend(find(session).map(|stored| (session, stored.timeout_ms)));
            }
        }
    }
}
