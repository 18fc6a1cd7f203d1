//! The answers that every node can give from its state.
//!
//! Next: `ops.rs` for the queries about inodes, and `objects/listing.rs` for a page of keys.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Bound::{Excluded, Included, Unbounded};
use core::ops::Range;

use bytes::Bytes;
use synod_engine::NodeId;

use crate::chunks::{Chunk, Handle, Lease, Stamp, Version};
use crate::disks::{DiskAnswer, DiskQuery, DiskState};
use crate::inode::{InodeError, Opened, Stat};
use crate::objects::{ETAG, Key, Object, ObjectAnswer, ObjectQuery, listing, lookup, uploads};
use crate::quotas::Quota;
use crate::tables::{ROOT, Stored};
use crate::working::{IDLE_MS, is_reserved_key};
use crate::{
    Answer, Deleted, Error, Holdings, InodeId, Load, Namespace, PAGE, Path, Query, SNAPSHOTS,
    Status, UNACCOUNTED, Usage,
};

/// The number of chunks that one answer about holdings covers.
const HOLDINGS_PAGE: usize = 4_096;

/// The number of chunks whose locations come with an opened file.
const OPENED_CHUNKS: usize = 16;

/// The most names of one file that a check of permissions looks at.
const MAX_CHECKED_NAMES: usize = 64;

