//! Keeps a flood of new clients from pushing a session out of the master's table while its client
//! may still repeat a request.
//!
//! The table forgets a session only after [`SESSION_GENERATION`] others have written. A token bucket
//! makes that take at least 40 s, which is longer than a client's default timeout.

use std::sync::Arc;
use std::time::Instant;

use synod_fs_client::wire::Declined;
use synod_fs_namespace::{Command, Namespace, SESSION_GENERATION};
use synod_io::sync::lock;

use crate::heartbeat::HEARTBEAT;
use crate::master::Master;
use crate::master_link::MasterLink;
use crate::pace::QUIET_HEARTBEAT;

const SESSIONS_PER_MS: usize = 1;
/// Number of sessions beyond that rate from which new ones wait.
const BURST: usize = 16_000;
/// Bounds the wait to 4 s, also on a node that has just caught up with many sessions.
const MAX_EXCESS: usize = BURST + 4_000;

#[derive(Default)]
pub(crate) struct Turnover {
    /// The last sample of [`Namespace::young_sessions`], and its time.
    sample: Option<(usize, Instant)>,
    /// Number of recent sessions beyond the allowed rate.
    excess: usize,
}

impl Turnover {
    fn observe(&mut self, young_sessions: usize, now: Instant) {
        let Some((before, at)) = self.sample.replace((young_sessions, now)) else { return };
        // The count starts again when the table forgets a generation.
        let added = (young_sessions + SESSION_GENERATION - before) % SESSION_GENERATION;
        let allowed = (now - at).as_millis() as usize * SESSIONS_PER_MS;
        self.excess = (self.excess + added).saturating_sub(allowed).min(MAX_EXCESS);
    }

    /// Declines the first request of a session during a flood. Its client repeats it.
    pub(crate) fn admit(&self, command: &Command) -> Result<(), Declined> {
        let is_first = command.request_id().is_some_and(|id| id.number == 0);
        if is_first && self.excess > BURST {
            return Err(Declined::Refused("too many new clients write; reuse clients".into()));
        }
        Ok(())
    }
}

/// Samples the table on every member, because each of them proposes commands.
pub(crate) async fn watch_turnover(master: Arc<Master>, link: MasterLink) {
    loop {
        if let Some(young_sessions) = master.group.look(Namespace::young_sessions).await {
            lock(&master.turnover).observe(young_sessions, Instant::now());
        }
        link.pause(HEARTBEAT, QUIET_HEARTBEAT).await;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use synod_consensus::{Index, StateMachine};
    use synod_fs_namespace::chunks::RequestId;
    use synod_fs_namespace::{Change, Entry, Path, Policy};

    use super::*;

    fn purge(session: u64, number: u64) -> Command {
        Command::Change(RequestId { session, number }, Path::root(), Change::Purge)
    }

    #[test]
    fn a_request_outlasts_its_timeout_under_a_flood_of_new_clients() {
        let mut state = Namespace::new(Policy::default());
        let apply = |state: &mut Namespace, command| {
            state.apply(Index::ZERO, &Entry { now_ms: 0, command }.encode()).ok();
        };
        // The last session of a generation is the one that is forgotten soonest.
        let victim = SESSION_GENERATION as u64 - 1;
        (0..=victim).for_each(|session| apply(&mut state, purge(session, 0)));

        let mut turnover = Turnover::default();
        let start = Instant::now();
        let mut sessions = victim + 1..;
        for tick in 0..400 {
            turnover.observe(state.young_sessions(), start + Duration::from_millis(100 * tick));
            for command in sessions.by_ref().take(2_000).map(|session| purge(session, 0)) {
                if turnover.admit(&command).is_ok() {
                    apply(&mut state, command);
                }
            }
            assert!(turnover.admit(&purge(victim, 1)).is_ok(), "existing clients go on");
        }
        assert!(state.earlier_response(&purge(victim, 0)).is_some());
        assert!(state.young_sessions() > 50_000, "new clients get their share");
    }
}
