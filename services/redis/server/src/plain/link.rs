//! A connection to another host, which carries one batch of commands at a time.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use synod_redis_client::{Connection, Receiver, encode};
use synod_redis_keyspace::Protocol;
use tokio::time::sleep;

use super::split::Args;
use super::{Memory, REFUSED};
use crate::client::Client;

/// Interval between checks of a host that has not answered. Time is counted in these intervals, so
/// that a pause of this process does not count against the other host.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Number of checks without a reply after which a host is given up.
const MAX_SILENT_CHECKS: u32 = 60;

/// Number of checks without a reply after which a host that was replaced as primary is given up.
const MAX_REPLACED_CHECKS: u32 = 4;

/// Initial capacity of a batch, which holds some ten small commands.
const BATCH_BYTES: usize = 1 << 10;

/// The state of the client that the other host must share.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Settings {
    pub(super) protocol: Protocol,
    /// The command that limits the connection to the client's permissions.
    pub(super) restriction: Option<Args>,
}

impl Settings {
    pub(super) fn of(client: &Client) -> Self {
        Self { protocol: client.protocol, restriction: client.access.restriction() }
    }
}

/// A connection that is ready for commands.
pub(crate) struct Link {
    pub(crate) connection: Connection,
    /// Differs from that of this host's other links.
    pub(super) serial: u64,
    pub(super) settings: Settings,
}

/// The commands for one host in one round.
pub(super) struct Batch {
    request: Vec<u8>,
    /// The number of replies to each request. Only the last one is kept.
    counts: Vec<usize>,
}

impl Batch {
    /// Starts a batch with the command that ends the refusals of the previous one.
    pub(super) fn new(layout: Option<u64>) -> Self {
        let mut request = Vec::with_capacity(BATCH_BYTES);
        match layout {
            Some(layout) => encode(&mut request, &["CLIENT", "FORWARD", &layout.to_string()]),
            None => encode(&mut request, &["CLIENT", "FORWARD"]),
        }
        Self { request, counts: Vec::new() }
    }

    /// Appends one command, or the commands of a transaction.
    pub(super) fn push(&mut self, commands: &[Args], is_transaction: bool) {
        if is_transaction {
            encode(&mut self.request, &["MULTI"]);
        }
        commands.iter().for_each(|args| encode(&mut self.request, args));
        if is_transaction {
            encode(&mut self.request, &["EXEC"]);
        }
        self.counts.push(commands.len() + if is_transaction { 2 } else { 0 });
    }
}

/// The result of sending a batch.
pub(super) struct Answers {
    /// The replies to the first requests.
    pub(super) replies: Vec<Vec<u8>>,
    /// Whether the other requests may have run.
    pub(super) is_rest_unknown: bool,
    /// The link, if it is still usable.
    pub(super) link: Option<Link>,
}

impl Link {
    /// Sends a batch, and waits until the host has answered, has failed, or is silent for too long.
    pub(super) async fn send(
        mut self,
        batch: &Batch,
        memory: &Memory,
        is_replaced: impl Fn() -> bool,
    ) -> Answers {
        let received = AtomicUsize::new(0);
        let mut collector = Collector {
            counts: &batch.counts,
            skipped: 0,
            replies: Vec::new(),
            is_refused: false,
            is_full: false,
            memory,
            received: &received,
        };
        let count = 1 + batch.counts.iter().sum::<usize>();
        let is_intact = tokio::select! {
            biased;
            result = self.connection.exchange(&batch.request, count, &mut collector) => result.is_ok(),
            () = silence(&received, is_replaced) => false,
        };
        let Collector { replies, is_refused, is_full, .. } = collector;
        let is_rest_unknown = is_full || !(is_intact || is_refused);
        Answers { replies, is_rest_unknown, link: is_intact.then_some(self) }
    }
}

/// Returns when the number of `received` replies has not changed for too long.
async fn silence(received: &AtomicUsize, is_replaced: impl Fn() -> bool) {
    let (mut seen, mut silent, mut replaced) = (0, 0, 0);
    while silent < MAX_SILENT_CHECKS && replaced < MAX_REPLACED_CHECKS {
        sleep(CHECK_INTERVAL).await;
        let before = std::mem::replace(&mut seen, received.load(Ordering::Relaxed));
        (silent, replaced) = match before == seen {
            true => (silent + 1, replaced + u32::from(is_replaced())),
            false => (0, 0),
        };
    }
}

/// Keeps the last reply of each request, up to the first refusal.
struct Collector<'a> {
    counts: &'a [usize],
    /// The number of replies to the current request that were dropped.
    skipped: usize,
    replies: Vec<Vec<u8>>,
    is_refused: bool,
    /// Whether a reply was dropped for lack of memory.
    is_full: bool,
    memory: &'a Memory,
    received: &'a AtomicUsize,
}

impl Receiver for Collector<'_> {
    fn receive(&mut self, reply: &[u8]) {
        let is_preamble = self.received.fetch_add(1, Ordering::Relaxed) == 0;
        if is_preamble || self.is_refused || self.is_full {
            return;
        }
        if reply == REFUSED {
            self.is_refused = true;
        } else if self.skipped + 1 < self.counts[self.replies.len()] {
            self.skipped += 1;
        } else if self.memory.add(reply.len()) {
            self.skipped = 0;
            self.replies.push(reply.to_vec());
        } else {
            self.is_full = true;
        }
    }

    fn may_buffer(&mut self, bytes: usize) -> bool {
        // The buffer doubles, so half of it was counted before.
        self.memory.add(bytes / 2)
    }
}