impl Namespace {
    pub(crate) fn answer(&self, query: &Query) -> Result<Answer, Error> {
        Ok(match query {
            Query::Status(path) => Answer::Status(self.tree.status(self.tree.resolve(path)?)),
            Query::Entries(path, after) => {
                let directory = self.tree.resolve(path)?;
                if !self.tree[directory].is_directory() {
                    return Err(Error::NotADirectory);
                }
                let page = self.tree.visible(directory, after).take(PAGE);
                Answer::Entries(
                    page.map(|(name, id)| (name.into(), self.tree.status(id))).collect(),
                )
            }
            Query::Usage(path) => Answer::Usage(self.usage_with_uploads(self.tree.resolve(path)?)),
            Query::Chunks(file, from) => {
                let length = self.tree.get(*file).ok_or(Error::NotFound)?.size;
                Answer::Chunks((length, self.page(*file, *from, PAGE)))
            }
            Query::Trash(path, from) => {
                let below = self.trash.below(path, *from);
                let page = below.take(PAGE).map(|(&number, trashed)| Deleted {
                    number,
                    path: trashed.path.clone(),
                    status: self.tree.status(trashed.root),
                });
                Answer::Trash(page.collect())
            }
            Query::Servers => Answer::Servers(self.servers.all().clone()),
            Query::Holdings(server, from) => Answer::Holdings(self.holdings(*server, *from)),
            Query::TrashUsage(path) => {
                let below = self.trash.below(path, 0);
                Answer::TrashUsage(self.tree.usage(below.map(|(_, trashed)| trashed.root)))
            }
            Query::Inode(query) => Answer::Inode(self.answer_inode_query(query).map(Box::new)),
            Query::Locate(handles) if handles.len() > PAGE => return Err(Error::Malformed),
            Query::Locate(handles) => {
                Answer::Located(handles.iter().map(|handle| self.account_for(*handle)).collect())
            }
            Query::Disk(DiskQuery::DiskAt(mount)) => {
                Answer::Disk(DiskAnswer::DiskAt(self.servers.disk_at(*mount)))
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

    pub(crate) fn answer_object_query(
        &self,
        query: &ObjectQuery,
    ) -> Result<ObjectAnswer, InodeError> {
        Ok(match query {
            ObjectQuery::Bucket(path) => ObjectAnswer::Bucket(lookup::object_attributes(
                &self.tree,
                lookup::bucket(&self.tree, path)?,
            )),
            ObjectQuery::Get(key, with_contents) => {
                let bucket = lookup::bucket(&self.tree, &key.bucket)?;
                let is_working = is_reserved_key(&key.name)
                    && lookup::is_working_key(&self.tree, bucket, &key.name);
                let found = lookup::find_object(&self.tree, bucket, &key.name);
                let found = found.filter(|id| !is_working && !self.tree.is_hidden(*id));
                let object = found.map(|id| Box::new(self.object(key, id, *with_contents)));
                // The bucket's attributes decide who may read, as of the same instant as the object.
                ObjectAnswer::Get(lookup::object_attributes(&self.tree, bucket), object)
            }
            ObjectQuery::List(page, with_tags) => {
                listing::list(&self.tree, page, *with_tags, &self.context)?
            }
            ObjectQuery::Uploads(page, after_id) => uploads::list(
                &self.objects,
                lookup::bucket(&self.tree, &page.bucket)?,
                page,
                *after_id,
            ),
            ObjectQuery::Upload(key, id, with_parts) => {
                uploads::describe(&self.tree, &self.objects, key, *id, *with_parts)?
            }
            ObjectQuery::Admits(key, size) => {
                self.limits().check_put(key, *size).map(|_| ObjectAnswer::Admits)?
            }
        })
    }

    fn object(&self, key: &Key, id: InodeId, with_contents: bool) -> Object {
        let mut opened = self.open(id);
        if !with_contents {
            opened.contents = None;
        }
        let arrival_ms = lookup::arrival_above(&self.tree, key);
        let summary = lookup::summary(&self.tree, id, arrival_ms, true, &self.context);
        Object { summary, opened, attributes: lookup::object_attributes(&self.tree, id) }
    }

    pub(crate) fn open(&self, file: InodeId) -> Opened {
        let stat = self.stat(file);
        let chunks = self.page(file, 0, OPENED_CHUNKS);

        // If one logged chunk is the whole file, the reader needs no chunk server.
        let first = chunks.get(&0).filter(|chunk| u64::from(chunk.length) == stat.status.size);
        let contents = first.and_then(|chunk| {
            Some(self.logged(chunk.handle, chunk.stamp)?.slice(..chunk.length as usize))
        });
        Opened { stat, chunks, contents }
    }

    pub(crate) fn stat(&self, id: InodeId) -> Stat {
        self.tree.stat(id, self.is_linked(id))
    }

    /// At most `count` chunks of a file, from this index on.
    fn page(&self, file: InodeId, from: u32, count: usize) -> BTreeMap<u32, Chunk> {
        let locate = |(index, handle)| {
            let (_, chunk) = self.chunks.base(handle, Some((file, index)));
            (index, self.locate(handle, &chunk))
        };
        self.chunks.slots_of(file, from).take(count).map(locate).collect()
    }

    /// The parts of open uploads take space, but are no files.
    fn usage_with_uploads(&self, root: InodeId) -> Usage {
        let parts = || uploads::parts_below(&self.tree, &self.objects, root);
        let mut usage = self.tree.usage(parts().chain([root]));
        usage.files -= parts().count() as u64;
        usage
    }

    fn holdings(&self, server: NodeId, from: Handle) -> Holdings {
        let next = self.chunks.held().by(server, from).nth(HOLDINGS_PAGE);
        let range = (Included(from), next.map_or(Unbounded, Excluded));
        let held = self.chunks.held().by(server, from).take(HOLDINGS_PAGE);

        Holdings {
            next,
            held: held.map(|handle| self.locate(handle, &self.chunks[handle])).collect(),
            leased: self.leases.through(server, range).collect(),
            horizon: Version(self.context.last_number()),
        }
    }

    /// The quotas at or below a directory, by their paths.
    pub(crate) fn quotas_below(&self, root: InodeId) -> Vec<(String, Quota)> {
        let below = self
            .tree
            .quotas()
            .filter(|(id, _)| self.tree.is_within(*id, root) && !self.tree[*id].is_read_only);
        let mut quotas: Vec<(String, Quota)> = below
            .filter_map(|(id, _)| {
                Some((
                    self.paths_of(id).pop()?.as_str().into(),
                    self.limits().quota_with_uploads(id),
                ))
            })
            .collect();
        quotas.sort_by(|one, other| one.0.cmp(&other.0));
        quotas
    }

    /// The answer to [`Query::Locate`](crate::Query::Locate) for one handle.
    fn account_for(&self, handle: Handle) -> Option<Chunk> {
        // Storage nodes of earlier releases see a chunk that no holder serves, so they keep it too.
        let unaccounted = || Chunk { handle, stamp: UNACCOUNTED, length: 1, holders: Vec::new() };
        self.chunk(handle).or_else(|| self.is_unaccounted(handle).then(unaccounted))
    }

    pub(crate) fn locate(&self, handle: Handle, chunk: &Stored) -> Chunk {
        let is_indirect = chunk.holders.is_empty() && self.chunks.is_indirect(handle);
        let mut holders =
            if is_indirect { self.servers.logged_sources() } else { chunk.holders.to_vec() };
        holders.sort_by_key(|server| !self.servers.is_up(*server));
        Chunk { handle, stamp: chunk.stamp, length: chunk.length, holders }
    }

    /// The current state of a chunk, unless no file has it.
    pub fn chunk(&self, handle: Handle) -> Option<Chunk> {
        self.chunks.get(handle).map(|chunk| self.locate(handle, chunk))
    }

    /// The contents of a chunk, if the master has them in this state.
    pub fn logged(&self, handle: Handle, stamp: Stamp) -> Option<Bytes> {
        let logged = self.chunks.logged().contents(handle)?;
        (self.chunks[handle].stamp == stamp).then(|| logged.clone())
    }

    /// The reads that give this range of a composite chunk, if the chunk is one in this state. Bytes
    /// beyond them are zeros.
    pub fn composite_reads(
        &self,
        handle: Handle,
        stamp: Stamp,
        range: &Range<u32>,
    ) -> Option<Vec<(Chunk, Range<u32>)>> {
        let reads = self.chunks.composite_reads(handle, stamp, range)?;
        Some(
            reads
                .map(|(source, range)| (self.locate(source, &self.chunks[source]), range))
                .collect(),
        )
    }

    /// Whether some holder of this chunk is up.
    pub fn is_reachable(&self, chunk: &Chunk) -> bool {
        chunk.holders.iter().any(|holder| self.servers.is_up(*holder))
    }

    /// Whether a replica with this handle comes from a history that the master does not have.
    pub fn is_unaccounted(&self, handle: Handle) -> bool {
        self.chunks.handles().is_unaccounted(handle)
    }

    /// The chunks that `server` holds.
    pub fn load(&self, server: NodeId) -> Load {
        self.chunks.held().load(server)
    }

    /// The leases that are in force.
    pub fn leases(&self) -> impl Iterator<Item = Lease> {
        self.leases.iter().map(|(handle, _)| *self.describe(*handle))
    }

    /// Whether this server is known, so that it may hold chunks even if it is no member any more.
    pub fn has_server(&self, server: NodeId) -> bool {
        self.servers.contains(server)
    }

    /// The state of a disk; `None` if the id is not that of a disk.
    pub fn disk_state(&self, id: NodeId) -> Option<DiskState> {
        self.servers.disk_state(id)
    }

    /// The number of files and directories, including those in the trash.
    pub fn inode_count(&self) -> usize {
        self.tree.inode_count()
    }

    pub fn chunk_count(&self) -> usize {
        self.chunks.len()
    }

    /// The number of multipart uploads that have not ended.
    pub fn upload_count(&self) -> usize {
        self.objects.upload_count()
    }

    /// The file or directory at a path.
    pub fn find(&self, path: &Path) -> Option<InodeId> {
        self.tree.find(path)
    }

    /// The paths that an inode has, or had when it was deleted. Permissions apply to these.
    pub fn paths_of(&self, id: InodeId) -> Vec<Path> {
        let former = |id: InodeId| {
            if id == ROOT { Some(Path::root()) } else { self.trash.former_path(id).cloned() }
        };
        let own = self.tree.parent(id);
        let entries = own.into_iter().chain(self.tree.directories_of(id).take(MAX_CHECKED_NAMES));
        let paths = entries.filter_map(|entry| {
            let top = former(self.tree.ancestors(entry.0).last()?)?;
            [top.as_str(), self.tree.path_of(entry).ok()?.as_str()].concat().parse().ok()
        });
        paths.chain(former(id)).collect()
    }

    /// The numbers and paths of the deletions in the trash, the newest first.
    pub fn deletions(&self) -> impl Iterator<Item = (u64, &Path)> {
        self.trash.iter().rev().map(|(number, trashed)| (*number, &trashed.path))
    }

    /// The status of what a deletion has moved to the trash, and the milliseconds for which the file
    /// system has run since.
    pub fn deletion(&self, number: u64) -> Option<(Status, u64)> {
        let trashed = self.trash.get(number)?;
        Some((self.tree.status(trashed.root), self.context.uptime_ms() - trashed.uptime_ms))
    }

    /// The paths of the files that have a public ACL of their own. Examines only the newest `max`
    /// inodes with such an ACL, and also returns the number of the others.
    pub fn published_files(&self, max: usize) -> (Vec<Path>, usize) {
        let (newest, others) = self.tree.published(max);
        let files = newest.filter(|id| !self.tree[*id].is_directory());
        // No key leads into the trash or into a read-only snapshot.
        let paths = files.flat_map(|id| {
            self.paths_of(id).into_iter().filter(move |path| {
                self.tree.find(path) == Some(id) && path.names().all(|name| name != SNAPSHOTS)
            })
        });
        (paths.collect(), others)
    }

    /// The drafts of WebHDFS whose writers have died, as of this time since 1970. Other drafts have no
    /// lock, so a dead writer looks like one that is paused or waits for its pipe.
    pub fn abandoned_drafts(&self, now_ms: u64) -> Vec<Path> {
        let abandoned = self.tree.named_drafts().filter_map(|(directory, name)| {
            let id = self.tree.lookup((directory, name))?;
            let written_ms =
                self.tree.stored_ms(id, self.tree.tree_arrival_ms(directory), &self.context);
            let is_idle = now_ms.saturating_sub(written_ms) > IDLE_MS;
            let is_deletable = self.is_linked(directory) && !self.tree[id].is_read_only;
            // A file with an entity tag may be a user's object.
            let is_abandoned =
                is_idle && !self.locks.is_uploading(id) && self.tree.attribute(id, ETAG).is_none();
            (is_abandoned && is_deletable).then(|| self.tree.path_of((directory, name)).ok())?
        });
        abandoned.collect()
    }
}
