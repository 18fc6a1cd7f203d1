//! An open directory. Its entries are fetched page by page, and kept so that offsets stay valid.

use std::sync::Arc;

use fuser::{Errno, FileType, INodeNo, ReplyDirectory};
use synod_io::sync::lock;

use crate::attributes::file_type;
use crate::errno::{Result, errno};
use crate::mount::Mount;

/// The number of entries in a full page.
const PAGE: usize = 500;

#[derive(Default)]
pub(crate) struct Listing {
    entries: Vec<(INodeNo, FileType, String)>,
    is_complete: bool,
}

impl Mount {
    pub(crate) fn open_directory(&self) -> u64 {
        let handle = self.next_handle();
        lock(&self.listings).insert(handle, Arc::default());
        handle
    }

    /// Adds the entries from `offset` on to `reply`. Offset 0 begins a new listing.
    pub(crate) async fn list(
        &self,
        directory: INodeNo,
        handle: u64,
        offset: usize,
        reply: &mut ReplyDirectory,
    ) -> Result<()> {
        let listing = lock(&self.listings).get(&handle).cloned().ok_or(Errno::EBADF)?;
        let mut listing = listing.lock().await;
        if offset == 0 {
            *listing = Listing::default();
            self.send_unsent().await?;
        }
        while offset >= listing.entries.len() && !listing.is_complete {
            let after = listing.entries.last().map_or("", |(_, _, name)| name);
            let page = self.client()?.entries_after(self.id(directory), after).await;
            let (parent, page) = page.map_err(errno)?;
            if listing.entries.is_empty() {
                let dots = [(directory, "."), (self.number(parent), "..")];
                listing
                    .entries
                    .extend(dots.map(|(id, name)| (id, FileType::Directory, name.into())));
            }
            listing.is_complete = page.len() < PAGE;
            for (name, stat) in page {
                listing.entries.push((self.number(stat.status.id), file_type(&stat.kind), name));
            }
        }
        for (index, (number, kind, name)) in listing.entries.iter().enumerate().skip(offset) {
            if reply.add(*number, index as u64 + 1, *kind, name) {
                break;
            }
        }
        Ok(())
    }
}
