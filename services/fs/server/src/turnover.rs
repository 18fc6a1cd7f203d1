//! Keeps a flood of new clients from pushing a session out of the master's table while its client
//! may still repeat a request.
//!
//! The table has two generations, and forgets the old one when the young one is full. A session
//! therefore outlasts one whole generation, which this module stretches to [`MIN_GENERATION`].

use std::sync::Arc;
use std::time::{Duration, Instant};

use synod_fs_client::wire::Declined;
use synod_fs_namespace::{Command, Namespace, SESSION_GENERATION};
use synod_io::sync::lock;

use crate::heartbeat::HEARTBEAT;
use crate::master::Master;
use crate::pace::QUIET_HEARTBEAT;
use crate::server::Node;

/// Twice the default timeout of a client's request.
const MIN_GENERATION: Duration = Duration::from_secs(60);
/// The size of the young generation from which new sessions wait. The rest is for the sessions that
/// exist, and for those that arrive between two samples.
const NEARLY_FULL: usize = SESSION_GENERATION / 4 * 3;

#[derive(Default)]
pub(crate) struct Turnover {
    /// The last sample of the young generation's size.
    young_sessions: usize,
    /// The start of the young generation, if this node has seen it.
    began_at: Option<Instant>,
}

impl Turnover {
    fn observe(&mut self, young_sessions: usize, now: Instant) {
        if young_sessions < self.young_sessions {
            self.began_at = Some(now);
        }
        self.young_sessions = young_sessions;
    }

    /// Declines the first request of a session while the generation would end too early. Its client
    /// repeats it.
    pub(crate) fn admit(&self, command: &Command, now: Instant) -> Result<(), Declined> {
        let is_first = command.request_id().is_some_and(|id| id.number == 0);
        let is_recent = self.began_at.is_some_and(|at| now - at < MIN_GENERATION);
        if is_first && is_recent && self.young_sessions >= NEARLY_FULL {
            let why = "too many new clients have written within a minute; reuse clients";
            return Err(Declined::Refused(why.into()));
        }
        Ok(())
    }
}

impl Node {
    /// Samples the table on every member, because each of them proposes commands.
    pub(crate) async fn watch_turnover(self: Arc<Self>, master: Arc<Master>) {
        loop {
            if let Some(young_sessions) = master.group.look(Namespace::young_sessions).await {
                lock(&master.turnover).observe(young_sessions, Instant::now());
            }
            self.pause(HEARTBEAT, QUIET_HEARTBEAT).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use synod_consensus::{Index, StateMachine};
    use synod_engine::Sound;
    use synod_fs_namespace::chunks::RequestId;
    use synod_fs_namespace::{Change, Entry, Path, Policy};

    use super::*;

    fn purge(session: u64, number: u64) -> Command {
        Command::Change(RequestId { session, number }, Path::root(), Change::Purge)
    }

    #[test]
    fn a_request_is_remembered_for_a_minute_under_a_flood_of_new_clients() {
        let mut state = Namespace::new(Policy::default(), Sound);
        let mut turnover = Turnover::default();
        let start = Instant::now();
        // The last session of a generation is the one that is forgotten soonest.
        let victim = SESSION_GENERATION as u64 - 1;
        for session in 0..3 * SESSION_GENERATION as u64 {
            if session % 5_000 == 0 {
                turnover.observe(state.young_sessions(), start);
            }
            let command = purge(session, 0);
            if turnover.admit(&command, start).is_ok() {
                state.apply(Index::ZERO, &Entry { now_ms: 0, command }.encode()).ok();
            }
        }
        assert!(state.earlier_response(&purge(victim, 0)).is_some());

        assert!(turnover.admit(&purge(victim, 1), start).is_ok(), "existing clients go on");
        assert!(turnover.admit(&purge(u64::MAX, 0), start + MIN_GENERATION).is_ok());
    }
}
