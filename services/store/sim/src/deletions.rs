//! Checks that weak deletions take effect.
//!
//! The checker of regular registers expects nothing of a deletion whose quorum does not overlap
//! with earlier writes. This check covers that case, once all replicas agree.

use std::collections::BTreeMap;

use synod_check::regular::{Act, Recorded};
use synod_error::{ErrorMessage, bail};
use synod_store_core::Guarantee;

/// Fails if a final read shows a value that was acknowledged before a weak deletion without a
/// context began. Both maps are keyed by call; `guarantees` has the acknowledged calls.
pub(crate) fn check(
    history: &BTreeMap<u64, Recorded>,
    guarantees: &BTreeMap<u64, Guarantee>,
) -> Result<(), ErrorMessage> {
    let acknowledged = || guarantees.iter().map(|(call, guarantee)| (&history[call], *guarantee));
    for read in history.values().filter(|read| read.input.act == Act::LastRead) {
        let of_key = || acknowledged().filter(|(write, _)| write.input.key == read.input.key);
        let shown = read.returned.as_ref().map_or(&[][..], |end| &end.output.0);
        for (put, put_guarantee) in of_key() {
            let (Act::Write { value: Some(value), .. }, Some(end)) =
                (&put.input.act, &put.returned)
            else {
                continue;
            };
            let covers = |(deletion, guarantee): &(&Recorded, Guarantee)| {
                // Only a sloppy deletion expects values on stand-ins.
                let is_in_scope = *guarantee == Guarantee::Sloppy
                    || *guarantee == Guarantee::Eventual && put_guarantee != Guarantee::Sloppy;
                let is_blind = deletion.input.act == Act::Write { value: None, replaces: None };
                is_in_scope && is_blind && end.at < deletion.invoked
            };
            if shown.contains(value)
                && let Some((deletion, _)) = of_key().find(covers)
            {
                bail!(
                    "key {}: {value}, acknowledged at {}, survived the deletion that began at {}",
                    read.input.key,
                    end.at,
                    deletion.invoked
                );
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use synod_check::Operation;
    use synod_check::regular::{Input, Output};

    use super::*;

    #[test]
    fn a_value_that_survives_a_later_weak_deletion_is_found() {
        let verdict = |deleted_at: u64, shown: &[u64]| {
            let calls = [
                (10, Act::Write { value: Some(7), replaces: None }, &[][..]),
                (deleted_at, Act::Write { value: None, replaces: None }, &[]),
                (90, Act::LastRead, shown),
            ];
            let history = (0..).zip(calls).map(|(call, (at, act, shown))| {
                let input = Input { key: 0, act, overlaps: false };
                (call, Operation::returned(0, at..=at + 1, input, Output(shown.into())))
            });
            check(&history.collect(), &[(0, Guarantee::Regular), (1, Guarantee::Eventual)].into())
        };
        assert!(verdict(20, &[7]).unwrap_err().to_string().contains("survived"));
        assert_eq!(verdict(20, &[]), Ok(()));
        assert_eq!(verdict(10, &[7]), Ok(()), "a concurrent value may survive");
    }
}
