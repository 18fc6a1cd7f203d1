//! The time that a peer takes to answer a job, over the network and its disk.

use core::time::Duration;

use synod_engine::Instant;

/// The longest lag that a node may have beside a rival with the lag `fastest`.
///
/// A write takes up to three round trips, so a node within this limit does not double its latency.
/// Avoiding a healthy node by mistake costs nothing: every owner stores the write in any case.
pub(super) fn tolerated(fastest: Duration) -> Duration {
    2 * fastest + Duration::from_millis(1)
}

/// The number of replies for which an estimate remembers a late one.
#[derive(Clone, Copy, Debug)]
pub(super) enum Horizon {
    /// Soon forgets a slow sync, which would hide that another node is always slow.
    Short,
    /// Remembers a node that is slow only at sending rows, and so answers quickly while it is
    /// avoided. Less than one write in a hundred then tries that node again.
    Long,
}

impl Horizon {
    /// The order in which the estimates rule out nodes.
    pub(super) const ALL: [Self; 2] = [Self::Short, Self::Long];

    fn replies(self) -> u32 {
        match self {
            Self::Short => 8,
            Self::Long => 256,
        }
    }
}

/// Times one job at a time. Jobs are answered in order, so the others wait about as long.
#[derive(Clone, Debug, Default)]
pub(super) struct Lag {
    /// The id of the job that is being timed, and when it was sent.
    timed: Option<(u64, Instant)>,
    /// The estimate for each horizon.
    measured: [Duration; Horizon::ALL.len()],
}

impl Lag {
    pub(super) fn asked(&mut self, id: u64, now: Instant) {
        self.timed.get_or_insert((id, now));
    }

    pub(super) fn replied(&mut self, id: u64, now: Instant) {
        let Some((_, sent)) = self.timed.take_if(|(timed, _)| *timed == id) else { return };
        for horizon in Horizon::ALL {
            // A slow link answers quickly whenever its queue has just emptied, so the estimate
            // rises at once and falls slowly.
            let measured = &mut self.measured[horizon as usize];
            *measured = now.since(sent).max(*measured - *measured / horizon.replies());
        }
    }

    /// The link has closed, perhaps because it was too slow. The timed job will get no reply.
    pub(super) fn interrupt(&mut self, now: Instant) {
        let measured = Horizon::ALL.map(|horizon| self.estimate(horizon, now));
        *self = Self { timed: None, measured };
    }

    pub(super) fn estimate(&self, horizon: Horizon, now: Instant) -> Duration {
        let waited = self.timed.map_or(Duration::ZERO, |(_, sent)| now.since(sent));
        waited.max(self.measured[horizon as usize])
    }
}
