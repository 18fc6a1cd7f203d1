//! Checks a history against the guarantees of the file system.
//!
//! 1. A read returns only intact bytes, of writes that began before it ended and were not refused.
//! 2. A read sees every write that was acknowledged before it began, unless a later write or
//!    deletion may have replaced that one.
//! 3. A record appears at most once, and the acknowledged records of one client stay in order.

use std::collections::BTreeMap;

use serde::Serialize;
use synod_check::Operation;
use synod_error::{Context, ErrorMessage, bail, message};

use super::contents::{Name, Usage};

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Call {
    pub(super) name: Name,
    pub(super) action: Action,
    /// A number that is unique in the round. Determines the bytes of a write.
    pub(super) version: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Action {
    /// Replaces, overwrites or appends, depending on the file's usage.
    Write,
    Delete,
    Read,
    /// Takes a snapshot of the file, and reads that.
    ReadSnapshot,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Answer {
    Acknowledged,
    /// The writes that a read saw, in file order. Empty for a missing or empty file.
    Versions(Vec<u64>),
    /// A read returned bytes that no write produced.
    Corrupt(String),
}

impl Call {
    pub(super) fn is_read(&self) -> bool {
        matches!(self.action, Action::Read | Action::ReadSnapshot)
    }
}

type Recorded = Operation<Call, Answer>;

/// Checks a history from which refused calls were omitted.
pub(super) fn check(history: &[Recorded]) -> Result<(), ErrorMessage> {
    let mut changes: BTreeMap<Name, Vec<&Recorded>> = BTreeMap::new();
    for change in history.iter().filter(|operation| !operation.input.is_read()) {
        changes.entry(change.input.name).or_default().push(change);
    }
    for read in history {
        let name = read.input.name;
        let changes = changes.get(&name).map_or(&[][..], Vec::as_slice);
        let result = match read.output() {
            None | Some(Answer::Acknowledged) => continue,
            Some(Answer::Corrupt(why)) => Err(ErrorMessage::new(why)),
            Some(Answer::Versions(seen)) if name.usage == Usage::Log => {
                check_log(read, seen, changes)
            }
            Some(Answer::Versions(seen)) => check_contents(read, seen.first().copied(), changes),
        };
        result.with_context(|| format!("in the read of {name} invoked at {}", read.invoked))?;
    }
    Ok(())
}

/// The time by which an operation has certainly taken effect.
fn end(operation: &Recorded) -> u64 {
    operation.returned.as_ref().map_or(u64::MAX, |returned| returned.at)
}

/// Checks a read of a file whose writes replace each other. `seen` is `None` for a missing file.
fn check_contents(
    read: &Recorded,
    seen: Option<u64>,
    changes: &[&Recorded],
) -> Result<(), ErrorMessage> {
    let sources = changes.iter().filter(|change| {
        let result = (change.input.action == Action::Write).then_some(change.input.version);
        result == seen && change.invoked <= end(read)
    });
    let source_end = sources.map(|source| end(source)).max();
    if let (Some(version), None) = (seen, source_end) {
        bail!("version {version} was never written, or its write was refused");
    }
    let missed = changes.iter().find(|change| {
        end(change) < read.invoked && source_end.is_none_or(|end| end < change.invoked)
    });
    let Some(missed) = missed else { return Ok(()) };
    let seen = seen.map_or("no contents".into(), |version| format!("version {version}"));
    Err(match missed.input.action {
        Action::Delete => message!("the file has {seen} after an acknowledged deletion"),
        _ => {
            message!("the file has {seen} after version {} was acknowledged", missed.input.version)
        }
    })
}

/// Checks a read of a file of records.
fn check_log(read: &Recorded, seen: &[u64], appends: &[&Recorded]) -> Result<(), ErrorMessage> {
    let possible = appends.iter().filter(|append| append.invoked <= end(read));
    let mut unseen: BTreeMap<u64, &Recorded> =
        possible.map(|append| (append.input.version, *append)).collect();
    // The record of each client that was appended last, among those seen so far.
    let mut newest: BTreeMap<u64, &Recorded> = BTreeMap::new();
    for (index, version) in seen.iter().enumerate() {
        let Some(append) = unseen.remove(version) else {
            return Err(match seen[..index].contains(version) {
                true => message!("record {version} appears twice"),
                false => message!("record {version} was never appended, or its append was refused"),
            });
        };
        let newest = newest.entry(append.client).or_insert(append);
        if end(append) < newest.invoked {
            let later = newest.input.version;
            bail!("record {version} follows its client's later record {later}");
        }
        if append.invoked > newest.invoked {
            *newest = append;
        }
    }
    match unseen.iter().find(|(_, append)| end(append) < read.invoked) {
        Some((version, _)) => Err(message!("the acknowledged record {version} is missing")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks a read at time 100. The versions 10 and 20 were acknowledged at these times, and the
    /// write of version 15 has an unknown outcome.
    fn read(usage: Usage, extra: Option<Action>, answer: Answer) -> String {
        let call = |action, version| Call { name: Name { usage, key: 1 }, action, version };
        let done = |action, at| {
            Operation::returned(1, at..=at + 1, call(action, at), Answer::Acknowledged)
        };
        let mut history = vec![
            done(Action::Write, 10),
            Operation::unknown(1, 15, call(Action::Write, 15)),
            done(Action::Write, 20),
            Operation::returned(2, 100..=101, call(Action::Read, 0), answer),
            done(Action::Write, 200),
        ];
        history.extend(extra.map(|action| done(action, 30)));
        check(&history).err().map(String::from).unwrap_or_default()
    }

    #[test]
    fn lost_stale_invented_and_corrupt_files_are_found() {
        let file = |extra, seen: &[u64]| read(Usage::File, extra, Answer::Versions(seen.to_vec()));
        assert_eq!(
            [file(None, &[20]), file(None, &[15]), file(Some(Action::Delete), &[])],
            [""; 3]
        );
        assert!(file(None, &[]).contains("has no contents after version 10"));
        assert!(file(None, &[10]).contains("has version 10 after version 20"));
        assert!(file(None, &[99]).contains("never written"));
        assert!(file(None, &[200]).contains("never written"));
        assert!(file(Some(Action::Delete), &[20]).contains("after an acknowledged deletion"));
        assert!(read(Usage::Block, None, Answer::Corrupt("noise".into())).contains("noise"));
    }

    #[test]
    fn lost_repeated_invented_and_reordered_records_are_found() {
        let log = |seen: &[u64]| read(Usage::Log, None, Answer::Versions(seen.to_vec()));
        assert_eq!([log(&[10, 20]), log(&[10, 15, 20]), log(&[10, 20, 15])], [""; 3]);
        assert!(log(&[10, 15]).contains("record 20 is missing"));
        assert!(log(&[10, 20, 10]).contains("appears twice"));
        assert!(log(&[10, 20, 99]).contains("never appended"));
        assert!(log(&[20, 10]).contains("later record 20"));
        assert!(log(&[15, 10, 20]).contains("later record 15"));
    }
}
