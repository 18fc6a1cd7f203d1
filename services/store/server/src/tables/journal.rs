//! Verifies fjall's journals without changing them.
//!
//! fjall's own recovery is not enough. It cuts a journal at the first entry that it cannot parse,
//! allocates whatever a length says, and has no checksum for sequence numbers. A changed sequence
//! number silently lets an old value win.
//!
//! The store writes one change per batch. All numbers are little endian:
//!
//! ```text
//! start  1, count: u32, sequence number: u64
//! item   2, type: u8, compression: u8, keyspace: u64, key length: u16, value length: u32 twice, key, value
//! end    3, XXH3-64 of the item: u64, "FJL\x03"
//! ```

use std::fs;
use std::io::{self, BufReader, ErrorKind, Read};
use std::path::{Path, PathBuf};

use bytes::Buf;
use synod_codec::hash;

use super::mark::{self, MARK};
use super::verify::{Failure, MAGIC, Pace, Paced};

pub(super) const START: [u8; 5] = [1, 1, 0, 0, 0];
const START_BYTES: usize = 13;
const ITEM_HEADER_BYTES: usize = 21;
pub(super) const END_BYTES: usize = 13;
/// Size of a batch without its key and value.
pub(super) const FRAME_BYTES: u64 = (START_BYTES + ITEM_HEADER_BYTES + END_BYTES) as u64;
/// The unit in which a power cut keeps or loses a write.
const SECTOR_BYTES: usize = 512;
/// No row is larger. A torn write only turns bytes into zeros, so a greater length is damage.
const MAX_VALUE_BYTES: usize = 64 << 20;
/// No database gets this far. fjall panics at 2^63.
const MAX_SEQUENCE: u64 = 1 << 56;
/// fjall begins the next journal only after this size.
pub(super) const FULL_BYTES: u64 = 64_000_000;

/// A key, and the hash of its value unless it is deleted.
pub(super) type Change = (Vec<u8>, Option<u64>);

/// The contents of all journals, up to the first batch that is not whole.
#[derive(Default)]
pub(super) struct Journals {
    /// Each file with the size of its whole batches.
    pub(super) files: Vec<(PathBuf, u64)>,
    /// The first change, unless a later one has replaced it. Only the database can show that its
    /// sequence number is not too low.
    pub(super) first: Option<Change>,
    pub(super) last_mark: Option<u64>,
    /// Whether anything follows the whole batches: a torn write, a write in progress, or damage.
    pub(super) has_tail: bool,
    /// Whether the first batch of the tail has a sector of zeros.
    lacks_sector: bool,
    last_sequence: Option<u64>,
}

/// The journal files, the oldest first.
pub(super) fn list(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths =
        fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "jnl"));
    paths.sort_by_key(|path| number(path));
    Ok(paths)
}

pub(super) fn number(path: &Path) -> Option<u64> {
    path.file_stem()?.to_str()?.parse().ok()
}

/// Like [`list`], for a database in use, which always has a journal.
pub(super) fn list_required(dir: &Path) -> Result<Vec<PathBuf>, Failure> {
    let paths = list(dir).map_err(Failure::reading(dir))?;
    if paths.is_empty() { Err(absent(dir)) } else { Ok(paths) }
}

fn absent(dir: &Path) -> Failure {
    Failure::Absent(format!("{}: the last journal is missing", dir.join("*.jnl").display()))
}

/// The unverified fields of a batch before its key.
pub(super) struct Header {
    pub(super) sequence: u64,
    is_deletion: bool,
    key_bytes: usize,
    value_bytes: usize,
}

impl Header {
    pub(super) fn read(batch: &[u8]) -> Option<Self> {
        let item = batch.get(START_BYTES..START_BYTES + ITEM_HEADER_BYTES)?;
        Some(Self {
            sequence: (&batch[START.len()..]).get_u64_le(),
            is_deletion: item[1] != 0,
            key_bytes: (&item[11..]).get_u16_le().into(),
            value_bytes: (&item[17..]).get_u32_le() as usize,
        })
    }

    pub(super) fn value_offset(&self) -> usize {
        START_BYTES + ITEM_HEADER_BYTES + self.key_bytes
    }

    pub(super) fn batch_bytes(&self) -> usize {
        self.value_offset() + self.value_bytes + END_BYTES
    }

    /// The key, and its value unless it is deleted.
    pub(super) fn change<'a>(&self, batch: &'a [u8]) -> (&'a [u8], Option<&'a [u8]>) {
        let (key, rest) = batch[START_BYTES + ITEM_HEADER_BYTES..].split_at(self.key_bytes);
        (key, (!self.is_deletion).then_some(&rest[..self.value_bytes]))
    }
}

/// Whether the checksum of a complete batch is right.
pub(super) fn has_intact_item(batch: &[u8]) -> bool {
    let (front, end) = batch.split_at(batch.len() - END_BYTES);
    end[1..9] == hash(&front[START_BYTES..]).to_le_bytes()
}

