//! Rewrites the tables of one range of keys, for a disk without room for a copy of all rows.
//!
//! fjall cannot compact a chosen range, but it can drop the tables that lie within one. The entries
//! of those tables that are still current are first copied to a new table. Neither step changes the
//! result of any read, so a crash between them is harmless.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use fjall::{AbstractTree, Keyspace, Slice};

/// Maximum size of the copy. fjall would split one of 64 MiB into two tables.
const MAX_COPY_BYTES: u64 = 56 << 20;
/// Approximate size of an entry in a table, beside its key and its value.
const ENTRY_BYTES: usize = 8;

/// The plan for rewriting a range.
pub(super) struct Piece {
    range: RangeInclusive<Slice>,
    /// The ids of the tables within the range.
    tables: BTreeSet<u64>,
    /// The keys whose current value or deletion may be in those tables alone. Later writes add none.
    keys: BTreeSet<Box<[u8]>>,
    pub(super) copy_bytes: u64,
}

impl Piece {
    /// Finds a range that is worth rewriting within `room_bytes`. May read all tables.
    pub(super) fn find(rows: &Keyspace, room_bytes: u64) -> fjall::Result<Option<Self>> {
        // The oldest tables come first, because they have had the most time to collect garbage.
        let version = rows.tree.current_version();
        let mut tables = Vec::from_iter(version.iter_tables());
        tables.sort_by_key(|table| table.id());
        let plans = tables.into_iter().map(|table| {
            let keys = &table.metadata.key_range;
            Self::plan(rows, keys.min().clone()..=keys.max().clone(), room_bytes)
        });
        plans.filter_map(Result::transpose).next().transpose()
    }

    fn plan(
        rows: &Keyspace,
        range: RangeInclusive<Slice>,
        room_bytes: u64,
    ) -> fjall::Result<Option<Self>> {
        let ids = tables_within(rows, &range);
        let version = rows.tree.current_version();
        let tables = || version.iter_tables().filter(|table| ids.contains(&table.id()));
        let table_bytes: u64 = tables().map(|table| table.metadata.file_size).sum();
        let worth_bytes = table_bytes.saturating_sub((table_bytes / 8).max(1 << 20));
        let max_bytes = worth_bytes.min(room_bytes).min(MAX_COPY_BYTES);

        let mut keys = BTreeSet::new();
        let mut copy_bytes = 0;
        for table in tables() {
            for entry in table.scan()? {
                // A current deletion is copied too, because it may hide a value in another table.
                let entry = entry?;
                let key = &*entry.key.user_key;
                let value = (!entry.is_tombstone()).then_some(&*entry.value);
                if rows.get(key)?.as_deref() == value && keys.insert(key.into()) {
                    copy_bytes += (ENTRY_BYTES + key.len() + entry.value.len()) as u64;
                }
                if copy_bytes >= max_bytes {
                    return Ok(None);
                }
            }
        }
        Ok(Some(Self { range, tables: ids, keys, copy_bytes }))
    }

    /// Carries out the plan, unless it is out of date. Nothing else may write or compact meanwhile.
    pub(super) fn rewrite(mut self, rows: &Keyspace) -> fjall::Result<()> {
        if tables_within(rows, &self.range) != self.tables {
            return Ok(());
        }

        // One key beyond the range keeps the copy from being dropped with the old tables.
        self.keys.insert([self.range.end(), &[0][..]].concat().into());
        let mut copy = rows.start_ingestion()?;
        for key in &self.keys {
            match rows.get(key)? {
                Some(value) => copy.write(&**key, value)?,
                None => copy.write_tombstone(&**key)?,
            }
        }
        copy.finish()?;

        // If values have grown since the plan, the copy may have a second table within the range.
        if tables_within(rows, &self.range) == self.tables {
            rows.tree.drop_range(self.range)?;
        }
        Ok(())
    }
}

fn tables_within(rows: &Keyspace, range: &RangeInclusive<Slice>) -> BTreeSet<u64> {
    let version = rows.tree.current_version();
    let within = version.iter_tables().map(|table| &table.metadata).filter(|table| {
        range.contains(table.key_range.min()) && range.contains(table.key_range.max())
    });
    within.map(|table| table.id).collect()
}
