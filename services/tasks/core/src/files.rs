//! The files that users have submitted for their apps. They are part of the replicated state, so the
//! log copies them to every node and into backups.
//!
//! A file is a list of pieces, and files share equal pieces. An upload first declares the list, which
//! reserves the space, and then adds the missing pieces. The server computes the digests of
//! the pieces. A file's digest is the uploader's claim, which agents check.
//!
//! A snapshot of the store is a sequence of the commands that rebuild it. A server supplies a
//! [`PieceStorage`], so that only the lists stay in memory.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::str::FromStr;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_codec::{decode, to_vec};

/// Starts every command and snapshot chunk of the store. It is no valid variable-length integer, so
/// nothing else in the log or in a snapshot starts with it.
const PREFIX: &[u8] = b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xfffiles";
/// The memory that a file, and each of its references to a piece, counts as.
const ENTRY_BYTES: u64 = 256;

/// A SHA-256 digest. Its text form is 64 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Digest(pub [u8; 32]);

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl FromStr for Digest {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let digest = hex::FromHex::from_hex(text).map(Self);
        digest.map_err(|_| "a SHA-256 checksum must be 64 hexadecimal digits")
    }
}

/// Identifies a part of a file.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct PieceId {
    pub digest: Digest,
    pub bytes: u32,
}

/// A change of the [`FileStore`]. Applying one twice has the same effect as applying it once.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum FileCommand {
    /// Adds a file, unless the store would exceed `limit_bytes`. For a known file it only sets the
    /// time of its last use.
    Declare { file: Digest, pieces: Arc<[PieceId]>, at_ms: u64, limit_bytes: u64 },
    /// Supplies the contents of a declared piece, and sets the time of the file's last use.
    Fill { file: Option<Digest>, piece: PieceId, at_ms: u64 },
    /// Removes a file, unless it was used again after the leader saw `used_ms`.
    Remove { file: Digest, used_ms: u64 },
}

impl FileCommand {
    /// The log entry for the command. `contents` is empty except for [`Fill`](Self::Fill).
    pub fn encoded(&self, contents: &[u8]) -> Bytes {
        let head = to_vec(self);
        [PREFIX, &(head.len() as u32).to_le_bytes(), &head, contents].concat().into()
    }

