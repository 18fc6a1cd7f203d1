//! Checks registers that keep concurrent writes as siblings, which is the guarantee of a quorum
//! store.
//!
//! A read is *regular* if it returns every write acknowledged before the read began, unless another
//! write may have replaced it, and no value that such a write has replaced (Lamport, 1986, for many
//! writers). A write that is in flight or failed may be visible to one read and not to the next, so
//! this is weaker than linearizability.
//!
//! Every write has a unique number, so no search is needed. Time is quadratic in a key's
//! operations.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use synod_error::{ErrorMessage, bail, message};

use crate::{Model, Operation};

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Input {
    pub key: u64,
    pub act: Act,
    /// Whether the request's quorum overlaps those of all other requests with this flag.
    pub overlaps: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Act {
    /// Reads the key's current values.
    Read,
    /// A read after all replicas converged. Must reflect every acknowledged write, whatever its
    /// quorum.
    LastRead,
    /// Writes or deletes a value.
    Write {
        /// A value unique to this write. `None` deletes.
        value: Option<u64>,
        /// The values that the write replaces. `None` means all current values.
        replaces: Option<Vec<u64>>,
    },
}

/// The values that a read returned. Empty for a write.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Output(pub Vec<u64>);

/// An operation as it was recorded.
pub type Recorded = Operation<Input, Output>;

/// Checks that every read in `history` is regular.
///
/// # Errors
/// A description of the first read that is not regular.
pub fn check(history: &[Recorded]) -> Result<(), String> {
    let mut keys = BTreeMap::<u64, Vec<&Recorded>>::new();
    history.iter().for_each(|call| keys.entry(call.input.key).or_default().push(call));
    keys.values().try_for_each(|operations| {
        let lifetimes: Vec<_> =
            operations.iter().filter_map(|call| Lifetime::of(call, operations)).collect();
        let deletes = |it: &&&Recorded| matches!(it.input.act, Act::Write { value: None, .. });
        let first_deletion = operations.iter().filter(deletes).map(|call| call.invoked).min();
        operations.iter().try_for_each(|read| {
            check_read(read, &lifetimes, first_deletion.unwrap_or(NEVER)).map_err(|why| {
                format!("{} of client {} at {}: {why}", read.input, read.client, read.invoked)
            })
        })
    })
}

const NEVER: u64 = u64::MAX;

/// The times at which a value was written and replaced.
struct Lifetime {
    value: u64,
    written: Bounds,
    replaced: Bounds,
}

/// The times from which a write is visible.
#[derive(Clone, Copy)]
struct Bounds {
    /// May be visible to reads from this time.
    maybe: u64,
    /// Must be visible to a `LastRead` after this time.
    acknowledged: u64,
    /// Must be visible to all reads with an overlapping quorum after this time.
    surely: u64,
}

impl Bounds {
    fn of(write: &Recorded) -> Self {
        let acknowledged = write.returned.as_ref().map_or(NEVER, |end| end.at);
        let surely = if write.input.overlaps { acknowledged } else { NEVER };
        Self { maybe: write.invoked, acknowledged, surely }
    }

    fn must_be_seen_by(self, read: &Recorded) -> bool {
        match read.input.act {
            Act::LastRead => self.acknowledged < read.invoked,
            Act::Read | Act::Write { .. } => read.input.overlaps && self.surely < read.invoked,
        }
    }
}

impl Lifetime {
    fn of(write: &Recorded, all: &[&Recorded]) -> Option<Self> {
        let Act::Write { value: Some(value), .. } = write.input.act else { return None };
        let written = Bounds::of(write);
        let mut replaced = Bounds { maybe: NEVER, acknowledged: NEVER, surely: NEVER };
        for other in all.iter().filter(|other| other.input != write.input) {
            let Act::Write { replaces, .. } = &other.input.act else { continue };
            let by = Bounds::of(other);
            let (may, must) = match replaces {
                Some(values) => (values.contains(&value), values.contains(&value)),
                None => (written.maybe <= by.acknowledged, written.must_be_seen_by(other)),
            };
            if may {
                replaced.maybe = replaced.maybe.min(by.maybe);
            }
            if must {
                replaced.acknowledged = replaced.acknowledged.min(by.acknowledged);
                replaced.surely = replaced.surely.min(by.surely);
            }
        }
        Some(Self { value, written, replaced })
    }
}

fn check_read(
    read: &Recorded,
    lifetimes: &[Lifetime],
    first_deletion: u64,
) -> Result<(), ErrorMessage> {
    let (Act::Read | Act::LastRead, Some(end)) = (&read.input.act, &read.returned) else {
        return Ok(());
    };
    let Output(shown) = &end.output;
    for value in shown {
        let lifetime =
            lifetimes.iter().find(|known| known.value == *value && known.written.maybe <= end.at);
        let lifetime = lifetime.ok_or_else(|| format!("no client had written {value}"))?;
        if lifetime.replaced.must_be_seen_by(read) {
            bail!("{value} reappeared, replaced at {}", lifetime.replaced.acknowledged);
        }
    }
    let has_vanished = shown.is_empty() && end.at < first_deletion;
    let mut required = lifetimes.iter().filter(|known| known.written.must_be_seen_by(read));
    match required.find(|known| {
        has_vanished || end.at < known.replaced.maybe && !shown.contains(&known.value)
    }) {
        Some(Lifetime { value, written, .. }) => {
            Err(message!("{value} is lost, written at {}; read {shown:?}", written.acknowledged))
        }
        None => Ok(()),
    }
}

/// A model that accepts every order, for callers that must supply one. These registers promise no
/// order, and [`check`] does the real check.
#[derive(Clone, Copy, Debug, Default)]
pub struct Unordered;

impl Model for Unordered {
    type Input = Input;
    type Output = Output;
    type State = ();
    type Key = u64;

    fn key(&self, input: &Input) -> u64 {
        input.key
    }

    fn initial(&self) {}

    fn step(&self, (): &(), _: &Input, _: Option<&Output>) -> Option<()> {
        Some(())
    }
}

impl fmt::Display for Input {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "key {}: {:?}", self.key, self.act)
    }
}

