//! The file system's part in a backup: its tree at one instant, piece by piece.
//!
//! A walk of the live tree would miss a file that is moved meanwhile. The copy is therefore made of
//! a snapshot or, if the cluster cannot take one, of a node's frozen [`view`] of the namespace. A file
//! that changes under a view is copied from a snapshot of its own.
//!
//! [`tree`] reads from either, or from a stopped node. [`walk`] turns that into [`piece`]s, and
//! [`guard`] has the server's rules. A restore may be limited to a [`selection`], and
//! [`exposure`] keeps it from publishing anything.

mod exposure;
mod guard;
mod piece;
mod replicas;
mod selection;
mod tree;
pub(crate) mod view;
mod walk;

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use futures_util::stream::FuturesUnordered;
use synod_error::{ErrorMessage, message};
use synod_fs_client::inode::{Kind, Stat};
use synod_fs_client::{
    Change, Client, Error, InodeId, LossDetector, Options, Path, Refusal, SNAPSHOTS,
};
use synod_http::backup::external::{Counts, ExternalData, Sink, Source, Step, Transfer};
use synod_io::clock::now;
use synod_io::random;
use synod_runtime::Frozen;

use crate::{Config, Store};
use exposure::Exposure;
use piece::Piece;
use replicas::StoppedReplicas;
use selection::Selection;
use tree::Tree;
use view::View;

/// The functions that back up and restore files.
pub(crate) const EXTERNAL_DATA: ExternalData = ExternalData {
    items: "files",
    count: |chunk| {
        let piece = Piece::decode(chunk)?;
        Ok((u64::from(piece.layout.is_some() && piece.is_last), piece.bytes.len() as u64))
    },
    connect: |nodes, timeout| Box::new(Files::new(nodes, timeout)),
};

/// Pieces that are read or written at a time.
const PARALLEL: usize = 16;
/// The prefix of snapshot names. The creation time in seconds follows it.
const PREFIX: &str = "backup-";
/// Age at which a snapshot counts as left behind by a killed backup.
const ABANDONED: Duration = Duration::from_hours(72);
/// Attempts to take the snapshot of one file. A write can give the file other chunks during one.
const SNAPSHOT_ATTEMPTS: usize = 3;

type Done<T = ()> = Result<T, Error>;

/// Copies the files whose chunks are in the directory of a stopped node.
pub(crate) fn save_stopped<'a>(
    dir: &'a std::path::Path,
    state: &'a Frozen,
    sink: &'a mut dyn Sink,
) -> Step<'a> {
    Box::pin(async move {
        let config = Config::read(dir)?;
        let store = Store::lock(&config);
        let store = store.map_err(|error| format!("{}: {error}", config.dir.display()))?;
        // The copy only reads, and the stamp of each chunk proves that it belongs to this log.
        store.accept_provenance();
        let state = state.state().expect("the file system's log holds its namespace");
        let replicas = StoppedReplicas::new(store)
            .map_err(|error| format!("{}/journal: {error}", config.dir.display()))?;
        Ok(walk::save(Tree::Stopped(state, &replicas), sink).await?)
    })
}

struct Files {
    client: Client,
    /// The HTTP addresses of the nodes.
    nodes: Vec<String>,
    timeout: Duration,
    detector: LossDetector,
    /// The path of the backup's snapshot, which may not exist yet.
    snapshot: Path,
    may_have_snapshot: Cell<bool>,
    view: OnceCell<View>,
    selection: Option<Selection>,
}

impl Transfer for Files {
    fn save<'a>(&'a self, sink: &'a mut dyn Sink) -> Step<'a> {
        Box::pin(async move { Ok(self.save_tree(sink).await?) })
    }

    fn schedule_by(&mut self, node: u64) {
        self.snapshot = snapshot_path((node ^ node >> 32) as u32);
    }

