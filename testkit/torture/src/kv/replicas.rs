//! Queries each server directly and checks that all replicas are equal.

use std::fmt::Write;
use std::time::Duration;

use bytes::Bytes;
use synod_clerk::{Answer, Entry, Options, Query, look};
use tokio::time::{sleep, timeout};

use super::after;
use crate::verdict::Verdict;

/// Interval between queries to a server that has not caught up.
const ASK_EVERY: Duration = Duration::from_millis(200);

/// Timeout for one server to return its contents.
const SHOW: Duration = Duration::from_secs(10);

/// Checks that all servers hold the same entries under `prefix`, at revision `seen` or later.
pub(super) async fn agree(
    servers: &[String],
    options: &Options,
    prefix: &str,
    seen: u64,
) -> Result<(), Verdict> {
    let mut first: Option<(&String, Vec<String>)> = None;
    for address in servers {
        let held = hold(address, options, prefix, seen).await?;
        match &first {
            None => first = Some((address, held)),
            Some((other, same)) if *same != held => {
                let what = difference(same, &held);
                let what = format!("{other} and {address} hold different things: {what}");
                return Err(Verdict::Violation(what));
            }
            Some(_) => {}
        }
    }
    Ok(())
}

/// Fetches a server's entries under `prefix`, as lines of key, value and revision.
async fn hold(
    address: &str,
    options: &Options,
    prefix: &str,
    seen: u64,
) -> Result<Vec<String>, Verdict> {
    let (start, end) = (Bytes::copy_from_slice(prefix.as_bytes()), after(prefix.as_bytes()));
    let query = Query::Range { start, end: Some(end), limit: u64::MAX };
    let asking = async {
        loop {
            match look(address, &query, seen, options).await {
                Ok(Some(Answer::Range { entries, .. })) => return entries,
                // The server is not ready or has not reached the revision.
                Ok(_) | Err(_) => sleep(ASK_EVERY).await,
            }
        }
    };
    let entries = timeout(SHOW, asking).await.map_err(|_| {
        Verdict::Stalled(format!("{address} does not come to revision {seen} in {SHOW:?}"))
    })?;
    let line = |(key, entry): &(Bytes, Entry)| {
        format!("{key:?} = {:?} at revision {}", entry.value, entry.mod_revision)
    };
    Ok(entries.iter().map(line).collect())
}

/// Describes the first three lines that are unique to each side.
fn difference(these: &[String], those: &[String]) -> String {
    let mut words = String::new();
    let only = |a: &[String], b: &[String]| {
        a.iter().filter(|line| !b.contains(line)).take(3).cloned().collect::<Vec<_>>().join(", ")
    };
    write!(words, "only the first {}; only the second {}", only(these, those), only(those, these))
        .expect("text takes text");
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_names_what_only_one_holds() {
        let lines =
            |lines: &[&str]| lines.iter().map(|line| (*line).to_owned()).collect::<Vec<_>>();
        let said = difference(&lines(&["a", "b"]), &lines(&["b", "c", "d", "e", "f"]));
        assert_eq!(said, "only the first a; only the second c, d, e");
    }
}
