//! Writes the pieces of a restore so that nothing becomes public as a side effect.
//!
//! A file shows no byte before its ACL is known. A bucket or an object that exists keeps its access
//! if the saved one could be wider.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::iter::successors;
use std::time::Duration;

use bytes::Bytes;
use synod_fs_client::objects::public::is_granting;
use synod_fs_client::objects::{ACL, Attributes, WITHHELD};
use synod_fs_client::{Client, Error, Path, Refusal};
use synod_http::status::Status as NodeStatus;
use synod_net::http::{self, Request, Timeouts};
use synod_tls::Connector;

use super::Done;
use super::piece::Piece;

const KEPT_BUCKET: &str = "the bucket is in use, so its saved ACL, policy and rules are left out; \
    its objects are restored. To publish it, run `aws s3api put-bucket-acl --acl public-read` or \
    `aws s3api put-bucket-policy`";
const KEPT_OBJECT: &str = "the saved access is left out, because the object has been made private \
    since; its contents are restored. To publish it, run `aws s3api put-object-acl --acl public-read`";
const MAX_STATUS_BYTES: usize = 1 << 20;

/// The access of the file that a restored one replaces.
#[derive(Clone)]
enum Replaced {
    /// The file is missing, unfinished or public, so the saved ACL applies.
    Open,
    /// The file has no ACL.
    Unset,
    /// The file has this ACL, which grants nothing.
    Private(Bytes),
}

pub(super) struct Exposure<'a> {
    client: &'a Client,
    /// Whether the cluster awaits this restore. Files without an ACL are then an earlier attempt's.
    is_awaited: bool,
    /// Whether each directory that is being filled was in use before.
    directories: RefCell<BTreeMap<Path, bool>>,
    /// The files whose last piece is still to come.
    files: RefCell<BTreeMap<Path, Replaced>>,
}

/// Whether the cluster was created from a backup, and still lacks its files. `false` if no node answers.
pub(super) async fn is_awaited(nodes: &[String], timeout: Duration) -> bool {
    let http = http::Client::new(Connector::current(), Timeouts::new(timeout, timeout));
    for address in nodes {
        let ask = async {
            let response = http.send(address, &Request::get("/status")).await.ok()?;
            let body = response.success().await.ok()?.bytes(MAX_STATUS_BYTES).await.ok()?;
            serde_json::from_slice::<NodeStatus>(&body).ok()
        };
        if let Some(status) = ask.await {
            return status.unrestored.iter().any(|name| name == "fs");
        }
    }
    false
}

impl<'a> Exposure<'a> {
    pub(super) fn new(client: &'a Client, is_awaited: bool) -> Self {
        Self { client, is_awaited, directories: RefCell::default(), files: RefCell::default() }
    }

    /// The directories at or above a piece that must be [examined](Self::examine) before it is written.
    pub(super) fn unexamined(&self, piece: &Piece) -> Vec<Path> {
        let nearest = if piece.layout.is_none() { piece.path.clone() } else { piece.path.parent() };
        successors(Some(nearest), |path| path.name().map(|_| path.parent()))
            .take_while(|path| !self.directories.borrow().contains_key(path))
            .collect()
    }

    /// Notes whether a directory is in use. Its own piece comes too late for that, after its entries.
    pub(super) async fn examine(&self, path: Path) -> Done {
        let is_in_use = match self.client.find(&path).await? {
            Some(found) if found.size > 0 && !self.is_awaited => true,
            // A bucket from a node's settings has no ACL, and so gets the saved one.
            Some(_) => self.attributes(&path).await?.is_some_and(|own| own.contains_key(ACL)),
            None => false,
        };
        self.directories.borrow_mut().insert(path, is_in_use);
        Ok(())
    }

    /// Writes a piece. Returns the reason if a part of its saved access was left out.
    pub(super) async fn write(&self, piece: &mut Piece) -> Done<Option<&'static str>> {
        if piece.layout.is_none() {
            let is_kept = self.keep_settings(piece).await?;
            piece.write(self.client, None).await?;
            return Ok(is_kept.then_some(KEPT_BUCKET));
        }
        if piece.original().is_some() || piece.special().is_some() {
            return piece.write(self.client, None).await.map(|()| None);
        }
        Ok(self.write_file(piece).await?.then_some(KEPT_OBJECT))
    }

    /// Drops the saved settings of a bucket that is in use and lacks one of them. Their return could
    /// publish or delete the objects that were stored since the backup.
    async fn keep_settings(&self, piece: &mut Piece) -> Done<bool> {
        let is_in_use = self.directories.borrow_mut().remove(&piece.path) == Some(true);
        let saved = piece.settings();
        if !is_in_use || saved.is_empty() {
            return Ok(false);
        }
        let present = self.attributes(&piece.path).await?.unwrap_or_default();
        let differs = saved.iter().any(|(name, value)| present.get(name) != Some(value));
        if differs {
            piece.drop_settings();
        }
        Ok(differs)
    }

    /// Returns whether the file keeps a narrower access than the saved one.
    async fn write_file(&self, piece: &mut Piece) -> Done<bool> {
        let replaced = match piece.is_first {
            true => self.replaced(&piece.path).await?,
            false => self.files.borrow_mut().remove(&piece.path).unwrap_or(Replaced::Open),
        };
        let saved_grants = piece.acl().map(|acl| is_granting(acl));
        let (is_kept, first_acl) = match &replaced {
            Replaced::Private(acl) => (saved_grants != Some(false), Some(acl.clone())),
            Replaced::Unset if saved_grants == Some(true) && !self.is_awaited => (true, None),
            Replaced::Unset | Replaced::Open => (false, None),
        };
        if is_kept {
            piece.drop_settings();
        }

        // A backup of 0.1.3 has the ACL only in the last piece of a file.
        let first_acl = first_acl
            .or(piece.acl().filter(|_| saved_grants == Some(false)).cloned())
            .or((!piece.is_last).then(|| WITHHELD.into()));
        piece.write(self.client, first_acl.filter(|_| piece.is_first)).await?;
        if !piece.is_last {
            self.files.borrow_mut().insert(piece.path.clone(), replaced);
            return Ok(false);
        }

        // The master also withholds a whole file, if it looks like a temporary one.
        if piece.acl().is_none() {
            let own = self.attributes(&piece.path).await?.unwrap_or_default();
            if own.get(ACL).is_some_and(|acl| acl == WITHHELD) {
                piece.set_attribute(self.client, ACL, None, None).await?;
            }
        }
        Ok(is_kept)
    }

    async fn replaced(&self, path: &Path) -> Done<Replaced> {
        Ok(match self.attributes(path).await?.map(|mut own| own.remove(ACL)) {
            Some(None) => Replaced::Unset,
            Some(Some(acl)) if acl != WITHHELD && !is_granting(&acl) => Replaced::Private(acl),
            Some(Some(_)) | None => Replaced::Open,
        })
    }

    /// `None` if the path does not exist.
    async fn attributes(&self, path: &Path) -> Done<Option<Attributes>> {
        match self.client.attributes(path).await {
            Err(Error::Refused(Refusal::NotFound)) => Ok(None),
            attributes => attributes.map(Some),
        }
    }
}
