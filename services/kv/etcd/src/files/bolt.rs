//! Reads a bbolt database. `maintenance::bolt` describes the format.
//!
//! Pages have no checksums, so every offset, length and order is checked. A walk reads each page at
//! most once, and holds one page for each level of the tree.

use std::fs::{File, TryLockError};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::Buf;
use ring::digest::{Context, SHA256};
use synod_error::ErrorMessage;

use super::Error;
use crate::maintenance::bolt::{BRANCH, ELEMENT_BYTES, HEADER_BYTES, LEAF, MAGIC, VERSION, fnv1a};
use crate::maintenance::snapshot::{ALIGNMENT_BYTES, CHECKSUM_BYTES};

/// The size of a meta page's fields before their checksum.
const META_BYTES: usize = 56;
/// The size of a bucket's root page id and sequence number. A small bucket's only page follows them.
const BUCKET_BYTES: usize = 16;
/// Maximum size of a page with its overflow. A leaf has at most a few values of some MiB each.
const MAX_NODE_BYTES: u64 = 256 << 20;
/// Maximum depth of a tree. Every branch has two children or more, so no file reaches it.
const MAX_DEPTH: usize = 64;

/// Receives a key and its value. The error describes the damage.
pub(super) type Visitor<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> Result<(), ErrorMessage>;

pub(super) struct Bolt {
    pub(super) path: PathBuf,
    file: File,
    size_bytes: u64,
    meta: Meta,
}

/// The state after one transaction.
#[derive(Clone, Copy)]
struct Meta {
    page_bytes: u64,
    root: u64,
    pages: u64,
    transaction: u64,
}

impl Meta {
    fn read(file: &File, offset: u64) -> Option<Self> {
        let mut page = [0; HEADER_BYTES + META_BYTES + 8];
        file.read_exact_at(&mut page, offset).ok()?;
        let (mut fields, mut checksum) = page[HEADER_BYTES..].split_at(META_BYTES);
        let is_intact = fnv1a(fields) == checksum.get_u64_le();
        let [magic, version, page_bytes, _flags] = [(); 4].map(|()| fields.get_u32_le());
        let [root, _sequence, _free_list, pages, transaction] =
            [(); 5].map(|()| fields.get_u64_le());
        let is_known = (magic, version) == (MAGIC, VERSION) && page_bytes >= 1 << 10;
        (is_intact && is_known).then_some(Self {
            page_bytes: page_bytes.into(),
            root,
            pages,
            transaction,
        })
    }
}

impl Bolt {
    /// Opens the file, unless a running etcd has it.
    pub(super) fn open(path: &Path) -> Result<Self, Error> {
        let file = File::open(path).map_err(Error::io(path))?;
        // Some file systems have no locks. etcd cannot run on those.
        if let Err(TryLockError::WouldBlock) = file.try_lock_shared() {
            return Err(Error::InUse(path.to_owned()));
        }
        Self::of(file, path)
    }

    /// Reads `file`, which errors call `path`.
    pub(super) fn of(file: File, path: &Path) -> Result<Self, Error> {
        let size_bytes = file.metadata().map_err(Error::io(path))?.len();

        // The two meta pages are written in turn, so a crash may have torn either.
        let first = Meta::read(&file, 0);
        let second = match first {
            Some(first) => Meta::read(&file, first.page_bytes),
            None => (10..=16).find_map(|power| Meta::read(&file, 1 << power)),
        };
        let meta = first.into_iter().chain(second).max_by_key(|meta| meta.transaction);
        let meta = meta.ok_or_else(|| Error::damaged(path, "it is not a database of etcd"))?;

        let needed_bytes = meta.pages.saturating_mul(meta.page_bytes);
        if size_bytes < needed_bytes {
            let why = format!("it is cut short: it has {size_bytes} of {needed_bytes} bytes");
            return Err(Error::damaged(path, why));
        }
        Ok(Self { path: path.to_owned(), file, size_bytes, meta })
    }

    /// Checks the SHA-256 with which a snapshot ends. A copy of a member's database has none.
    pub(super) fn verify_checksum(&self) -> Result<(), Error> {
        let covered_bytes = match self.size_bytes % ALIGNMENT_BYTES as u64 {
            0 => return Ok(()),
            CHECKSUM_BYTES => self.size_bytes - CHECKSUM_BYTES,
            _ => return Err(self.damaged("it is cut short: its checksum is incomplete")),
        };
        let mut checksum = Context::new(&SHA256);
        const PIECE_BYTES: u64 = 1 << 20;
        for offset in (0..covered_bytes).step_by(PIECE_BYTES as usize) {
            checksum.update(&self.read(offset, PIECE_BYTES.min(covered_bytes - offset))?);
        }
        match self.read(covered_bytes, CHECKSUM_BYTES)? == checksum.finish().as_ref() {
            true => Ok(()),
            false => Err(self.damaged("its SHA-256 checksum does not match")),
        }
    }

