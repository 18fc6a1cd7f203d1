//! Walks a tree and saves its pieces. An entry that cannot be saved is reported, and the walk goes on.
//!
//! No request is in flight while the sink is called, since a slow sink would make it time out.
//!
//! A rename can push entries beyond the longest path that can be created. Their directory is saved
//! under a short path, and the last pieces of the backup repeat such a rename.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use synod_error::ErrorMessage;
use synod_fs_client::inode::Stat;
use synod_fs_client::{Chunk, InodeId, Path, Status};
use synod_http::backup::external::Sink;
use synod_io::random;

use super::piece::{Extension, Piece, is_hard_linked};
use super::tree::{Extent, Tree};
use super::{Done, PARALLEL, about, linked_to, named};

const PIECE_BYTES: u64 = 4 << 20;
const MAX_NAME_BYTES: usize = 255;

/// A name in the tree, with its piece that has no contents yet.
struct Entry {
    piece: Piece,
    inode: Stat,
}

struct Walk<'a> {
    tree: Tree<'a>,
    sink: &'a mut dyn Sink,
    /// The first name of each file that has several.
    originals: BTreeMap<InodeId, Path>,
    /// The files that could not be read.
    lost: BTreeSet<Path>,
    /// The pieces that move a directory to its place and reset its parent's time. Outer ones are first.
    moves: Vec<[Piece; 2]>,
}

pub(super) async fn save(tree: Tree<'_>, sink: &mut dyn Sink) -> Result<(), ErrorMessage> {
    let inode = about(Path::root(), tree.root()).await?;
    let piece = about(Path::root(), tree.describe(Path::root(), &inode)).await?;
    let mut walk =
        Walk { tree, sink, originals: BTreeMap::new(), lost: BTreeSet::new(), moves: Vec::new() };
    let root = piece.clone();

    // Directories, each with the name after which its listing resumes.
    let mut stack = vec![(Entry { piece, inode }, String::new())];
    while let Some((directory, after)) = stack.pop() {
        let path = &directory.piece.path;
        let page = about(path.clone(), tree.list(directory.inode.status.id, &after)).await?;
        let Some(last) = page.last().map(|(name, _)| name.clone()) else {
            directory.piece.save(walk.sink)?;
            continue;
        };

        let entries = walk.describe(path, page).await?;
        let (mut directories, files): (Vec<_>, Vec<_>) =
            entries.into_iter().partition(|entry| entry.inode.status.is_directory());
        for child in &mut directories {
            if about(child.piece.path.clone(), has_long_paths(tree, child)).await? {
                walk.shorten(child, &directory.piece);
            }
        }
        stack.push((directory, last));
        stack.extend(directories.into_iter().map(|entry| (entry, String::new())));
        walk.save_files(files).await?;
    }

    // Hard links and inner moves name the temporary paths, so those must last until now. Each move
    // also changes the root's time.
    if !walk.moves.is_empty() {
        for piece in walk.moves.iter().rev().flatten().chain([&root]) {
            piece.save(walk.sink)?;
        }
    }
    Ok(())
}

/// Whether the path of one of the directory's own entries is too long.
async fn has_long_paths(tree: Tree<'_>, directory: &Entry) -> Done<bool> {
    let path = &directory.piece.path;
    if path.join(&"n".repeat(MAX_NAME_BYTES)).is_ok() {
        return Ok(false);
    }
    let mut after = String::new();
    loop {
        let mut page = tree.list(directory.inode.status.id, &after).await?;
        if page.iter().any(|(name, _)| path.join(name).is_err()) {
            return Ok(true);
        }
        let Some((last, _)) = page.pop() else { return Ok(false) };
        after = last;
    }
}

