//! Reads the rows of a stopped replica, for a backup or for a new replica.

use alloc::vec::Vec;

use bytes::Bytes;
use synod_gossip::tree::Span;

use super::Meta;
use super::disk::{META, ROWS, known_format, load, page};
pub use super::salvage::Salvage;
use crate::{Address, Disk, Fault, Keyspace, Layout, Range, Row};

/// Maximum number of rows that are read at a time.
const PAGE_ROWS: usize = 1_000;

/// Keys, each with the values that a reader would get before their deadlines. A deadline is in
/// milliseconds since 1970.
pub type Rows = Vec<(Bytes, Vec<(Bytes, Option<u64>)>)>;

/// A replica's share of one keyspace.
pub struct Share {
    pub keyspace: Keyspace,
    /// The keyspace's default time to live.
    pub default_ttl_ms: Option<u64>,
    /// Whether the replica has every partition.
    pub is_whole: bool,
    unread: Vec<Range>,
}

impl Share {
    /// The shares of all keyspaces that the replica on `disk` knows.
    /// Fails if the disk fails, or has another format.
    pub fn all(disk: &impl Disk) -> Result<Vec<Self>, Fault> {
        known_format(disk)?;
        let Some(meta) = load::<Meta>(disk, META)? else { return Ok(Vec::new()) };
        let layout = Layout::of(meta.ring.clone());
        let me = layout.one(meta.node);

        // A replica that is not among `nodes` yet is still receiving its rows.
        let is_filled = meta.ring.nodes.get(&meta.node) == Some(&meta.incarnation)
            && !meta.ring.lost.contains(&meta.node);
        let mut shares = Vec::new();
        for (number, keyspace) in meta.ring.live_keyspaces() {
            // Rows of other partitions may have been deleted since, and must not come back.
            let is_served = |span: &Span| {
                layout.owners(number, *span).all().meets(me)
                    && !meta.stale.contains(&(number, *span))
            };
            let served = layout.partitions().filter(is_served);
            let unread = Vec::from_iter(served.map(|span| Address::range(number, span)));
            let is_whole = is_filled
                && usize::from(keyspace.n) >= meta.ring.nodes.len()
                && unread.len() == layout.partitions().count();
            let default_ttl_ms = meta.ring.default_ttl_ms_of(number);
            shares.push(Self { keyspace: keyspace.clone(), default_ttl_ms, is_whole, unread });
        }
        Ok(shares)
    }

    /// Reads the next rows. Returns `None` at the end.
    pub fn next_page(&mut self, disk: &impl Disk) -> Result<Option<Rows>, Fault> {
        if self.unread.is_empty() {
            return Ok(None);
        }
        let (rows, until) = page::<Row>(disk, ROWS, &self.unread, PAGE_ROWS)?;
        self.unread.retain(|range| range.end > until);
        if let Some(first) = self.unread.first_mut() {
            first.start = until;
        }

        let rows = rows.into_iter().map(|(address, row)| {
            let values = row.timed_values(self.keyspace.conflicts);
            (address.key, Vec::from_iter(values.map(|(value, deadline)| (value.clone(), deadline))))
        });
        Ok(Some(rows.filter(|(_, values)| !values.is_empty()).collect()))
    }
}
