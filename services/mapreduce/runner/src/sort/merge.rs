//! Merges many sorted runs into one stream.
//!
//! A loser tree needs log2 k comparisons per record for k runs. Equal keys come in the order of
//! their runs, so that the same input gives the same output on any worker.

use std::cmp::Ordering;

use synod_mapreduce_core::Failure;

use super::prefix;
use super::run::Cursor;
use super::source::Source;

/// The initial value of the tree's slots. It wins every comparison, and is gone once all runs have
/// entered.
const EMPTY: u32 = u32::MAX;

/// Converts a run's index and read error to a failure.
pub(crate) type Unreadable<'a> = Box<dyn Fn(usize, &std::io::Error) -> Failure + Send + 'a>;

/// All records of many runs, in order.
pub(crate) struct Merge<'a> {
    runs: Vec<Cursor>,
    /// The first bytes of each run's current key; `None` if it is at its end.
    heads: Vec<Option<u64>>,
    losers: Vec<u32>,
    winner: u32,
    unreadable: Unreadable<'a>,
}

impl<'a> Merge<'a> {
    /// Merges these runs. Nothing is read yet.
    pub(crate) fn new(runs: Vec<Cursor>, unreadable: Unreadable<'a>) -> Self {
        let (heads, losers) = (vec![None; runs.len()], vec![EMPTY; runs.len()]);
        Self { runs, heads, losers, winner: EMPTY, unreadable }
    }

    fn step(&mut self, run: u32) -> Result<(), Failure> {
        let cursor = &mut self.runs[run as usize];
        let is_more = cursor.advance().map_err(|error| (self.unreadable)(run as usize, &error))?;
        self.heads[run as usize] = is_more.then(|| prefix(cursor.key()));
        let mut winner = run;
        let mut slot = (run as usize + self.runs.len()) / 2;
        while slot > 0 {
            if self.beats(self.losers[slot], winner) {
                std::mem::swap(&mut self.losers[slot], &mut winner);
            }
            slot /= 2;
        }
        self.winner = winner;
        Ok(())
    }

    fn beats(&self, one: u32, other: u32) -> bool {
        if one == EMPTY || other == EMPTY {
            return one == EMPTY;
        }
        let order = match (self.heads[one as usize], self.heads[other as usize]) {
            (None, _) => return false,
            (Some(_), None) => return true,
            (Some(one), Some(other)) => one.cmp(&other),
        };
        let keys = || self.runs[one as usize].key().cmp(self.runs[other as usize].key());
        order.then_with(keys).then_with(|| one.cmp(&other)) == Ordering::Less
    }
}

impl Source for Merge<'_> {
    #[inline]
    fn advance(&mut self) -> Result<bool, Failure> {
        if self.winner == EMPTY {
            (0..self.runs.len() as u32).try_for_each(|run| self.step(run))?;
        } else {
            self.step(self.winner)?;
        }
        Ok(self.winner != EMPTY && self.heads[self.winner as usize].is_some())
    }

    #[inline]
    fn key(&self) -> &[u8] {
        self.runs[self.winner as usize].key()
    }

    #[inline]
    fn value(&self) -> &[u8] {
        self.runs[self.winner as usize].value()
    }
}
