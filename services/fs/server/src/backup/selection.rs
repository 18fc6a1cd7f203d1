//! The part of a backup that `synod restore --only` writes back, and the paths that it gets.

use std::collections::BTreeMap;
use std::iter::successors;

use bytes::Bytes;
use synod_error::ErrorMessage;
use synod_fs_client::{Client, Path, Refusal};
use synod_http::backup::external::Counts;

use super::Done;
use super::piece::{Extension, Piece};

pub(super) struct Selection {
    only: Path,
    pub(super) to: Path,
    /// The temporary paths of the selected directories that are too deep.
    deep: Vec<Path>,
    /// Files outside the selection that have a hard link in it, each with the first such link.
    outside: BTreeMap<Path, Path>,
}

impl Selection {
    /// Reads a backup. Returns the selection, with the number of its files and of their bytes.
    pub(super) fn find(
        only: &str,
        to: &str,
        chunks: &mut dyn Iterator<Item = Bytes>,
    ) -> Result<(Self, Counts), ErrorMessage> {
        let parse = |text: &str| text.parse::<Path>().map_err(|why| format!("{text:?}: {why}"));
        let mut selection =
            Self { only: parse(only)?, to: parse(to)?, deep: Vec::new(), outside: BTreeMap::new() };
        synod_fs_client::check_visible(&selection.to).map_err(|why| format!("{to:?}: {why}"))?;

        let (mut counts, mut moves) = (None, Vec::new());
        for chunk in chunks {
            let piece = Piece::decode(&chunk)?;
            if let Some(Extension::MovedFrom(temporary)) = &piece.extension {
                moves.push((piece.path.clone(), temporary.clone()));
            }
            if !selection.has(&piece.path) {
                continue;
            }
            let (files, bytes) = counts.get_or_insert((0, 0));
            *files += u64::from(piece.layout.is_some() && piece.is_last);
            *bytes += piece.bytes.len() as u64;
            if let Some(original) = piece.original().filter(|original| !selection.has(original)) {
                selection.outside.entry(original.clone()).or_insert(piece.path.clone());
            }
        }

        // The backup ends with the inner moves, which name the temporary paths of the outer ones.
        for (path, temporary) in moves.into_iter().rev() {
            if selection.has(&path) {
                selection.deep.push(temporary);
            }
        }
        let counts = counts.ok_or_else(|| format!("the backup has no {only:?}"))?;
        Ok((selection, counts))
    }

    fn has(&self, path: &Path) -> bool {
        path.starts_with(&self.only)
            || self.deep.iter().any(|temporary| path.starts_with(temporary))
    }

    /// The missing directories above the selection, which get their saved owners and modes too.
    pub(super) async fn missing_parents(&self, client: &Client) -> Done<Vec<Path>> {
        let mut missing = Vec::new();
        let above = successors(Some(self.to.parent()), |path| path.name().map(|_| path.parent()));
        for path in above.filter(|path| self.only.starts_with(path)) {
            if client.find(&path).await?.is_none() {
                missing.push(path);
            }
        }
        Ok(missing)
    }

    /// The piece with its new path. `None` if it is not to be written.
    pub(super) fn apply(&self, mut piece: Piece, parents: &[Path]) -> Done<Option<Piece>> {
        let is_wanted = self.has(&piece.path)
            || self.outside.contains_key(&piece.path)
            || parents.contains(&piece.path);
        if !is_wanted {
            return Ok(None);
        }
        // The missing parents return to their own paths.
        if self.to != self.only && !parents.contains(&piece.path) {
            piece.drop_settings();
        }
        piece.path = self.new_path(&piece.path)?;
        if let Some(Extension::HardLink(original)) = &mut piece.extension {
            *original = self.new_path(original)?;
        }
        // The first link to a file outside has become that file.
        Ok((piece.original() != Some(&piece.path)).then_some(piece))
    }

    fn new_path(&self, saved: &Path) -> Result<Path, Refusal> {
        let path = self.outside.get(saved).unwrap_or(saved);
        if !path.starts_with(&self.only) {
            return Ok(path.clone());
        }
        path.names()
            .skip(self.only.names().count())
            .try_fold(self.to.clone(), |above, name| above.join(name))
    }
}
