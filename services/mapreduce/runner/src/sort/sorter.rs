//! Gathers records in memory, sorts them, and writes them to runs: one if they fit, else several that are merged.

use std::fs::{self, File};
use std::hint::black_box;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use synod_mapreduce_core::Failure;

use super::merge::Merge;
use super::run::{BLOCK_BYTES, Cursor, Run, Writer};
use super::source::{Source, Values, by_key};
use super::{PREFIX_BYTES, prefix};
use crate::failure::{Try, cannot_write};

/// A combiner: processes a key's values before they leave the map, usually into fewer.
pub(crate) type Combine<'a> = dyn FnMut(&[u8], &mut Values<'_>, &mut Writer) -> Try<()> + 'a;

/// Bytes before each record in memory: the length of its value.
const HEADER_BYTES: usize = 4;
/// The index memory per record, including spare capacity.
const ENTRY_BYTES: usize = 24;
/// Minimum memory per run in a merge.
const CURSOR_BYTES: usize = 3 * BLOCK_BYTES;
/// Maximum number of files that a process has open at a time.
const MAX_OPEN: usize = 400;
/// Number of sorted records that are loaded into the processor's cache together.
const BATCH: usize = 128;
/// Up to this many records with the same prefix are sorted by comparing their keys.
const FEW_RECORDS: usize = 8;
/// Records whose keys share this many bytes are sorted by comparing their keys. This bounds the
/// depth of recursion.
const MAX_SHARED_BYTES: usize = 128;
/// Maximum address space that is reserved for records at once, because growing would copy them.
const RESERVED_BYTES: usize = 128 << 20;

/// A record's offset, key length and key prefix.
#[derive(Clone, Copy)]
struct Entry {
    /// Eight bytes of the key: the first, until [`sort_ties`] replaces them with later ones.
    prefix: u64,
    at: u32,
    key: u32,
}

impl Entry {
    fn key<'a>(&self, bytes: &'a [u8]) -> &'a [u8] {
        let begin = self.at as usize + HEADER_BYTES;
        &bytes[begin..begin + self.key as usize]
    }

    fn value<'a>(&self, bytes: &'a [u8]) -> &'a [u8] {
        let begin = self.at as usize;
        let length = bytes[begin..].first_chunk().map_or(0, |length| u32::from_le_bytes(*length));
        let begin = begin + HEADER_BYTES + self.key as usize;
        &bytes[begin..begin + length as usize]
    }
}

/// Sorts any number of records within a bound of memory.
pub(crate) struct Sorter<'a> {
    path: PathBuf,
    max_bytes: usize,
    /// The run is not compressed if all records together are at most this large.
    plain_bytes: usize,
    bytes: Vec<u8>,
    parts: Vec<Vec<Entry>>,
    entries: usize,
    runs: Vec<Run>,
    combine: Option<Box<Combine<'a>>>,
}

impl<'a> Sorter<'a> {
    /// Creates a sorter that writes a run with `partitions` partitions at `path`. Its temporary
    /// files beside it are removed at the end.
    pub(crate) fn new(
        path: &Path,
        partitions: usize,
        max_bytes: usize,
        combine: Option<Box<Combine<'a>>>,
    ) -> Self {
        let max_bytes = max_bytes.clamp(1 << 16, u32::MAX as usize);
        let parts = (0..partitions).map(|_| Vec::new()).collect();
        let bytes = Vec::with_capacity(max_bytes.min(RESERVED_BYTES));
        let (path, runs) = (path.into(), Vec::new());
        Self { path, max_bytes, plain_bytes: 0, bytes, parts, entries: 0, runs, combine }
    }

    /// Leaves the run uncompressed if its records fit into memory and into `plain_bytes`.
    pub(crate) fn plain_up_to(self, plain_bytes: usize) -> Self {
        Self { plain_bytes, ..self }
    }

    #[inline]
    pub(crate) fn put(&mut self, partition: u32, key: &[u8], value: &[u8]) -> Try<()> {
        let needed = HEADER_BYTES + key.len() + value.len();
        if self.bytes.len() + needed + (self.entries + 1) * ENTRY_BYTES > self.max_bytes {
            self.make_room(needed)?;
        }
        let at = self.bytes.len() as u32;
        self.bytes.extend_from_slice(&(value.len() as u32).to_le_bytes());
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(value);
        self.parts[partition as usize].push(Entry {
            prefix: prefix(key),
            at,
            key: key.len() as u32,
        });
        self.entries += 1;
        Ok(())
    }

