//! The single writer of a file. HDFS calls this a lease; here it is an upload lock of the master.
//!
//! Each writing request has its own session, so a lock that cannot be freed ends with its timeout.

use std::time::Duration;

use axum::body::Body;
use synod_fs_client::inode::{
    InodeError, Lock, LockFamily, LockMode, Op, SessionId, Stat, Subject,
};
use synod_fs_client::{Client, Error, File, InodeId, Path, Refusal, Session};

use crate::webhdfs::contents::{begin_transfer, regular};
use crate::webhdfs::upload::Creation;
use crate::webhdfs::{Call, Exception};

/// Time for which the files of a dead node stay locked.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A change of a file's contents.
pub(crate) enum Write {
    Create(Creation, Body),
    Append(Body),
    Truncate(u64),
    Concat(Vec<Path>),
}

/// The locks of one request.
pub(crate) struct Lease {
    client: Client,
    session: Session,
    /// The session's incarnation in which `locks` were taken.
    incarnation: Option<u64>,
    locks: Vec<(InodeId, Lock)>,
}

/// An upload lock on a whole file, without its session.
const WHOLE_FILE: Lock = Lock {
    session: SessionId(0),
    owner: 0,
    family: LockFamily::Upload,
    mode: LockMode::Exclusive,
    first: 0,
    last: u64::MAX,
    pid: 0,
};

/// The lock on the parent directory that stands for the name of `path`. A new file has no inode to
/// lock until it is whole.
fn name_lock(path: &Path) -> Lock {
    let hash = synod_codec::hash(path.name().unwrap_or_default().as_bytes());
    Lock { first: hash, last: hash, ..WHOLE_FILE }
}

impl Lease {
    async fn hold(&mut self, subject: Subject, lock: Lock) -> Result<Stat, Error> {
        let lock = Lock { session: self.session.id(), ..lock };
        let outcome = self.client.perform(Op::Lock(subject, lock)).await?;
        let stat = outcome.stats.into_iter().next().ok_or(Refusal::NotFound)?;
        self.locks.push((stat.status.id, lock));
        Ok(stat)
    }

    /// Locks the name of `path`, and the file that has it, if any. The parent directory must exist.
    pub(crate) async fn reserve(&mut self, path: &Path) -> Result<(), Error> {
        self.hold((&path.parent()).into(), name_lock(path)).await?;
        match self.hold(path.into(), WHOLE_FILE).await {
            Ok(_) | Err(Error::Refused(Refusal::NotFound)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Locks a file, and opens it with the length that it has under the lock.
    pub(crate) async fn take(&mut self, path: &Path) -> Result<(File, Stat), Exception> {
        let stat = self.hold(path.into(), WHOLE_FILE).await?;
        if stat.is_read_only {
            return Err(Refusal::ReadOnly.into());
        }
        Ok((regular(&self.client, path, &stat)?, stat))
    }

    /// Takes the locks again if the session may have ended. Fails if another writer has one.
    pub(crate) async fn keep(&mut self) -> Result<(), Error> {
        let incarnation = Some(self.session.confirm().await?);
        if incarnation != self.incarnation {
            for (inode, lock) in std::mem::take(&mut self.locks) {
                self.hold(inode.into(), lock).await?;
            }
            self.incarnation = incarnation;
        }
        Ok(())
    }
}

impl Call {
    /// Performs a write as the file's only writer.
    pub(crate) async fn write_alone(&self, write: Write) -> Result<(), Exception> {
        let (permit, call) = (begin_transfer().await?, self.clone());
        // The request's future is dropped when the client disconnects, but the cleanup must run.
        let task = tokio::spawn(async move {
            let _permit = permit;
            let write = match write {
                Write::Create(creation, body) => match call.upload_whole(&creation, body).await? {
                    Some(body) => Write::Create(creation, body),
                    None => return Ok(()),
                },
                write => write,
            };
            let mut lease = call.begin_lease().await?;
            let result = match write {
                Write::Create(creation, body) => call.upload_new(&mut lease, creation, body).await,
                Write::Append(body) => call.upload_more(&mut lease, body).await,
                Write::Truncate(length) => call.cut(&mut lease, length).await,
                Write::Concat(sources) => call.join(&mut lease, sources).await,
            };
            // The write's result stands. After a failure here, the locks end with the timeout.
            lease.session.end().await.ok();
            result
        });
        task.await.expect("a write does not panic")
    }

    async fn begin_lease(&self) -> Result<Lease, Error> {
        let session = Session::begin(&self.client, TIMEOUT).await?;
        let incarnation = session.incarnation();
        Ok(Lease { client: self.client.clone(), session, incarnation, locks: Vec::new() })
    }

    /// Refuses a second writer in the first of its two steps, before it sends any bytes.
    pub(crate) async fn check_no_writer(&self) -> Result<(), Error> {
        self.check_free(&self.path, WHOLE_FILE).await
    }

    /// Like `check_no_writer`, for a file that another request is creating.
    pub(crate) async fn check_no_creator(&self) -> Result<(), Error> {
        self.check_free(&self.path.parent(), name_lock(&self.path)).await
    }

    async fn check_free(&self, path: &Path, lock: Lock) -> Result<(), Error> {
        match self.client.conflict(path, lock).await {
            Ok(Some(_)) => Err(InodeError::Locked.into()),
            Ok(None) | Err(Error::Refused(Refusal::NotFound)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