impl Journals {
    /// Reads the journals, and fails on all damage that cannot be the trace of a crash.
    pub(super) fn verify(dir: &Path, pace: Pace<'_>) -> Result<Self, Failure> {
        // The journals of an open database only get ahead of a mark that is read first.
        let synced = mark::read(dir);
        let mut journals = Self::default();
        for path in list_required(dir)? {
            // fjall syncs a journal before it begins the next one.
            if journals.has_tail {
                return Err(journals.damage());
            }
            let file = Paced::open(&path, pace).map_err(Failure::reading(&path))?;
            journals.files.push((path.clone(), 0));
            journals.read(&mut BufReader::new(file)).map_err(Failure::reading(&path))?;
        }

        let is_damaged = match synced {
            None => journals.has_tail,
            Some(synced) => match journals.last_mark {
                Some(last) => last < synced,
                // The mark is either in a table already, or behind the damage.
                None => journals.has_tail && journals.has_mark_anywhere(synced, pace)?,
            },
        };
        let is_full = journals.files.last().is_some_and(|(_, bytes)| *bytes > FULL_BYTES);
        match is_damaged {
            true if is_full && !journals.has_tail => Err(absent(dir)),
            true => Err(journals.damage()),
            false => Ok(journals),
        }
    }

    /// Cuts off a last write of which a power cut has kept later sectors, but not all earlier ones.
    /// fjall would refuse its checksum.
    pub(super) fn cut_torn_write(&self) -> io::Result<()> {
        match self.files.last().filter(|_| self.lacks_sector) {
            Some((path, size_bytes)) => {
                fs::File::options().write(true).open(path)?.set_len(*size_bytes)
            }
            None => Ok(()),
        }
    }

    /// Describes the place at which the whole batches end.
    pub(super) fn damage(&self) -> Failure {
        let (path, offset) = self.files.last().expect("only a journal has a tail or a mark");
        Failure::damaged(path, format!("synced writes from byte {offset} on cannot be read"))
    }

    /// Whether the last journal contains the key and the value of this mark.
    fn has_mark_anywhere(&self, mark: u64, pace: Pace<'_>) -> Result<bool, Failure> {
        let (path, _) = self.files.last().expect("only a journal has a tail");
        let wanted = [MARK.as_bytes(), &mark.to_le_bytes()].concat();
        let search = || {
            let mut file = Paced::open(path, pace)?;
            let mut bytes = Vec::new();
            while file.by_ref().take(1 << 20).read_to_end(&mut bytes)? > 0 {
                if bytes.windows(wanted.len()).any(|found| found == wanted) {
                    return Ok(true);
                }
                // The mark may span two reads.
                bytes.drain(..bytes.len().saturating_sub(wanted.len()));
            }
            Ok(false)
        };
        search().map_err(Failure::reading(path))
    }

    fn read(&mut self, file: &mut impl Read) -> io::Result<()> {
        let mut batch = Vec::new();
        loop {
            batch.clear();
            file.take((START_BYTES + ITEM_HEADER_BYTES) as u64).read_to_end(&mut batch)?;
            // A new journal is filled with zeros in advance.
            if batch.iter().all(|byte| *byte == 0) {
                return Ok(());
            }
            if !self.read_batch(file, &mut batch)? {
                self.has_tail = true;
                let offset = self.files.last().expect("the file was added").1 as usize;
                let aligned = batch.get(offset.next_multiple_of(SECTOR_BYTES) - offset..);
                let (sectors, _) = aligned.unwrap_or_default().as_chunks();
                self.lacks_sector = sectors.contains(&[0; SECTOR_BYTES]);
                return Ok(());
            }
            self.files.last_mut().expect("the file was added").1 += batch.len() as u64;
        }
    }

    /// Reads the rest of a batch whose headers are in `batch`. Returns whether it is whole.
    fn read_batch(&mut self, file: &mut impl Read, batch: &mut Vec<u8>) -> io::Result<bool> {
        let invalid = |why| Err(io::Error::new(ErrorKind::InvalidData, why));
        let Some(header) = Header::read(batch) else { return Ok(false) };
        if header.value_bytes > MAX_VALUE_BYTES {
            return invalid("the length of a value has changed");
        }

        let rest_bytes = header.batch_bytes() - batch.len();
        if file.take(rest_bytes as u64).read_to_end(batch)? < rest_bytes {
            return Ok(false);
        }
        let is_whole = batch.starts_with(&START)
            && batch[batch.len() - END_BYTES] == 3
            && has_intact_item(batch)
            && batch.ends_with(MAGIC);
        if !is_whole {
            return Ok(false);
        }

        // A changed number that stays between its neighbours does no harm.
        let sequence = header.sequence;
        if Some(sequence) <= self.last_sequence || sequence > MAX_SEQUENCE {
            return invalid("a sequence number has changed");
        }
        let (key, value) = header.change(batch);
        if self.last_sequence.replace(sequence).is_none() {
            self.first = Some((key.into(), value.map(hash)));
        } else {
            self.first.take_if(|(first, _)| first == key);
        }
        if key == MARK.as_bytes() {
            self.last_mark = value.map(mark::number);
        }
        Ok(true)
    }
}
