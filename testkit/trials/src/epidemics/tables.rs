//! Tables 1 to 3 of Demers et al., "Epidemic Algorithms for Replicated Database Maintenance" (1987).
//!
//! The tolerances are those of means over seeds: the paper gives two digits, and does not say of how many runs.

use serde::Serialize;
use synod_gossip::{Direction, Judgement, Stop};

use super::rumor::{Epidemic, mean};

/// A variant of rumor mongering, for several values of k.
#[derive(Debug)]
pub struct Table {
    /// The variant in words.
    pub title: &'static str,
    variant: (Direction, Judgement, fn(u32) -> Stop),
    /// The rows, in increasing order of k.
    pub rows: &'static [Row],
}

/// The published figures for one k, and how they are compared.
#[derive(Debug, Serialize)]
pub struct Row {
    /// The counter's limit, or one over the coin's probability.
    pub k: u32,
    /// See [`Epidemic::residue`].
    pub residue: f64,
    /// See [`Epidemic::traffic`].
    pub traffic: f64,
    /// See [`Epidemic::last`].
    pub last: f64,
    /// Number of runs averaged.
    pub runs: u64,
    /// Relative. `None` where it would take thousands of runs to judge the row.
    pub residue_tolerance: Option<f64>,
}

const fn row(
    k: u32,
    [residue, traffic, last]: [f64; 3],
    runs: u64,
    residue_tolerance: Option<f64>,
) -> Row {
    Row { k, residue, traffic, last, runs, residue_tolerance }
}

/// The tables, in the paper's order.
pub const TABLES: [Table; 3] = [
    Table {
        title: "push, feedback, counter",
        variant: (Direction::Push, Judgement::Feedback, Stop::Counter),
        rows: &[
            row(1, [0.18, 1.7, 16.8], 20, Some(0.08)),
            row(2, [0.037, 3.3, 16.9], 20, Some(0.08)),
            row(3, [0.011, 4.5, 17.4], 20, Some(0.15)),
            row(4, [0.0036, 5.6, 17.5], 30, Some(0.20)),
            row(5, [0.0012, 6.7, 17.7], 80, Some(0.20)),
        ],
    },
    Table {
        title: "push, blind, coin",
        variant: (Direction::Push, Judgement::Blind, Stop::Coin),
        rows: &[
            row(1, [0.96, 0.04, 38.0], 100, None),
            row(2, [0.20, 1.6, 33.0], 20, Some(0.08)),
            row(3, [0.060, 2.8, 32.0], 20, Some(0.08)),
            row(4, [0.021, 3.9, 32.0], 20, Some(0.15)),
            // The law s = e^-m gives 0.007 here, which leaves little of the tolerance to chance.
            row(5, [0.008, 4.9, 32.0], 200, Some(0.20)),
        ],
    },
    Table {
        title: "pull, feedback, counter",
        variant: (Direction::Pull, Judgement::Feedback, Stop::Counter),
        rows: &[
            row(1, [3.1e-2, 2.7, 17.63], 40, Some(0.10)),
            row(2, [5.8e-4, 4.5, 15.39], 400, Some(0.20)),
            row(3, [4.0e-6, 6.1, 14.0], 40, None),
        ],
    },
];

impl Table {
    /// The means for one row of the table.
    pub fn simulate(&self, row: &Row) -> Epidemic {
        let (direction, judgement, stop) = self.variant;
        mean(row.runs, direction, judgement, stop(row.k))
    }
}

impl Row {
    /// Whether residue is within the row's tolerance, traffic within 4 % and the last cycle within 5 %.
    pub fn agrees(&self, mean: &Epidemic) -> Option<bool> {
        let figures = [
            (mean.residue, self.residue, self.residue_tolerance?),
            (mean.traffic, self.traffic, 0.04),
            (mean.last, self.last, 0.05),
        ];
        Some(figures.iter().all(|(found, published, tolerance)| {
            (found - published).abs() <= tolerance * published
        }))
    }
}
