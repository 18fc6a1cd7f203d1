//! The server's rules for the requests of a backup.

use synod_fs_client::wire::{Authorization, Declined, Request};
use synod_fs_namespace::inode::{InodeAnswer, InodeQuery, Stat, Subject};
use synod_fs_namespace::{Answer, Change, Command, Path, Query, SNAPSHOTS};
use synod_http::Caller;
use synod_http::backup::PERMISSION;
use synod_tls::DENIED;

use super::piece::{is_hard_linked, is_plain};
use super::snapshot_time_s;
use crate::master::Master;

const OUTDATED: &str = "this listing of a backup's snapshot would omit links, special files, \
    attributes, numeric owners or times in nanoseconds; upgrade the program that takes the backup";

impl Master {
    /// Decides on a request of a backup. Returns `None` if the usual permissions decide.
    pub(crate) async fn authorize_backup(
        &self,
        caller: &Caller,
        request: &Request,
    ) -> Option<Authorization> {
        if !is_needed(request) || !caller.has(PERMISSION) {
            return None;
        }
        // The backup of the first releases lists by path. It would save a link as an empty file, and
        // call the backup whole.
        if let Request::Query(Query::Entries(path, after)) = request
            && is_in_snapshot(path)
        {
            match self.has_extensions(path, after).await {
                Ok(false) => {}
                // Without this prefix, clients repeat the request until their timeout.
                Ok(true) => return Some(Authorization::Denied(format!("{DENIED}: {OUTDATED}"))),
                Err(_) => return Some(Authorization::Outdated),
            }
        }
        Some(Authorization::Allowed)
    }

    /// Whether a directory, or an entry on one page of it, has more than a `Status` shows.
    async fn has_extensions(&self, directory: &Path, after: &str) -> Result<bool, Declined> {
        let is_extended = |stat: &Stat| !is_plain(stat) || is_hard_linked(stat);
        let page = InodeQuery::Entries(directory.into(), after.into());
        for query in [InodeQuery::Stat(directory.into()), page] {
            // The listing itself reports a directory that does not exist.
            let Ok(Answer::Inode(Ok(answer))) = self.query(Query::Inode(query)).await? else {
                break;
            };
            let is_found = match &*answer {
                InodeAnswer::Stat(stat) => is_extended(stat),
                InodeAnswer::Entries((_, page)) => page.iter().any(|(_, stat)| is_extended(stat)),
                _ => false,
            };
            if is_found {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Whether a backup sends such a request. It changes nothing but its own snapshot.
fn is_needed(request: &Request) -> bool {
    let is_parent = |path: &Path| path.names().eq([SNAPSHOTS]);
    let is_snapshot = |path: &Path| is_in_snapshot(path) && path.names().count() == 2;
    match request {
        Request::Command(Command::Change(_, path, change)) => match change {
            Change::MakeDirectory(_) => is_parent(path),
            Change::Snapshot(to) => is_snapshot(to),
            Change::Delete { .. } | Change::Purge => is_snapshot(path),
            _ => false,
        },
        Request::Query(Query::Status(path) | Query::Entries(path, _)) => {
            is_parent(path) || is_in_snapshot(path)
        }
        Request::Query(Query::Inode(
            InodeQuery::Stat(subject)
            | InodeQuery::Entries(subject, _)
            | InodeQuery::Attributes(subject),
        )) => !matches!(subject, Subject::Path(path) if !is_in_snapshot(path)),
        Request::Query(Query::Chunks(..)) | Request::Read(..) => true,
        _ => false,
    }
}

/// Whether the path is a backup's snapshot, or lies in one.
fn is_in_snapshot(path: &Path) -> bool {
    let mut names = path.names();
    names.next() == Some(SNAPSHOTS) && names.next().and_then(snapshot_time_s).is_some()
}
