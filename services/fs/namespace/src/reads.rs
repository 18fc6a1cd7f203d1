//! The answers that every node can give from its state.
//!
//! Next: `ops.rs` for the queries about inodes and objects.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use core::ops::Bound::{Excluded, Included, Unbounded};

use crate::chunks::{Chunk, Handle, Version};
use synod_engine::NodeId;

use crate::disks::{DiskAnswer, DiskQuery};
use crate::tree::Inode;
use crate::{Answer, Deleted, Error, Holdings, InodeId, Namespace, PAGE, Query, Status, Usage};

/// The number of chunks that one answer about holdings covers.
const HOLDINGS_PAGE: usize = 4_096;

impl Namespace {
    pub(crate) fn answer(&self, query: &Query) -> Result<Answer, Error> {
        Ok(match query {
            Query::Status(path) => Answer::Status(self.status(self.resolve(path)?)),
            Query::Entries(path, after) => {
                let directory = self.resolve(path)?;
                if !self.inodes[&directory].is_directory() {
                    return Err(Error::NotADirectory);
                }
                let page = self.visible(directory, after).take(PAGE);
                Answer::Entries(page.map(|(name, id)| (name.into(), self.status(id))).collect())
            }
            Query::Usage(path) => Answer::Usage(self.usage_with_uploads(self.resolve(path)?)),
            Query::Chunks(file, from) => {
                let length = self.inodes.get(file).ok_or(Error::NotFound)?.size;
                Answer::Chunks((length, self.page(*file, *from, PAGE)))
            }
            Query::Trash(path, from) => {
                let below =
                    self.trash.range(*from..).filter(|(_, trashed)| trashed.path.starts_with(path));
                let page = below.take(PAGE).map(|(&number, trashed)| Deleted {
                    number,
                    path: trashed.path.clone(),
                    status: self.status(trashed.root),
                });
                Answer::Trash(page.collect())
            }
            Query::Servers => Answer::Servers(self.servers.clone()),
            Query::Holdings(server, from) => Answer::Holdings(self.holdings(*server, *from)),
            Query::TrashUsage(path) => {
                let below = self.trash.values().filter(|trashed| trashed.path.starts_with(path));
                Answer::TrashUsage(self.usage(below.map(|trashed| trashed.root)))
            }
            Query::Inode(query) => Answer::Inode(self.answer_inode_query(query).map(Box::new)),
            Query::Locate(handles) if handles.len() > PAGE => return Err(Error::Malformed),
            Query::Locate(handles) => {
                Answer::Located(handles.iter().map(|handle| self.account_for(*handle)).collect())
            }
            Query::Disk(DiskQuery::DiskAt(mount)) => {
                Answer::Disk(DiskAnswer::DiskAt(self.disk_at(*mount)))
            }
            // These queries need the reports of the chunk servers, which are not in the log.
            Query::Health
            | Query::Disk(_)
            | Query::Repairs(..)
            | Query::Roster(_)
            | Query::Reports
            | Query::Survey => return Err(Error::AskLeader),
        })
    }

    /// At most `count` chunks of a file, from this index on.
    pub(crate) fn page(&self, file: InodeId, from: u32, count: usize) -> BTreeMap<u32, Chunk> {
        let locate = |(index, handle)| {
            let (_, chunk) = self.base(handle, Some((file, index)));
            (index, self.locate(handle, &chunk))
        };
        self.slots_of(file, from).take(count).map(locate).collect()
    }

    pub(crate) fn status(&self, id: InodeId) -> Status {
        let Inode { layout, size, access, modified_ms, accessed_ms, .. } = self.inodes[&id].clone();
        Status { id, layout, size, access, modified_ms, accessed_ms }
    }

    /// The parts of open uploads take space, but are no files.
    fn usage_with_uploads(&self, root: InodeId) -> Usage {
        let mut usage = self.usage(self.parts_below(root).chain([root]));
        usage.files -= self.parts_below(root).count() as u64;
        usage
    }

    fn usage(&self, roots: impl IntoIterator<Item = InodeId>) -> Usage {
        let mut usage = Usage::default();
        for (_, inode) in roots.into_iter().flat_map(|root| self.walk(root)) {
            let Some(layout) = inode.layout else {
                usage.directories += 1;
                continue;
            };
            usage.files += 1;
            // Sparse files can be very long.
            usage.bytes = usage.bytes.saturating_add(inode.size);
            let with_copies = inode.size * u64::from(layout.copies);
            usage.bytes_with_copies = usage.bytes_with_copies.saturating_add(with_copies);
        }
        usage
    }

    fn holdings(&self, server: NodeId, from: Handle) -> Holdings {
        let next = self.held_by(server, from).nth(HOLDINGS_PAGE);
        let range = (Included(from), next.map_or(Unbounded, Excluded));
        let held = self.held_by(server, from).take(HOLDINGS_PAGE);
        let leased = self.grants.range(range).filter(|(_, grant)| grant.chain.contains(&server));
        Holdings {
            next,
            held: held.map(|handle| self.locate(handle, &self.chunks[&handle])).collect(),
            leased: leased.map(|(handle, _)| *handle).collect(),
            horizon: Version(self.counters.last),
        }
    }
}
