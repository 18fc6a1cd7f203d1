//! The file system's part in a backup: a snapshot of its root, piece by piece.
//!
//! A walk of the live tree would miss a file that is moved meanwhile, so the copy is made of a snapshot.

mod piece;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::stream::{self, FuturesUnordered};
use futures_util::{StreamExt, TryStreamExt};
use synod_fs_client::inode::{InodeError, Stat};
use synod_fs_client::{
    Change, Client, Error, File, InodeId, LossDetector, Options, Path, Refusal, SNAPSHOTS,
};
use synod_http::backup::external::{ExternalData, Sink, Source, Step, Transfer};
use synod_io::clock::now;
use synod_io::random;
use tokio::time::{Instant, sleep};

use piece::{Extension, Piece};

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
/// Interval between checks whether a new cluster has reached feature level 3.
const LEVEL_POLL: Duration = Duration::from_millis(200);

type Done<T = ()> = Result<T, Error>;

/// A range of a file that is still to be read into its piece.
struct Unread {
    file: File,
    range: Range<u64>,
    piece: Piece,
}

/// The state of a backup's walk through its snapshot.
#[derive(Default)]
struct Walk {
    /// Whether the cluster is at feature level 3, so that files can have extensions.
    is_extended: bool,
    /// The first name of each file that has several.
    originals: BTreeMap<InodeId, Path>,
    /// The files that could not be read.
    lost: BTreeSet<Path>,
}

