//! Checks the permissions of file system requests.
//!
//! Permissions apply to paths with a trailing `/`: `/data/` covers `/data` and everything below it.
//! Requests about contents name a file or a chunk by a guessable number. A caller without access to
//! the whole file system must therefore state [the file's path](Request::Within), which this node's
//! copy of the master must confirm. A mount names inodes by number, and the copy supplies their paths.

use std::cell::RefCell;
use std::collections::BTreeMap;

use synod_fs_client::wire::{Authorization, Request};
use synod_fs_namespace::disks::DiskQuery;
use synod_fs_namespace::inode::{InodeQuery, Name, Op, ReservationId, Right};
use synod_fs_namespace::{Change, Command, InodeId, Namespace, Path, Query};
use synod_http::{Caller, Denial};
use synod_rights::{CLUSTER, Kind, Names};

use crate::master::Master;

pub(crate) const FS: &str = "fs";

/// Finds the path by which the rights to an inode are checked.
type Locate<'a> = &'a dyn Fn(InodeId) -> Path;

pub(crate) fn verdict(check: Result<(), Denial>) -> Authorization {
    check.map_or_else(
        |denial| Authorization::Denied(denial.to_string()),
        |()| Authorization::Allowed,
    )
}

fn has_all(caller: &Caller, kind: Kind) -> bool {
    caller.has(kind.on(FS, Names::One(b"/")))
}

/// Whether the caller may read and write all files.
pub(crate) fn is_unrestricted(caller: &Caller) -> bool {
    has_all(caller, Kind::Read) && has_all(caller, Kind::Write)
}

pub(crate) fn has(caller: &Caller, kind: Kind, path: &Path) -> bool {
    caller.has(kind.on(FS, Names::One(name(path).as_bytes())))
}

fn may(caller: &Caller, kind: Kind, path: &Path) -> Result<(), Denial> {
    caller.may(kind.on(FS, Names::One(name(path).as_bytes())))
}

/// Checks the permission to see a path's status. Write permission suffices, since a writer must
/// open the file.
fn may_see(caller: &Caller, path: &Path) -> Result<(), Denial> {
    if has(caller, Kind::Write, path) { Ok(()) } else { may(caller, Kind::Read, path) }
}

/// Checks that the caller's credential is still valid.
fn require_user(caller: &Caller) -> Result<(), Denial> {
    if caller.is_valid() { Ok(()) } else { may(caller, Kind::Read, &Path::root()) }
}