    /// The command and its contents; `None` if the bytes are something else.
    pub(crate) fn decoded(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let (length, rest) = bytes.strip_prefix(PREFIX)?.split_first_chunk()?;
        let (head, contents) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        Some((decode(head).ok()?, contents))
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct StoredFile {
    pieces: Arc<[PieceId]>,
    used_ms: u64,
}

/// A place outside memory for the contents of pieces. It need not be durable: the log and the snapshots
/// fill it again at every start.
pub trait PieceStorage: Send + Sync {
    /// Keeps a copy until the result is dropped. With `None`, the piece stays in memory.
    fn keep(&self, contents: &[u8]) -> Option<Arc<dyn StoredPiece>>;
}

/// The contents of a piece.
pub trait StoredPiece: Send + Sync {
    /// Returns the contents. This may block.
    fn read(&self) -> Bytes;
}

impl StoredPiece for Bytes {
    fn read(&self) -> Bytes {
        self.clone()
    }
}

#[derive(Clone, Default)]
struct Piece {
    references: u32,
    contents: Option<Arc<dyn StoredPiece>>,
    /// The bytes of the contents that are in memory, or are expected there.
    memory_bytes: u32,
}

/// The submitted files, by the digest of their contents.
#[derive(Clone, Default)]
pub struct FileStore {
    files: BTreeMap<Digest, StoredFile>,
    pieces: BTreeMap<PieceId, Piece>,
    used_bytes: u64,
    /// The part of `used_bytes` that is in `storage`, or is expected there.
    outside_bytes: u64,
    storage: Option<Arc<dyn PieceStorage>>,
}

impl PartialEq for FileStore {
    /// The id of a piece determines its contents, wherever they are kept.
    fn eq(&self, other: &Self) -> bool {
        let is_filled = |piece: &Piece| piece.contents.is_some();
        self.files == other.files
            && self.pieces.values().map(is_filled).eq(other.pieces.values().map(is_filled))
    }
}

impl Eq for FileStore {}

impl FileStore {
    pub(crate) fn with_storage(storage: Arc<dyn PieceStorage>) -> Self {
        Self { storage: Some(storage), ..Self::default() }
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        (self.used_bytes - self.outside_bytes) as usize
    }

    /// The memory that `command` adds. Without a storage, a declaration pays for the new pieces.
    pub(crate) fn growth_bytes(&self, command: &FileCommand) -> usize {
        match command {
            FileCommand::Declare { file, pieces, .. } if !self.files.contains_key(file) => {
                let new = pieces.iter().filter(|piece| !self.pieces.contains_key(piece));
                let new = new.filter(|_| self.storage.is_none());
                let contents_bytes: usize = new.map(|piece| piece.bytes as usize).sum();
                ENTRY_BYTES as usize * (1 + pieces.len()) + contents_bytes
            }
            FileCommand::Declare { .. } | FileCommand::Fill { .. } | FileCommand::Remove { .. } => {
                0
            }
        }
    }

    /// The size of all files, including the pieces that have not arrived yet.
    pub fn used_bytes(&self) -> u64 {
        self.used_bytes
    }

    /// All files, each with the time of the last step of an upload.
    pub fn files(&self) -> impl Iterator<Item = (Digest, u64)> {
        self.files.iter().map(|(digest, file)| (*digest, file.used_ms))
    }

    /// The command that removes a file, if it is declared with other pieces than these.
    pub fn removal_if_different(&self, file: Digest, pieces: &[PieceId]) -> Option<FileCommand> {
        let stored = self.files.get(&file).filter(|stored| *stored.pieces != *pieces)?;
        Some(FileCommand::Remove { file, used_ms: stored.used_ms })
    }

    /// The pieces that a file still lacks; `None` if it is not declared.
    pub fn missing(&self, file: &Digest) -> Option<Vec<PieceId>> {
        let pieces = self.files.get(file)?.pieces.iter().copied();
        Some(pieces.filter(|piece| self.pieces[piece].contents.is_none()).collect())
    }

    /// The contents of a complete file.
    pub fn contents(&self, file: &Digest) -> Option<Vec<Bytes>> {
        Some(self.pieces(file)?.iter().map(|(_, piece)| piece.read()).collect())
    }

    /// The pieces of a complete file, each with its length, for a reader that needs one at a time.
    pub fn pieces(&self, file: &Digest) -> Option<Vec<(u32, Arc<dyn StoredPiece>)>> {
        let pieces = self.files.get(file)?.pieces.iter();
        pieces.map(|id| Some((id.bytes, self.pieces[id].contents.clone()?))).collect()
    }

    /// Applies a command with its contents.
    pub fn apply(&mut self, command: FileCommand, contents: &[u8]) {
        match command {
            FileCommand::Declare { file, pieces, at_ms, limit_bytes } => {
                if !self.files.contains_key(&file) {
                    self.add(file, StoredFile { pieces, used_ms: at_ms });
                    if self.used_bytes > limit_bytes {
                        self.remove(&file);
                    }
                }
                self.touch(&file, at_ms);
            }
            FileCommand::Fill { file, piece, at_ms } => {
                self.fill(piece, contents);
                if let Some(file) = file {
                    self.touch(&file, at_ms);
                }
            }
            FileCommand::Remove { file, used_ms } => {
                if self.files.get(&file).is_some_and(|file| file.used_ms == used_ms) {
                    self.remove(&file);
                }
            }
        }
    }

    /// The chunks of a snapshot. An empty store has none.
    pub(crate) fn chunks(&self) -> impl Iterator<Item = Bytes> {
        let files = self.files.iter().map(|(digest, file)| {
            let (pieces, at_ms) = (file.pieces.clone(), file.used_ms);
            FileCommand::Declare { file: *digest, pieces, at_ms, limit_bytes: u64::MAX }
                .encoded(&[])
        });
        files.chain(self.pieces.iter().filter_map(|(id, piece)| {
            let command = FileCommand::Fill { file: None, piece: *id, at_ms: 0 };
            Some(command.encoded(&piece.contents.as_ref()?.read()))
        }))
    }

    /// Rebuilds a store from the first chunks of a snapshot, and leaves the others.
    pub(crate) fn restore(
        &self,
        chunks: &mut core::iter::Peekable<impl Iterator<Item = Bytes>>,
    ) -> Self {
        let mut store = Self { storage: self.storage.clone(), ..Self::default() };
        while let Some((command, contents)) =
            chunks.peek().and_then(|chunk| FileCommand::decoded(chunk))
        {
            store.apply(command, contents);
            chunks.next();
        }
        store
    }

    fn fill(&mut self, id: PieceId, contents: &[u8]) {
        let Some(piece) = self.pieces.get_mut(&id).filter(|piece| piece.contents.is_none()) else {
            return;
        };
        piece.contents = self.storage.as_ref().and_then(|storage| storage.keep(contents));
        if piece.contents.is_none() {
            // A committed command cannot fail, so a node whose disk is full uses its memory.
            piece.contents = Some(Arc::new(Bytes::copy_from_slice(contents)));
            self.outside_bytes -= u64::from(id.bytes - piece.memory_bytes);
            piece.memory_bytes = id.bytes;
        }
    }

    fn touch(&mut self, file: &Digest, at_ms: u64) {
        if let Some(file) = self.files.get_mut(file) {
            file.used_ms = at_ms;
        }
    }

    fn add(&mut self, digest: Digest, file: StoredFile) {
        self.used_bytes += ENTRY_BYTES * (1 + file.pieces.len() as u64);
        for id in file.pieces.iter() {
            let piece = self.pieces.entry(*id).or_default();
            piece.references += 1;
            if piece.references == 1 {
                piece.memory_bytes = if self.storage.is_some() { 0 } else { id.bytes };
                self.used_bytes += u64::from(id.bytes);
                self.outside_bytes += u64::from(id.bytes - piece.memory_bytes);
            }
        }
        self.files.insert(digest, file);
    }

    fn remove(&mut self, digest: &Digest) {
        let Some(file) = self.files.remove(digest) else { return };
        self.used_bytes -= ENTRY_BYTES * (1 + file.pieces.len() as u64);
        for id in file.pieces.iter() {
            let piece = self.pieces.get_mut(id).expect("every piece of a file has an entry");
            piece.references -= 1;
            if piece.references == 0 {
                self.outside_bytes -= u64::from(id.bytes - piece.memory_bytes);
                self.pieces.remove(id);
                self.used_bytes -= u64::from(id.bytes);
            }
        }
    }
}

impl fmt::Debug for FileStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} files in {} bytes", self.files.len(), self.used_bytes)
    }
}
