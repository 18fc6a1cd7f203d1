//! A receiver's storage. Blocks go into hidden part files, which are renamed when complete.
//!
//! A part survives a restart of the receiver. The set of its blocks is saved beside it
//! periodically, so that a transfer can resume. That note is only a hint: the checksum of the whole
//! file decides.
//!
//! A segment of a stream is kept in memory instead.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;

use synod_codec::frame;
use synod_error::ErrorMessage;
use synod_io::file::write_atomically;

use super::bits::Bits;
use super::folder::{Failure, Folder, Steps};
use super::list::{self, Listed};
use super::manifest::{Attributes, Extension, Handling, Manifest, Tree};
use super::parts::{self, note, part};

const MAX_OPEN: usize = 64;

/// Minimum file size for which progress is saved.
const WORTH_NOTING_BYTES: u64 = 1 << 20;

/// The frame kind of a note.
const NOTE: u8 = 30;

/// The files of one transfer.
pub(crate) struct Store {
    medium: Medium,
    files: Vec<Arriving>,
    /// The index of each file in `files`, by name.
    indexes: BTreeMap<String, usize>,
    starts: Vec<u32>,
    /// Blocks of all files that need not be sent.
    have: Bits,
    open: BTreeMap<usize, File>,
    /// Files that have all their blocks and await verification.
    complete: Vec<usize>,
    whole: usize,
    failed: usize,
    /// The folders and links, until the job that finishes them is handed out.
    tree: Option<Tree>,
    /// The folders that could not be created.
    tree_failures: Vec<Failure>,
}

/// The place where blocks are written.
enum Medium {
    Folder(Arc<Folder>),
    Memory(Vec<u8>),
}

/// A file of the transfer.
struct Arriving {
    listed: Listed,
    attributes: Attributes,
    /// Number of missing blocks.
    lacks: u32,
    state: State,
    is_noted: bool,
}

/// The progress of a file.
#[derive(Clone, PartialEq, Eq, Debug)]
enum State {
    /// Blocks are missing.
    Arrives,
    /// All blocks have arrived, and the checksum is being verified.
    Complete,
    /// The file is verified or has failed.
    Settled,
}

/// A slow job that follows the arrival of blocks.
pub(crate) enum Finish {
    /// Verifies and renames a file that has all its blocks.
    File { folder: Arc<Folder>, file: usize, listed: Listed, attributes: Attributes },
    /// Finishes folders and links, after all files.
    Tree { folder: Arc<Folder>, tree: Tree, failures: Vec<Failure> },
    /// Verifies and outputs a segment of a stream.
    Segment { listed: Listed, bytes: Vec<u8> },
}

/// The result of a `Finish` job.
pub(crate) enum Finished {
    /// The file's index, its list entry and the outcome.
    File(usize, Listed, Result<(), ErrorMessage>),
    Tree(Vec<Failure>),
}

impl Store {
    /// Creates the folders, and scans for complete files and parts, which is slow.
    pub(crate) fn open(dir: &Path, manifest: Manifest, steps: Steps) -> io::Result<Self> {
        let mut folder = Folder::open(dir, steps)?;
        folder.has_tree = matches!(manifest.extension, Some(Extension::Tree(_)));
        let folder = Arc::new(folder);
        let mut store = Self::new(Medium::Folder(Arc::clone(&folder)), &manifest.files);
        if let Some(Extension::Tree(tree)) = manifest.extension {
            for (path, attributes) in &tree.folders {
                if let Err(error) = folder.make_folder(path, *attributes) {
                    store.tree_failures.push((path.clone(), error.to_string()));
                }
            }
            store.tree = Some(tree);
        }

        for (file, listed) in manifest.files.into_iter().enumerate() {
            let attributes = store.tree.as_ref().map_or(Attributes::PLAIN, |tree| tree.files[file]);
            if folder.keep(&listed, attributes) {
                let all = Bits::all(listed.blocks() as usize);
                store.add(listed, attributes, &all);
                // The file was just verified, so it needs no job.
                store.complete.pop();
                store.finished(file, true);
            } else {
                parts::migrate(dir, &listed);
                let known = noted(dir, &listed);
                store.add(listed, attributes, &known);
            }
        }
        Ok(store)
    }

