//! The counters of a node's commands, errors and traffic, which `INFO` and `LATENCY` show.
//!
//! Each data thread has a [`Table`] of its own, so that threads share no cache line. A
//! connection adds to it once for each batch of replies: see [`crate::client::tally`].

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, OnceLock};
use std::thread::{self, ThreadId};

use synod_io::sync::lock;
use synod_redis_keyspace::command::{COMMANDS, Command};

/// Scripts can invent codes of errors. Those beyond these limits count as `ERR`.
const MAX_ERROR_CODES: usize = 128;
const MAX_CODE_BYTES: usize = 32;

/// Each doubling of the latency has four buckets. The last ends after two hours.
const BUCKETS: usize = 128;

/// The bucket of a latency.
fn bucket(latency_us: u64) -> usize {
    let shift = (latency_us | 4).ilog2() - 2;
    (4 * shift as usize + (latency_us >> shift) as usize).min(BUCKETS - 1)
}

/// The least latency that is above a bucket.
fn bucket_end_us(bucket: usize) -> u64 {
    let shift = (bucket / 4).max(1) - 1;
    ((bucket - 4 * shift + 1) as u64) << shift
}

/// The counters of one command on one thread.
pub(crate) struct CommandCounters {
    pub calls: AtomicU64,
    pub duration_ns: AtomicU64,
    /// Requests that were refused before they ran. They are no calls.
    pub rejected: AtomicU64,
    /// Calls that were answered with an error.
    pub failed: AtomicU64,
    latencies: [AtomicU64; BUCKETS],
}

impl CommandCounters {
    pub(crate) fn add_latencies(&self, latency_us: u64, count: u64) {
        self.latencies[bucket(latency_us)].fetch_add(count, Relaxed);
    }
}

/// The counters of one thread.
pub(crate) struct Table {
    /// By the index of the command. Each is allocated at its first use.
    commands: Vec<OnceLock<Box<CommandCounters>>>,
    pub input_bytes: AtomicU64,
    pub output_bytes: AtomicU64,
}

impl Table {
    /// The counters of the command with this index, if there is one.
    pub(crate) fn command(&self, index: usize) -> Option<&CommandCounters> {
        let new = || CommandCounters {
            calls: 0.into(),
            duration_ns: 0.into(),
            rejected: 0.into(),
            failed: 0.into(),
            latencies: [const { AtomicU64::new(0) }; BUCKETS],
        };
        Some(self.commands.get(index)?.get_or_init(|| Box::new(new())))
    }
}

/// The counters of one command on all threads.
pub(crate) struct CommandTotals {
    pub command: &'static Command,
    pub calls: u64,
    pub duration_us: u64,
    pub rejected: u64,
    pub failed: u64,
    latencies: [u64; BUCKETS],
}

impl CommandTotals {
    /// Bounds in microseconds, each with the number of latencies below it. Empty buckets are left out.
    pub(crate) fn histogram(&self) -> Vec<(u64, u64)> {
        let filled = self.latencies.iter().enumerate().filter(|(_, count)| **count > 0);
        let running = filled.scan(0, |below, (bucket, count)| {
            *below += count;
            Some((bucket_end_us(bucket), *below))
        });
        running.collect()
    }

    /// A bound that this many thousandths of the latencies are below. `None` if none was measured.
    pub(crate) fn quantile_us(&self, thousandths: u64) -> Option<u64> {
        let histogram = self.histogram();
        let rank = (histogram.last()?.1 * thousandths).div_ceil(1_000);
        histogram.iter().find(|(_, below)| *below >= rank).map(|(end_us, _)| *end_us)
    }
}

#[derive(Default)]
pub(crate) struct Counters {
    tables: Mutex<HashMap<ThreadId, Arc<Table>>>,
    errors: Mutex<BTreeMap<String, u64>>,
}

impl Counters {
    pub(crate) fn table_of_this_thread(&self) -> Arc<Table> {
        let new = || {
            let commands = COMMANDS.iter().map(|_| OnceLock::new()).collect();
            Arc::new(Table { commands, input_bytes: 0.into(), output_bytes: 0.into() })
        };
        lock(&self.tables).entry(thread::current().id()).or_insert_with(new).clone()
    }

    /// Counts an error reply by its code, which is its first word.
    pub(crate) fn add_error(&self, code: &[u8]) {
        let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
        let is_valid = (1..=MAX_CODE_BYTES).contains(&code.len()) && code.iter().all(is_plain);
        let mut errors = lock(&self.errors);
        let has_room = |code: &&str| errors.len() < MAX_ERROR_CODES || errors.contains_key(*code);
        let code = str::from_utf8(code).ok().filter(|_| is_valid).filter(has_room);
        *errors.entry(code.unwrap_or("ERR").into()).or_default() += 1;
    }

    pub(crate) fn errors(&self) -> BTreeMap<String, u64> {
        lock(&self.errors).clone()
    }

    /// The sum of one counter over all threads.
    pub(crate) fn sum(&self, counter: fn(&Table) -> &AtomicU64) -> u64 {
        lock(&self.tables).values().map(|table| counter(table).load(Relaxed)).sum()
    }

    /// The totals of the commands that clients have sent.
    pub(crate) fn commands(&self) -> Vec<CommandTotals> {
        let tables = lock(&self.tables);
        let totals = |command: &'static Command| {
            let parts = tables.values().filter_map(|table| table.commands[command.index()].get());
            parts.clone().next()?;
            let sum = |counter: &dyn Fn(&CommandCounters) -> &AtomicU64| -> u64 {
                parts.clone().map(|part| counter(part).load(Relaxed)).sum()
            };
            Some(CommandTotals {
                command,
                calls: sum(&|part| &part.calls),
                duration_us: sum(&|part| &part.duration_ns) / 1_000,
                rejected: sum(&|part| &part.rejected),
                failed: sum(&|part| &part.failed),
                latencies: std::array::from_fn(|bucket| sum(&|part| &part.latencies[bucket])),
            })
        };
        COMMANDS.iter().filter_map(totals).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_ends_at_most_a_quarter_above_its_latencies() {
        for latency_us in (0..5_000).chain((13..32).map(|bits| (1 << bits) + 1)) {
            let end_us = bucket_end_us(bucket(latency_us));
            assert!((latency_us + 1..=latency_us + latency_us / 4 + 1).contains(&end_us));
        }
        assert_eq!(bucket(u64::MAX), BUCKETS - 1);
    }

    #[test]
    fn quantiles_follow_the_counts() {
        let counters = Counters::default();
        let table = counters.table_of_this_thread();
        table.command(0).unwrap().add_latencies(3, 99);
        table.command(0).unwrap().add_latencies(1_000, 1);
        let quantiles = [500, 990, 999].map(|part| counters.commands()[0].quantile_us(part));
        assert_eq!(quantiles, [4, 4, 1_024].map(Some));
    }

    #[test]
    fn invented_codes_take_bounded_memory() {
        let counters = Counters::default();
        counters.add_error(b"a:b");
        (0..1_000).for_each(|number| counters.add_error(format!("E{number}").as_bytes()));
        let errors = counters.errors();
        assert_eq!((errors.len(), errors.values().sum()), (MAX_ERROR_CODES, 1_001u64));
    }
}
