//! The handles that this history of the master has issued.
//!
//! A master can lose the end of its history, by `synod recover` or by an old copy of its directory.
//! A plain counter would then issue the handles of the forgotten chunks again, and these would be
//! overwritten or taken for garbage. From feature level 7 on, each process therefore skips a random
//! number of handles before its first command. A chunk that no file has is known to be deleted only
//! if its handle was issued. Any other is *unaccounted*, and is kept.

use alloc::vec::Vec;

use crate::chunks::{Chunk, Handle, Stamp, Version};
use serde::{Deserialize, Serialize};

use crate::Namespace;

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

impl Namespace {
    /// Whether the log has shown that every member follows the rules of feature level 7.
    pub(crate) fn has_level_7(&self) -> bool {
        !self.handles.is_empty()
    }

    /// Whether a replica with this handle comes from a history that the master does not have.
    #[must_use]
    pub fn is_unaccounted(&self, handle: Handle) -> bool {
        self.handles.get_prev(&handle).is_some_and(|(_, range)| Some(handle) > range.last)
    }

    /// The answer to [`Query::Locate`](crate::Query::Locate) for one handle.
    pub(crate) fn account_for(&self, handle: Handle) -> Option<Chunk> {
        // Storage nodes of earlier releases see a chunk that no holder serves, so they keep it too.
        let unaccounted = || Chunk { handle, stamp: UNACCOUNTED, length: 1, holders: Vec::new() };
        self.chunk(handle).or_else(|| self.is_unaccounted(handle).then(unaccounted))
    }

    pub(crate) fn skip_handles(&mut self, random: u64) {
        let last = self.counters.last;
        match self.handles.get_max().copied() {
            None => {
                self.handles.insert(Handle(0), HandleRange { offset: 0, last: Some(Handle(last)) });
            }
            // A start that issues no handle leaves no row.
            Some((first, HandleRange { last: None, .. })) => drop(self.handles.remove(&first)),
            Some(_) => {}
        }

        let (_, before) = self.handles.get_max().expect("the first range stays");
        let offset = (before.offset + random % MAX_SKIP).min(MAX_OFFSET);
        self.handles.insert(Handle(last + 1 + offset), HandleRange { offset, last: None });
    }

    pub(crate) fn next_handle(&mut self) -> Handle {
        let number = self.next_number();
        let Some(&(first, range)) = self.handles.get_max() else { return Handle(number) };
        let handle = Handle(number + range.offset);
        self.handles[&first].last = Some(handle);
        handle
    }

    /// The counter's number of a handle. Versions and placement do not depend on the skips.
    pub(crate) fn number_of(&self, handle: Handle) -> u64 {
        handle.0 - self.handles.get_prev(&handle).map_or(0, |(_, range)| range.offset)
    }
}