    /// Removes the snapshot, which keeps the chunks of deleted files from being freed.
    fn release(&self) -> Step<'_> {
        Box::pin(async {
            if let Some(view) = self.view.get() {
                view.close().await;
            }
            if !self.may_have_snapshot.get() {
                return Ok(());
            }
            let left =
                |_| format!("the snapshot {0} may be left: synod fs rm -r {0}", self.snapshot);
            remove(&self.client, &self.snapshot).await.map_err(left)
        })
    }

    fn select(
        &mut self,
        only: &str,
        to: &str,
        chunks: &mut dyn Iterator<Item = Bytes>,
    ) -> Option<Result<Counts, String>> {
        let found = Selection::find(only, to, chunks).map_err(String::from);
        Some(found.map(|(selection, counts)| {
            self.selection = Some(selection);
            counts
        }))
    }

    fn is_empty(&self) -> Step<'_, bool> {
        Box::pin(async {
            if let Some(Selection { to, .. }) = &self.selection {
                let found = about(to.clone(), self.client.find(to)).await?;
                return Ok(found.is_none_or(|found| found.is_directory() && found.size == 0));
            }
            // Services make folders when they start, such as the buckets in a node's settings.
            let usage = self.client.usage(&Path::root()).await;
            Ok(usage.map_err(|error| error.to_string())?.files == 0)
        })
    }

    fn write_back<'a>(&'a self, source: Source<'a>) -> Step<'a> {
        Box::pin(async move { Ok(self.restore(source).await?) })
    }
}

impl Files {
    fn new(nodes: &[String], timeout: Duration) -> Self {
        let mut options = Options::default();
        options.timeout_ms = timeout.as_millis().try_into().unwrap_or(u32::MAX);
        let client = Client::new(nodes, options);
        Self {
            detector: LossDetector::new(&client),
            client,
            nodes: nodes.to_vec(),
            timeout,
            snapshot: snapshot_path(random::u64() as u32),
            may_have_snapshot: Cell::new(false),
            view: OnceCell::new(),
            selection: None,
        }
    }

    async fn save_tree(&self, sink: &mut dyn Sink) -> Result<(), ErrorMessage> {
        let tree = match self.take_snapshot().await {
            Ok(()) => Tree::Snapshot(self),
            // A snapshot is a write of limited size. A view needs neither disk space nor a copy.
            Err(error) => {
                let view = View::open(&self.nodes, self.timeout).await;
                let view =
                    view.map_err(|why| format!("no snapshot ({error}), and no view ({why})"))?;
                sink.note(&format!(
                    "files that change during the backup are saved as of a later instant than the others, \
                     because no snapshot could be taken: {error}"
                ));
                Tree::View(self, self.view.get_or_init(|| view))
            }
        };
        walk::save(tree, sink).await
    }

    /// Takes the snapshot, and removes abandoned ones.
    async fn take_snapshot(&self) -> Done {
        let (client, all) = (&self.client, self.snapshot.parent());
        client.make_directory(&all).await?;
        let oldest_s = now().saturating_sub(ABANDONED).as_secs();
        let owner = self.snapshot.as_str().rsplit('-').next();
        for (name, _) in client.list(&all).await? {
            // Another owner's snapshot may belong to a backup that still runs.
            let is_own = name.rsplit('-').next() == owner;
            if snapshot_time_s(&name).is_some_and(|made_s| is_own || made_s < oldest_s) {
                remove(client, &all.join(&name)?).await?;
            }
        }

        self.snapshot_of(&Path::root()).await
    }

    /// Replaces the snapshot by one of the file `id`, which must still be at `path`. Returns the copy.
    async fn snapshot_file(&self, path: &Path, id: InodeId) -> Done<Stat> {
        let tree = Tree::Snapshot(self);
        for _ in 0..SNAPSHOT_ATTEMPTS {
            if self.may_have_snapshot.get() {
                remove(&self.client, &self.snapshot).await?;
            }
            let original = tree.chunks(id).await?;
            self.snapshot_of(path).await?;
            let copy = tree.root().await?;
            if copy.kind != Kind::File {
                break;
            }

            // Another file may have the name by now, as after the rotation of a log. A copy of the
            // right file shares its chunks.
            let copied = tree.chunks(copy.status.id).await?;
            let is_shared = copied.iter().any(|(index, chunk)| {
                original.get(index).is_some_and(|old| old.handle == chunk.handle)
            });
            if is_shared || original.is_empty() && copied.is_empty() {
                return Ok(copy);
            }
        }
        Err(Refusal::NotFound.into())
    }

