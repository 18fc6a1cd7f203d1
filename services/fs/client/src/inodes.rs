//! Requests about inodes: links, special files, numeric owners, truncation and extended attributes.
//!
//! Changes fail with [`InodeError::NotUpgraded`] below feature level 3. Nodes of an older version
//! close the connection instead, so that a request ends only with its timeout.
//!
//! Next: `Links::master` in `links.rs` sends the request, and `server/src/connection.rs` receives
//! it.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use synod_fs_namespace::inode::{
    InodeAnswer, InodeError, InodeQuery, Kind, Lock, Make, Name, Op, Opened, Outcome,
    ReservationId, Stat, Subject, Update,
};
use synod_fs_namespace::objects::{ObjectAnswer, ObjectQuery};
use synod_fs_namespace::quotas::{Quota, Room};
use synod_fs_namespace::{Answer, Command, Done, InodeId, Query, Response};
use tokio::time::sleep;

use crate::wire::Request;
use crate::{Client, Error, File, Path, Refusal};

/// Time without an answer after which the members are checked for an older version.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);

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
    /// Whether the cluster accepts an [`Op`]. Once that is true, no request is sent.
    pub async fn is_extended(&self) -> Result<bool, Error> {
        self.probe(InodeQuery::IsExtended, self.known_extended()).await
    }

    /// Like `is_extended`, for the operations and queries of feature level 5.
    pub async fn has_objects(&self) -> Result<bool, Error> {
        self.probe(InodeQuery::HasObjects, self.known_objects()).await
    }

    /// Like `is_extended`, for the rules and operations of feature level 6.
    pub async fn has_level_6(&self) -> Result<bool, Error> {
        self.probe(InodeQuery::HasLevel6, self.known_level_6()).await
    }

    pub(crate) async fn probe(&self, query: InodeQuery, known: &AtomicBool) -> Result<bool, Error> {
        if known.load(Relaxed) {
            return Ok(true);
        }
        // A slow or unreachable cluster must not pass for an old one.
        let request = Request::StaleQuery(Query::Inode(query.clone()));
        let old_member_found = async {
            loop {
                sleep(PROBE_INTERVAL).await;
                if self.links().some_member_hangs_up_on(&request).await {
                    break;
                }
            }
        };
        let is_enabled = tokio::select! {
            answer = self.query_inode(query) => match answer {
                // The query is given up once two members have hung up on it.
                Err(_) if self.links().some_member_hangs_up_on(&request).await => false,
                answer => {
                    matches!(answer?, InodeAnswer::IsExtended(true) | InodeAnswer::HasObjects(true) | InodeAnswer::HasLevel6(true) | InodeAnswer::MayStage(true))
                }
            },
            () = old_member_found => false,
        };
        Ok(known.fetch_or(is_enabled, Relaxed) || is_enabled)
    }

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

    /// The space at an inode for files with this many copies. Needs feature level 5, like the next two.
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
        let response: Response = self.links().master(&request, self.timeout()).await?;

        // Only an answered request frees its session. Any other may still take effect.
        self.end_request(id);
        let Done::Inode(outcome) = response? else { return Err(Error::unexpected()) };
        Ok(*outcome?)
    }

    /// Opens the file that `stat` describes, without a request. A user who has rights to a part of
    /// the file system only must give its `path`, or [`Path::of_inode`]; others may give the root.
    pub fn file(&self, path: &Path, stat: &Stat) -> Result<File, Error> {
        let layout = stat.status.layout.ok_or(Refusal::IsADirectory)?;
        if stat.kind != Kind::File {
            return Err(InodeError::WrongKind.into());
        }
        Ok(File::new(self.clone(), path, stat.status.id, layout, stat.status.size))
    }

    async fn query_inode(&self, query: InodeQuery) -> Result<InodeAnswer, Error> {
        match self.query(Query::Inode(query), None).await? {
            Answer::Inode(answer) => Ok(*answer?),
            _ => Err(Error::unexpected()),
        }
    }
}

fn first_stat(outcome: Outcome) -> Result<Stat, Error> {
    outcome.stats.into_iter().next().ok_or_else(Error::unexpected)
}