    /// A store for a segment of a stream, which reuses `buffer`.
    pub(crate) fn in_memory(files: Vec<Listed>, mut buffer: Vec<u8>) -> Self {
        buffer.resize(files.iter().map(|file| file.size_bytes as usize).sum(), 0);
        let mut store = Self::new(Medium::Memory(buffer), &files);
        files.into_iter().for_each(|listed| store.add(listed, Attributes::PLAIN, &Bits::none(0)));
        store
    }

    /// A store to which each of `files` must then be added.
    fn new(medium: Medium, files: &[Listed]) -> Self {
        let (starts, blocks) = list::starts(files).expect("the manifest was checked");
        Self {
            medium,
            files: Vec::with_capacity(files.len()),
            indexes: files.iter().map(|file| file.name.clone()).zip(0..).collect(),
            starts,
            have: Bits::none(blocks as usize),
            open: BTreeMap::new(),
            complete: Vec::new(),
            whole: 0,
            failed: 0,
            tree: None,
            tree_failures: Vec::new(),
        }
    }

    /// Adds the next file, of which the blocks in `known` have arrived earlier.
    fn add(&mut self, listed: Listed, attributes: Attributes, known: &Bits) {
        let file = self.files.len();
        for block in (0..known.bound()).filter(|block| known.has(*block)) {
            self.have.put(self.starts[file] as usize + block);
        }
        let lacks = listed.blocks() as u32 - known.count() as u32;
        let state = if lacks == 0 { State::Complete } else { State::Arrives };
        if lacks == 0 {
            self.complete.push(file);
        }
        self.files.push(Arriving { listed, attributes, lacks, state, is_noted: true });
    }

    /// The blocks that need not be sent.
    pub(crate) fn have(&self) -> &Bits {
        &self.have
    }

    /// The number of complete, verified files.
    pub(crate) fn whole(&self) -> usize {
        self.whole
    }

    /// The paths of the files that lack blocks, and of the links that wait for them.
    pub(crate) fn missing(&self) -> Vec<String> {
        let files = self.files.iter().filter(|file| file.state == State::Arrives);
        let links = self.tree.iter().flat_map(|tree| &tree.links).map(|link| &link.name);
        files.map(|file| &file.listed.name).chain(links).cloned().collect()
    }

    /// The part families of all files.
    pub(crate) fn families(&self) -> impl Iterator<Item = String> {
        self.files.iter().map(|file| parts::family(&file.listed))
    }

    /// The parts that are still needed. Once the transfer is interrupted, these are only the ones that can be resumed.
    pub(crate) fn needed_parts(&self, is_running: bool) -> impl Iterator<Item = String> {
        let needed = self.files.iter().filter(move |file| match file.state {
            State::Arrives => is_running || file.listed.size_bytes >= WORTH_NOTING_BYTES,
            State::Complete => true,
            State::Settled => false,
        });
        needed.map(|file| part(&file.listed))
    }

    /// Whether every file is verified or has failed, and no job is left to hand out.
    pub(crate) fn is_settled(&self) -> bool {
        self.whole + self.failed == self.files.len() && self.tree.is_none()
    }

    /// Takes the jobs that have become possible.
    pub(crate) fn complete(&mut self) -> Vec<Finish> {
        let mut jobs = Vec::new();
        for file in std::mem::take(&mut self.complete) {
            self.open.remove(&file);
            let (listed, attributes) =
                (self.files[file].listed.clone(), self.files[file].attributes);
            jobs.push(match &mut self.medium {
                Medium::Folder(folder) => {
                    Finish::File { folder: Arc::clone(folder), file, listed, attributes }
                }
                Medium::Memory(bytes) => Finish::Segment { listed, bytes: std::mem::take(bytes) },
            });
        }

        // A new entry changes the time of its folder, so the folders come last.
        if self.whole + self.failed == self.files.len()
            && let Medium::Folder(folder) = &self.medium
            && let Some(tree) = self.tree.take()
        {
            let failures = std::mem::take(&mut self.tree_failures);
            jobs.push(Finish::Tree { folder: Arc::clone(folder), tree, failures });
        }
        jobs
    }