    #[cold]
    fn make_room(&mut self, needed: usize) -> Try<()> {
        if self.entries > 0 {
            let path = with_suffix(&self.path, &format!("spill{}", self.runs.len()));
            let run = self.write(Writer::create(&path)?)?;
            self.runs.push(run);
        }
        // A record larger than the memory limit is accepted alone, up to the limit of the file
        // format.
        let fits = needed < u32::MAX as usize / 2;
        let what = || Failure::Fatal(format!("a record has {needed} bytes; the limit is 2 GiB"));
        if fits { Ok(()) } else { Err(what()) }
    }

    /// Sorts the records in memory and writes them as a run.
    fn write(&mut self, mut writer: Writer) -> Try<Run> {
        let bytes = &self.bytes;
        for entries in &mut self.parts {
            // Comparing only numbers needs no branches, and no access to the records.
            entries.sort_unstable_by_key(|entry| entry.prefix);
            let mut rest = entries.as_mut_slice();
            while !rest.is_empty() {
                let batch;
                (batch, rest) = rest.split_at_mut(batch_length(rest));
                // Sorted records are scattered over memory. In this loop their cache misses overlap.
                for entry in batch.iter().take(2 * BATCH) {
                    black_box(bytes[entry.at as usize]);
                    black_box(bytes[entry.at as usize + entry.key as usize + HEADER_BYTES - 1]);
                }
                sort_ties(batch, bytes, PREFIX_BYTES);
                write_sorted(batch, bytes, self.combine.as_deref_mut(), &mut writer)?;
            }
            writer.end_part()?;
            entries.clear();
        }
        self.bytes.clear();
        self.entries = 0;
        writer.finish()
    }

    /// Writes the final run with all records.
    pub(crate) fn finish(mut self) -> Try<Run> {
        let path = self.path.clone();
        if self.runs.is_empty() {
            let mut writer = Writer::create(&path)?;
            if self.bytes.len() <= self.plain_bytes {
                writer.stop_compressing();
            }
            return self.write(writer);
        }
        self.make_room(0)?;
        let partitions = self.parts.len();
        let max_bytes = self.max_bytes;
        (self.bytes, self.parts) = (Vec::new(), Vec::new());
        let runs = std::mem::take(&mut self.runs);
        merge_runs(runs, &path, partitions, max_bytes, self.combine.as_deref_mut())
    }
}

/// The length of the next batch. A batch has all entries that share its last prefix.
fn batch_length(entries: &[Entry]) -> usize {
    let (batch, rest) = entries.split_at(entries.len().min(BATCH));
    let last = batch.last().map(|entry| entry.prefix);
    batch.len() + rest.iter().take_while(|entry| Some(entry.prefix) == last).count()
}

/// Completes the order of entries that are sorted by their prefixes, which end at byte `depth` of the
/// keys. Equal keys keep the order of the input.
fn sort_ties(entries: &mut [Entry], bytes: &[u8], depth: usize) {
    for tied in entries.chunk_by_mut(|one, other| one.prefix == other.prefix) {
        if tied.len() == 1 {
            continue;
        }
        if tied.iter().all(|entry| entry.key as usize <= depth) {
            // Prefixes are filled up with zeros, so these keys differ at most in trailing zeros.
            tied.sort_unstable_by_key(|entry| u64::from(entry.key) << 32 | u64::from(entry.at));
        } else if tied.len() <= FEW_RECORDS || depth >= MAX_SHARED_BYTES {
            tied.sort_unstable_by_key(|entry| (entry.key(bytes), entry.at));
        } else {
            for entry in &mut *tied {
                entry.prefix = prefix(entry.key(bytes).get(depth..).unwrap_or_default());
            }
            tied.sort_unstable_by_key(|entry| entry.prefix);
            sort_ties(tied, bytes, depth + PREFIX_BYTES);
        }
    }
}

