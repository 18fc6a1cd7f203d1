//! Gives some writes an expiry, and checks that their values, and those that they replaced, stay gone.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use synod_check::Operation;
use synod_check::regular::{Act, Input, Recorded};
use synod_error::{ErrorMessage, bail};
use synod_sim::Rng;
use synod_store_core::Expiry;

/// Allowed error of a node's clock, which is sampled and then extrapolated.
const SLACK_NS: u64 = 20_000_000;

/// The expiry of each call that has one.
pub(crate) type Expiries = BTreeMap<u64, Expiry>;

/// Chooses an expiry that is short enough to pass while faults go on.
pub(crate) fn draw(now: Duration, rng: &mut Rng) -> Expiry {
    let ttl = rng.duration(Duration::from_millis(1), Duration::from_secs(3));
    match rng.below(3) {
        0 => Expiry::KeyspaceDefault,
        1 => Expiry::After(ttl),
        _ => Expiry::AtUnixMs((now + ttl).as_millis() as u64),
    }
}

/// The times between which the value of `write` expires.
fn deadline_ns(write: &Recorded, expiry: Expiry) -> RangeInclusive<u64> {
    let (earliest, latest) = match expiry {
        // The time to live starts at some moment of the call.
        Expiry::After(ttl) => {
            let ended = write.returned.as_ref().map_or(u64::MAX, |end| end.at);
            (write.invoked + ttl.as_nanos() as u64, ended.saturating_add(ttl.as_nanos() as u64))
        }
        Expiry::AtUnixMs(unix_ms) => (unix_ms * 1_000_000, unix_ms * 1_000_000),
        other => unreachable!("{other:?} sets no deadline"),
    };
    earliest.saturating_sub(SLACK_NS)..=latest.saturating_add(SLACK_NS)
}

/// Each expiring write that was not refused, with its value and its deadline.
fn expiring<'a>(
    history: &'a BTreeMap<u64, Recorded>,
    expiries: &'a Expiries,
) -> impl Iterator<Item = (&'a Recorded, u64, RangeInclusive<u64>)> {
    expiries.iter().filter_map(|(call, expiry)| {
        let write = history.get(call)?;
        let Act::Write { value: Some(value), .. } = write.input.act else { return None };
        Some((write, value, deadline_ns(write, *expiry)))
    })
}

/// The history for the checker of regular registers. Each expiry appears as a deletion of that one
/// value, which begins at the deadline. A value that vanishes earlier thus counts as lost, and one
/// that it replaced must still not reappear.
pub(crate) fn with_deletions(
    history: &BTreeMap<u64, Recorded>,
    expiries: &Expiries,
) -> Vec<Recorded> {
    let deletions = expiring(history, expiries).map(|(write, value, deadline_ns)| {
        let act = Act::Write { value: None, replaces: Some(vec![value]) };
        Operation::unknown(write.client, *deadline_ns.start(), Input { act, ..write.input })
    });
    history.values().cloned().chain(deletions).collect()
}

/// The history in which expiring writes are deletions, for the checker of weak deletions.
pub(crate) fn as_deletions(
    history: &BTreeMap<u64, Recorded>,
    expiries: &Expiries,
) -> BTreeMap<u64, Recorded> {
    let mut history = history.clone();
    for (_, write) in history.iter_mut().filter(|(call, _)| expiries.contains_key(call)) {
        if let Act::Write { value, .. } = &mut write.input.act {
            *value = None;
        }
    }
    history
}

/// Fails if any read, whatever its quorum, began after a deadline and shows the value.
pub(crate) fn check(
    history: &BTreeMap<u64, Recorded>,
    expiries: &Expiries,
) -> Result<(), ErrorMessage> {
    let latest_ns: BTreeMap<u64, u64> =
        expiring(history, expiries).map(|(_, value, deadline)| (value, *deadline.end())).collect();
    for read in history.values() {
        for value in read.returned.iter().flat_map(|end| &end.output.0) {
            if let Some(latest) = latest_ns.get(value).filter(|latest| **latest < read.invoked) {
                let (key, began) = (read.input.key, read.invoked);
                bail!("key {key}: {value}, expired at {latest}, was read at {began}");
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use synod_check::regular::{self, Output};

    use super::*;

    /// Checks a read at `second`, after 1 was written and then replaced by 2, which expires at 10 s.
    fn verdict(second: u64, shown: &[u64]) -> Result<(), ErrorMessage> {
        let write = |value| Act::Write { value: Some(value), replaces: None };
        let calls = [(1, write(1), &[][..]), (2, write(2), &[]), (second, Act::Read, shown)];
        let history = (0..).zip(calls).map(|(call, (second, act, shown))| {
            let at = second * 1_000_000_000;
            let input = Input { key: 0, act, overlaps: true };
            (call, Operation::returned(0, at..=at + 1, input, Output(shown.into())))
        });
        let (history, expiries) = (history.collect(), [(1, Expiry::AtUnixMs(10_000))].into());
        regular::check(&with_deletions(&history, &expiries))?;
        check(&history, &expiries)
    }

    #[test]
    fn early_and_late_expiry_and_the_return_of_the_value_before_are_found() {
        assert_eq!(verdict(9, &[2]), Ok(()));
        assert_eq!(verdict(11, &[]), Ok(()));
        assert!(verdict(9, &[]).unwrap_err().to_string().contains("is lost"));
        assert!(verdict(11, &[2]).unwrap_err().to_string().contains("expired at"));
        assert!(verdict(11, &[1]).unwrap_err().to_string().contains("1 reappeared"));
    }
}
