//! Reading a backup and describing its contents.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use bytes::{Buf, Bytes};
use indicatif::HumanBytes;
use serde_json::{Map, Value, json};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::{as_text, print_json};
use synod_cli::{note, outln};
use synod_cluster::directory::Layout;
use synod_error::{Context, ErrorMessage};
use synod_host::backup::{Converted, Loaded, convert_etcd};
use synod_http::backup::format::{Decoder, Encoder, Held, LeftOut, MAGIC, Manifest, Missing};
use synod_io::clock;

use crate::external::ServiceCopy;
use crate::folder;

const READ_BYTES: usize = 256 << 10;
const STOPPED: &str =
    "This backup is of a stopped or isolated node, and lacks the writes that did not reach it.";

/// A backup whose file is intact.
pub(crate) struct Saved {
    pub(crate) manifest: Manifest,
    /// The copies of services whose data is outside the log.
    pub(crate) copies: Vec<ServiceCopy>,
    /// The items that could not be read when the backup was taken.
    pub(crate) missing: Vec<Missing>,
    pub(crate) size_bytes: u64,
}

impl Saved {
    /// Prints a summary that starts with `word`. Omissions go to standard error, so that a pipe
    /// does not hide them.
    pub(crate) fn print(&self, word: &str, json: bool) {
        match json {
            true => print_json(&self.as_json()),
            false => self.held(word).for_each(|line| outln!("{line}")),
        }
        self.lacks().for_each(|line| note!("{line}"));
    }

    /// The lines that [`print`](Self::print) prints without JSON.
    pub(crate) fn lines(&self, word: &str) -> Vec<String> {
        self.held(word).chain(self.lacks()).collect()
    }

    pub(crate) fn as_json(&self) -> Value {
        let mut summary = json!(self.manifest);
        summary["size_bytes"] = self.size_bytes.into();
        summary["copied"] = self.copies.iter().map(|copy| (copy.name, copy.facts())).collect();
        summary["missing"] = json!(self.missing);
        summary
    }

    /// A line for the whole, and one for each service.
    fn held(&self, word: &str) -> impl Iterator<Item = String> {
        std::iter::once(self.head(word)).chain(self.states()).chain(self.copied())
    }

    pub(crate) fn head(&self, word: &str) -> String {
        let Manifest { cluster, node, taken_ms, .. } = &self.manifest;
        let taken = SystemTime::UNIX_EPOCH + Duration::from_millis(*taken_ms);
        let (taken, size) = (humantime::format_rfc3339_seconds(taken), HumanBytes(self.size_bytes));
        format!("{word}: cluster {cluster} as of {taken}, from node {node}, {size}")
    }

    pub(crate) fn states(&self) -> impl Iterator<Item = String> {
        self.manifest.services.iter().map(|Held { name, facts, .. }| line(name, facts))
    }

    pub(crate) fn copied(&self) -> impl Iterator<Item = String> {
        self.copies.iter().map(|copy| line(copy.name, &copy.facts()))
    }

    fn lacks(&self) -> impl Iterator<Item = String> {
        let line =
            |LeftOut { name, instead }: &LeftOut| format!("NOT in this backup: {name}; {instead}");
        self.manifest.left_out.iter().map(line).chain(self.missing_lines())
    }

    pub(crate) fn missing_lines(&self) -> impl Iterator<Item = String> {
        let missing = self.missing.iter().map(|Missing { service, name, why, .. }| {
            format!("MISSING from this backup: {service} {name:?}: {why}")
                .replace(char::is_control, " ")
        });
        missing.chain(self.manifest.is_from_stopped_node.then(|| STOPPED.to_owned()))
    }
}

fn line(service: &str, facts: &Map<String, Value>) -> String {
    let fact = |(name, value): (&String, _)| format!(" {} {}", name.escape_debug(), figure(value));
    format!("  {service}:{}", facts.iter().map(fact).collect::<Vec<_>>().join(","))
}

