//! Compares the replicated logs in the simulator: the cost of writes and reads, failover time, and
//! write availability under partial partitions.
//!
//! Equal options give byte-identical tables. `synod sim compare` prints them, and a test compares
//! them with `docs/learn/comparison.md`. `stand` is the measured cluster, `probe` its local users, and
//! `tally` counts messages. Each table has its own module.

mod alone;
mod failover;
mod partitions;
mod probe;
mod stand;
mod stream;
mod table;
mod tally;

pub use table::{Table, key};

use synod_sim::Transport;

/// The sizes of clusters that are compared.
const MEMBERS: [u64; 2] = [3, 5];

/// Default number of leader crashes per row.
pub const SEEDS: u64 = 100;
/// Divisor of the seed count for partitions, which run for a minute each.
const SEEDS_OF_A_PARTITION: u64 = 10;

/// Builds all tables, with `seeds` leader crashes per row and a tenth as many runs per partition.
pub fn tables(seeds: u64) -> Vec<Table> {
    let partitions = seeds.div_ceil(SEEDS_OF_A_PARTITION);
    let tables: [&(dyn Fn() -> Table + Sync); 6] = [
        &alone::table,
        &stream::table,
        &stream::idle,
        &|| failover::table(seeds),
        &|| partitions::table(Transport::Datagrams, "Partitions of datagrams", partitions),
        &|| partitions::table(Transport::Sessions, "Partitions of links", partitions),
    ];
    std::thread::scope(|scope| {
        let tables = tables.map(|table| scope.spawn(table));
        tables.map(|table| table.join().expect("a table is made")).into()
    })
}
