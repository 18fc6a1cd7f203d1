//! The server's rules for the requests of a backup.

use synod_fs_client::wire::{Request, Verdict};
use synod_fs_namespace::inode::{InodeQuery, Subject};
use synod_fs_namespace::{Change, Command, Path, Query, SNAPSHOTS};
use synod_http::Caller;
use synod_http::backup::PERMISSION;
use synod_tls::DENIED;

use super::snapshot_time_s;

const OUTDATED: &str = "this listing of a backup's snapshot would omit links, special files, \
    attributes, numeric owners or times in nanoseconds; upgrade the program that takes the backup";

/// Decides on a request of a backup. Returns `None` if the usual permissions decide.
pub(crate) fn authorize(caller: &Caller, request: &Request) -> Option<Verdict> {
    if !is_needed(request) || !caller.has(PERMISSION) {
        return None;
    }
    Some(match request {
        // Only the backup of an unsupported release lists by path. It would save a link as an empty
        // file, and call the backup whole. Without the prefix, it would retry until its timeout.
        Request::Query(Query::Entries(path, _)) if is_in_snapshot(path) => {
            Verdict::Denied(format!("{DENIED}: {OUTDATED}"))
        }
        _ => Verdict::Allowed,
    })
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
