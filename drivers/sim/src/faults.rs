//! Fault models: [`Mix`]es to draw from, and the [`Faults`] drawn for one run. The predefined mixes
//! are in `mixes.rs`.

use std::time::Duration;

use crate::Rng;

/// A range of times.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    pub low: Duration,
    pub high: Duration,
}

impl Span {
    pub const NONE: Self = Self::micros(0, 0);

    pub const fn micros(low: u64, high: u64) -> Self {
        Self { low: Duration::from_micros(low), high: Duration::from_micros(high) }
    }

    pub const fn millis(low: u64, high: u64) -> Self {
        Self { low: Duration::from_millis(low), high: Duration::from_millis(high) }
    }

    /// A time from this range, in nanoseconds.
    pub(crate) fn draw(self, rng: &mut Rng) -> u64 {
        rng.between(self.low.as_nanos() as u64, self.high.as_nanos() as u64)
    }
}

/// A fault that may affect any message or sync: the share of runs that enable it, and its
/// probability in those runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Odds {
    /// Share of runs that enable the fault, in parts per million.
    pub runs_ppm: u32,
    /// The least likelihood in such a run, in millionths.
    pub low_ppm: u32,
    /// The greatest likelihood in such a run, in millionths.
    pub high_ppm: u32,
}

impl Odds {
    /// Odds of zero: the fault is disabled in every run.
    pub const NEVER: Self = Self { runs_ppm: 0, low_ppm: 0, high_ppm: 0 };

    fn draw(self, rng: &mut Rng) -> u32 {
        if rng.chance(self.runs_ppm) {
            rng.between(u64::from(self.low_ppm), u64::from(self.high_ppm)) as u32
        } else {
            0
        }
    }
}

/// A recurring fault with a duration: the share of runs that enable it, its frequency and its
/// length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Often {
    /// Share of runs that enable the fault, in parts per million.
    pub runs_ppm: u32,
    /// The mean time between two occurrences in the whole cluster, drawn per run.
    pub gap: Span,
    /// The duration of each occurrence.
    pub length: Span,
}

impl Often {
    pub const NEVER: Self = Self { runs_ppm: 0, gap: Span::NONE, length: Span::NONE };

    fn draw(self, rng: &mut Rng) -> Option<Recurring> {
        rng.chance(self.runs_ppm).then(|| Recurring {
            gap: Duration::from_nanos(self.gap.draw(rng)),
            length: self.length,
        })
    }
}

/// A recurring fault of one run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Recurring {
    /// The mean time between two occurrences.
    pub gap: Duration,
    /// The duration of each occurrence.
    pub length: Span,
}

/// A named mix of faults, from which each run draws its own. Many runs disable many kinds of fault,
/// because a fault that is always present hides the behaviour without it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mix {
    /// The name by which the mix is selected.
    pub name: &'static str,
    /// The usual delay of a link, drawn per link and direction.
    pub delay: Span,
    /// Maximum extra delay of any message, drawn per run.
    pub jitter: Span,
    /// Messages that come late, overtaken by others unless they are ordered.
    pub late: Odds,
    /// Maximum delay of a late message, drawn per run.
    pub late_by: Span,
    /// Whether, between nodes, only messages that [count](synod_engine::Message::counts) can be
    /// late. This delays responses but not requests.
    pub late_answers_only: bool,
    /// Loss of datagrams, client calls and answers.
    pub loss: Odds,
    /// Datagrams that come twice.
    pub duplicate: Odds,
    /// Ordered messages that are lost, and end their session.
    pub session_loss: Odds,
    /// The delay until an end notices that its session is over.
    pub notice: Span,
    /// The duration of an attempt to begin a session.
    pub reconnect: Span,
    /// Partitions: a random split or one node alone, in both directions or one.
    pub partition: Often,
    /// Share of partitions with a special shape, in parts per million: a chain, a star around a
    /// node that does not lead, a star around a previously isolated node (Omni-Paxos, section 2),
    /// or a partition that follows the leaders.
    pub shapes_ppm: u32,
    /// Links that hold everything back for a while, in one direction.
    pub clog: Often,
    /// Rounds in which random links are clogged one by one and released in another order.
    pub swizzle: Often,
    /// Crashes; the length is the time until the restart.
    pub crash: Often,
    pub pause: Often,
    /// Maximum time that a batch of inputs keeps a node busy, drawn per run.
    pub busy: Span,
    /// Maximum number of inputs in a batch, drawn per run.
    pub batch: (u32, u32),
    /// Maximum clock drift, in parts per million. Half of the clocks drift at this bound. A pause
    /// may change a clock's drift.
    pub drift_ppm: u32,
    /// Extra drift beyond `drift_ppm`, in parts per million. No lease survives this.
    pub beyond_ppm: u32,
    /// Share of pauses that also stop the clock, as on a suspended machine, in parts per million.
    /// No lease survives this.
    pub suspend_ppm: u32,
    /// Forward clock jumps; the length is the size of the jump. No lease survives this.
    pub step: Often,
    /// The usual time of a sync, drawn per node.
    pub sync: Span,
    pub stall: Often,
    /// Disks that fill up and have space again.
    pub full: Often,
    /// Syncs that fail, and stop their node.
    pub failing_sync: Odds,
    /// Syncs that report success and are lost in a crash: no protocol survives this.
    pub lie: Odds,
}