/// The state of one backup or restore.
struct Files {
    client: Client,
    timeout: Duration,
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
        Box::pin(self.restore(source))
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
        Self { detector: LossDetector::new(&client), client, timeout, snapshot }
    }

    async fn save_tree(&self, sink: &mut dyn Sink) -> Result<(), String> {
        let mut walk = Walk::default();
        let root = about(self.snapshot.clone(), self.begin(&mut walk)).await?;
        // Directories, each with the name after which its listing resumes.
        let mut stack = vec![(root, String::new())];
        while let Some((directory, after)) = stack.pop() {
            let listed = self.list(&directory.path, &after, &mut walk);
            let listed = about(directory.path.clone(), listed).await?;
            let Some(last) = listed.last().and_then(|entry| entry.path.name()) else {
                directory.save(sink)?;
                continue;
            };
            stack.push((directory, last.to_owned()));
            let (files, directories): (Vec<_>, Vec<_>) =
                listed.into_iter().partition(|entry| entry.layout.is_some());
            stack.extend(directories.into_iter().map(|entry| (entry, String::new())));
            let (named, regular): (Vec<_>, Vec<_>) = files
                .into_iter()
                .partition(|file| file.original().is_some() || file.special().is_some());
            self.save_files(regular, &mut walk.lost, sink).await?;
            for piece in named {
                match piece.original().filter(|original| walk.lost.contains(original)) {
                    Some(original) => sink.missing(piece.path.as_str(), &linked_to(original))?,
                    None => piece.save(sink)?,
                }
            }
        }
        Ok(())
    }

    /// No request is in flight while the sink is called, since a slow sink would make it time out.
    async fn save_files(
        &self,
        files: Vec<Piece>,
        lost: &mut BTreeSet<Path>,
        sink: &mut dyn Sink,
    ) -> Result<(), String> {
        let cuts = stream::iter(files).map(|file| about(file.path.clone(), self.cut(file)));
        let cuts: Vec<_> = cuts.buffered(PARALLEL).try_collect().await?;
        let mut unread = cuts.into_iter().flatten();
        loop {
            let wanted = unread.by_ref().filter(|unread| !lost.contains(&unread.piece.path));
            let batch: Vec<_> = wanted.take(PARALLEL).collect();
            if batch.is_empty() {
                return Ok(());
            }
            let read = join_all(batch.iter().map(|unread| self.read(unread))).await;
            for (Unread { range, mut piece, .. }, bytes) in batch.into_iter().zip(read) {
                match bytes {
                    _ if lost.contains(&piece.path) => {}
                    Ok(bytes) => {
                        (piece.offset, piece.bytes) = (range.start, bytes);
                        piece.save(sink)?;
                    }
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

    /// Takes the snapshot, and returns the piece of its root.
    async fn begin(&self, walk: &mut Walk) -> Done<Piece> {
        self.take_snapshot().await?;
        // The level never falls, so a snapshot that was taken below it has no extensions.
        walk.is_extended = self.client.is_extended().await?;
        match walk.is_extended {
            true => self.describe(Path::root(), self.client.stat(&self.snapshot).await?).await,
            false => Ok(Piece::of(Path::root(), &self.client.status(&self.snapshot).await?)),
        }
    }

    /// Takes the snapshot, and removes abandoned ones.
    async fn take_snapshot(&self) -> Done {
        let (client, all) = (&self.client, self.snapshot.parent());
        client.make_directory(&all).await?;
        for (name, _) in client.list(&all).await? {
            let made =
                name.strip_prefix(PREFIX).and_then(|rest| rest.split_once('-')?.0.parse().ok());
            if made.is_some_and(|made: u64| made < now().saturating_sub(ABANDONED).as_secs()) {
                remove(client, &all.join(&name)?).await?;
            }
        }
        client.change(&Path::root(), Change::Snapshot(self.snapshot.clone())).await
    }

    fn inside(&self, path: &Path) -> Done<Path> {
        Ok(path.names().try_fold(self.snapshot.clone(), |path, name| path.join(name))?)
    }

    /// A page of a directory's entries. Only extended attributes cost further requests.
    async fn list(&self, directory: &Path, after: &str, walk: &mut Walk) -> Done<Vec<Piece>> {
        let inside = self.inside(directory)?;
        if !walk.is_extended {
            let entries = self.client.list_after(&inside, after).await?.into_iter();
            return entries
                .map(|(name, status)| Ok(Piece::of(directory.join(&name)?, &status)))
                .collect();
        }
        let mut pieces = Vec::new();
        for (name, stat) in self.client.entries_after(&inside, after).await?.1 {
            let path = directory.join(&name)?;
            let original = (stat.links > 1 && !stat.status.is_directory())
                .then(|| walk.originals.entry(stat.status.id).or_insert(path.clone()).clone())
                .filter(|original| *original != path);
            pieces.push(async move {
                let Some(original) = original else { return self.describe(path, stat).await };
                let mut piece = Piece::of(path, &stat.status);
                piece.extension = Some(Extension::HardLink(original));
                Ok(piece)
            });
        }
        stream::iter(pieces).buffered(PARALLEL).try_collect().await
    }

    async fn describe(&self, path: Path, stat: Stat) -> Done<Piece> {
        let attributes = match stat.has_attributes {
            true => self.client.attributes(&self.inside(&path)?).await?,
            false => BTreeMap::new(),
        };
        Ok(Piece::of_inode(path, stat, attributes))
    }

    /// The reads that make the pieces of a file. Holes stay holes.
    async fn cut(&self, empty: Piece) -> Done<impl Iterator<Item = Unread>> {
        let file = self.client.open(&self.inside(&empty.path)?).await?;
        let chunks = file.chunks(0..file.length()).await?;
        let chunks = chunks.iter().map(|(start, chunk)| *start..start + u64::from(chunk.length));
        let ranges = ranges(chunks, file.length());
        let last = ranges.len() - 1;
        Ok(ranges.into_iter().enumerate().map(move |(number, range)| {
            let mut piece = empty.clone();
            (piece.is_first, piece.is_last) = (number == 0, number == last);
            Unread { file: file.clone(), range, piece }
        }))
    }

    async fn restore(&self, source: Source<'_>) -> Result<(), String> {
        let Source { chunks, missing, refused } = source;
        let rejected = RefCell::new(BTreeSet::new());
        let write = async |piece: Piece| {
            // The cluster has something else at the name of a rejected original.
            let why = match piece.original().filter(|path| rejected.borrow().contains(*path)) {
                Some(original) => linked_to(original),
                None => match piece.write(&self.client).await {
                    Err(Error::Refused(
                        why @ (Refusal::IsADirectory | Refusal::NotADirectory | Refusal::Exists),
                    )) => why.to_string(),
                    written => return written.map_err(|error| named(&piece.path, &error)),
                },
            };
            refused(piece.path.as_str(), &why);
            rejected.borrow_mut().insert(piece.path);
            Ok(())
        };
        let (mut in_flight, mut was_link, mut has_level) = (FuturesUnordered::new(), false, false);
        for chunk in chunks {
            let piece = Piece::decode(&chunk)?;
            // The beginning of a lost file must not pass for the file.
            if missing.contains(piece.path.as_str()) {
                continue;
            }
            // A run of hard links waits for the files before it.
            let is_link = piece.original().is_some();
            let needs_level = piece.extension.is_some() && !has_level;
            let is_parallel = piece.is_whole_file() && (was_link || !is_link) && !needs_level;
            let others = if is_parallel { PARALLEL - 1 } else { 0 };
            was_link = is_link;
            while in_flight.len() > others {
                in_flight.try_next().await?;
            }
            if needs_level {
                about(piece.path.clone(), self.await_level()).await?;
                has_level = true;
            }
            match piece.is_whole_file() {
                true => in_flight.push(write(piece)),
                false => write(piece).await?,
            }
        }
        in_flight.try_collect().await
    }

    /// Waits for feature level 3, which a new cluster reaches soon after all its nodes have started.
    async fn await_level(&self) -> Done {
        let deadline = Instant::now() + self.timeout;
        while !self.client.is_extended().await? {
            if Instant::now() >= deadline {
                return Err(InodeError::NotUpgraded.into());
            }
            sleep(LEVEL_POLL).await;
        }
        Ok(())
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

fn linked_to(original: &Path) -> String {
    format!("it is a hard link to {:?}", original.as_str())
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