/// Formats a figure. Counts by name become their sum and a list: `3 (db 1, web 2)`.
fn figure(value: &Value) -> String {
    let Value::Object(counts) = value else { return as_text(value) };
    let sum = counts.values().filter_map(Value::as_u64).fold(0, u64::saturating_add);
    let parts = counts.iter().map(|(name, count)| format!("{} {count}", name.escape_debug()));
    match counts.is_empty() {
        true => sum.to_string(),
        false => format!("{sum} ({})", parts.collect::<Vec<_>>().join(", ")),
    }
}

/// Reads the backup in a file, and passes the state of every service to `each`. Discard those
/// states if this fails.
pub(crate) fn read(path: &Path, each: impl FnMut(Loaded)) -> Result<Saved> {
    let mut reader = Reader::open(path)?;
    let manifest = reader.decoder.manifest().cloned().unwrap_or_default();
    let copies = reader.load(&manifest, each).and_then(|()| reader.count(&manifest));
    // Damage explains why a service could not be read, so it is reported first.
    let saved = reader.end().and_then(|size_bytes| {
        Ok(Saved {
            manifest,
            copies: copies?,
            missing: reader.decoder.missing().into(),
            size_bytes,
        })
    });
    saved.map_err(|why| {
        Failure::new(Exit::Data, format!("{}: {why}; nothing was changed", path.display()))
    })
}

/// The purpose for which a backup is chosen from a folder.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Restore,
    Verify,
}

/// The newest complete backup in a folder or, if there is none, the newest. A restore needs a folder
/// with one founding: the latest may be that of nodes that have started without their data.
pub(crate) fn choose(dir: &Path, purpose: Purpose) -> Result<PathBuf> {
    let refused = |why: String| {
        Failure::new(Exit::Data, format!("{}: {why}; nothing was changed", dir.display()))
    };
    let contents = folder::Contents::read(dir).map_err(|error| refused(error.to_string()))?;
    contents.damage.iter().for_each(|what| note!("{what}"));
    let foundings = contents.by_founding();
    let latest = foundings.first().ok_or_else(|| match Layout::of(dir) {
        Some(layout) => refused(format!(
            "it holds {layout}, and no backup; `synod backup FILE --from DIR` takes one of a node"
        )),
        None => refused("the folder has no backup".into()),
    })?;
    if purpose == Purpose::Restore && foundings.len() > 1 {
        let mut failure = refused("the folder has backups of several foundings".into());
        failure.what += "; name a list file in its place. These are the best of each founding, \
                         and `synod backup LIST --verify` shows their contents:";
        for backups in &foundings {
            let folder::Backup { path, summary, .. } = best(backups);
            failure.what += &format!("\n  {} (cluster {})", path.display(), summary.cluster);
        }
        return Err(failure);
    }

    let chosen = best(latest);
    note!("reading {}", chosen.path.display());
    if chosen.path != latest[0].path {
        note!("{} is newer, but incomplete", latest[0].path.display());
    }
    for earlier in &foundings[1..] {
        note!("{} is of an earlier cluster, and is not read", best(earlier).path.display());
    }
    Ok(chosen.path.clone())
}

/// The newest complete backup of one founding or, if there is none, its newest.
fn best<'a>(backups: &[&'a folder::Backup]) -> &'a folder::Backup {
    backups.iter().copied().find(|backup| backup.summary.is_complete()).unwrap_or(backups[0])
}

pub(crate) fn manifest(path: &Path) -> Option<Manifest> {
    Reader::open(path).ok()?.decoder.manifest().cloned()
}

/// Whether the file is an intact backup that marks items as missing.
pub(crate) fn is_incomplete(path: &Path) -> bool {
    Reader::open(path)
        .is_ok_and(|mut reader| reader.end().is_ok() && !reader.decoder.missing().is_empty())
}

