//! The safety rules that a run can disable, from the three parts that declare them.

use synod_election::failover::{self, hosted};
use synod_engine::Without;
use synod_redis_core::replication;

/// Selects the same rules from each part's list of names or of meanings.
macro_rules! selected {
    ($list:ident) => {
        &[
            failover::$list[2],
            failover::$list[5],
            hosted::$list[0],
            hosted::$list[1],
            hosted::$list[2],
            hosted::$list[3],
            hosted::$list[4],
            replication::$list[0],
            replication::$list[1],
            replication::$list[2],
            replication::$list[4],
        ]
    };
}

/// The names of the rules that a run can disable.
pub const RULES: &[&str] = selected!(RULES);
/// The description of each rule, in the order of [`RULES`].
pub const MEANINGS: &[&str] = selected!(MEANINGS);

/// The disabled rules, in each part's own numbering.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Disabled {
    pub(crate) votes: Without,
    pub(crate) election: Without,
    pub(crate) replication: Without,
}

impl Disabled {
    /// Splits a set that is numbered like [`RULES`].
    pub(crate) fn new(rules: Without) -> Self {
        let within = |names: &[&str]| {
            let missing = RULES.iter().enumerate().filter(|(number, _)| rules.lacks(*number));
            let missing = missing.map(|(_, name)| *name).filter(|name| names.contains(name));
            Without::named(names, &missing.collect::<Vec<_>>()).expect("the names are in the list")
        };
        Self {
            votes: within(failover::RULES),
            election: within(hosted::RULES),
            replication: within(replication::RULES),
        }
    }
}
