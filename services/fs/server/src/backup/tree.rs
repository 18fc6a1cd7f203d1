//! The unchanging trees that a backup reads. Inodes are addressed by number, so that the length of a
//! path does not matter.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use synod_consensus::StateMachine;
use synod_fs_client::inode::{InodeAnswer, InodeQuery, Stat};
use synod_fs_client::{Chunk, Error, InodeId, Path, Refusal};
use synod_fs_namespace::{Answer, Namespace, PAGE, Query};

use super::piece::Piece;
use super::replicas::StoppedReplicas;
use super::view::View;
use super::{Done, Files};
use crate::indirect;

#[derive(Clone, Copy)]
pub(super) enum Tree<'a> {
    Snapshot(&'a Files),
    View(&'a Files, &'a View),
    Stopped(&'a Namespace, &'a StoppedReplicas),
}

/// Some bytes of a file that lie in one chunk, or in a hole.
pub(super) struct Extent {
    /// The default chunk stands for a hole.
    pub(super) chunk: Chunk,
    /// The file offset at which the chunk begins.
    pub(super) chunk_offset: u64,
    /// The file offsets of the bytes.
    pub(super) range: Range<u64>,
}

impl Tree<'_> {
    pub(super) async fn root(self) -> Done<Stat> {
        let path = match self {
            Self::Snapshot(files) => files.snapshot.clone(),
            Self::View(..) | Self::Stopped(..) => Path::root(),
        };
        match self.query_inode(InodeQuery::Stat((&path).into())).await? {
            InodeAnswer::Stat(stat) => Ok(stat),
            _ => Err(Error::unexpected()),
        }
    }

    pub(super) async fn list(self, id: InodeId, after: &str) -> Done<Vec<(String, Stat)>> {
        match self.query_inode(InodeQuery::Entries(id.into(), after.into())).await? {
            InodeAnswer::Entries((_, page)) => Ok(page),
            _ => Err(Error::unexpected()),
        }
    }

    /// The inode's piece, without contents. Only extended attributes cost a request.
    pub(super) async fn describe(self, path: Path, inode: &Stat) -> Done<Piece> {
        let stat = inode.clone();
        if !stat.has_attributes {
            return Ok(Piece::of_inode(path, stat, BTreeMap::new()));
        }
        match self.query_inode(InodeQuery::Attributes(inode.status.id.into())).await? {
            InodeAnswer::Attributes(attributes) => Ok(Piece::of_inode(path, stat, attributes)),
            _ => Err(Error::unexpected()),
        }
    }

    /// The chunks of a file, by index.
    pub(super) async fn chunks(self, file: InodeId) -> Done<BTreeMap<u32, Chunk>> {
        let mut chunks = BTreeMap::new();
        let mut next = Some(0);
        while let Some(from) = next {
            let Answer::Chunks((_, page)) = self.query(Query::Chunks(file, from)).await? else {
                return Err(Error::unexpected());
            };
            next = page.keys().nth(PAGE - 1).and_then(|last| last.checked_add(1));
            chunks.extend(page);
        }
        Ok(chunks)
    }

    /// The bytes of an extent, or `None` if its chunk has changed since the tree was frozen.
    pub(super) async fn read_unchanged(self, inode: &Stat, extent: &Extent) -> Done<Option<Bytes>> {
        let bytes = match self.read(inode, extent).await {
            Err(Error::Truncated) if matches!(self, Self::View(..)) => return Ok(None),
            read => read?,
        };
        let Self::View(files, _) = self else { return Ok(Some(bytes)) };
        if extent.chunk.length == 0 {
            return Ok(Some(bytes));
        }

        // The bytes are those of the view only if the master lists its state after the read.
        let layout = inode.status.layout.expect("a file has a layout");
        let index = (extent.chunk_offset / u64::from(layout.chunk_bytes)) as u32;
        let query = Query::Chunks(inode.status.id, index);
        let Answer::Chunks((_, page)) = files.client.links().query(query, files.timeout).await?
        else {
            return Err(Error::unexpected());
        };
        Ok((page.get(&index).map(Chunk::state) == Some(extent.chunk.state())).then_some(bytes))
    }

    async fn read(self, inode: &Stat, extent: &Extent) -> Done<Bytes> {
        let Extent { chunk, range, .. } = extent;
        if chunk.length == 0 {
            return Ok(vec![0; (range.end - range.start) as usize].into());
        }
        let files = match self {
            Self::Stopped(state, store) => return read_stored(state, store, extent),
            Self::Snapshot(files) | Self::View(files, _) => files,
        };
        let file = files.client.file(&Path::root(), inode)?;
        files.detector.check(&file, range.clone()).await?;
        file.read_in(chunk.clone(), range.clone()).await
    }

    /// Whether the error of a read concerns only one file, so that the others are worth trying.
    pub(super) async fn is_loss(self, error: &Error) -> bool {
        match (self, error) {
            (Self::Stopped(..), _)
            | (Self::View(..), Error::Refused(Refusal::NotFound) | Error::Truncated) => true,
            (Self::Snapshot(files) | Self::View(files, _), _) => {
                files.detector.is_loss(error).await
            }
        }
    }

    async fn query_inode(self, query: InodeQuery) -> Done<InodeAnswer> {
        match self.query(Query::Inode(query)).await? {
            Answer::Inode(answer) => Ok(*answer?),
            _ => Err(Error::unexpected()),
        }
    }

    async fn query(self, query: Query) -> Done<Answer> {
        match self {
            Self::Snapshot(files) => files.client.links().query(query, files.timeout).await,
            Self::View(_, view) => view.query(query).await,
            Self::Stopped(state, _) => Ok(state.read(&query)?),
        }
    }
}

fn read_stored(state: &Namespace, store: &StoppedReplicas, extent: &Extent) -> Done<Bytes> {
    let Extent { chunk, chunk_offset, range } = extent;
    let start = (range.start - chunk_offset) as u32;
    let end = (range.end - chunk_offset) as u32;
    let read = |chunk: &Chunk, part| {
        store.read(chunk.handle, chunk.stamp, part).map_err(|fault| {
            Error::Unavailable(format!("this node cannot supply byte {}: {fault}", range.start))
        })
    };
    let Some(pieces) = indirect::pieces(state, chunk.handle, chunk.stamp, &(start..end)) else {
        return read(chunk, start..end);
    };
    let parts = pieces.into_iter().map(|piece| match piece {
        indirect::Piece::Logged(bytes) => Ok(bytes),
        indirect::Piece::Stored(source, part, _) => read(&source, part),
    });
    Ok(indirect::join(parts.collect::<Done<_>>()?, (end - start) as usize))
}