#[derive(PartialEq, Eq)]
enum Origin {
    Backup,
    /// `etcdctl snapshot save` at synod: a database, and then a backup.
    OwnSnapshot,
    /// etcd itself: only a database.
    Etcd,
}

/// Skips the database with which a file from `etcdctl snapshot save` starts. Its first page has
/// bbolt's magic at offset 16, the page size at 24, and the number of pages at 56.
fn skip_etcd_database(input: &mut impl BufRead) -> io::Result<Origin> {
    let head = input.fill_buf()?.get(16..64).filter(|head| head.starts_with(b"\xed\xda\x0c\xed"));
    let Some(head) = head else { return Ok(Origin::Backup) };
    let size = u64::from((&head[8..]).get_u32_le()).saturating_mul((&head[40..]).get_u64_le());
    io::copy(&mut input.by_ref().take(size), &mut io::sink())?;
    // A pipe may have delivered only a part of the magic so far.
    let next = input.fill_buf()?;
    let is_backup = !next.is_empty() && next.iter().zip(MAGIC).all(|(found, byte)| found == byte);
    Ok(if is_backup { Origin::OwnSnapshot } else { Origin::Etcd })
}

/// Refuses a database of etcd that lacks the checksum of a snapshot, as etcd's own restore does.
pub(crate) fn require_checksum(path: &Path) -> Result<()> {
    // A database ends at a sector's end, and the checksum follows it. `Reader::open` reports other errors.
    let fills_sectors = path.metadata().is_ok_and(|file| file.is_file() && file.len() % 512 == 0);
    let origin = || skip_etcd_database(&mut BufReader::new(File::open(path)?));
    if fills_sectors && origin().is_ok_and(|origin| origin == Origin::Etcd) {
        let what = format!(
            "{} has no checksum, and a copy of member/snap/db may lack the last writes; use a file \
             of `etcdctl snapshot save`, or give --skip-hash-check; nothing was changed",
            path.display()
        );
        return Err(Failure::new(Exit::Data, what));
    }
    Ok(())
}

/// The snapshot of etcd at `path`, as the bytes of a backup.
fn convert(path: &Path) -> Result<Box<dyn Read>> {
    let refused = |why: String| Failure::new(Exit::Data, format!("{why}; nothing was changed"));
    if !path.is_file() {
        let why = "the input is cut short, or is a snapshot of etcd itself, which must be a file";
        return Err(refused(why.into()));
    }
    let Converted { manifest, states, notes, .. } = convert_etcd(path).map_err(refused)?;
    notes.iter().for_each(|line| note!("{line}"));

    let (output, mut pipe) = io::pipe().map_err(|error| refused(error.to_string()))?;
    // The thread ends with an error if the reader stops early.
    std::thread::spawn(move || {
        let (mut encoder, head) = Encoder::new(&manifest);
        pipe.write_all(&head)?;
        for (service, state) in (0..).zip(states) {
            let mut chunks = state.chunks().filter(|chunk| !chunk.is_empty());
            chunks.try_for_each(|chunk| pipe.write_all(&encoder.chunk(service, &chunk)))?;
        }
        pipe.write_all(&encoder.end())
    });
    Ok(Box::new(output))
}

/// The chunks of a backup, one service after the other.
pub(crate) struct Reader {
    input: BufReader<Box<dyn Read>>,
    decoder: Decoder,
    /// Whether the file is from `etcdctl snapshot save`, and so has a checksum after the backup.
    is_snapshot: bool,
    /// The next chunk, with the index of its service.
    ahead: Option<(usize, Bytes)>,
    /// The error that stopped reading, if any.
    failure: Option<ErrorMessage>,
}

