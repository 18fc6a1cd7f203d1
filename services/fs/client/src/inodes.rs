//! Requests about inodes: links, special files, numeric owners, truncation and extended attributes.
//!
//! Next: `Links::master` in `links.rs` sends the request, and `server/src/connection.rs` receives
//! it.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use synod_fs_namespace::chunks::RequestId;
use synod_fs_namespace::inode::{
    Delegation, InodeAnswer, InodeError, InodeQuery, Kind, Lock, Make, Name, Op, Opened, Outcome,
    Owner, ReservationId, SessionId, Stat, Subject, Update,
};
use synod_fs_namespace::objects::{BUCKET_MODE, ObjectAnswer, ObjectQuery};
use synod_fs_namespace::quotas::{Quota, Room};
use synod_fs_namespace::{Answer, Command, Done, InodeId, Query, Response};

use crate::wire::Request;
use crate::{Access, Change, Client, Error, File, Path, Refusal};

/// Sends the query of this name, and unwraps the answer of the same name.
macro_rules! ask {
    ($client:expr, $name:ident($($argument:expr),+)) => {
        match $client.query_inode(InodeQuery::$name($($argument),+)).await? {
            InodeAnswer::$name(answer) => answer,
            _ => return Err(Error::unexpected()),
        }
    };
}

impl Client {
    /// The attributes of an inode.
    pub async fn stat(&self, subject: impl Into<Subject>) -> Result<Stat, Error> {
        Ok(ask!(self, Stat(subject.into())))
    }

    /// The attributes of the inode that has this name, if there is one.
    pub async fn lookup(&self, name: impl Into<Name>) -> Result<Option<Stat>, Error> {
        Ok(ask!(self, Lookup(name.into())))
    }

    /// The attributes of a file, with its first chunks.
    pub async fn open_inode(&self, subject: impl Into<Subject>) -> Result<Opened, Error> {
        Ok(ask!(self, Open(subject.into())))
    }

    /// Like `open_inode`, for the inode that has this name.
    pub async fn open_name(&self, name: Name) -> Result<Option<Opened>, Error> {
        Ok(ask!(self, OpenName(name)))
    }

    /// The delegations of a session that other clients wait for. The answer may be out of date.
    pub async fn recalls(&self, session: SessionId) -> Result<Vec<(InodeId, Delegation)>, Error> {
        let request = Request::StaleQuery(Query::Inode(InodeQuery::Recalls(session)));
        let (answer, _): (Result<Answer, Refusal>, Option<Duration>) =
            self.links().master(&request, self.timeout()).await?;
        let Answer::Inode(answer) = answer? else { return Err(Error::unexpected()) };
        let InodeAnswer::Recalls(recalls) = *answer? else { return Err(Error::unexpected()) };
        Ok(recalls)
    }

    /// A directory's parent, and up to 500 entries whose names come after `after`.
    pub async fn entries_after(
        &self,
        directory: impl Into<Subject>,
        after: &str,
    ) -> Result<(InodeId, Vec<(String, Stat)>), Error> {
        Ok(ask!(self, Entries(directory.into(), after.into())))
    }

    /// The extended attributes of an inode.
    pub async fn attributes(
        &self,
        subject: impl Into<Subject>,
    ) -> Result<BTreeMap<String, Bytes>, Error> {
        Ok(ask!(self, Attributes(subject.into())))
    }

    /// The lock of another holder that stands in the way of `lock`.
    pub async fn conflict(
        &self,
        subject: impl Into<Subject>,
        lock: Lock,
    ) -> Result<Option<Lock>, Error> {
        Ok(ask!(self, Conflict(subject.into(), lock)))
    }

    /// The path of a directory with snapshots, at or below `subject`.
    pub async fn snapshotted(&self, subject: impl Into<Subject>) -> Result<Option<String>, Error> {
        Ok(ask!(self, Snapshotted(subject.into())))
    }

