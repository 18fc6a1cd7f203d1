//! `LATENCY`, which exporters send at every scrape.

use std::collections::BTreeMap;

use synod_redis_keyspace::Reply;

use super::subcommand;
use crate::access::is_word;
use crate::counters::Counters;

pub(super) fn run(counters: &Counters, args: &[&[u8]], reply: &mut Reply<'_>) {
    match (subcommand(args).as_str(), &args[2..]) {
        // The monitor of latency spikes is off, as it is in Redis by default.
        ("latest", []) => reply.array(0),
        ("histogram", names) => {
            let mut commands = counters.commands();
            commands.retain(|totals| {
                let is_named = |name: &&[u8]| is_word(name, totals.command.name);
                !totals.histogram().is_empty() && (names.is_empty() || names.iter().any(is_named))
            });
            reply.map(commands.len());
            for totals in commands {
                reply.bulk(totals.command.name.as_bytes());
                write_histogram(&totals.histogram(), reply);
            }
        }
        ("help", []) => reply.help("LATENCY", &["LATEST", "HISTOGRAM [<command> ...]"]),
        _ => reply.unknown_subcommand(args),
    }
}

/// Redis's bounds are powers of two.
fn write_histogram(histogram: &[(u64, u64)], reply: &mut Reply<'_>) {
    let mut coarse = BTreeMap::new();
    for (end_us, below) in histogram {
        coarse.insert(end_us.next_power_of_two(), *below);
    }
    reply.map(2);
    reply.bulk(b"calls");
    reply.integer(histogram.last().map_or(0, |(_, below)| *below as i64));
    reply.bulk(b"histogram_usec");
    reply.map(coarse.len());
    for (end_us, below) in coarse {
        reply.integer(end_us as i64);
        reply.integer(below as i64);
    }
}