impl Reader {
    pub(crate) fn open(path: &Path) -> Result<Self> {
        let input: Box<dyn Read> = match path == Path::new("-") {
            true => Box::new(io::stdin()),
            false => Box::new(File::open(path).map_err(|error| {
                let path = path.display();
                Failure::usage(format!("cannot read {path}: {error}; nothing was changed"))
            })?),
        };
        let mut input = BufReader::with_capacity(READ_BYTES, input);
        let unreadable = |why: io::Error| {
            Failure::new(Exit::Data, format!("{}: {why}; nothing was changed", path.display()))
        };
        if input.fill_buf().map_err(unreadable)?.starts_with(folder::MAGIC) {
            let parts: Box<dyn Read> = Box::new(folder::Reader::open(path).map_err(unreadable)?);
            input = BufReader::with_capacity(READ_BYTES, parts);
        }
        let origin = skip_etcd_database(&mut input).map_err(unreadable)?;
        if origin == Origin::Etcd {
            input = BufReader::with_capacity(READ_BYTES, convert(path)?);
        }
        let is_snapshot = origin == Origin::OwnSnapshot;
        let mut reader =
            Self { input, decoder: Decoder::default(), is_snapshot, ahead: None, failure: None };
        reader.advance();
        Ok(reader)
    }

    pub(crate) fn manifest(&self) -> Option<&Manifest> {
        self.decoder.manifest()
    }

    fn load(
        &mut self,
        manifest: &Manifest,
        mut each: impl FnMut(Loaded),
    ) -> std::result::Result<(), ErrorMessage> {
        // The clock of this machine may be wrong.
        let now_us = clock::now_us().max(manifest.taken_ms * 1_000);
        for (index, held) in manifest.services.iter().enumerate() {
            each(Loaded::read(held, &mut self.chunks_of(index), now_us, &manifest.copied)?);
        }
        Ok(())
    }

    fn count(
        &mut self,
        manifest: &Manifest,
    ) -> std::result::Result<Vec<ServiceCopy>, ErrorMessage> {
        let count = |(index, name): (usize, &String)| {
            let unknown = || {
                format!("the backup holds the service {name}, which this program cannot restore")
            };
            let mut copy = ServiceCopy::named(name).ok_or_else(unknown)?;
            let counted = self.chunks_of(index).try_for_each(|chunk| copy.count(&chunk));
            counted.map(|()| copy).context(name)
        };
        (manifest.services.len()..).zip(&manifest.copied).map(count).collect()
    }

    /// The chunks of the service at index `service` in the manifest. Unread chunks of earlier
    /// services are skipped.
    pub(crate) fn chunks_of(&mut self, service: usize) -> impl Iterator<Item = Bytes> {
        while self.ahead.take_if(|(whose, _)| *whose < service).is_some() {
            self.advance();
        }
        std::iter::from_fn(move || {
            let (_, chunk) = self.ahead.take_if(|(whose, _)| *whose == service)?;
            self.advance();
            Some(chunk)
        })
    }

    /// Reads the rest. Returns the backup's size in bytes if it is complete.
    pub(crate) fn end(&mut self) -> std::result::Result<u64, ErrorMessage> {
        self.chunks_of(usize::MAX).for_each(drop);
        self.failure.take().map_or(Ok(()), Err)?;
        self.decoder.end().map(|_| self.decoder.size_bytes()).map_err(ErrorMessage::new)
    }

    fn advance(&mut self) {
        match self.next() {
            Ok(ahead) => self.ahead = ahead,
            Err(error) => self.failure = Some(ErrorMessage::new(error)),
        }
    }

    fn next(&mut self) -> io::Result<Option<(usize, Bytes)>> {
        loop {
            let chunk = self.decoder.chunk();
            if self.is_snapshot && self.decoder.end().is_ok() {
                return Ok(None);
            }
            if let Some(chunk) = chunk.map_err(io::Error::other)? {
                return Ok(Some(chunk));
            }
            let bytes = self.input.fill_buf()?;
            let count = bytes.len();
            if count == 0 {
                return Ok(None);
            }
            self.decoder.feed(bytes);
            self.input.consume(count);
        }
    }
}
