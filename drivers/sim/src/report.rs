//! The results of a run.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use synod_engine::{Corrupt, NodeId, Sometimes, Violation};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The seed that reproduces the run.
    pub seed: u64,
    pub mix: &'static str,
    pub verdict: Verdict,
    pub events: u64,
    /// The run's duration in virtual time.
    pub elapsed: Duration,
    /// The hash of all events. Equal runs have equal hashes.
    pub trace_hash: u64,
    /// Counts of the coverage points reached.
    pub sometimes: Sometimes,
    /// Counts of faults and deliveries.
    pub counts: Counts,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// All checks passed.
    Sound,
    Violated(Violation),
    /// A node could not be rebuilt from its records.
    Corrupt(NodeId, Corrupt),
    /// The code under test panicked.
    Panicked(String),
    /// The expected progress did not happen after faults stopped. The text describes what is
    /// missing.
    Stuck(String),
    /// No result: a checker gave up, or the missing progress could not be required.
    Undecided(String),
    /// A repetition of the run diverged from the original.
    Parted(String),
}

/// The category of a verdict. Verdicts of one category are investigated in the same way.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Kind {
    Ok,
    /// No result. Must never be treated as [`Ok`](Self::Ok).
    Undecided,
    /// Required progress did not happen.
    Liveness,
    /// A panic, or a node that could not be rebuilt.
    Crash,
    /// A repetition of the run diverged, so none of its other results is reliable.
    Nondeterministic,
    /// A safety property was violated.
    Safety,
}

impl Kind {
    /// The lower-case name of this kind of verdict, such as `liveness`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Undecided => "undecided",
            Self::Liveness => "liveness",
            Self::Crash => "crash",
            Self::Nondeterministic => "nondeterministic",
            Self::Safety => "safety",
        }
    }
}

impl Verdict {
    /// Whether all checks passed.
    #[inline]
    pub fn is_sound(&self) -> bool {
        *self == Self::Sound
    }

    /// Calls `run` and turns a panic into a verdict.
    ///
    /// # Errors
    /// [`Verdict::Panicked`].
    pub fn guard<T>(run: impl FnOnce() -> T) -> Result<T, Self> {
        catch_unwind(AssertUnwindSafe(run)).map_err(|panic| {
            let words = panic.downcast_ref::<String>().map(String::as_str);
            let words = words.or_else(|| panic.downcast_ref::<&str>().copied());
            Self::Panicked(words.unwrap_or("no message").to_owned())
        })
    }

    pub fn kind(&self) -> Kind {
        match self {
            Self::Sound => Kind::Ok,
            Self::Violated(_) => Kind::Safety,
            Self::Corrupt(..) | Self::Panicked(_) => Kind::Crash,
            Self::Stuck(_) => Kind::Liveness,
            Self::Undecided(_) => Kind::Undecided,
            Self::Parted(_) => Kind::Nondeterministic,
        }
    }

    /// The verdict's kind and the broken invariant, if any. Shrinking a failure preserves this
    /// name.
    pub fn name(&self) -> String {
        match self {
            Self::Violated(violation) => {
                format!("{}: {}", Kind::Safety.name(), violation.invariant)
            }
            other => other.kind().name().to_owned(),
        }
    }
}

impl From<Result<(), Violation>> for Verdict {
    fn from(judged: Result<(), Violation>) -> Self {
        judged.map_or_else(Self::Violated, |()| Self::Sound)
    }
}

/// Counts of the faults, deliveries and syncs in a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub delivered: u64,
    /// Lost messages, including client calls and answers.
    pub lost: u64,
    pub duplicated: u64,
    pub sessions_lost: u64,
    pub partitions: u64,
    pub clogs: u64,
    /// Rounds in which links were clogged one by one and released in another order.
    pub swizzles: u64,
    pub crashes: u64,
    pub pauses: u64,
    /// Clocks that jumped ahead.
    pub clock_steps: u64,
    pub stalls: u64,
    pub full_disks: u64,
    /// Nodes that lost all their data.
    pub wipes: u64,
    /// Syncs that succeeded.
    pub syncs: u64,
    /// Syncs that failed and stopped their node.
    pub failed_syncs: u64,
    /// Records lost in crashes.
    pub records_lost: u64,
}

impl Counts {
    pub fn merge(&mut self, other: &Self) {
        for ((_, mine), (_, theirs)) in self.fields_mut().into_iter().zip(other.fields()) {
            *mine += theirs;
        }
    }

    pub fn fields(&self) -> [(&'static str, u64); 16] {
        let mut copy = *self;
        copy.fields_mut().map(|(name, count)| (name, *count))
    }

    fn fields_mut(&mut self) -> [(&'static str, &mut u64); 16] {
        [
            ("delivered", &mut self.delivered),
            ("lost", &mut self.lost),
            ("duplicated", &mut self.duplicated),
            ("sessions lost", &mut self.sessions_lost),
            ("partitions", &mut self.partitions),
            ("clogs", &mut self.clogs),
            ("swizzled cloggings", &mut self.swizzles),
            ("crashes", &mut self.crashes),
            ("pauses", &mut self.pauses),
            ("clock steps", &mut self.clock_steps),
            ("stalls", &mut self.stalls),
            ("full disks", &mut self.full_disks),
            ("wipes", &mut self.wipes),
            ("syncs", &mut self.syncs),
            ("failed syncs", &mut self.failed_syncs),
            ("records lost", &mut self.records_lost),
        ]
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Sound => write!(f, "sound"),
            Self::Violated(violation) => write!(f, "{violation}"),
            Self::Corrupt(node, corrupt) => write!(f, "{node} cannot start: {corrupt}"),
            Self::Panicked(message) => write!(f, "panicked: {message}"),
            Self::Stuck(missing) => write!(f, "stuck: {missing}"),
            Self::Undecided(why) => write!(f, "undecided: {why}"),
            Self::Parted(where_to) => write!(f, "not deterministic: {where_to}"),
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, verdict, events, elapsed, trace_hash, .. } = self;
        write!(f, "seed {seed}: {verdict} ({events} events, {elapsed:?}, trace {trace_hash:016x})")
    }
}
