//! Determines which write produced the value that a register operation observed.
//!
//! A value consists of what a put or compare-and-swap wrote, followed by later appends. If each
//! piece was written once and the value splits into pieces in only one way, it identifies all those
//! writes, in order. Reads cannot distinguish deletions, so the versions are incomplete if there
//! are any.

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;

use super::{Input, Output};
use crate::Operation;
use crate::text::Quoted;
use crate::versions::{Change, Contradiction, Shown, Unclear, Version, Versions};

type Asked<'a> = &'a Operation<Input, Output>;

/// The written pieces, each with the operation that wrote it.
struct Pieces {
    writers: HashMap<Bytes, usize>,
    lengths: BTreeSet<usize>,
    has_appends: bool,
    has_deletions: bool,
}

/// Determines the version that each operation read and wrote.
pub(super) fn versions(operations: &[Asked<'_>]) -> Result<Versions, Unclear> {
    let pieces = Pieces::of(operations)?;
    let mut shown = Shown::new(operations.len());
    let mut doubtful = Vec::new();
    for (index, operation) in operations.iter().enumerate() {
        if is_unknown_swap(operation) {
            shown.writes(index);
            doubtful.push(index);
        } else {
            pieces.record(index, operation, operations, &mut shown)?;
        }
    }
    // An observed compare-and-swap succeeded, so it read its expected value. That may confirm
    // others.
    while let Some(happened) = doubtful.iter().position(|index| shown.is_read(*index)) {
        let index = doubtful.swap_remove(happened);
        pieces.record(index, operations[index], operations, &mut shown)?;
    }
    let change = match pieces.has_appends {
        true => Change::Either,
        false => Change::Replace,
    };
    Ok(shown.finish(!pieces.has_deletions, change, |index| operations[index].returned.is_none()))
}

impl Pieces {
    fn of(operations: &[Asked<'_>]) -> Result<Self, Unclear> {
        let mut pieces = Self {
            writers: HashMap::new(),
            lengths: BTreeSet::new(),
            has_appends: false,
            has_deletions: false,
        };
        for (index, operation) in operations.iter().enumerate() {
            let value = match &operation.input {
                Input::Delete { .. } if operation.output() != Some(&Output::Absent) => {
                    pieces.has_deletions = true;
                    continue;
                }
                Input::Put { value, .. } => value,
                Input::Append { value, .. } => {
                    pieces.has_appends = true;
                    value
                }
                Input::Cas { value, .. } if operation.output() != Some(&Output::Differs) => value,
                Input::Get { .. } | Input::Delete { .. } | Input::Cas { .. } => continue,
            };
            let swaps_itself =
                matches!(&operation.input, Input::Cas { expect: Some(it), .. } if it == value);
            if value.is_empty()
                || swaps_itself
                || pieces.writers.insert(value.clone(), index).is_some()
            {
                let why = format!("has {} written twice, or nothing", Quoted(value));
                return Err(Unclear::Ambiguous(why));
            }
            pieces.lengths.insert(value.len());
        }
        Ok(pieces)
    }

    /// Records in `shown` what one operation read and wrote.
    fn record(
        &self,
        index: usize,
        operation: Asked<'_>,
        operations: &[Asked<'_>],
        shown: &mut Shown,
    ) -> Result<(), Unclear> {
        let found = match (&operation.input, operation.output()) {
            (Input::Get { .. }, Some(Output::Value { value, .. })) => value,
            (Input::Cas { expect, .. }, None | Some(Output::Written { .. })) => {
                shown.writes(index);
                expect
            }
            (
                Input::Put { .. } | Input::Append { .. } | Input::Delete { .. },
                None | Some(Output::Written { .. }),
            ) => {
                shown.writes(index);
                return Ok(());
            }
            (Input::Delete { .. }, Some(Output::Absent))
            | (Input::Cas { .. }, Some(Output::Differs)) => return Ok(()),
            _ => return Err(Unclear::Impossible(vec![index])),
        };
        let cut = self.cut(found.as_ref(), operations)?;
        let Some(cut) = cut else { return Err(Unclear::Impossible(vec![index])) };
        self.put_in_order(index, &cut, operations, shown).map_err(|Contradiction(one, other)| {
            let pieces = [one, other].map(|index| self.with_observed_writes(index, operations));
            let involved: BTreeSet<_> = pieces.concat().into_iter().collect();
            Unclear::Impossible(involved.into_iter().collect())
        })
    }

    /// Records that the operation `index` observed the writes in `cut`, in that order.
    fn put_in_order(
        &self,
        index: usize,
        cut: &[usize],
        operations: &[Asked<'_>],
        shown: &mut Shown,
    ) -> Result<(), Contradiction> {
        if let Some(first) = cut.first()
            && !self.has_deletions
            && matches!(operations[*first].input, Input::Append { .. })
        {
            shown.follows(Version::Initial, *first, index)?;
        }
        for pair in cut.windows(2) {
            shown.follows(Version::Of(pair[0]), pair[1], index)?;
        }
        let version = match cut.last() {
            Some(last) => Version::Of(*last),
            None if self.has_deletions => return Ok(()),
            None => Version::Initial,
        };
        shown.reads(index, version);
        match operations[index].input {
            Input::Cas { .. } => shown.follows(version, index, index),
            _ => Ok(()),
        }
    }

    /// Returns the operation and all writes that it observed.
    fn with_observed_writes(&self, index: usize, operations: &[Asked<'_>]) -> Vec<usize> {
        let found = match (&operations[index].input, operations[index].output()) {
            (Input::Cas { expect, .. }, _) => expect.as_ref(),
            (_, Some(Output::Value { value, .. })) => value.as_ref(),
            _ => None,
        };
        let mut with_observed_writes =
            self.cut(found, operations).ok().flatten().unwrap_or_default();
        with_observed_writes.push(index);
        with_observed_writes
    }

    /// Splits `value` into the writes that produced it, in order. `None` if no writes can produce
    /// it.
    fn cut(
        &self,
        value: Option<&Bytes>,
        operations: &[Asked<'_>],
    ) -> Result<Option<Vec<usize>>, Unclear> {
        let Some(value) = value else { return Ok(Some(Vec::new())) };
        if !self.has_appends {
            return Ok(self.writers.get(value).map(|write| vec![*write]));
        }
        // For each prefix length: the number of ways to split the prefix, and its last piece.
        let mut ways = vec![(0u8, 0usize); value.len() + 1];
        ways[0].0 = 1;
        for begin in 0..value.len() {
            if ways[begin].0 == 0 {
                continue;
            }
            for length in self.lengths.iter().take_while(|length| begin + **length <= value.len()) {
                let Some(&write) = self.writers.get(&value[begin..begin + length]) else {
                    continue;
                };
                if begin > 0 && !matches!(operations[write].input, Input::Append { .. }) {
                    continue;
                }
                let so_far = ways[begin].0;
                let end = &mut ways[begin + length];
                *end = (end.0.saturating_add(so_far), write);
            }
        }
        match ways[value.len()].0 {
            0 => Ok(None),
            1 => {
                let (mut cut, mut end) = (Vec::new(), value.len());
                while end > 0 {
                    let write = ways[end].1;
                    cut.push(write);
                    end -= piece(operations[write]).len();
                }
                cut.reverse();
                Ok(Some(cut))
            }
            _ => Err(Unclear::Ambiguous(format!(
                "has {}, which several writes can explain",
                Quoted(value)
            ))),
        }
    }
}

/// Whether the operation is a compare-and-swap with an unknown outcome.
fn is_unknown_swap(operation: Asked<'_>) -> bool {
    operation.returned.is_none() && matches!(operation.input, Input::Cas { .. })
}

/// Returns the bytes that the operation writes.
fn piece<'a>(operation: Asked<'a>) -> &'a [u8] {
    match &operation.input {
        Input::Put { value, .. } | Input::Append { value, .. } | Input::Cas { value, .. } => value,
        Input::Get { .. } | Input::Delete { .. } => &[],
    }
}
