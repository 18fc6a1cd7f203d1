//! Counts a connection's requests when their replies leave.
//!
//! The replies may come from other nodes, so errors are found in their bytes. That needs no help
//! from a mode, and a batch without errors costs one search. The requests of a batch share its time
//! equally, and each has all of it as its latency. Time in which the client is blocked does not count.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use synod_redis_keyspace::command::{COMMANDS, Id};
use synod_redis_keyspace::parse_i64;

use super::Client;
use crate::counters::Table;

/// The codes of the errors after which a command has not run.
const REFUSALS: [&str; 7] =
    ["OOM", "LOADING", "MISCONF", "MOVED", "CROSSSLOT", "CLUSTERDOWN", "TRYAGAIN"];
/// The number of requests for which an idle connection keeps memory.
const KEPT_REQUESTS: usize = 128;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Outcome {
    Ran,
    Failed,
    Rejected,
}

/// A request whose reply has not left.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Request {
    /// The index of the command. An unknown one has `u8::MAX`.
    command: u8,
    outcome: Outcome,
}

impl Request {
    /// Whether the request may have several replies, or messages around its reply.
    fn changes_listening(self) -> bool {
        COMMANDS.get(usize::from(self.command)).is_some_and(|command| {
            command.name.ends_with("subscribe") || matches!(command.id, Id::Monitor | Id::Reset)
        })
    }
}

#[derive(Default)]
pub(super) struct Tally {
    /// Absent if the connection is not counted.
    table: Option<Arc<Table>>,
    requests: Vec<Request>,
    input_bytes: usize,
    /// The time since which the connection has worked without a reply.
    began: Option<Instant>,
    /// Whether a request has begun and is not in `requests` yet, and whether it was rejected.
    is_running: bool,
    is_rejected: bool,
}

impl Tally {
    pub(super) fn new(table: Arc<Table>) -> Self {
        Self { table: Some(table), ..Self::default() }
    }

    #[inline]
    pub(super) fn begin_request(&mut self) {
        self.is_running = true;
        self.began.get_or_insert_with(Instant::now);
    }

    pub(super) fn stop_clock(&mut self) {
        self.began = None;
    }
}

/// The code of the error whose line starts `reply`.
fn code(reply: &[u8]) -> &[u8] {
    let text = reply.get(1..).unwrap_or_default();
    text.split(u8::is_ascii_whitespace).next().unwrap_or_default()
}

/// Removes the first reply from `replies`, and passes on the code of each error in it.
fn take_reply(replies: &mut &[u8], mut on_error: impl FnMut(&[u8])) -> Option<()> {
    let mut missing: usize = 1;
    while missing > 0 {
        let line = replies.split_off(..=memchr::memchr(b'\n', replies)?)?;
        let count = || usize::try_from(parse_i64(line[1..].trim_ascii_end())?).ok();
        missing -= 1;
        match line[0] {
            b'-' => on_error(code(line)),
            b'$' | b'=' => _ = replies.split_off(..count().map_or(0, |bytes| bytes + 2))?,
            b'*' | b'~' | b'>' => missing = missing.saturating_add(count().unwrap_or(0)),
            b'%' => missing = missing.saturating_add(2 * count().unwrap_or(0)),
            _ => {}
        }
    }
    Some(())
}

impl Client {
    /// Leaves this connection out of the counters, because another node counts its requests.
    pub(crate) fn stop_counting(&mut self) {
        self.tally = Tally::default();
    }

    /// Counts the error with which the current request was rejected.
    pub(super) fn note_rejection(&mut self, reply: &[u8]) {
        if self.tally.table.is_some() {
            self.tally.is_rejected = true;
            self.front.counters.add_error(code(reply));
        }
    }

    /// Records that the current request, of this size, has its reply or is pending.
    #[inline]
    pub(crate) fn note_request(&mut self, bytes: usize) {
        let tally = &mut self.tally;
        // An empty request has not begun, and gets no reply.
        if std::mem::take(&mut tally.is_running) && tally.table.is_some() {
            let is_rejected = std::mem::take(&mut tally.is_rejected);
            tally.requests.push(Request {
                command: self.mailbox.last_command.load(Relaxed).try_into().unwrap_or(u8::MAX),
                outcome: if is_rejected { Outcome::Rejected } else { Outcome::Ran },
            });
        }
        tally.input_bytes += bytes;
    }