impl Walk<'_> {
    /// Gives the directory a temporary path. It is random, so that no user can have taken it.
    fn shorten(&mut self, directory: &mut Entry, parent: &Piece) {
        let name = format!(".deep-{:016x}", random::u64());
        let temporary = Path::root().join(&name).expect("this is a valid name");
        let mut moved = directory.piece.clone();
        moved.extension = Some(Extension::MovedFrom(temporary.clone()));
        self.moves.push([moved, parent.clone()]);
        directory.piece.path = temporary;
    }

    async fn describe(
        &mut self,
        directory: &Path,
        page: Vec<(String, Stat)>,
    ) -> Result<Vec<Entry>, ErrorMessage> {
        let tree = self.tree;
        let mut entries = Vec::new();
        for (name, inode) in page {
            // A directory whose entries would not fit has got a short path.
            let path = directory.join(&name).map_err(|error| named(directory, &error.into()))?;
            let original = is_hard_linked(&inode)
                .then(|| self.originals.entry(inode.status.id).or_insert(path.clone()).clone())
                .filter(|original| *original != path);
            entries.push(about(path.clone(), async move {
                let Some(original) = original else {
                    return Ok(Entry { piece: tree.describe(path, &inode).await?, inode });
                };
                let mut piece = Piece::of(path, &inode.status);
                piece.extension = Some(Extension::HardLink(original));
                Ok(Entry { piece, inode })
            }));
        }
        stream::iter(entries).buffered(PARALLEL).try_collect().await
    }

    async fn save_files(&mut self, files: Vec<Entry>) -> Result<(), ErrorMessage> {
        // A hard link must follow its original.
        let (without_contents, regular): (Vec<_>, Vec<_>) = files
            .into_iter()
            .partition(|file| file.piece.original().is_some() || file.piece.special().is_some());
        let changed = self.save_contents(self.tree, &regular).await?;
        for file in regular.iter().filter(|file| changed.contains(&file.piece.path)) {
            self.save_again(file).await?;
        }

        for Entry { piece, .. } in without_contents {
            match piece.original().filter(|original| self.lost.contains(original)) {
                Some(original) => self.sink.missing(piece.path.as_str(), &linked_to(original))?,
                None => piece.save(self.sink)?,
            }
        }
        Ok(())
    }

    /// Saves a file that has changed under a view, from a snapshot of that file alone. In a restore,
    /// its first piece replaces the pieces that were saved before the change was noticed.
    async fn save_again(&mut self, file: &Entry) -> Result<(), ErrorMessage> {
        let Tree::View(files, _) = self.tree else { unreachable!("only a view's files change") };
        let path = file.piece.path.clone();
        match files.snapshot_file(&path, file.inode.status.id).await {
            Ok(inode) => {
                let tree = Tree::Snapshot(files);
                let piece = about(path.clone(), tree.describe(path, &inode)).await?;
                self.save_contents(tree, &[Entry { piece, inode }]).await?;
            }
            Err(error) => {
                let why = format!("it changed during the backup, and got no snapshot: {error}");
                self.sink.missing(path.as_str(), &why)?;
                self.lost.insert(path);
            }
        }
        Ok(())
    }

    /// Returns the files that have changed since `tree` was frozen. Their last pieces are not saved.
    async fn save_contents(
        &mut self,
        tree: Tree<'_>,
        files: &[Entry],
    ) -> Result<BTreeSet<Path>, ErrorMessage> {
        let mut changed = BTreeSet::<Path>::new();
        let cuts = files
            .iter()
            .map(|file| about(file.piece.path.clone(), extents(tree, &file.inode.status)));
        let cuts: Vec<Vec<Extent>> = stream::iter(cuts).buffered(PARALLEL).try_collect().await?;
        let mut unread = files.iter().zip(&cuts).flat_map(|(file, extents)| {
            extents.iter().enumerate().map(move |(number, extent)| (file, number, extent))
        });
        loop {
            let wanted = unread.by_ref().filter(|(file, ..)| {
                !self.lost.contains(&file.piece.path) && !changed.contains(&file.piece.path)
            });
            let batch = Vec::from_iter(wanted.take(PARALLEL));
            if batch.is_empty() {
                return Ok(changed);
            }
            let reads =
                batch.iter().map(|&(file, _, extent)| tree.read_unchanged(&file.inode, extent));
            let read = join_all(reads).await;

            for ((file, number, extent), bytes) in batch.into_iter().zip(read) {
                let mut piece = file.piece.clone();
                match bytes {
                    _ if self.lost.contains(&piece.path) || changed.contains(&piece.path) => {}
                    Ok(None) => {
                        changed.insert(piece.path);
                    }
                    Ok(Some(bytes)) => {
                        piece.is_first = number == 0;
                        piece.is_last = extent.range.end == file.inode.status.size;
                        piece.offset = extent.range.start;
                        piece.bytes = bytes;
                        piece.save(self.sink)?;
                    }
                    Err(error) => {
                        // The earlier pieces must not pass for the file, even if the walk ends here.
                        self.sink.missing(piece.path.as_str(), &error.to_string())?;
                        if !tree.is_loss(&error).await {
                            return Err(named(&piece.path, &error));
                        }
                        self.lost.insert(piece.path);
                    }
                }
            }
        }
    }
}

/// The parts of a file that are copied: one at least, and the last one ends where the file does.
/// Holes stay holes.
async fn extents(tree: Tree<'_>, file: &Status) -> Done<Vec<Extent>> {
    let chunk_bytes = u64::from(file.layout.expect("a file has a layout").chunk_bytes);
    let mut extents = Vec::new();
    for (index, chunk) in tree.chunks(file.id).await? {
        let chunk_offset = u64::from(index) * chunk_bytes;
        let end = file.size.min(chunk_offset + u64::from(chunk.length));
        for start in (chunk_offset..end).step_by(PIECE_BYTES as usize) {
            let range = start..end.min(start + PIECE_BYTES);
            extents.push(Extent { chunk: chunk.clone(), chunk_offset, range });
        }
    }

    // The last byte of a final hole gives the restored file its length.
    if extents.last().is_none_or(|last| last.range.end < file.size) {
        let range = file.size.saturating_sub(1)..file.size;
        extents.push(Extent { chunk: Chunk::default(), chunk_offset: range.start, range });
    }
    Ok(extents)
}
