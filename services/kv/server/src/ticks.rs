//! The store's clock, as leader duties: the leader proposes ticks with the elapsed time.
//!
//! Only sessions and leases depend on time. Without them no ticks are proposed, so an idle group can go
//! quiet. If too many sessions are open, the leader also closes the longest-idle ones, so that
//! repeatedly crashing clients cannot block writes. It uses the ordinary close command, which nodes
//! of every version apply alike.
//!
//! The ticks show how long a lease has left, also to a new leader. [`LeaseTimers`] decide when it
//! expires.

use std::time::Duration;

use bytes::Bytes;
use synod_consensus::Epoch;
use synod_engine::Instant;
use synod_kv_core::LeaseTimers;
use synod_kv_core::message::{Command, Response};
use synod_kv_core::mvcc::{Done, Output};
use synod_replica::{Duties, Orders};

use crate::watched::Watched;

/// Interval between ticks. Sessions last tens of seconds.
pub(crate) const TICK_INTERVAL: Duration = Duration::from_secs(1);

/// Number of ticks in a row that do not commit before the log counts as stalled.
const STALL_TICKS: u32 = 3;

/// The leader duties of [`Watched`]: a tick every second while a session or a lease exists, and
/// the expiry of leases.
///
/// At most one tick that advances the time is in flight. After a period without commits, in which
/// clients could not renew either, the clock advances by one bounded tick and sessions survive.
/// Leases are then timed as after a change of leader.
#[derive(Debug)]
pub struct SessionClock {
    /// The time up to which ticks were proposed. `None` without sessions and leases.
    ticked_until: Option<Instant>,
    /// Number of ticks proposed since one was last applied.
    ticks_in_flight: u32,
    leases: LeaseTimers,
}

/// The timers of [`SessionClock`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ClockTimer {
    /// The next tick is due.
    Tick,
    /// The timers of leases need attention.
    Leases,
}

impl SessionClock {
    fn run_from_now(&mut self, orders: &mut Orders<ClockTimer>) {
        self.ticked_until = Some(orders.now());
        orders.set_timer(ClockTimer::Tick, TICK_INTERVAL);
    }

    fn tick(&mut self, state: &Watched, orders: &mut Orders<ClockTimer>) {
        let is_needed = state.store().sessions() + state.store().leases() > 0;
        self.ticked_until = self.ticked_until.filter(|_| is_needed);
        let Some(ticked_until) = self.ticked_until else { return };
        evictions(state).for_each(|command| orders.propose(command));
        self.ticks_in_flight = self.ticks_in_flight.saturating_add(1);
        if self.ticks_in_flight > 1 {
            // The tick may be lost or only late. An empty tick is safe in both cases.
            orders.propose(tick(Duration::ZERO));
            orders.set_timer(ClockTimer::Tick, TICK_INTERVAL);
        } else {
            orders.propose(tick(orders.now().since(ticked_until)));
            self.run_from_now(orders);
        }
    }

    fn set_lease_timer(&self, orders: &mut Orders<ClockTimer>) {
        if let Some(next) = self.leases.next() {
            orders.set_timer(ClockTimer::Leases, next.since(orders.now()));
        }
    }
}

impl Duties<Watched> for SessionClock {
    /// Ticks are admitted like renewals. While the node refuses those, time must stand still too.
    const USES_DISK_RESERVE: bool = false;

    type Timer = ClockTimer;

    /// Ticks are not fenced. A deposed leader's last tick only shortens sessions by a bounded time.
    /// The timers of leases have their own fence.
    fn begin(_: Epoch) -> Option<Bytes> {
        None
    }

    fn has_begun(_: &Watched, _: Epoch) -> bool {
        true
    }

    fn start(_: &Watched, orders: &mut Orders<ClockTimer>) -> Self {
        let leases = LeaseTimers::new(orders.epoch());
        let mut clock = Self { ticked_until: None, ticks_in_flight: 0, leases };
        clock.run_from_now(orders);
        clock.set_lease_timer(orders);
        clock
    }

    fn applied(&mut self, response: &Response, orders: &mut Orders<ClockTimer>) {
        match response {
            Response::Written(_) => return,
            // Cluster commands also answer `Ticked`. An early tick is safe: each covers its own time.
            Response::Ticked => {
                let was_stalled = std::mem::take(&mut self.ticks_in_flight) >= STALL_TICKS;
                if was_stalled {
                    self.leases.restart_all(orders.now());
                    self.set_lease_timer(orders);
                }
            }
            Response::Opened { .. }
            | Response::Mvcc(Ok(Done {
                output: Output::Granted { .. } | Output::Imported, ..
            })) if self.ticked_until.is_none() => {
                self.run_from_now(orders);
            }
            _ => {}
        }
        let before = self.leases.next();
        self.leases.applied(response, orders.now());
        if self.leases.next() != before {
            self.set_lease_timer(orders);
        }
    }

