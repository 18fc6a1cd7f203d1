//! The steps of the wall clock, for code that deletes something because of its age.
//!
//! The difference between the clock and a stamp is too large if the clock has stepped forward since
//! the stamp was made. A process therefore remembers each period between two steps, and continues
//! its time on the monotonic clock. A stamp gets its lowest age in the periods that may have made it.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, OnceLock};
use std::{fs, io};

use serde::{Deserialize, Serialize};

use crate::file::write_durably;
use crate::sync::lock;

/// The smallest change of the clock that counts as a step.
const STEP_MS: u64 = 2_000;
/// Time for which a step forward must last before a date counts as reached.
const SETTLE_MS: u64 = 86_400_000;
/// Maximum number of periods. Beyond it, the two oldest are merged.
const MAX_PERIODS: usize = 32;

/// This process's history, and the [steady](super::steady_ms) time of its last reading.
static OWN: Mutex<(History, u64)> = Mutex::new((History(Vec::new()), 0));
/// The lags that earlier processes have left in the [`StepFile`].
static EARLIER: OnceLock<Vec<Lag>> = OnceLock::new();

/// A time in which the clock has not stepped. All values are in milliseconds since 1970.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Period {
    /// The first reading. Zero in the first period, which also answers for earlier processes.
    first_ms: u64,
    /// The last possible reading. `None` while the period lasts.
    last_ms: Option<u64>,
    /// The time that the clock would show without the later steps.
    now_ms: u64,
}

/// A range of stamps that a clock made while it was behind. The monotonic clock ends with a boot, so
/// this form of a [`Period`] refers to the wall clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Lag {
    first_ms: u64,
    /// `None` if the clock was still behind when the lag was saved.
    last_ms: Option<u64>,
    behind_ms: u64,
}

/// The periods of one or more clocks, as they were at one moment.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct History(Vec<Period>);

/// Milliseconds since 1970, for a stamp whose [age](History::age_ms) decides a deletion.
pub fn stamp_ms() -> u64 {
    let (history, read_at_ms) = &mut *lock(&OWN);
    let (steady_ms, wall_ms) = (super::steady_ms(), super::now_ms());
    history.record(steady_ms - *read_at_ms, wall_ms);
    *read_at_ms = steady_ms;
    wall_ms
}

impl History {
    /// The history of this process, from its first call of this function or of [`stamp_ms`], and of
    /// the processes before it if they have a [`StepFile`].
    pub fn now() -> Self {
        let now_ms = stamp_ms();
        let mut history = lock(&OWN).0.clone();
        history.add_lags(EARLIER.get().map_or(&[], Vec::as_slice), now_ms);
        history
    }

    fn add_lags(&mut self, lags: &[Lag], now_ms: u64) {
        self.0.extend(lags.iter().map(|&Lag { first_ms, last_ms, behind_ms }| Period {
            first_ms,
            last_ms,
            now_ms: now_ms.saturating_sub(behind_ms),
        }));
    }

    /// The periods in which the clock of a process was behind. Its first reading was `started_ms`.
    fn lags(&self, started_ms: u64) -> Vec<Lag> {
        let (Some(first), Some(current)) = (self.0.first(), self.0.last()) else {
            return Vec::new();
        };
        let lag = |period: &Period| {
            // A clock that is behind now may be corrected while no process runs.
            let right_ms = if period == current { first.now_ms } else { current.now_ms };
            Lag {
                first_ms: if period == first { started_ms } else { period.first_ms },
                last_ms: period.last_ms,
                behind_ms: right_ms.saturating_sub(period.now_ms),
            }
        };
        self.0.iter().map(lag).filter(|lag| lag.behind_ms >= STEP_MS).collect()
    }

    /// Adds the clock of another machine, which may have made some of the stamps.
    pub fn merge(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// The time that has certainly passed since a stamp was made.
    pub fn age_ms(&self, stamp_ms: u64) -> u64 {
        let may_have_made = |period: &&Period| {
            period.last_ms.is_none_or(|last_ms| (period.first_ms..=last_ms).contains(&stamp_ms))
        };
        let now_ms = self.0.iter().filter(may_have_made).map(|period| period.now_ms).min();
        now_ms.unwrap_or(0).saturating_sub(stamp_ms)
    }

    /// The time by the slowest clock, without the steps forward of the last day.
    pub fn settled_ms(&self) -> u64 {
        let is_recent = |period: &&Period| {
            period.last_ms.is_none_or(|last_ms| period.now_ms.saturating_sub(last_ms) < SETTLE_MS)
        };
        self.0.iter().filter(is_recent).map(|period| period.now_ms).min().unwrap_or(0)
    }

    /// Records a reading of the clock, `elapsed_ms` after the previous one.
    fn record(&mut self, elapsed_ms: u64, wall_ms: u64) {
        for period in &mut self.0 {
            period.now_ms += elapsed_ms;
        }
        let first_ms = match self.0.last_mut() {
            None => 0,
            Some(current) if current.now_ms.abs_diff(wall_ms) < STEP_MS => {
                current.now_ms = wall_ms;
                return;
            }
            // The step may have happened just now.
            Some(current) => {
                current.last_ms = Some(current.now_ms);
                wall_ms
            }
        };
        self.0.push(Period { first_ms, last_ms: None, now_ms: wall_ms });

        if self.0.len() > MAX_PERIODS {
            let second = self.0.remove(1);
            let first = &mut self.0[0];
            first.last_ms = first.last_ms.max(second.last_ms);
            first.now_ms = first.now_ms.min(second.now_ms);
        }
    }
}

/// Keeps the steps of the clock across restarts. The file exists only after a step.
#[derive(Debug)]
pub struct StepFile {
    path: PathBuf,
    started_ms: u64,
    /// The first reading of the period in which the file was last written.
    saved_period_ms: u64,
}

impl StepFile {
    /// Adds the file's steps to this process's [`History`]. Call it once, before the first stamp.
    /// Fails if the file exists, but cannot be read.
    pub fn open(path: PathBuf) -> io::Result<Self> {
        let mut lags: Vec<Lag> = match fs::read(&path) {
            Ok(bytes) => synod_codec::decode(&bytes).map_err(io::Error::other)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(error) => return Err(error),
        };

        // The previous process made no stamp after this moment. The file must record that too, or
        // each further start would extend the range.
        let started_ms = stamp_ms();
        if let Some(open) = lags.last_mut().filter(|lag| lag.last_ms.is_none()) {
            open.last_ms = Some(started_ms);
            write_lags(&path, &lags)?;
        }
        EARLIER.get_or_init(|| lags);
        Ok(Self { path, started_ms, saved_period_ms: 0 })
    }