    /// Records the result of a file's verification.
    pub(crate) fn finished(&mut self, file: usize, is_whole: bool) {
        let count = if is_whole { &mut self.whole } else { &mut self.failed };
        *count += 1;
        self.files[file].state = State::Settled;
    }

    /// Writes consecutive blocks, skipping known ones and those outside any file. Returns whether a
    /// file became complete.
    /// Errors: the file that could not be written, and the reason. Its remaining blocks are no longer
    /// requested.
    pub(crate) fn write(&mut self, first: u32, blocks: &[&[u8]]) -> Result<bool, (Listed, String)> {
        let (mut rest, mut next, mut is_complete) = (blocks, first, false);
        while !rest.is_empty() && (next as usize) < self.have.bound() {
            let (file, block) = list::find(&self.starts, next);
            let arriving = &self.files[file];
            let left = (arriving.listed.blocks() as u32 - block) as usize;
            let (now, later) = rest.split_at(left.min(rest.len()));
            let is_new = |at: u32| !self.have.has(at as usize);
            if arriving.state == State::Arrives && (next..).take(now.len()).any(is_new) {
                if let Err(error) = self.write_to(file, block, now) {
                    return Err((self.fail(file), error.to_string()));
                }
                let arriving = &mut self.files[file];
                for at in (next as usize..).take(now.len()) {
                    arriving.lacks -= u32::from(self.have.put(at));
                }
                arriving.is_noted = false;
                if arriving.lacks == 0 {
                    arriving.state = State::Complete;
                    self.complete.push(file);
                    is_complete = true;
                }
            }
            next += now.len() as u32;
            rest = later;
        }
        Ok(is_complete)
    }

    fn write_to(&mut self, file: usize, block: u32, blocks: &[&[u8]]) -> io::Result<()> {
        let listed = &self.files[file].listed;
        let fits = |(block, bytes): (u32, &&[u8])| {
            let range = listed.bytes_of(block);
            bytes.len() as u64 == range.end - range.start
        };
        if !(block..).zip(blocks).all(fits) {
            return Err(io::Error::other("the sender sent blocks of a wrong length"));
        }

        let folder = match &mut self.medium {
            Medium::Folder(folder) => folder,
            Medium::Memory(segment) => {
                for (block, bytes) in (block..).zip(blocks) {
                    let start = listed.bytes_of(block).start as usize;
                    segment[start..][..bytes.len()].copy_from_slice(bytes);
                }
                return Ok(());
            }
        };
        if !self.open.contains_key(&file) {
            while self.open.len() >= MAX_OPEN {
                self.open.pop_first();
            }
            self.open.insert(file, folder.create_part(listed)?);
        }
        let mut slices: Vec<_> = blocks.iter().map(|bytes| IoSlice::new(bytes)).collect();
        let (mut slices, mut at) = (&mut slices[..], listed.bytes_of(block).start);
        while !slices.is_empty() {
            let written = rustix::io::pwritev(&self.open[&file], slices, at)?;
            if written == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            at += written as u64;
            IoSlice::advance_slices(&mut slices, written);
        }
        Ok(())
    }

