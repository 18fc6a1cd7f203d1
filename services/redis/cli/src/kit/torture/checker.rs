//! Checks that no acknowledged append was lost or repeated, that no read was stale, and that no
//! lock had two holders.
//!
//! Lists only grow, and an append returns its position. The longest read of a list therefore
//! predicts every other reply.

use std::collections::{BTreeMap, BTreeSet};

use synod_check::{Operation, Return};
use synod_error::{Context, ErrorMessage, bail, message};

use super::{Answer, Call, LOCK_TTL};

type Recorded = Operation<Call, Answer>;

/// The server counts time in whole milliseconds, so a lock may end this much early.
const ROUNDING_NS: u64 = 2_000_000;

/// Checks the calls of all clients together. Times are in nanoseconds.
pub(super) fn check(history: &[Recorded]) -> Result<(), ErrorMessage> {
    let (mut lists, mut locks) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::<_, Vec<_>>::new());
    for operation in history {
        match operation.input {
            Call::Append { list, .. } | Call::Read { list } => lists.entry(list),
            Call::Acquire { lock, .. } | Call::Release { lock, .. } => locks.entry(lock),
        }
        .or_default()
        .push(operation);
    }
    for (list, operations) in lists {
        check_list(&operations).with_context(|| format!("list {list}"))?;
    }
    for (lock, operations) in locks {
        check_lock(&operations).with_context(|| format!("lock {lock}"))?;
    }
    Ok(())
}

fn check_list(operations: &[&Recorded]) -> Result<(), ErrorMessage> {
    let reads = operations.iter().filter_map(|operation| match operation.output() {
        Some(Answer::Values(values)) => Some(&values[..]),
        _ => None,
    });
    let longest = reads.max_by_key(|values| values.len()).unwrap_or_default();
    let mut unused: BTreeSet<u64> = BTreeSet::new();
    // The return time, the invocation time and the list's length of each answered call.
    let mut lengths = Vec::new();
    for operation in operations {
        if let Call::Append { value, .. } = operation.input {
            unused.insert(value);
        }
        let Some(Return { at, output }) = &operation.returned else { continue };
        match (operation.input, output) {
            (Call::Append { value, .. }, Answer::Length(length)) => {
                if longest.get(length.saturating_sub(1)).is_some_and(|found| *found != value) {
                    bail!("the acknowledged value {value} was lost");
                }
                lengths.push((*at, operation.invoked, *length));
            }
            (_, Answer::Values(values)) if longest.starts_with(values) => {
                lengths.push((*at, operation.invoked, values.len()));
            }
            _ => bail!("the read that returned at {at} saw values that were lost"),
        }
    }
    if let Some(value) = longest.iter().find(|value| !unused.remove(value)) {
        bail!("the value {value} was appended twice, or by a call that was refused");
    }
    check_growth(lengths)
}

/// Checks that each call sees at least the length that an earlier call has seen.
fn check_growth(mut lengths: Vec<(u64, u64, usize)>) -> Result<(), ErrorMessage> {
    lengths.sort_unstable();
    let mut maxima: Vec<usize> = Vec::new();
    for (_, invoked, length) in &lengths {
        let earlier = lengths.partition_point(|(returned, ..)| returned < invoked);
        if let Some(before) = maxima[..earlier].last().filter(|before| *before > length) {
            bail!(
                "the call at {invoked} saw {length} values after {before} were acknowledged: a \
                 write was lost, or the read was stale"
            );
        }
        maxima.push(*length.max(maxima.last().unwrap_or(&0)));
    }
    Ok(())
}

/// A client certainly holds a lock from the reply to its request until it begins to release it, or
/// until the time to live has passed since it sent the request.
fn check_lock(operations: &[&Recorded]) -> Result<(), ErrorMessage> {
    let mut releases = BTreeMap::new();
    for operation in operations {
        if let Call::Release { token, .. } = operation.input {
            releases.insert(token, operation);
        }
    }
    let mut holds = Vec::new();
    for operation in operations {
        let (Call::Acquire { token, .. }, Some(Return { at, output: Answer::Succeeded(true) })) =
            (operation.input, &operation.returned)
        else {
            continue;
        };
        let expiry = operation.invoked + LOCK_TTL.as_nanos() as u64 - ROUNDING_NS;
        let release = releases.get(&token);
        if let Some(Return { at, output: Answer::Succeeded(false) }) =
            release.and_then(|release| release.returned.as_ref())
            && *at < expiry
        {
            bail!("client {} lost it before it expired", operation.client);
        }
        let end = release.map_or(expiry, |release| release.invoked.min(expiry));
        holds.extend((*at < end).then_some((*at, end, operation.client)));
    }
    holds.sort_unstable();
    match holds.windows(2).find(|pair| pair[1].0 < pair[0].1) {
        Some([(_, _, holder), (at, _, other)]) => {
            Err(message!("client {other} got it at {at}, while client {holder} held it"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks calls that follow each other at intervals of one second.
    fn error(calls: &[(Call, Option<Answer>)]) -> String {
        let record = |(second, (call, answer)): (u64, &(Call, Option<Answer>))| {
            let at = second * 1_000_000_000;
            match answer {
                Some(answer) => Operation::returned(second, at..=at + 1, *call, answer.clone()),
                None => Operation::unknown(second, at, *call),
            }
        };
        check(&Vec::from_iter((0..).zip(calls).map(record)))
            .err()
            .map(String::from)
            .unwrap_or_default()
    }

    fn append(value: u64, length: Option<usize>) -> (Call, Option<Answer>) {
        (Call::Append { list: 0, value }, length.map(Answer::Length))
    }

    fn read(values: &[u64]) -> (Call, Option<Answer>) {
        (Call::Read { list: 0 }, Some(Answer::Values(values.into())))
    }

    fn acquire(token: u64) -> (Call, Option<Answer>) {
        (Call::Acquire { lock: 0, token }, Some(Answer::Succeeded(true)))
    }

    fn release(token: u64, result: Option<bool>) -> (Call, Option<Answer>) {
        (Call::Release { lock: 0, token }, result.map(Answer::Succeeded))
    }

    #[test]
    fn lost_repeated_and_stale_appends_are_found() {
        let one = || append(1, Some(1));
        assert_eq!(error(&[one(), append(2, None), read(&[1]), read(&[1, 2])]), "");
        assert!(error(&[one(), append(2, Some(1)), read(&[2])]).contains("value 1 was lost"));
        assert!(error(&[one(), read(&[])]).contains("a write was lost"));
        assert!(error(&[one(), read(&[]), read(&[1])]).contains("stale"));
        assert!(error(&[append(1, None), read(&[1, 1])]).contains("twice"));
        let forked = [append(1, None), append(2, None), read(&[1]), read(&[2])];
        assert!(error(&forked).contains("saw values that were lost"));
    }

    #[test]
    fn a_lock_is_free_only_after_its_release_or_expiry() {
        assert_eq!(error(&[acquire(1), release(1, None), acquire(2), release(2, Some(true))]), "");
        assert!(error(&[acquire(1), acquire(2)]).contains("while client 0 held it"));
        assert!(error(&[acquire(1), release(1, Some(false))]).contains("before it expired"));
        let after = |seconds: usize| {
            error(&[vec![acquire(1)], vec![read(&[]); seconds - 1], vec![acquire(2)]].concat())
        };
        assert_eq!((after(7).is_empty(), after(8).is_empty()), (false, true));
    }
}
