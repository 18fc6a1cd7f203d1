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
    /// The session's incarnation in which `files` were locked.
    incarnation: Option<u64>,
    files: Vec<InodeId>,
}

impl Lease {
    /// The lock to ask for.
    pub(crate) fn lock(&self) -> Lock {
        self.session.lock(LockFamily::Upload, 0, LockMode::Exclusive)
    }

    /// Records a file that was made with [`lock`](Self::lock).
    pub(crate) fn add(&mut self, file: InodeId) {
        self.files.push(file);
    }

    /// Locks a file, and opens it with the length that it has under the lock.
    pub(crate) async fn take(&mut self, path: &Path) -> Result<(File, Stat), Exception> {
        let outcome = self.client.perform(Op::Lock(path.into(), self.lock())).await?;
        let stat = outcome.stats.into_iter().next().ok_or(Refusal::NotFound)?;
        if stat.is_read_only {
            return Err(Refusal::ReadOnly.into());
        }
        self.add(stat.status.id);
        Ok((regular(&self.client, path, &stat)?, stat))
    }

    /// Takes the locks again if the session may have ended. Fails if another writer has one.
    pub(crate) async fn keep(&mut self) -> Result<(), Error> {
        let incarnation = Some(self.session.confirm().await?);
        if incarnation != self.incarnation {
            for file in &self.files {
                self.client.perform(Op::Lock(Subject::Id(*file), self.lock())).await?;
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
        Ok(Lease { client: self.client.clone(), session, incarnation, files: Vec::new() })
    }

    /// Refuses a second writer in the first of its two steps, before it sends any bytes.
    pub(crate) async fn check_no_writer(&self) -> Result<(), Error> {
        let (session, family, mode) = (SessionId(0), LockFamily::Upload, LockMode::Exclusive);
        let lock = Lock { session, owner: 0, family, mode, first: 0, last: u64::MAX, pid: 0 };
        match self.client.conflict(&self.path, lock).await {
            Ok(Some(_)) => Err(InodeError::Locked.into()),
            Ok(None) | Err(Error::Refused(Refusal::NotFound)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