    /// The space at an inode for files with this many copies.
    /// With `for_writing`, it fails for a user who may not write there.
    pub async fn room(
        &self,
        subject: impl Into<Subject>,
        copies: u8,
        for_writing: bool,
    ) -> Result<Room, Error> {
        let query = InodeQuery::Room { subject: subject.into(), copies, for_writing };
        match self.query_inode(query).await? {
            InodeAnswer::Room(room) => Ok(room),
            _ => Err(Error::unexpected()),
        }
    }

    /// The quotas at or below a directory, by the paths of their directories.
    pub async fn quotas(&self, subject: impl Into<Subject>) -> Result<Vec<(String, Quota)>, Error> {
        Ok(ask!(self, Quotas(subject.into())))
    }

    /// Sends a query about buckets or objects.
    pub async fn query_objects(&self, query: ObjectQuery) -> Result<ObjectAnswer, Error> {
        Ok(ask!(self, Object(query.into())))
    }

    /// Makes an inode in a directory that exists.
    pub async fn make(&self, make: Make) -> Result<Stat, Error> {
        first_stat(self.perform(Op::Make(make.into())).await?)
    }

    /// Makes a bucket that only its owner can enter through a mount, and the directories above it.
    pub async fn make_bucket(&self, path: &Path, owner: &str) -> Result<Stat, Error> {
        let mut make = Make::new(path, Kind::Directory);
        make.update.mode = Some(BUCKET_MODE);
        make.update.owner = Some(Owner { name: owner.into(), id: None });
        if self.find(&path.parent()).await?.is_none() {
            self.change(&path.parent(), Change::MakeDirectory(Access::new(owner, 0o755))).await?;
        }
        self.make(make).await
    }

    /// Changes the attributes or the length of an inode, atomically.
    pub async fn update(&self, subject: impl Into<Subject>, update: Update) -> Result<Stat, Error> {
        first_stat(self.perform(Op::Update(subject.into(), update.into())).await?)
    }

    /// Cuts a file to `size` bytes, or pads it with zeros.
    pub async fn truncate(&self, subject: impl Into<Subject>, size: u64) -> Result<Stat, Error> {
        let mut update = Update::default();
        update.size = Some(size);
        self.update(subject, update).await
    }

    /// Performs an operation, atomically and once.
    pub async fn perform(&self, op: Op) -> Result<Outcome, Error> {
        self.perform_under(None, op).await
    }

    /// Like `perform`, for a mount that reserves the directories that it makes.
    pub async fn perform_under(
        &self,
        reservation: Option<ReservationId>,
        op: Op,
    ) -> Result<Outcome, Error> {
        // Every attempt carries the same id, so the master applies the operation once.
        let id = self.begin_request();
        let request = Request::Command(Command::Inode(id, reservation, op));
        self.outcome(id, self.command(&request, self.timeout()).await?)
    }

    /// Ends the request for an operation, which the master has answered with `response`.
    pub(crate) fn outcome(&self, id: RequestId, response: Response) -> Result<Outcome, Error> {
        // Only an answered request frees its session. Any other may still take effect.
        self.end_request(id);
        match response? {
            Done::Inode(outcome) => Ok(*outcome?),
            Done::SessionEnded => Err(InodeError::SessionEnded.into()),
            _ => Err(Error::unexpected()),
        }
    }

    /// Opens the file that `stat` describes, without a request. A user who has rights to a part of
    /// the file system only must give its `path`, or [`Path::of_inode`]; others may give the root.
    pub fn file(&self, path: &Path, stat: &Stat) -> Result<File, Error> {
        let layout = stat.status.layout.ok_or(Refusal::IsADirectory)?;
        if stat.kind != Kind::File {
            return Err(InodeError::WrongKind.into());
        }
        let mut file = File::new(self.clone(), path, stat.status.id, layout, stat.status.size);
        file.is_read_only = stat.is_read_only;
        Ok(file)
    }

    pub(crate) async fn query_inode(&self, query: InodeQuery) -> Result<InodeAnswer, Error> {
        match self.query(Query::Inode(query), None).await? {
            Answer::Inode(answer) => Ok(*answer?),
            _ => Err(Error::unexpected()),
        }
    }
}

fn first_stat(outcome: Outcome) -> Result<Stat, Error> {
    outcome.stats.into_iter().next().ok_or_else(Error::unexpected)
}