    /// A hash of the transaction number, the members and the position in the log.
    pub(super) fn fingerprint(&self) -> Result<u64, Error> {
        let mut hash = synod_codec::Hash::default();
        hash.update(&self.read(0, 2 * self.meta.page_bytes.min(self.size_bytes / 2))?);
        for bucket in ["meta", "members"] {
            self.each(bucket, &mut |_, value| {
                hash.update(value);
                Ok(())
            })?;
        }
        Ok(hash.finish())
    }

    /// Visits the entries of a bucket in order. Returns whether the bucket exists.
    pub(super) fn each(&self, bucket: &str, visit: Visitor<'_>) -> Result<bool, Error> {
        let mut found = None;
        let mut find = |name: &[u8], value: &[u8]| {
            if name == bucket.as_bytes() {
                found = Some(value.to_vec());
            }
            Ok(())
        };
        self.walk(&mut find).page(self.meta.root, 0)?;
        let Some(found) = found else { return Ok(false) };

        let cut = || self.damaged(format!("the bucket {bucket} is incomplete"));
        let (mut header, inline) = found.split_at_checked(BUCKET_BYTES).ok_or_else(cut)?;
        match header.get_u64_le() {
            0 => self.walk(visit).node(inline, 0),
            root => self.walk(visit).page(root, 0),
        }
        .map(|()| true)
    }

    fn walk<'a>(&'a self, visit: Visitor<'a>) -> Walk<'a> {
        Walk { bolt: self, visit, pages_left: self.meta.pages, last_key: Vec::new() }
    }

    fn read(&self, offset: u64, size_bytes: u64) -> Result<Vec<u8>, Error> {
        let mut bytes = vec![0; size_bytes as usize];
        self.file.read_exact_at(&mut bytes, offset).map_err(Error::io(&self.path))?;
        Ok(bytes)
    }

    pub(super) fn damaged(&self, why: impl std::fmt::Display) -> Error {
        Error::damaged(&self.path, why)
    }
}

/// A walk through one tree.
struct Walk<'a> {
    bolt: &'a Bolt,
    visit: Visitor<'a>,
    /// Ends a walk through pages that refer to each other.
    pages_left: u64,
    last_key: Vec<u8>,
}

impl Walk<'_> {
    fn page(&mut self, id: u64, depth: usize) -> Result<(), Error> {
        let Meta { page_bytes, pages, .. } = self.bolt.meta;
        let invalid = || self.bolt.damaged(format!("page {id} is invalid"));
        if !(2..pages).contains(&id) || depth > MAX_DEPTH {
            return Err(invalid());
        }
        let header = self.bolt.read(id * page_bytes, HEADER_BYTES as u64)?;
        let count = 1 + u64::from((&header[12..]).get_u32_le());
        let fits = count <= self.pages_left.min(pages - id) && count * page_bytes <= MAX_NODE_BYTES;
        if (&header[..]).get_u64_le() != id || !fits {
            return Err(invalid());
        }
        self.pages_left -= count;
        self.node(&self.bolt.read(id * page_bytes, count * page_bytes)?, depth)
    }

    fn node(&mut self, page: &[u8], depth: usize) -> Result<(), Error> {
        let bolt = self.bolt;
        let mut header = page.get(..HEADER_BYTES).ok_or_else(|| bolt.damaged("a page is empty"))?;
        let id = header.get_u64_le();
        let kind = header.get_u16_le();
        let count = usize::from(header.get_u16_le());
        let invalid = || bolt.damaged(format!("page {id} is invalid"));
        if ![BRANCH, LEAF].contains(&kind) {
            return Err(invalid());
        }

        // Entries follow each other without overlap, so a page never yields more than its size.
        let mut data_start = HEADER_BYTES + count * ELEMENT_BYTES;
        for at in (HEADER_BYTES..data_start).step_by(ELEMENT_BYTES) {
            let mut element = page.get(at..at + ELEMENT_BYTES).ok_or_else(invalid)?;
            if kind == BRANCH {
                self.page((&element[8..]).get_u64_le(), depth + 1)?;
                continue;
            }
            let [_flags, offset, key_bytes, value_bytes] =
                [(); 4].map(|()| element.get_u32_le() as usize);
            let start = at + offset;
            let entry = page.get(start..start + key_bytes + value_bytes);
            let entry = entry.filter(|_| start >= data_start).ok_or_else(invalid)?;
            data_start = start + entry.len();

            let (key, value) = entry.split_at(key_bytes);
            if *key <= *self.last_key {
                return Err(invalid());
            }
            key.clone_into(&mut self.last_key);
            (self.visit)(key, value).map_err(|why| bolt.damaged(format!("page {id}: {why}")))?;
        }
        Ok(())
    }
}
