//! An open directory. Its entries are fetched page by page, and kept so that offsets stay valid.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use fuser::{Errno, FileType, Generation, INodeNo, ReplyDirectory, ReplyDirectoryPlus};
use synod_fs_client::inode::{Name, Stat};
use synod_io::sync::lock;
use tokio::sync::OwnedMutexGuard;

use crate::attributes::file_type;
use crate::encoding::to_local;
use crate::errno::{Result, errno};
use crate::mount::Mount;

/// The number of entries in a full page.
const PAGE: usize = 500;
/// The number of entries before the first name: `.` and `..`.
const DOTS: usize = 2;

#[derive(Default)]
pub(crate) struct Listing {
    entries: Vec<(INodeNo, FileType, String)>,
    /// The attributes of the last entries, and the time at which they were requested.
    last_page: Option<(Vec<Stat>, Instant)>,
    is_complete: bool,
}

impl Listing {
    /// Adds the entries from `offset` on to `reply`.
    pub(crate) fn list(&self, offset: usize, mut reply: ReplyDirectory) {
        for (index, (number, kind, name)) in self.entries.iter().enumerate().skip(offset) {
            if reply.add(*number, index as u64 + 1, *kind, to_local(name)) {
                break;
            }
        }
        reply.ok();
    }

    fn stat(&self, index: usize) -> Option<(Stat, Instant)> {
        let (stats, asked_at) = self.last_page.as_ref()?;
        let index = (index + stats.len()).checked_sub(self.entries.len())?;
        Some((stats[index].clone(), *asked_at))
    }
}

/// The open directories, by handle. Each listing is used by one request at a time.
#[derive(Default)]
pub(crate) struct Listings(Mutex<HashMap<u64, Arc<tokio::sync::Mutex<Listing>>>>);

impl Listings {
    pub(crate) fn open(&self, handle: u64) {
        lock(&self.0).insert(handle, Arc::default());
    }

    pub(crate) fn close(&self, handle: u64) {
        lock(&self.0).remove(&handle);
    }

    async fn lock(&self, handle: u64) -> Result<OwnedMutexGuard<Listing>> {
        let listing = lock(&self.0).get(&handle).cloned().ok_or(Errno::EBADF)?;
        Ok(listing.lock_owned().await)
    }
}

impl Mount {
    /// Like [`Listing::list`]. The kernel also caches each entry, so that `ls -l` needs no lookups.
    pub(crate) async fn list_with_attributes(
        &self,
        directory: INodeNo,
        listing: &Listing,
        offset: usize,
        reply: &mut ReplyDirectoryPlus,
    ) -> Result<()> {
        let (own, _) = self.attributes(&*self.nodes.get(directory)?);
        for (index, (number, kind, name)) in listing.entries.iter().enumerate().skip(offset) {
            let next = index as u64 + 1;
            if index < DOTS {
                // The kernel takes only the number and the type of these.
                let attributes = fuser::FileAttr { ino: *number, ..own };
                match reply.add(*number, next, name, &Duration::ZERO, &attributes, Generation(0)) {
                    true => break,
                    false => continue,
                }
            }

            // Only a program that seeks back in the listing needs attributes that were dropped.
            let asked_at = Instant::now();
            let (stat, asked_at) = match listing.stat(index) {
                Some(known) => known,
                None => match async {
                    self.master.client()?.stat(self.nodes.id(*number)).await.map_err(errno)
                }
                .await
                {
                    Ok(stat) => (stat, asked_at),
                    Err(_) => continue,
                },
            };
            // One name of a file can be confirmed later, so the others are not cached.
            let is_cached =
                *kind == FileType::Directory || *kind == FileType::RegularFile && stat.links == 1;
            let node = self.nodes.remember(stat, asked_at);
            let (attributes, time) = self.attributes(&node);
            let name_time = if is_cached {
                self.options.cache_time.saturating_sub(asked_at.elapsed())
            } else {
                Duration::ZERO
            };
            if reply.add_with_ttls(
                *number,
                next,
                to_local(name),
                &time,
                &name_time,
                &attributes,
                Generation(0),
            ) {
                self.nodes.forget(*number, 1);
                break;
            }
            if is_cached && *kind == FileType::RegularFile {
                node.note_name(self.nodes.id(directory), name);
                node.view().listed_as = Some(Name::In(self.nodes.id(directory), name.clone()));
            }
        }
        Ok(())
    }

    /// The listing, with an entry at `offset` unless it ends before. Offset 0 begins a new listing.
    pub(crate) async fn fetch_entries(
        &self,
        directory: INodeNo,
        handle: u64,
        offset: usize,
    ) -> Result<OwnedMutexGuard<Listing>> {
        let mut listing = self.listings.lock(handle).await?;
        if offset == 0 {
            *listing = Listing::default();
            self.writer.send_unsent().await?;
        }
        while offset >= listing.entries.len() && !listing.is_complete {
            let (after, asked_at) =
                (listing.entries.last().map_or("", |(_, _, name)| name), Instant::now());
            let page = self.master.client()?.entries_after(self.nodes.id(directory), after).await;
            let (parent, page) = page.map_err(errno)?;
            if listing.entries.is_empty() {
                let dots = [(directory, "."), (self.nodes.number(parent), "..")];
                listing
                    .entries
                    .extend(dots.map(|(id, name)| (id, FileType::Directory, name.into())));
            }

            listing.is_complete = page.len() < PAGE;
            let mut stats = Vec::with_capacity(page.len());
            for (name, stat) in page {
                listing.entries.push((
                    self.nodes.number(stat.status.id),
                    file_type(&stat.kind),
                    name,
                ));
                stats.push(stat);
            }
            listing.last_page = Some((stats, asked_at));
        }
        Ok(listing)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_listing_has_one_user_at_a_time_until_it_is_closed() {
        let listings = Listings::default();
        listings.open(1);
        let first = listings.lock(1).now_or_never().unwrap();
        assert!(first.is_ok() && listings.lock(1).now_or_never().is_none());
        listings.close(1);
        assert_eq!(listings.lock(1).now_or_never().unwrap().err(), Some(Errno::EBADF));
    }
}
