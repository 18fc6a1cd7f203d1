//! Queries each server directly and checks that all replicas are equal.

use std::time::Duration;

use bytes::Bytes;
use synod_client::{Answer, Entry, Options, Query, look};
use synod_kit::torture::Verdict;
use tokio::time::{sleep, timeout};

use super::after;

/// Interval between queries to a server that has not caught up.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Timeout for one server to return its contents.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Checks that all servers hold the same entries under `prefix`, at revision `seen` or later.
pub(super) async fn agree(
    servers: &[String],
    options: &Options,
    prefix: &str,
    seen: u64,
) -> Result<(), Verdict> {
    let mut first: Option<(&String, Vec<String>)> = None;
    for address in servers {
        let entries = read_entries(address, options, prefix, seen).await?;
        match &first {
            None => first = Some((address, entries)),
            Some((other, same)) if *same != entries => {
                let what = difference(same, &entries);
                let what = format!("{other} and {address} hold different entries: {what}");
                return Err(Verdict::Violation(what));
            }
            Some(_) => {}
        }
    }
    Ok(())
}

/// Fetches a server's entries under `prefix`, as lines of key, value and revision.
async fn read_entries(
    address: &str,
    options: &Options,
    prefix: &str,
    seen: u64,
) -> Result<Vec<String>, Verdict> {
    let (start, end) = (Bytes::copy_from_slice(prefix.as_bytes()), after(prefix.as_bytes()));
    let query = Query::Range { start, end: Some(end), limit: u64::MAX };
    let read = async {
        loop {
            match look(address, &query, seen, options).await {
                Ok(Some(Answer::Range { entries, .. })) => return entries,
                // The server is not ready or has not reached the revision.
                Ok(_) | Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    };
    let entries = timeout(READ_TIMEOUT, read).await.map_err(|_| {
        Verdict::Stalled(format!("{address} did not reach revision {seen} within {READ_TIMEOUT:?}"))
    })?;
    let line = |(key, entry): &(Bytes, Entry)| {
        format!("{key:?} = {:?} at revision {}", entry.value, entry.mod_revision)
    };
    Ok(entries.iter().map(line).collect())
}

/// Describes the first three lines that are unique to each side.
fn difference(these: &[String], those: &[String]) -> String {
    let only = |a: &[String], b: &[String]| {
        a.iter().filter(|line| !b.contains(line)).take(3).cloned().collect::<Vec<_>>().join(", ")
    };
    format!("only the first {}; only the second {}", only(these, those), only(those, these))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_names_what_only_one_holds() {
        let lines =
            |lines: &[&str]| lines.iter().map(|line| (*line).to_owned()).collect::<Vec<_>>();
        let message = difference(&lines(&["a", "b"]), &lines(&["b", "c", "d", "e", "f"]));
        assert_eq!(message, "only the first a; only the second c, d, e");
    }
}
