//! The file system's part in a backup: a snapshot of its root, piece by piece.
//!
//! A walk of the live tree would miss a file that is moved meanwhile, so the copy is made of a snapshot.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::stream::{self, FuturesUnordered};
use futures_util::{StreamExt, TryStreamExt};
use serde::{Deserialize, Serialize};
use synod_files::{
    Access, Attribute, Change, Client, Error, File, Layout, LossDetector, Options, Path, Refusal,
    SNAPSHOTS, Status,
};
use synod_io::clock::now;
use synod_io::random;
use synod_node::backup::external::{ExternalData, Sink, Source, Step, Transfer};

/// The functions that back up and restore files.
pub(crate) const EXTERNAL_DATA: ExternalData = ExternalData {
    items: "files",
    count: |chunk| {
        let piece = Piece::decode(chunk)?;
        Ok((u64::from(piece.layout.is_some() && piece.is_last), piece.bytes.len() as u64))
    },
    connect: |nodes, timeout| Box::new(Files::new(nodes, timeout)),
};

const PIECE_BYTES: u64 = 4 << 20;
/// Pieces that are read or written at a time.
const PARALLEL: usize = 16;
/// The prefix of snapshot names. The creation time in seconds follows it.
const PREFIX: &str = "backup-";
/// Age at which a snapshot counts as left behind by a killed backup.
const ABANDONED: Duration = Duration::from_hours(72);

type Done<T = ()> = Result<T, Error>;

/// One chunk of a backup: a part of a file, or a directory. A directory follows its entries, since
/// creating them changes its time. The fields are part of the backup format.
#[derive(Clone, Serialize, Deserialize)]
struct Piece {
    path: Path,
    /// `None` for a directory.
    layout: Option<Layout>,
    access: Access,
    modified_ms: u64,
    accessed_ms: u64,
    is_first: bool,
    is_last: bool,
    offset: u64,
    bytes: Bytes,
}

impl Piece {
    /// The only piece of a directory or an empty file.
    fn of(path: Path, status: &Status) -> Self {
        let &Status { layout, modified_ms, accessed_ms, .. } = status;
        let (access, is_first, is_last) = ((*status.access).clone(), true, true);
        let (offset, bytes) = (0, Bytes::new());
        Self { path, layout, access, modified_ms, accessed_ms, is_first, is_last, offset, bytes }
    }

    fn decode(chunk: &[u8]) -> Result<Self, String> {
        synod_codec::decode(chunk).map_err(|error| error.to_string())
    }

    fn save(&self, sink: &mut dyn Sink) -> Result<(), String> {
        let mut chunk = Vec::new();
        synod_codec::encode(self, &mut chunk);
        sink.chunk(&chunk)
    }

    /// Whether the piece is a whole file, and so independent of all other pieces.
    fn is_whole_file(&self) -> bool {
        self.layout.is_some() && self.is_first && self.is_last
    }

    async fn write(self, client: &Client) -> Done {
        let (path, access) = (&self.path, &self.access);
        let mut attributes =
            vec![Attribute::Modified(self.modified_ms), Attribute::Accessed(self.accessed_ms)];
        if let Some(layout) = self.layout {
            let file = match self.is_first {
                true => client.create_as(path, layout, access.clone(), true).await?,
                false => client.open(path).await?,
            };
            file.write(self.offset, self.bytes).await?;
        } else {
            client.make_directory(path).await?;
            let from = (*client.status(path).await?.access).clone();
            attributes.push(Attribute::Access { from, to: access.clone() });
        }
        if self.is_last { client.change(path, Change::Set(attributes)).await } else { Ok(()) }
    }
}

/// A range of a file that is still to be read into its piece.
struct Unread {
    file: File,
    range: Range<u64>,
    piece: Piece,
}

/// The state of one backup or restore.
struct Files {
    client: Client,
    detector: LossDetector,
    /// The path of the backup's snapshot, which may not exist yet.
    snapshot: Path,
}