    /// Reads the clock, and writes the file if it has stepped. Blocks in that case.
    /// Fails if the file cannot be written. The next call tries again.
    pub fn update(&mut self) -> io::Result<()> {
        let _ = stamp_ms();
        let own = lock(&OWN).0.clone();
        let period_ms = own.0.last().expect("a stamp begins a period").first_ms;
        if period_ms == self.saved_period_ms {
            return Ok(());
        }

        let mut lags = EARLIER.get().cloned().unwrap_or_default();
        lags.extend(own.lags(self.started_ms));
        write_lags(&self.path, &lags[lags.len().saturating_sub(MAX_PERIODS)..])?;
        self.saved_period_ms = period_ms;
        Ok(())
    }
}

fn write_lags(path: &Path, lags: &[Lag]) -> io::Result<()> {
    write_durably(path, &synod_codec::to_vec(&lags))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000;
    const DAY: u64 = 24 * HOUR;
    const START: u64 = 20_000 * DAY;

    /// The history of a clock that is read once an hour, and is ahead by these numbers of days.
    fn history(days_ahead: &[i64]) -> History {
        let mut history = History::default();
        for (hour, days) in (0..).zip(days_ahead) {
            let wall_ms = (START + hour * HOUR).strict_add_signed(days * DAY as i64);
            history.record(HOUR, wall_ms);
        }
        history
    }

    #[test]
    fn a_step_forward_makes_nothing_older() {
        for clock in [history(&[0, 1, 1]), history(&[0, 1, 0])] {
            assert_eq!(clock.age_ms(START - DAY), DAY + 2 * HOUR);
            assert_eq!(clock.settled_ms(), START + 2 * HOUR);
        }
        assert_eq!(history(&[0, 1, 1]).age_ms(START + HOUR + DAY), HOUR);
    }

    #[test]
    fn a_stamp_of_a_clock_that_was_behind_keeps_its_age_after_the_correction() {
        let clock = history(&[0, -1, 0, 0]);
        assert_eq!(clock.age_ms(START + HOUR - DAY), 2 * HOUR);
        assert_eq!(clock.age_ms(START), 3 * HOUR);
    }

    #[test]
    fn a_start_in_1970_delays_only_dates_and_only_for_a_day() {
        let days = [[-20_000].as_slice(), &[0; 25]].concat();
        assert_eq!(history(&days[..2]).age_ms(START), HOUR);
        assert_eq!(history(&days[..25]).settled_ms(), DAY);
        assert_eq!(history(&days).settled_ms(), START + 25 * HOUR);
    }

    #[test]
    fn other_machines_correct_one_that_has_started_ahead() {
        let mut clocks = history(&[365]);
        clocks.merge(history(&[0]));
        assert_eq!((clocks.age_ms(START - HOUR), clocks.settled_ms()), (HOUR, START));
    }

    #[test]
    fn a_restart_keeps_the_age_of_stamps_from_a_clock_that_was_behind() {
        // In the second case, the clock is corrected while no process runs.
        for days in [[0, -1, 0], [0, -1, -1]] {
            let mut restarted = History::default();
            restarted.record(0, START + 3 * HOUR);
            restarted.add_lags(&history(&days).lags(START), START + 3 * HOUR);
            assert_eq!(restarted.age_ms(START + HOUR - DAY), 2 * HOUR, "{days:?}");
        }
        assert_eq!(history(&[0, 1, 0]).lags(START), [], "a step forward delays nothing later");
    }

    #[test]
    fn merged_periods_make_nothing_older() {
        let clock = history(&Vec::from_iter(0..100));
        assert_eq!((clock.0.len(), clock.age_ms(START)), (MAX_PERIODS, 99 * HOUR));
    }
}