    /// Counts a file as whole because another transfer has delivered the same contents. Both
    /// transfers may have the same part open, which must not be written after it was renamed.
    /// Returns whether the file was still arriving here.
    pub(crate) fn adopt(&mut self, delivered: &Listed) -> bool {
        let Some(&file) = self.indexes.get(&delivered.name) else { return false };
        let Arriving { listed, state, attributes, .. } = &self.files[file];
        let is_same =
            listed.size_bytes == delivered.size_bytes && listed.checksum == delivered.checksum;
        if !is_same || *state != State::Arrives {
            return false;
        }
        if attributes.handling == Handling::Single {
            self.whole += 1;
        } else {
            // The file's job finds it in place, and applies this transfer's attributes.
            self.complete.push(file);
        }
        self.settle(file);
        true
    }

    /// Marks a file as failed.
    fn fail(&mut self, file: usize) -> Listed {
        self.failed += 1;
        self.settle(file);
        let listed = self.files[file].listed.clone();
        // The part may have filled the disk, and the following files need the space.
        if let Medium::Folder(folder) = &self.medium {
            folder.remove_part(&listed);
        }
        listed
    }

    /// Stops requesting and writing the blocks of a file.
    fn settle(&mut self, file: usize) {
        let arriving = &mut self.files[file];
        (arriving.state, arriving.lacks) = (State::Settled, 0);
        let start = self.starts[file] as usize;
        (start..start + arriving.listed.blocks() as usize).for_each(|block| {
            self.have.put(block);
        });
        self.open.remove(&file);
    }

    /// Saves the set of received blocks of each unfinished file, so that a later transfer can
    /// resume.
    pub(crate) fn note(&mut self) {
        let Medium::Folder(folder) = &self.medium else { return };
        for (file, arriving) in self.files.iter_mut().enumerate() {
            let is_worth_it = arriving.listed.size_bytes >= WORTH_NOTING_BYTES;
            if arriving.is_noted || arriving.state != State::Arrives || !is_worth_it {
                continue;
            }
            let (start, all) = (self.starts[file] as usize, arriving.listed.blocks() as usize);
            let mut known = Bits::none(all);
            (0..all).filter(|block| self.have.has(start + block)).for_each(|block| {
                known.put(block);
            });
            let mut framed = Vec::new();
            frame::write(NOTE, 0, &mut framed, |out| out.extend(known.to_bytes()));
            // The transfer does not need the note. If the disk is full, writing a block fails too,
            // and that failure is reported to the sender.
            if let Err(error) = write_atomically(&folder.path.join(note(&arriving.listed)), &framed)
            {
                let name = &arriving.listed.name;
                tracing::warn!("cannot save the progress of {name:?} for resuming: {error}");
            }
            arriving.is_noted = true;
        }
    }
}

impl Finish {
    /// Runs the job. With `is_synced`, all results are on disk after the transfer's last job.
    pub(crate) fn run(self, is_synced: bool) -> Finished {
        match self {
            Self::File { folder, file, listed, attributes } => {
                let placed = folder.place(&listed, attributes, is_synced);
                Finished::File(file, listed, placed.map_err(ErrorMessage::new))
            }
            Self::Tree { folder, mut tree, mut failures } => {
                // A folder that could not be created is reported once.
                let missing: BTreeSet<_> = failures.iter().map(|(path, _)| path).collect();
                tree.folders.retain(|(path, _)| !missing.contains(path));
                failures.extend(folder.finish_tree(&tree, is_synced));
                Finished::Tree(failures)
            }
            Self::Segment { .. } => {
                unreachable!("segments go to the thread that writes the stream")
            }
        }
    }
}

/// The blocks of an existing part, according to its note.
fn noted(dir: &Path, listed: &Listed) -> Bits {
    let all = listed.blocks() as usize;
    let none = || Bits::none(all);
    let is_file = |name| fs::symlink_metadata(dir.join(name)).is_ok_and(|found| found.is_file());
    if !is_file(part(listed)) || !is_file(note(listed)) {
        return none();
    }
    let framed = fs::read(dir.join(note(listed))).unwrap_or_default();
    match frame::exactly(&framed) {
        Some((NOTE, _, bytes)) => Bits::from_bytes(bytes, all),
        Some(_) | None => none(),
    }
}