impl Transfer for Files {
    fn save<'a>(&'a self, sink: &'a mut dyn Sink) -> Step<'a> {
        Box::pin(self.save_tree(sink))
    }

    /// Removes the snapshot, which keeps the chunks of deleted files from being freed.
    fn release(&self) -> Step<'_> {
        Box::pin(async {
            let left =
                |_| format!("the snapshot {0} may be left: synod fs rm -r {0}", self.snapshot);
            remove(&self.client, &self.snapshot).await.map_err(left)
        })
    }

    fn is_empty(&self) -> Step<'_, bool> {
        Box::pin(async {
            let entries = self.client.list_after(&Path::root(), "").await;
            Ok(entries.map_err(|error| error.to_string())?.is_empty())
        })
    }

    fn write_back<'a>(&'a self, source: Source<'a>) -> Step<'a> {
        Box::pin(write_back(&self.client, source))
    }
}

impl Files {
    fn new(nodes: &[String], timeout: Duration) -> Self {
        let mut options = Options::default();
        options.timeout_ms = timeout.as_millis().try_into().unwrap_or(u32::MAX);
        let client = Client::new(nodes, options);
        let snapshot =
            format!("/{SNAPSHOTS}/{PREFIX}{}-{:08x}", now().as_secs(), random::u64() as u32);
        let snapshot = snapshot.parse().expect("this is a valid path");
        Self { detector: LossDetector::new(&client), client, snapshot }
    }

    async fn save_tree(&self, sink: &mut dyn Sink) -> Result<(), String> {
        let root = about(self.snapshot.clone(), self.take_snapshot()).await?;
        // Directories, each with the name after which its listing resumes.
        let mut stack = vec![(Piece::of(Path::root(), &root), String::new())];
        while let Some((directory, after)) = stack.pop() {
            let listed = about(directory.path.clone(), self.list(&directory.path, &after)).await?;
            let Some(last) = listed.last().and_then(|entry| entry.path.name()) else {
                directory.save(sink)?;
                continue;
            };
            stack.push((directory, last.to_owned()));
            let (files, directories): (Vec<_>, Vec<_>) =
                listed.into_iter().partition(|entry| entry.layout.is_some());
            stack.extend(directories.into_iter().map(|entry| (entry, String::new())));
            self.save_files(files, sink).await?;
        }
        Ok(())
    }

    /// No request is in flight while the sink is called, since a slow sink would make it time out.
    async fn save_files(&self, files: Vec<Piece>, sink: &mut dyn Sink) -> Result<(), String> {
        let cuts = stream::iter(files).map(|file| about(file.path.clone(), self.cut(file)));
        let cuts: Vec<_> = cuts.buffered(PARALLEL).try_collect().await?;
        let (mut unread, mut lost) = (cuts.into_iter().flatten(), BTreeSet::new());
        loop {
            let wanted = unread.by_ref().filter(|unread| !lost.contains(&unread.piece.path));
            let batch: Vec<_> = wanted.take(PARALLEL).collect();
            if batch.is_empty() {
                return Ok(());
            }
            let read = join_all(batch.iter().map(|unread| self.read(unread))).await;
            for (Unread { range, piece, .. }, bytes) in batch.into_iter().zip(read) {
                match bytes {
                    _ if lost.contains(&piece.path) => {}
                    Ok(bytes) => Piece { offset: range.start, bytes, ..piece }.save(sink)?,
                    Err(error) if self.detector.is_loss(&error).await => {
                        sink.missing(piece.path.as_str(), &error.to_string())?;
                        lost.insert(piece.path);
                    }
                    Err(error) => return Err(named(&piece.path, &error)),
                }
            }
        }
    }

    async fn read(&self, Unread { file, range, .. }: &Unread) -> Done<Bytes> {
        self.detector.check(file, range.clone()).await?;
        Ok(file.read(range.clone()).await?.into())
    }