impl Mix {
    pub(crate) fn draw(&self, rng: &mut Rng) -> Faults {
        Faults {
            delay: self.delay,
            delay_salt: rng.bits(),
            jitter: self.jitter.draw(rng),
            late_ppm: self.late.draw(rng),
            late_by: self.late_by.draw(rng),
            late_answers_only: self.late_answers_only,
            loss_ppm: self.loss.draw(rng),
            duplicate_ppm: self.duplicate.draw(rng),
            session_loss_ppm: self.session_loss.draw(rng),
            notice: self.notice,
            reconnect: self.reconnect,
            partition: self.partition.draw(rng),
            shapes_ppm: self.shapes_ppm,
            clog: self.clog.draw(rng),
            swizzle: self.swizzle.draw(rng),
            crash: self.crash.draw(rng),
            pause: self.pause.draw(rng),
            busy: self.busy.draw(rng),
            batch: rng.between(u64::from(self.batch.0), u64::from(self.batch.1)) as u32,
            drift_ppm: self.drift_ppm + self.beyond_ppm,
            suspend_ppm: self.suspend_ppm,
            step: self.step.draw(rng),
            sync: self.sync,
            stall: self.stall.draw(rng),
            failing_sync_ppm: self.failing_sync.draw(rng),
            lie_ppm: self.lie.draw(rng),
            full: self.full.draw(rng),
            slow_link: None,
        }
    }
}

/// The faults of one run. Times given as integers are in nanoseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Faults {
    pub(crate) delay: Span,
    pub(crate) delay_salt: u64,
    pub(crate) jitter: u64,
    pub(crate) late_ppm: u32,
    pub(crate) late_by: u64,
    pub(crate) late_answers_only: bool,
    pub(crate) loss_ppm: u32,
    pub(crate) duplicate_ppm: u32,
    pub(crate) session_loss_ppm: u32,
    pub(crate) notice: Span,
    pub(crate) reconnect: Span,
    pub(crate) partition: Option<Recurring>,
    pub(crate) shapes_ppm: u32,
    pub(crate) clog: Option<Recurring>,
    pub(crate) swizzle: Option<Recurring>,
    pub(crate) crash: Option<Recurring>,
    pub(crate) pause: Option<Recurring>,
    pub(crate) busy: u64,
    pub(crate) batch: u32,
    pub(crate) drift_ppm: u32,
    pub(crate) suspend_ppm: u32,
    pub(crate) step: Option<Recurring>,
    pub(crate) sync: Span,
    pub(crate) stall: Option<Recurring>,
    pub(crate) full: Option<Recurring>,
    pub(crate) slow_link: Option<Recurring>,
    pub(crate) failing_sync_ppm: u32,
    pub(crate) lie_ppm: u32,
}

impl Faults {
    /// Disables all further faults.
    pub(crate) fn stop(&mut self) {
        self.late_ppm = 0;
        self.loss_ppm = 0;
        self.duplicate_ppm = 0;
        self.session_loss_ppm = 0;
        self.partition = None;
        self.clog = None;
        self.swizzle = None;
        self.step = None;
        self.crash = None;
        self.pause = None;
        self.stall = None;
        self.full = None;
        self.slow_link = None;
        self.failing_sync_ppm = 0;
        self.lie_ppm = 0;
    }
}