/// Writes sorted records. They include all records that have one of their keys.
fn write_sorted(
    entries: &[Entry],
    bytes: &[u8],
    combine: Option<&mut Combine<'_>>,
    writer: &mut Writer,
) -> Try<()> {
    let Some(combine) = combine else {
        return entries
            .iter()
            .try_for_each(|entry| writer.put(entry.key(bytes), entry.value(bytes)));
    };
    let is_same = |one: &Entry, other: &Entry| {
        one.prefix == other.prefix && one.key(bytes) == other.key(bytes)
    };
    for same in entries.chunk_by(is_same) {
        // A value that is alone needs no combining.
        if let [entry] = same {
            writer.put(entry.key(bytes), entry.value(bytes))?;
            continue;
        }
        let mut sorted = Sorted { bytes, entries: same, at: None };
        by_key(&mut sorted, |key, values| combine(key, values, writer))?;
    }
    Ok(())
}

/// Merges temporary runs into one at `path`, in as many passes as the memory limit requires, and
/// removes them.
fn merge_runs(
    mut runs: Vec<Run>,
    path: &Path,
    partitions: usize,
    max_bytes: usize,
    mut combine: Option<&mut Combine<'_>>,
) -> Try<Run> {
    let fan_in = fan_in(max_bytes);
    let mut merge = |group: &[Run], to: &Path| {
        let run = merge_into(group, to, partitions, combine.as_deref_mut())?;
        group
            .iter()
            .try_for_each(|old| fs::remove_file(&old.path).map_err(cannot_write(&old.path)))?;
        Ok(run)
    };
    let mut merged = 0;
    while runs.len() > fan_in {
        // Merge adjacent runs, so that equal keys stay in input order.
        let next = runs.chunks(fan_in).map(|group| {
            merged += 1;
            merge(group, &with_suffix(path, &format!("merge{merged}")))
        });
        runs = next.collect::<Try<_>>()?;
    }
    merge(&runs, path)
}

/// The path of a temporary file: `path` with the suffix `more`.
pub(crate) fn with_suffix(path: &Path, more: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".");
    name.push(more);
    name.into()
}

/// The number of runs that can be merged at once within `max_bytes`.
pub(crate) fn fan_in(max_bytes: usize) -> usize {
    (max_bytes / CURSOR_BYTES).clamp(2, MAX_OPEN)
}

/// Merges `runs`, partition by partition, into one.
pub(crate) fn merge_into(
    runs: &[Run],
    path: &Path,
    partitions: usize,
    mut combine: Option<&mut Combine<'_>>,
) -> Try<Run> {
    let mut writer = Writer::create(path)?;
    let unreadable = |run: usize, error: &std::io::Error| {
        Failure::Task(format!("cannot read {}: {error}", runs[run].path.display()))
    };
    let open = |(index, run): (usize, &Run)| {
        File::open(&run.path).map(Arc::new).map_err(|error| unreadable(index, &error))
    };
    let files = runs.iter().enumerate().map(open).collect::<Try<Vec<_>>>()?;
    for part in 0..partitions {
        let cursors = runs.iter().zip(&files);
        let cursors = cursors.map(|(run, file)| Cursor::new(file.clone(), run.parts[part]));
        let mut merge = Merge::new(cursors.collect(), Box::new(unreadable));
        match &mut combine {
            Some(combine) => {
                by_key(&mut merge, |key, values| combine(key, values, &mut writer))?;
            }
            None => {
                while merge.advance()? {
                    writer.put(merge.key(), merge.value())?;
                }
            }
        }
        writer.end_part()?;
    }
    writer.finish()
}

/// Sorted records in memory.
struct Sorted<'a> {
    bytes: &'a [u8],
    entries: &'a [Entry],
    at: Option<usize>,
}

impl Source for Sorted<'_> {
    fn advance(&mut self) -> Try<bool> {
        let next = self.at.map_or(0, |at| at + 1);
        self.at = Some(next);
        Ok(next < self.entries.len())
    }

    fn key(&self) -> &[u8] {
        self.at.map_or(&[], |at| self.entries[at].key(self.bytes))
    }

    fn value(&self) -> &[u8] {
        self.at.map_or(&[], |at| self.entries[at].value(self.bytes))
    }
}

#[cfg(test)]
mod tests;