fn require_node(caller: &Caller) -> Result<(), Denial> {
    if caller.is_trusted_as_node() {
        return Ok(());
    }
    let advice = match caller.is_stranger() {
        true => {
            "; a service demands a login, so the members must name a storage node's machine in \
                 `trusted_hosts`, or its user in `local_users`"
        }
        false => "",
    };
    Err(caller.deny(format!("this request of the file system is for nodes{advice}")))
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
    ) -> Authorization {
        if let Some(verdict) = self.authorize_backup(caller, request).await {
            return verdict;
        }
        let kind = match request {
            Request::Read(..)
            | Request::Query(Query::Chunks(..))
            | Request::StaleQuery(Query::Chunks(..)) => Kind::Read,
            Request::Write(..) | Request::Command(Command::Lease(_)) => Kind::Write,
            _ => return self.authorize_names(caller, request).await,
        };
        // Writing under an unchecked lease can copy any chunk, so it also needs read access to
        // everything.
        if has_all(caller, kind) && has_all(caller, Kind::Read) {
            return Authorization::Allowed;
        }
        let path = within.unwrap_or_else(Path::root);
        let Some(paths) = self.locate(caller, Vec::from_iter(path.inode())).await else {
            return Authorization::Outdated;
        };
        if let Err(denial) = may(caller, kind, paths.values().next().unwrap_or(&path)) {
            return verdict(Err(denial));
        }
        let look = async || {
            let (request, path) = (request.clone(), path.clone());
            self.group.look(move |state| is_about(state, &request, &path)).await == Some(true)
        };
        // This copy may be behind the one that the client has asked.
        if look().await {
            return Authorization::Allowed;
        }
        let is_current = self.catch_up().await.is_ok();
        match request {
            _ if is_current && look().await => Authorization::Allowed,
            Request::Read(..) | Request::Write(..) => Authorization::Outdated,
            _ if !is_current => Authorization::Outdated,
            _ => verdict(Err(
                caller.deny(format!("the file is not at {:?} any more", path.as_str()))
            )),
        }
    }

    /// Checks a request that names inodes by their paths or by their numbers.
    async fn authorize_names(&self, caller: &Caller, request: &Request) -> Authorization {
        // The rights to the whole file system cover every inode, and need no lookup.
        let numbers = if has_all(caller, Kind::Admin) {
            Vec::new()
        } else {
            numbers_in(request, !is_unrestricted(caller))
        };
        let Some(paths) = self.locate(caller, numbers).await else {
            return Authorization::Outdated;
        };
        if let Err(denial) =
            authorize_by(caller, request, &|id| paths.get(&id).cloned().unwrap_or_else(Path::root))
        {
            return verdict(Err(denial));
        }

        // A user with rights to one directory could otherwise replace it with one that has no quota.
        for path in unlinked_by(request)
            .into_iter()
            .filter(|path| !has(caller, Kind::Write, &path.parent()))
        {
            let own = path.clone();
            match self.group.look(move |state| state.has_quota(&own)).await {
                Some(true) if !has(caller, Kind::Admin, path) => {
                    return verdict(may(caller, Kind::Admin, path));
                }
                Some(_) => {}
                None => return Authorization::Outdated,
            }
        }
        Authorization::Allowed
    }

    /// For each inode, the path at which the caller has the most rights. That is the root if it has
    /// none, so that a denial reveals no name. `None` if this node cannot find out.
    async fn locate(&self, caller: &Caller, ids: Vec<InodeId>) -> Option<BTreeMap<InodeId, Path>> {
        let rank = |path: &Path| {
            [Kind::Admin, Kind::Write, Kind::Read].map(|kind| has(caller, kind, path))
        };
        let look = async || {
            let ids = ids.clone();
            let all = move |state: &Namespace| {
                Vec::from_iter(ids.iter().map(|id| (*id, state.paths_of(*id))))
            };
            let best = self.group.look(all).await?.into_iter().map(|(id, paths)| {
                (id, paths.into_iter().filter(|path| rank(path).contains(&true)).max_by_key(rank))
            });
            Some(Vec::from_iter(best))
        };
        if ids.is_empty() {
            return Some(BTreeMap::new());
        }

        let mut found = look().await?;
        if found.iter().any(|(_, path)| path.is_none()) {
            // This copy may be behind the one that has given out the number.
            self.catch_up().await.ok()?;
            found = look().await?;
        }
        Some(found.into_iter().map(|(id, path)| (id, path.unwrap_or_else(Path::root))).collect())
    }
}

/// The inodes whose paths decide on the request. Unless `is_restricted`, only a change of a quota has one.
fn numbers_in(request: &Request, is_restricted: bool) -> Vec<InodeId> {
    let numbers = RefCell::new(Vec::new());
    let note = |id| {
        numbers.borrow_mut().push(id);
        Path::root()
    };
    match request {
        Request::Command(Command::Inode(_, _, op)) if is_restricted => drop(op.needs_by(&note)),
        Request::Command(Command::Inode(_, _, op)) => drop(op.administers(&note)),
        Request::Query(Query::Inode(query)) | Request::StaleQuery(Query::Inode(query))
            if is_restricted =>
        {
            drop(query.subject_by(&note));
        }
        _ => {}
    }
    numbers.into_inner()
}

/// The paths whose present inodes the request would remove, move or replace.
fn unlinked_by(request: &Request) -> Vec<&Path> {
    let names = match request {
        Request::Command(Command::Change(_, path, Change::Delete { .. })) => return vec![path],
        Request::Command(Command::Change(_, path, Change::Rename { to, .. })) => {
            return vec![path, to];
        }
        Request::Command(Command::Inode(
            _,
            _,
            Op::Remove { name, .. } | Op::RemoveBy { name, .. },
        )) => vec![name],
        Request::Command(Command::Inode(_, _, Op::Rename { from, to, .. })) => vec![from, to],
        _ => Vec::new(),
    };
    names
        .into_iter()
        .filter_map(|name| if let Name::Path(path) = name { Some(path) } else { None })
        .collect()
}

