//! The handles that this history of the master has issued.
//!
//! A master can lose the end of its history, by `synod recover` or by an old copy of its directory.
//! A plain counter would then issue the handles of the forgotten chunks again, and these would be
//! overwritten or taken for garbage. From feature level 7 on, each process therefore skips a random
//! number of handles before its first command. A chunk that no file has is known to be deleted only
//! if its handle was issued. Any other is *unaccounted*, and is kept.

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::chunks::{Handle, Stamp, Version};

/// The longest skip. Two histories that issue a million numbers each overlap once in 500,000 cases.
const MAX_SKIP: u64 = 1 << 40;
/// The limit of all skips together, which 8 million starts reach. WebHDFS shows handles as signed.
const MAX_OFFSET: u64 = 1 << 62;

/// The stamp by which [`Query::Locate`](crate::Query::Locate) marks an unaccounted chunk.
pub const UNACCOUNTED: Stamp = Stamp { version: Version(u64::MAX), serial: u64::MAX, nonce: 0 };

/// The handles between two skips.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct HandleRange {
    /// The distance of each handle from the number that the counter gave it.
    offset: u64,
    /// The last issued handle. The counter is no bound, since duties advance it before a skip.
    last: Option<Handle>,
}

/// The issued handles, by the first of each range. Empty below feature level 7.
#[derive(Clone, Default)]
pub(crate) struct Handles(OrdMap<Handle, HandleRange>);

impl Handles {
    /// Whether a replica with this handle comes from a history that the master does not have.
    pub(crate) fn is_unaccounted(&self, handle: Handle) -> bool {
        self.0.get_prev(&handle).is_some_and(|(_, range)| Some(handle) > range.last)
    }

    /// Begins a new range after the counter's number `last`.
    pub(super) fn skip(&mut self, random: u64, last: u64) {
        match self.0.get_max().copied() {
            None => {
                self.0.insert(Handle(0), HandleRange { offset: 0, last: Some(Handle(last)) });
            }
            // A start that issues no handle leaves no row.
            Some((first, HandleRange { last: None, .. })) => drop(self.0.remove(&first)),
            Some(_) => {}
        }

        let (_, before) = self.0.get_max().expect("the first range stays");
        let offset = (before.offset + random % MAX_SKIP).min(MAX_OFFSET);
        self.0.insert(Handle(last + 1 + offset), HandleRange { offset, last: None });
    }

    /// The handle for a new number of the counter.
    pub(super) fn issue(&mut self, number: u64) -> Handle {
        let Some(&(first, range)) = self.0.get_max() else { return Handle(number) };
        let handle = Handle(number + range.offset);
        self.0[&first].last = Some(handle);
        handle
    }

    /// The counter's number of a handle. Versions and placement do not depend on the skips.
    pub(super) fn number_of(&self, handle: Handle) -> u64 {
        handle.0 - self.0.get_prev(&handle).map_or(0, |(_, range)| range.offset)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Handle, &HandleRange)> {
        self.0.iter()
    }

    pub(super) fn restore(&mut self, first: Handle, range: HandleRange) {
        self.0.insert(first, range);
    }
}