    /// Takes the snapshot, and removes abandoned ones.
    async fn take_snapshot(&self) -> Done<Status> {
        let (client, all) = (&self.client, self.snapshot.parent());
        client.make_directory(&all).await?;
        for (name, _) in client.list(&all).await? {
            let made =
                name.strip_prefix(PREFIX).and_then(|rest| rest.split_once('-')?.0.parse().ok());
            if made.is_some_and(|made: u64| made < now().saturating_sub(ABANDONED).as_secs()) {
                remove(client, &all.join(&name)?).await?;
            }
        }
        client.change(&Path::root(), Change::Snapshot(self.snapshot.clone())).await?;
        client.status(&self.snapshot).await
    }

    fn inside(&self, path: &Path) -> Done<Path> {
        Ok(path.names().try_fold(self.snapshot.clone(), |path, name| path.join(name))?)
    }

    async fn list(&self, directory: &Path, after: &str) -> Done<Vec<Piece>> {
        let entries = self.client.list_after(&self.inside(directory)?, after).await?;
        entries.iter().map(|(name, status)| Ok(Piece::of(directory.join(name)?, status))).collect()
    }

    /// The reads that make the pieces of a file. Holes stay holes.
    async fn cut(&self, empty: Piece) -> Done<impl Iterator<Item = Unread>> {
        let file = self.client.open(&self.inside(&empty.path)?).await?;
        let chunks = file.chunks(0..file.length()).await?;
        let chunks = chunks.iter().map(|(start, chunk)| *start..start + u64::from(chunk.length));
        let ranges = ranges(chunks, file.length());
        let last = ranges.len() - 1;
        Ok(ranges.into_iter().enumerate().map(move |(number, range)| {
            let piece = Piece { is_first: number == 0, is_last: number == last, ..empty.clone() };
            Unread { file: file.clone(), range, piece }
        }))
    }
}

/// The parts of a file that are copied: one at least, and the last one ends where the file does.
fn ranges(chunks: impl Iterator<Item = Range<u64>>, length: u64) -> Vec<Range<u64>> {
    let cut = |Range { start, end }: Range<u64>| {
        (start..end).step_by(PIECE_BYTES as usize).map(move |at| at..end.min(at + PIECE_BYTES))
    };
    let mut ranges: Vec<_> = chunks.flat_map(cut).collect();
    if ranges.last().is_none_or(|last| last.end < length) {
        ranges.push(length.saturating_sub(1)..length);
    }
    ranges
}

/// Runs `work`, and adds the path to its error.
async fn about<T>(path: Path, work: impl Future<Output = Done<T>>) -> Result<T, String> {
    work.await.map_err(|error| named(&path, &error))
}

fn named(path: &Path, error: &Error) -> String {
    format!("{:?}: {error}", path.as_str())
}

async fn remove(client: &Client, path: &Path) -> Done {
    for change in [Change::Delete { recursive: true }, Change::Purge] {
        match client.change(path, change).await {
            Ok(()) | Err(Error::Refused(Refusal::NotFound)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

async fn write_back(client: &Client, source: Source<'_>) -> Result<(), String> {
    let Source { chunks, missing, refused } = source;
    let write = async |piece: Piece| {
        let path = piece.path.clone();
        match piece.write(client).await {
            Err(Error::Refused(
                why @ (Refusal::IsADirectory | Refusal::NotADirectory | Refusal::Exists),
            )) => refused(path.as_str(), &why.to_string()),
            written => written.map_err(|error| named(&path, &error))?,
        }
        Ok::<_, String>(())
    };
    let mut in_flight = FuturesUnordered::new();
    for chunk in chunks {
        let piece = Piece::decode(&chunk)?;
        // The beginning of a lost file must not pass for the file.
        if missing.contains(piece.path.as_str()) {
            continue;
        }
        let others = if piece.is_whole_file() { PARALLEL - 1 } else { 0 };
        while in_flight.len() > others {
            in_flight.try_next().await?;
        }
        match piece.is_whole_file() {
            true => in_flight.push(write(piece)),
            false => write(piece).await?,
        }
    }
    in_flight.try_collect().await
}