fn is_about(state: &Namespace, request: &Request, path: &Path) -> bool {
    path.inode().or_else(|| state.find(path)).is_some_and(|file| match request {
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
    authorize_by(caller, request, &|_| Path::root())
}

/// Like `authorize_by_path`, with the paths of the inodes that the request names by number.
fn authorize_by(caller: &Caller, request: &Request, locate: Locate<'_>) -> Result<(), Denial> {
    let require_node = || require_node(caller);
    match request {
        Request::Command(Command::Change(_, path, change)) => {
            authorize_change(caller, path, change)
        }
        Request::Command(Command::Inode(
            _,
            _,
            Op::EnableObjects | Op::EnableLevel6 | Op::EnableLevel8 | Op::Pack(_) | Op::Recall(_),
        )) => require_node(),
        Request::Command(Command::Inode(_, reservation, op)) => {
            authorize_op(caller, op, *reservation, locate)
        }
        // Staging needs this. With these rights, a caller can make a primary prepare any mutation anyway.
        Request::Prepare(_) if is_unrestricted(caller) => Ok(()),
        Request::Command(Command::Disk(..))
        | Request::Query(Query::Disk(DiskQuery::Release(_))) => {
            match caller.has(Kind::Admin.on(FS, Names::All)) {
                true => Ok(()),
                false => caller.may(Kind::Admin.on(CLUSTER, Names::All)),
            }
        }
        Request::Query(query) | Request::StaleQuery(query) => match query {
            Query::Inode(query) => match (query, query.subject_by(locate)) {
                (_, None) => require_user(caller),
                (InodeQuery::Room { for_writing: true, .. }, Some(path)) => {
                    may(caller, Kind::Write, &path)
                }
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
            | Query::Disk(DiskQuery::Space | DiskQuery::Departure(_) | DiskQuery::Unaccounted) => {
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
            Command::Lease(_)
            | Command::Commit(_)
            | Command::Duty(..)
            | Command::Adopt(..)
            | Command::InSession(..),
        )
        | Request::Write(..)
        | Request::Prepare(_)
        | Request::Authorize(_)
        | Request::Read(..)
        | Request::InSession(_)
        | Request::Within(..) => require_node(),
    }
}

fn authorize_change(caller: &Caller, path: &Path, change: &Change) -> Result<(), Denial> {
    match change {
        // Either shows the contents under another name.
        Change::Rename { to, .. } => [(Kind::Write, path), (Kind::Read, path), (Kind::Write, to)]
            .into_iter()
            .try_for_each(|(kind, path)| may(caller, kind, path)),
        Change::Snapshot(to) => {
            may(caller, Kind::Read, path).and_then(|()| may(caller, Kind::Write, to))
        }
        Change::MakeDirectory(_)
        | Change::Create { .. }
        | Change::Delete { .. }
        | Change::Undelete
        | Change::Purge
        | Change::Set(_) => may(caller, Kind::Write, path),
    }
}

fn authorize_op(
    caller: &Caller,
    op: &Op,
    reservation: Option<ReservationId>,
    locate: Locate<'_>,
) -> Result<(), Denial> {
    require_user(caller)?;
    if matches!(op, Op::Renew(_)) && !op.needs().is_empty() {
        // A session that keeps files learns nothing about them, so the mount of one folder may have one.
        return caller.may(Kind::Read.on(FS, Names::Any));
    }
    op.administers(locate).map_or(Ok(()), |path| may(caller, Kind::Admin, &path))?;

    // A reservation makes other clients wait.
    let reserving = reservation.map(|_| (Right::Write, Path::root()));
    op.needs_by(locate).into_iter().chain(reserving).try_for_each(|(right, path)| match right {
        Right::Read => may(caller, Kind::Read, &path),
        Right::Write => may(caller, Kind::Write, &path),
    })
}