    async fn snapshot_of(&self, path: &Path) -> Done {
        // The flag is set first, because the backup may be cancelled while the request is in flight.
        self.may_have_snapshot.set(true);
        let taken = self.client.change(path, Change::Snapshot(self.snapshot.clone())).await;
        self.may_have_snapshot.set(matches!(taken, Ok(()) | Err(Error::Unknown(_))));
        taken
    }

    async fn restore(&self, source: Source<'_>) -> Result<(), ErrorMessage> {
        let Source { chunks, missing, refused } = source;
        let rejected = RefCell::new(BTreeSet::new());
        let is_awaited = exposure::is_awaited(&self.nodes, self.timeout).await;
        let exposure = Exposure::new(&self.client, is_awaited);
        let write = async |mut piece: Piece| {
            // The cluster has something else at the name of a rejected original.
            let why = match piece.original().filter(|path| rejected.borrow().contains(*path)) {
                Some(original) => linked_to(original),
                None => match exposure.write(&mut piece).await {
                    Err(Error::Refused(
                        why @ (Refusal::IsADirectory | Refusal::NotADirectory | Refusal::Exists),
                    )) => why.to_string(),
                    Err(error) => return Err(named(&piece.path, &error)),
                    Ok(left_out) => {
                        left_out.inspect(|why| refused(piece.path.as_str(), why));
                        return Ok(());
                    }
                },
            };
            refused(piece.path.as_str(), &why);
            rejected.borrow_mut().insert(piece.path);
            Ok(())
        };
        let (mut in_flight, mut was_link) = (FuturesUnordered::new(), false);
        let parents = match &self.selection {
            Some(part) => about(part.to.clone(), part.missing_parents(&self.client)).await?,
            None => Vec::new(),
        };
        for chunk in chunks {
            let piece = Piece::decode(&chunk)?;
            // The beginning of a lost file must not pass for the file.
            if missing.contains(piece.path.as_str()) {
                continue;
            }
            let piece = match &self.selection {
                Some(part) => {
                    part.apply(piece, &parents).map_err(|error| named(&part.to, &error))?
                }
                None => Some(piece),
            };
            let Some(piece) = piece else { continue };
            // A run of hard links waits for the files before it.
            let is_link = piece.original().is_some();
            let unexamined = exposure.unexamined(&piece);
            let is_parallel = piece.is_whole_file() && (was_link || !is_link);
            let others = if is_parallel && unexamined.is_empty() { PARALLEL - 1 } else { 0 };
            was_link = is_link;
            while in_flight.len() > others {
                in_flight.try_next().await?;
            }
            for path in unexamined {
                about(path.clone(), exposure.examine(path)).await?;
            }
            match piece.is_whole_file() {
                true => in_flight.push(write(piece)),
                false => write(piece).await?,
            }
        }
        in_flight.try_collect().await
    }
}

/// The creation time in the name of a backup's snapshot. Returns `None` for a user's snapshot, such
/// as `backup-2026-12-01`.
fn snapshot_time_s(name: &str) -> Option<u64> {
    let (time_s, owner) = name.strip_prefix(PREFIX)?.split_once('-')?;
    let is_owner = owner.len() == 8 && owner.bytes().all(|byte| byte.is_ascii_hexdigit());
    time_s.parse().ok().filter(|_| is_owner)
}

/// The path of a new snapshot. `owner` is random, or stands for the node that has the schedule.
fn snapshot_path(owner: u32) -> Path {
    let path = format!("/{SNAPSHOTS}/{PREFIX}{}-{owner:08x}", now().as_secs());
    path.parse().expect("this is a valid path")
}

/// Runs `work`, and adds the path to its error.
async fn about<T>(path: Path, work: impl Future<Output = Done<T>>) -> Result<T, ErrorMessage> {
    work.await.map_err(|error| named(&path, &error))
}

fn named(path: &Path, error: &Error) -> ErrorMessage {
    message!("{:?}: {error}", path.as_str())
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