impl fmt::Display for Output {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn done(at: u64, act: Act, shown: &[u64]) -> Recorded {
        let input = Input { key: 0, act, overlaps: true };
        Operation::returned(at, at..=at + 1, input, Output(shown.to_vec()))
    }

    fn write(at: u64, value: Option<u64>, replaces: Option<&[u64]>) -> Recorded {
        done(at, Act::Write { value, replaces: replaces.map(<[u64]>::to_vec) }, &[])
    }

    fn verdict(writes: &[Recorded], read: Act, shown: &[u64]) -> String {
        check(&[writes, &[done(90, read, shown)]].concat()).err().unwrap_or_default()
    }

    #[test]
    fn lost_siblings_stale_values_and_inventions_are_found() {
        let siblings = [write(10, Some(1), None), write(20, Some(2), Some(&[]))];
        assert_eq!(verdict(&siblings, Act::Read, &[1, 2]), "");
        assert!(verdict(&siblings, Act::Read, &[2]).contains("1 is lost"));
        assert!(verdict(&siblings, Act::Read, &[1, 2, 3]).contains("no client had written 3"));
        let deleted = [write(10, Some(1), None), write(20, None, None)];
        assert_eq!(verdict(&deleted, Act::Read, &[]), "");
        assert!(verdict(&deleted, Act::Read, &[1]).contains("1 reappeared"));
        let concurrent = [write(10, Some(1), None), write(10, Some(2), None)];
        assert_eq!(verdict(&concurrent, Act::Read, &[1]), "");
        assert!(verdict(&concurrent, Act::Read, &[]).contains("is lost"));
    }

    #[test]
    fn a_write_with_an_unknown_outcome_may_show_and_hide_and_a_weak_one_shows_in_the_end() {
        let unknown = Operation { returned: None, ..write(20, Some(2), None) };
        let history = [write(10, Some(1), None), unknown, done(30, Act::Read, &[2])];
        assert_eq!(verdict(&history, Act::Read, &[1]), "");
        let mut weak = [write(10, Some(1), None)];
        weak[0].input.overlaps = false;
        assert_eq!(verdict(&weak, Act::Read, &[]), "");
        assert!(verdict(&weak, Act::LastRead, &[]).contains("1 is lost"));
    }
}