    fn fired(&mut self, state: &Watched, timer: ClockTimer, orders: &mut Orders<ClockTimer>) {
        match timer {
            ClockTimer::Tick => self.tick(state, orders),
            ClockTimer::Leases if self.ticks_in_flight >= STALL_TICKS => {}
            ClockTimer::Leases => {
                for command in self.leases.due(state.store(), orders.now()) {
                    orders.propose(command);
                }
                self.set_lease_timer(orders);
            }
        }
    }
}

/// The command that advances the store's time.
pub(crate) fn tick(elapsed: Duration) -> Bytes {
    encoded(&Command::Tick { elapsed_ms: elapsed.as_millis() as u64 })
}

/// The commands that close the surplus sessions. They are counted in the metrics.
pub(crate) fn evictions(state: &Watched) -> impl Iterator<Item = Bytes> + use<> {
    let surplus = state.store().surplus_sessions();
    state.feed().evicted_sessions.inc_by(surplus.len() as u64);
    surplus.into_iter().map(|session| encoded(&Command::Close { session }))
}

pub(crate) fn encoded(command: &Command) -> Bytes {
    let mut bytes = Vec::new();
    synod_codec::encode(command, &mut bytes);
    bytes.into()
}

#[cfg(test)]
mod tests {
    use synod_consensus::{Batch, Index, Payload};
    use synod_kv_core::mvcc::{LEVEL, Write};
    use synod_kv_core::wire::encode_cluster_command;
    use synod_lifecycle::ClusterCommand;
    use synod_replica::Replica;

    use super::*;

    type Leader = Replica<Watched, SessionClock>;

    /// Runs the duties at `second`. Returns their proposals, and whether a timer is set.
    fn attend(leader: &mut Leader, second: u64) -> (Vec<Bytes>, bool) {
        let mut commands = Vec::new();
        let now = Instant::START + Duration::from_secs(second);
        let next = leader.attend(now, |command| commands.push(command));
        (commands, next.is_some())
    }

    fn apply(leader: &mut Leader, command: Bytes) {
        let batch = Batch::new(leader.applied().next(), Epoch(1), [Payload::Command(command)]);
        leader.commit(&batch, Vec::<(Index, ())>::new(), |(), _| ()).unwrap();
    }

    #[test]
    fn time_advances_only_with_sessions_and_by_one_tick_at_a_time() {
        let seconds = |seconds| tick(Duration::from_secs(seconds));
        let mut leader = Leader::new(Watched::default(), Index::ZERO);
        leader.lead(Some(Epoch(1)));
        attend(&mut leader, 0);
        assert_eq!(attend(&mut leader, 10), (vec![], false), "an idle store sets no timer");

        apply(&mut leader, encoded(&Command::Open { lease_ms: 30_000 }));
        assert_eq!(attend(&mut leader, 10), (vec![], true));
        assert_eq!(attend(&mut leader, 11).0, [seconds(1)]);
        assert_eq!(attend(&mut leader, 12).0, [seconds(0)], "the first tick is not applied");
        apply(&mut leader, seconds(0));
        assert_eq!(attend(&mut leader, 13).0, [seconds(2)]);

        leader.lead(None);
        assert_eq!(attend(&mut leader, 14), (vec![], false));
    }

    #[test]
    fn a_stall_does_not_count_against_a_lease() {
        let mut leader = Leader::new(Watched::default(), Index::ZERO);
        leader.lead(Some(Epoch(1)));
        attend(&mut leader, 0);
        apply(&mut leader, encode_cluster_command(&ClusterCommand::RaiseLevel(LEVEL)).into());
        apply(&mut leader, encoded(&Command::Apply(Write::Grant { lease: 1, ttl_s: 10 })));
        let mut run = |seconds: std::ops::Range<u64>, commits: bool| {
            for second in seconds {
                for command in attend(&mut leader, second).0.into_iter().filter(|_| commits) {
                    apply(&mut leader, command);
                }
            }
            leader.state().store().leases()
        };
        run(0..3, true);
        run(3..30, false);
        assert_eq!(run(30..39, true), 1);
        assert_eq!(run(39..45, true), 0);
    }
}
