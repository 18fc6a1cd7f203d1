//! The data that is sent, as blocks.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use super::list::{self, Layout, Listed};
use super::manifest::{Extension, Manifest, Segment};
use super::message::Offer;
use super::{Error, SendOptions, walk};

const MAX_OPEN: usize = 64;

/// A reader for the blocks of the file list and the files.
pub(crate) struct Source {
    /// The encoded manifest.
    list: Vec<u8>,
    pub(crate) files: Vec<Listed>,
    pub(crate) bytes: u64,
    /// Total number of blocks in the files.
    blocks: u32,
    pub(crate) block_bytes: u16,
    /// The local path of each file. Empty for a segment of a stream.
    paths: Vec<PathBuf>,
    starts: Vec<u32>,
    open: BTreeMap<usize, File>,
    /// The blocks that were last read from a file, or a whole segment.
    pub(crate) buffer: Vec<u8>,
}

impl Source {
    /// Lists files and folders. Slow, because it reads each file for its checksum.
    pub(crate) fn open(
        paths: &[PathBuf],
        options: &SendOptions,
        block_bytes: u16,
    ) -> Result<Self, Error> {
        let (manifest, paths) = walk::list(paths, options, block_bytes)?;
        Ok(Self { paths, ..Self::of(manifest, block_bytes)? })
    }

    /// A segment of a stream, with the checksum of its `bytes`.
    pub(crate) fn segment(
        segment: Segment,
        stream_name: Option<String>,
        bytes: Vec<u8>,
        checksum: u64,
        block_bytes: u16,
    ) -> Result<Self, Error> {
        let size_bytes = bytes.len() as u64;
        let files = vec![Listed { name: "stream".into(), size_bytes, checksum, block_bytes }];
        let manifest =
            Manifest { files, extension: Some(Extension::Segment(segment, stream_name)) };
        Ok(Self { buffer: bytes, ..Self::of(manifest, block_bytes)? })
    }

    fn of(manifest: Manifest, block_bytes: u16) -> Result<Self, Error> {
        let (starts, blocks) = list::starts(&manifest.files).ok_or(Error::TooMuch)?;
        Ok(Self {
            list: manifest.encode(),
            bytes: manifest.files.iter().map(|file| file.size_bytes).sum(),
            files: manifest.files,
            blocks,
            block_bytes,
            paths: Vec::new(),
            starts,
            open: BTreeMap::new(),
            buffer: Vec::new(),
        })
    }

    /// The dimensions of the transfer.
    pub(crate) fn offer(&self) -> Offer {
        Offer {
            list_bytes: self.list.len() as u64,
            list_checksum: synod_codec::hash(&self.list),
            blocks: self.blocks,
            block_bytes: self.block_bytes,
        }
    }

    /// Reads from 1 to `count` consecutive blocks, stopping at the end of a file.
    pub(crate) fn read(
        &mut self,
        layout: Layout,
        first: u32,
        count: usize,
    ) -> Result<&[u8], Error> {
        let most = count * usize::from(self.block_bytes);
        if first < layout.first {
            let start = first as usize * usize::from(self.block_bytes);
            return Ok(&self.list[start..(start + most).min(self.list.len())]);
        }
        let (file, block) = list::find(&self.starts, first - layout.first);
        let listed = &self.files[file];
        let start = listed.bytes_of(block).start;
        let length = (listed.size_bytes - start).min(most as u64) as usize;
        let Some(path) = self.paths.get(file) else {
            return Ok(&self.buffer[start as usize..][..length]);
        };

        if self.buffer.len() < length {
            self.buffer.resize(length, 0);
        }
        let lost = |error| Error::File { path: path.clone(), error };
        if !self.open.contains_key(&file) {
            while self.open.len() >= MAX_OPEN {
                self.open.pop_first();
            }
            self.open.insert(file, File::open(path).map_err(lost)?);
        }
        let read = self.open[&file].read_exact_at(&mut self.buffer[..length], start);
        read.map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => {
                lost(io::Error::other("it was truncated during the transfer"))
            }
            _ => lost(error),
        })?;
        Ok(&self.buffer[..length])
    }
}
