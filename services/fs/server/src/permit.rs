//! Checks the permissions of file system requests.
//!
//! Permissions apply to paths with a trailing `/`: `/data/` covers `/data` and everything below it.
//! Requests about contents name a file or a chunk by a guessable number. A caller without access to
//! the whole file system must therefore state [the file's path](Request::Within), which this node's
//! copy of the master must confirm.

use synod_auth_core::{CLUSTER, Kind, Names};
use synod_fs_client::wire::{Request, Verdict};
use synod_fs_namespace::disks::DiskQuery;
use synod_fs_namespace::inode::{InodeQuery, Right};
use synod_fs_namespace::{Change, Command, Namespace, Path, Query};
use synod_http::{Caller, Denial};

use crate::master::Master;

const FS: &str = "fs";

pub(crate) fn verdict(check: Result<(), Denial>) -> Verdict {
    check.map_or_else(|denial| Verdict::Denied(denial.to_string()), |()| Verdict::Allowed)
}

fn has_all(caller: &Caller, kind: Kind) -> bool {
    caller.has(kind.on(FS, Names::One(b"/")))
}

/// Whether the caller may read and write all files.
pub(crate) fn is_unrestricted(caller: &Caller) -> bool {
    has_all(caller, Kind::Read) && has_all(caller, Kind::Write)
}

fn may(caller: &Caller, kind: Kind, path: &Path) -> Result<(), Denial> {
    caller.may(kind.on(FS, Names::One(name(path).as_bytes())))
}

/// Checks the permission to see a path's status. Write permission suffices, since a writer must
/// open the file.
fn may_see(caller: &Caller, path: &Path) -> Result<(), Denial> {
    let writes = caller.has(Kind::Write.on(FS, Names::One(name(path).as_bytes())));
    if writes { Ok(()) } else { may(caller, Kind::Read, path) }
}

/// Checks that the caller's credential is still valid.
fn require_user(caller: &Caller) -> Result<(), Denial> {
    if caller.is_valid() { Ok(()) } else { may(caller, Kind::Read, &Path::root()) }
}

fn name(path: &Path) -> String {
    format!("{}/", path.as_str().trim_end_matches('/'))
}

impl Master {
    /// Checks whether `caller` may send `request`. `within` is the path that it states for the file.
    pub(crate) async fn authorize(
        &self,
        caller: &Caller,
        request: &Request,
        within: Option<Path>,
    ) -> Verdict {
        if let Some(verdict) = self.authorize_backup(caller, request).await {
            return verdict;
        }
        let kind = match request {
            Request::Read(..)
            | Request::Query(Query::Chunks(..))
            | Request::StaleQuery(Query::Chunks(..)) => Kind::Read,
            Request::Write(..) | Request::Command(Command::Lease(_)) => Kind::Write,
            _ => return verdict(authorize_by_path(caller, request)),
        };
        // Writing under an unchecked lease can copy any chunk, so it also needs read access to
        // everything.
        if has_all(caller, kind) && has_all(caller, Kind::Read) {
            return Verdict::Allowed;
        }
        let path = within.unwrap_or_else(Path::root);
        if let Err(denial) = may(caller, kind, &path) {
            return verdict(Err(denial));
        }
        let look = async || {
            let (request, path) = (request.clone(), path.clone());
            self.group.look(move |state| is_about(state, &request, &path)).await == Some(true)
        };
        // This copy may be behind the one that the client has asked.
        if look().await {
            return Verdict::Allowed;
        }
        let is_current = self.catch_up().await.is_ok();
        match request {
            _ if is_current && look().await => Verdict::Allowed,
            Request::Read(..) | Request::Write(..) => Verdict::Outdated,
            _ if !is_current => Verdict::Outdated,
            _ => verdict(Err(
                caller.deny(format!("the file is not at {:?} any more", path.as_str()))
            )),
        }
    }
}

fn is_about(state: &Namespace, request: &Request, path: &Path) -> bool {
    state.find(path).is_some_and(|file| match request {
        Request::Query(Query::Chunks(id, _)) | Request::StaleQuery(Query::Chunks(id, _)) => {
            *id == file
        }
        Request::Command(Command::Lease(request)) => request.file == file,
        Request::Read(handle, ..) => state.has_chunk(file, *handle),
        Request::Write(lease, _) => state.has_granted(file, lease),
        _ => false,
    })
}

/// Checks a request that names its own paths, or is only for nodes.
pub(crate) fn authorize_by_path(caller: &Caller, request: &Request) -> Result<(), Denial> {
    let require_node = || match caller.is_trusted_as_node() {
        true => Ok(()),
        false => Err(caller.deny("this request of the file system is for nodes".into())),
    };
    match request {
        Request::Command(Command::Change(_, path, change)) => match change {
            // Either shows the contents under another name.
            Change::Rename { to, .. } => {
                [(Kind::Write, path), (Kind::Read, path), (Kind::Write, to)]
                    .into_iter()
                    .try_for_each(|(kind, path)| may(caller, kind, path))
            }
            Change::Snapshot(to) => {
                may(caller, Kind::Read, path).and_then(|()| may(caller, Kind::Write, to))
            }
            Change::MakeDirectory(_)
            | Change::Create { .. }
            | Change::Delete { .. }
            | Change::Undelete
            | Change::Purge
            | Change::Set(_) => may(caller, Kind::Write, path),
        },
        Request::Command(Command::Inode(_, reservation, op)) => {
            require_user(caller)?;
            // Only mounts reserve directories, and they name files by number.
            let reserving = reservation.map(|_| (Right::Write, Path::root()));
            op.needs().into_iter().chain(reserving).try_for_each(|(right, path)| match right {
                Right::Read => may(caller, Kind::Read, &path),
                Right::Write => may(caller, Kind::Write, &path),
            })
        }
        Request::Command(Command::Disk(..)) if caller.has(Kind::Admin.on(FS, Names::All)) => Ok(()),
        Request::Command(Command::Disk(..)) => caller.may(Kind::Admin.on(CLUSTER, Names::All)),
        Request::Query(query) | Request::StaleQuery(query) => match query {
            Query::Inode(query) => match (query, query.subject()) {
                (_, None) => require_user(caller),
                (InodeQuery::Stat(_) | InodeQuery::Lookup(_), Some(path)) => may_see(caller, &path),
                (_, Some(path)) => may(caller, Kind::Read, &path),
            },
            Query::Status(path) => may_see(caller, path),
            Query::Entries(path, _)
            | Query::Usage(path)
            | Query::Trash(path, _)
            | Query::Disk(DiskQuery::Check(path, _))
            | Query::TrashUsage(path) => may(caller, Kind::Read, path),
            Query::Servers => require_user(caller),
            Query::Health
            | Query::Survey
            | Query::Disk(DiskQuery::Space | DiskQuery::Departure(_)) => {
                may(caller, Kind::Read, &Path::root())
            }
            Query::Chunks(..)
            | Query::Holdings(..)
            | Query::Repairs(..)
            | Query::Disk(_)
            | Query::Locate(_)
            | Query::Roster(_)
            | Query::Reports => require_node(),
        },
        Request::DiskSpace => may(caller, Kind::Read, &Path::root()),
        Request::Push(_) => caller.may(Kind::Write.on(FS, Names::Any)),
        Request::Command(
            Command::Lease(_) | Command::Commit(_) | Command::Duty(..) | Command::Adopt(..),
        )
        | Request::Write(..)
        | Request::Prepare(_)
        | Request::Authorize(_)
        | Request::Read(..)
        | Request::Within(..) => require_node(),
    }
}