    /// Counts the requests that `replies` answers. With `has_pending`, other requests have no reply yet.
    pub(crate) fn note_replies(&mut self, replies: &[u8], has_pending: bool) {
        let Some(table) = self.tally.table.take() else { return };
        table.input_bytes.fetch_add(std::mem::take(&mut self.tally.input_bytes) as u64, Relaxed);
        table.output_bytes.fetch_add(replies.len() as u64, Relaxed);

        let may_have_error =
            || replies.starts_with(b"-") || memchr::memmem::find(replies, b"\n-").is_some();
        // A subscriber's replies look like its messages, so only its rejections are found.
        let is_in_step = || {
            !self.is_listening()
                && !self.tally.requests.iter().any(|request| request.changes_listening())
        };
        let answered = if (has_pending || may_have_error()) && is_in_step() {
            self.find_errors(replies)
        } else {
            usize::MAX
        };
        let answered = if has_pending { answered } else { usize::MAX };
        self.tally.count(&table, answered.min(self.tally.requests.len()));
        self.tally.table = Some(table);
    }

    /// Counts the errors in `replies`, and marks their requests. Returns the number of replies.
    fn find_errors(&mut self, mut replies: &[u8]) -> usize {
        let mut answered = 0;
        while !replies.is_empty() {
            // The last words to a client, such as a protocol error, may belong to no request.
            let request = self.tally.requests.get_mut(answered);
            let mut outcome = request.as_ref().map_or(Outcome::Ran, |request| request.outcome);
            let is_counted = outcome == Outcome::Rejected;
            let is_refusal = replies.starts_with(b"-")
                && REFUSALS.iter().any(|refusal| refusal.as_bytes() == code(replies));
            let taken = take_reply(&mut replies, |code| {
                if !is_counted {
                    self.front.counters.add_error(code);
                    outcome = if is_refusal { Outcome::Rejected } else { Outcome::Failed };
                }
            });
            if taken.is_none() {
                break;
            }
            if let Some(request) = request {
                request.outcome = outcome;
            }
            answered += 1;
        }
        answered
    }
}

impl Tally {
    /// Moves the first `answered` requests into the table.
    fn count(&mut self, table: &Table, answered: usize) {
        if answered == 0 {
            return;
        }
        let now = Instant::now();
        let elapsed_ns = self.began.take().map(|began| (now - began).as_nanos() as u64);
        for run in self.requests[..answered].chunk_by(|left, right| left == right) {
            let Some(counters) = table.command(run[0].command.into()) else { continue };
            let count = run.len() as u64;
            if run[0].outcome == Outcome::Rejected {
                counters.rejected.fetch_add(count, Relaxed);
                continue;
            }
            counters.calls.fetch_add(count, Relaxed);
            if run[0].outcome == Outcome::Failed {
                counters.failed.fetch_add(count, Relaxed);
            }
            if let Some(elapsed_ns) = elapsed_ns {
                counters.duration_ns.fetch_add(elapsed_ns / answered as u64 * count, Relaxed);
                counters.add_latencies(elapsed_ns / 1_000, count);
            }
        }

        self.requests.drain(..answered);
        self.requests.shrink_to(KEPT_REQUESTS);
        if self.is_running || !self.requests.is_empty() {
            self.began = Some(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_found_at_any_depth_and_not_within_strings() {
        let mut replies: &[u8] =
            b"*4\r\n$7\r\n\n-NO x\n\r\n$-1\r\n%1\r\n+k\r\n-A b\r\n-C\r\n-D e\r\n$5\r\nab";
        let mut take = || {
            let mut codes = Vec::new();
            take_reply(&mut replies, |code| codes.extend(code)).map(|()| codes)
        };
        assert_eq!([take(), take(), take()], [Some(b"AC".into()), Some(b"D".into()), None]);
    }
}
