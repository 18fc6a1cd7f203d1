//! The files that are sent, as blocks.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::Error;
use super::list::{self, Layout, Listed};
use super::message::Offer;
use super::store::checksum;

/// Maximum number of open files.
const MAX_OPEN: usize = 64;

/// A reader for the blocks of the file list and the files.
pub(crate) struct Source {
    /// The encoded file list.
    pub(crate) list: Vec<u8>,
    pub(crate) files: Vec<Listed>,
    pub(crate) bytes: u64,
    /// Total number of blocks in the files.
    pub(crate) blocks: u32,
    pub(crate) block_bytes: u16,
    paths: Vec<PathBuf>,
    starts: Vec<u32>,
    open: BTreeMap<usize, File>,
    read: Vec<u8>,
}

impl Source {
    /// Builds the file list. Slow, because it reads each file for its checksum.
    pub(crate) fn open(paths: &[PathBuf], block_bytes: u16) -> Result<Self, Error> {
        let (mut files, mut names) = (Vec::new(), BTreeSet::new());
        for path in paths {
            let listed = list_entry(path, block_bytes)
                .map_err(|error| Error::File { path: path.clone(), error })?;
            if !names.insert(listed.name.clone()) {
                return Err(Error::Twice(listed.name));
            }
            files.push(listed);
        }
        let (starts, blocks) = list::starts(&files).ok_or(Error::TooMuch)?;
        let mut list = Vec::new();
        synod_codec::encode(&files, &mut list);
        let bytes = files.iter().map(|file| file.size_bytes).sum();
        let (paths, open, read) = (paths.to_vec(), BTreeMap::new(), Vec::new());
        Ok(Self { list, files, bytes, blocks, block_bytes, paths, starts, open, read })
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
        let (listed, path) = (&self.files[file], &self.paths[file]);
        let start = listed.bytes_of(block).start;
        let length = (listed.size_bytes - start).min(most as u64) as usize;
        if self.read.len() < length {
            self.read.resize(length, 0);
        }
        let lost = |error| Error::File { path: path.clone(), error };
        if !self.open.contains_key(&file) {
            while self.open.len() >= MAX_OPEN {
                self.open.pop_first();
            }
            self.open.insert(file, File::open(path).map_err(lost)?);
        }
        let read = self.open[&file].read_exact_at(&mut self.read[..length], start);
        read.map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => {
                lost(io::Error::other("it was truncated during the transfer"))
            }
            _ => lost(error),
        })?;
        Ok(&self.read[..length])
    }
}

fn list_entry(path: &Path, block_bytes: u16) -> io::Result<Listed> {
    let other = |what: &str| Err(io::Error::other(what));
    // Check the type before opening: opening a pipe would block.
    let metadata = std::fs::metadata(path)?;
    if metadata.is_dir() {
        return other("it is a folder; pack it into one file first (tar)");
    }
    if !metadata.is_file() {
        return other("it is not a regular file");
    }
    let Some(name) = path.file_name().and_then(|name| name.to_str()) else {
        return other("its name is not valid UTF-8");
    };
    let checksum = checksum(&File::open(path)?)?;
    Ok(Listed { name: name.into(), size_bytes: metadata.len(), checksum, block_bytes })
}
