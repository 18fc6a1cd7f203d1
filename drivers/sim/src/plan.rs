//! The parameters of a run.

use std::time::Duration;

use crate::{Decisions, Mix, Observer};

/// All parameters of a run except the engines.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Determines the run, with the engines and the code.
    pub seed: u64,
    pub mix: Mix,
    pub transport: Transport,
    /// The run ends after this many events: engine inputs (except flushes), syncs, faults, and
    /// client calls and answers.
    pub max_events: u64,
    /// The run ends at this virtual time, if not before.
    pub max_time: Duration,
    /// The run ends as undecided after this many queue entries, whether or not they count as
    /// events.
    pub give_up_after: u64,
    /// The number of events between full invariant checks.
    pub checkpoint_every: u64,
    /// Whether to record the trace as text.
    pub trace: bool,
    /// Whether to keep every step, to find where another run [diverges](crate::parting).
    pub keep_steps: bool,
    /// The source of random draws.
    pub chance: Chance,
    /// The observer of a run that is [narrated](crate::narrated) or [recorded](crate::recorded).
    pub observer: Option<Observer>,
}

impl Default for Plan {
    fn default() -> Self {
        Self {
            seed: 0,
            mix: Mix::DEFAULT,
            transport: Transport::Sessions,
            max_events: 20_000,
            max_time: Duration::from_secs(3_600),
            give_up_after: u64::MAX,
            checkpoint_every: 5_000,
            trace: false,
            keep_steps: false,
            chance: Chance::Drawn,
            observer: None,
        }
    }
}

impl Plan {
    /// Returns this plan, set to replay the decisions in `log`.
    pub fn replaying(self, log: Decisions) -> Self {
        Self { chance: Chance::Replayed(log), ..self }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Transport {
    /// Each message travels according to its class. Every pair of nodes has a link, whose sessions
    /// the engines see.
    Sessions,
    /// Every message is a datagram, whatever its class. There are no links and no link events.
    /// Large groups need this mode, and a protocol that assumes no ordering must survive it.
    Datagrams,
}

/// The source of a run's random draws.
#[derive(Clone, Debug)]
pub enum Chance {
    /// Drawn from the seed.
    Drawn,
    /// Drawn from the seed and recorded: see [`Sim::decisions`](crate::Sim::decisions).
    Recorded,
    /// Replayed from an earlier run, whose seed replaces the plan's.
    Replayed(Decisions),
}
