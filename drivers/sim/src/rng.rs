//! The randomness of a run, in independent streams.
//!
//! Every subsystem has its own [`Rng`], so an extra draw in one does not affect the others. A
//! stream can record its draws and replay them: see [`Decisions`](crate::Decisions). The only other
//! randomness is the [`Random`] that engines use. A node gets a new one at each start, determined
//! by the seed, the node and its start count.

use std::time::Duration;

use synod_engine::Random;

/// A stream of random numbers that can be recorded and replayed.
///
/// A draw is recorded as its distance from the least disruptive result: 0 means the shortest delay,
/// or no fault. A replay continues with zeros after the recorded draws.
#[derive(Debug)]
pub struct Rng {
    random: Random,
    mode: Mode,
}

#[derive(Debug)]
enum Mode {
    Draw,
    Record(Vec<u64>),
    Replay { draws: Vec<u64>, next: usize },
}

impl Rng {
    pub fn new(seed: u64) -> Self {
        Self { random: Random::new(seed), mode: Mode::Draw }
    }

    pub fn recording(seed: u64) -> Self {
        Self { random: Random::new(seed), mode: Mode::Record(Vec::new()) }
    }

    pub fn replaying(draws: Vec<u64>) -> Self {
        Self { random: Random::new(0), mode: Mode::Replay { draws, next: 0 } }
    }

    /// The draws so far, if recording. For a replay, the draws used so far, without trailing zeros.
    pub fn recorded(&self) -> Option<&[u64]> {
        match &self.mode {
            Mode::Record(draws) => Some(draws),
            Mode::Replay { draws, next } => {
                let used = &draws[..draws.len().min(*next)];
                let calm = used.iter().rev().take_while(|draw| **draw == 0).count();
                Some(&used[..used.len() - calm])
            }
            Mode::Draw => None,
        }
    }

    /// A draw from `0..bound`.
    ///
    /// # Panics
    /// If `bound` is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        assert!(bound > 0, "the bound must be positive");
        match self.mode {
            Mode::Draw => self.random.below(bound),
            _ => self.record_or_replay(|random| random.below(bound)).min(bound - 1),
        }
    }

    /// A draw from `low..=high`.
    ///
    /// # Panics
    /// If `low > high`.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        assert!(low <= high, "the range must not be empty");
        if low == high { low } else { low + self.below((high - low).saturating_add(1)) }
    }

    /// A duration from `low..=high`, in whole nanoseconds.
    ///
    /// # Panics
    /// If `low > high`.
    pub fn duration(&mut self, low: Duration, high: Duration) -> Duration {
        Duration::from_nanos(self.between(low.as_nanos() as u64, high.as_nanos() as u64))
    }

    /// Returns true with a probability of `per_million` in a million. Makes no draw for 0.
    #[inline]
    pub fn chance(&mut self, per_million: u32) -> bool {
        if per_million == 0 {
            return false;
        }
        match self.mode {
            Mode::Draw => self.random.chance(per_million),
            _ => self.record_or_replay(|random| u64::from(random.chance(per_million))) != 0,
        }
    }

    pub fn bits(&mut self) -> u64 {
        match self.mode {
            Mode::Draw => self.random.bits(),
            _ => self.record_or_replay(Random::bits),
        }
    }

    #[cold]
    fn record_or_replay(&mut self, draw: impl FnOnce(&mut Random) -> u64) -> u64 {
        match &mut self.mode {
            Mode::Draw => draw(&mut self.random),
            Mode::Record(draws) => {
                let drawn = draw(&mut self.random);
                draws.push(drawn);
                drawn
            }
            Mode::Replay { draws, next } => {
                let drawn = draws.get(*next).copied().unwrap_or(0);
                *next += 1;
                drawn
            }
        }
    }
}

/// The streams of one run.
#[derive(Debug)]
pub(crate) struct Streams {
    /// Selects the run's faults and their intensity.
    pub(crate) setup: Rng,
    pub(crate) network: Rng,
    pub(crate) disk: Rng,
    /// Starts, crashes, pauses, clocks and batches.
    pub(crate) process: Rng,
    /// The local users of engines.
    pub(crate) apps: Rng,
    pub(crate) clients: Rng,
}

/// Mixes two words into one that looks random.
pub(crate) fn mix(a: u64, b: u64) -> u64 {
    let mut x = (a ^ b.rotate_left(32)).wrapping_mul(0x9E37_79B9_7F4A_7C15).wrapping_add(b);
    x = (x ^ x >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    x = (x ^ x >> 27).wrapping_mul(0x94D0_49BB_1331_11EB);
    x ^ x >> 31
}
