//! The in-process interface to the store, for front ends such as the etcd API.
//!
//! It works on any node. Followers pass writes to the leader over the log's own connections, which
//! needs the log setting `forward_proposals`. The handle checks no permissions.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use synod_consensus::Refusal;
use synod_io::task::spawn_read_only;
use synod_kv_core::message::{Response, Revision};
use synod_kv_core::mvcc::{self, Configure, Done, Read, Reply, Settings, Write};
use synod_kv_core::wire::encode_write;
use synod_kv_core::{LeaseRequest, Store};
use synod_runtime::{Answer, Call, Handle, Leadership, NodeStatus, Operation, Outcome};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep, timeout_at};

use crate::admission::{NotAdmitted, demand_of};
use crate::feed::Feed;
use crate::leases::LeaderLink;
use crate::mvcc::with_lease_id;
use crate::outbox::ReplyTo;
use crate::watched::{Answered, Question, Watched};

/// Time for which a call waits for a leader and for its outcome. The same as in etcd.
const TIMEOUT: Duration = Duration::from_secs(7);
/// Pause before a refused call is made again.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Makes requests to the store. Clones refer to the same store.
#[derive(Clone)]
pub struct StoreHandle {
    handle: Handle<Watched, ReplyTo>,
    feed: Arc<Feed>,
    leadership: watch::Receiver<Leadership>,
    pub(crate) leader: Arc<LeaderLink>,
}

/// The state that a read must reflect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Consistency {
    /// Every write that was answered, by any node, before the read began.
    Linearizable,
    /// The state that this node has applied, which may be stale.
    Serializable,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CallError {
    /// The store refused the request. Nothing changed.
    #[error("{0}")]
    Store(mvcc::Error),
    /// The log refused the request. Nothing changed. A missing leader or a full queue is reported
    /// only after seven seconds of retries.
    #[error("{0}")]
    Refused(Refusal),
    /// The leader was lost. The write may or may not take effect.
    #[error("the leader was lost, and the outcome is unknown")]
    Unknown,
    /// No outcome arrived within seven seconds. A write may or may not take effect.
    #[error("the request timed out, and the outcome is unknown")]
    TimedOut,
}

impl StoreHandle {
    /// Creates a handle for the group behind `handle`, whose store publishes to `feed`.
    pub(crate) fn new(
        handle: Handle<Watched, ReplyTo>,
        feed: Arc<Feed>,
        leader: Arc<LeaderLink>,
    ) -> Self {
        Self { leadership: handle.leader_changes(), handle, feed, leader }
    }

    /// Applies `write` at most once. When the call returns, this node has applied the write too.
    /// Dropping the future does not withdraw the write. Most renewals of leases bypass the log.
    pub async fn write(&self, write: &Write) -> Result<Done, CallError> {
        if let Write::KeepAlive { lease } = *write
            && let Some(reply) = Box::pin(self.ask_timers(LeaseRequest::Renew(lease))).await
        {
            return Ok(reply?);
        }

        let command = Bytes::from(encode_write(with_lease_id(write).as_ref().unwrap_or(write)));
        let deadline = Instant::now() + TIMEOUT;
        let _admitted = loop {
            match self.admit(&command, demand_of(write, &self.feed)).await {
                // Near the quota, a write waits until those in flight have shown their real size.
                Err(NotAdmitted::Busy) if Instant::now() < deadline => sleep(RETRY_DELAY).await,
                admitted => break admitted?,
            }
        };
        let answer = self.call(|reply| Call::Propose { command: command.clone(), reply });
        match answer.await? {
            Answer::Written(Outcome::Done(Response::Mvcc(reply))) => Ok(reply?),
            // The command could not be decoded, which only too deep a nesting causes.
            Answer::Written(Outcome::Done(_)) => Err(mvcc::Error::TooManyOps.into()),
            Answer::Written(_) | Answer::Read(_) | Answer::Operated(_) => Err(CallError::Unknown),
        }
    }

    /// Answers `read`. A read of many keys runs on a frozen copy, in a thread of its own.
    pub async fn read(&self, read: Read, consistency: Consistency) -> Result<Done, CallError> {
        let read = Arc::new(read);
        let answer = self.call(|reply| {
            let query = Question::Mvcc(read.clone());
            match consistency {
                Consistency::Linearizable => Call::Read { query, reply },
                Consistency::Serializable => Call::Local { query, reply },
            }
        });
        match answer.await? {
            Answer::Read(Outcome::Done(Answered::Mvcc(_, reply))) => Ok(reply?),
            Answer::Read(Outcome::Done(Answered::Long(read))) => Ok(self.scan(read).await?.1?),
            Answer::Written(_) | Answer::Read(_) | Answer::Operated(_) => Err(CallError::Unknown),
        }
    }

    /// Changes the members or the leader. Only the leader can.
    /// Errors: see [`CallError`]. Refusals are not retried.
    pub async fn operate(&self, operation: Operation) -> Result<(), CallError> {
        let (reply, answer) = ReplyTo::caller();
        self.handle.call(Call::Operate { operation, reply });
        match answer.await {
            Ok(Answer::Operated(Outcome::Done(()))) => Ok(()),
            Ok(Answer::Operated(Outcome::Refused(refusal))) => Err(CallError::Refused(refusal)),
            Ok(_) | Err(_) => Err(CallError::Unknown),
        }
    }

    /// Applies [`Configure::EnableEtcd`] unless this node has seen it. Call it before each request
    /// of an etcd client; after the first success it only reads a flag.
    /// Errors: see [`CallError`]. Every failure is retried for seven seconds.
    pub async fn enable_etcd(&self) -> Result<(), CallError> {
        if self.feed.is_etcd_enabled() {
            return Ok(());
        }
        Box::pin(self.propose_etcd()).await
    }

    async fn propose_etcd(&self) -> Result<(), CallError> {
        let deadline = Instant::now() + TIMEOUT;
        while !self.feed.is_etcd_enabled() {
            // Repeating this write is harmless, whatever the outcome of the last one.
            match self.write(&Write::Configure(Configure::EnableEtcd)).await {
                Err(_) if Instant::now() < deadline => sleep(RETRY_DELAY).await,
                written => return written.map(drop),
            }
        }
        Ok(())
    }

    /// The revision that this node has applied. No reply of this node has a higher one. The
    /// [feed](Self::feed) follows within moments.
    pub fn revision(&self) -> Revision {
        self.feed.applied_revision()
    }

    /// The events of this node's store.
    pub fn feed(&self) -> &Arc<Feed> {
        &self.feed
    }

    /// The settings as this node has applied them. For the newest ones, use [`Read::Settings`].
    pub fn settings(&self) -> Arc<Settings> {
        self.feed.settings()
    }

    /// This node's role, leader and epoch. Cheap enough for every request.
    pub fn leadership(&self) -> Leadership {
        *self.leadership.borrow()
    }

    pub fn leader_changes(&self) -> watch::Receiver<Leadership> {
        self.handle.leader_changes()
    }

    /// The status of the store's log, with its members and indexes.
    pub fn status(&self) -> NodeStatus {
        self.handle.status()
    }

    /// The group's handle, for the addresses of members.
    pub fn group(&self) -> &Handle<Watched, ReplyTo> {
        &self.handle
    }

    /// Indexes the history for reads at old revisions, in a thread of its own. Without this, the first
    /// such read does that.
    pub async fn index_history(&self) {
        self.look_at_copy(Store::index_history).await;
    }

    /// Evaluates `read` on a frozen copy of this node's state. Returns the copy's revision too.
    pub(crate) async fn scan(&self, read: Arc<Read>) -> Result<(Revision, Reply), CallError> {
        let scan = self.look_at_copy(move |store| (store.revision(), store.evaluate(&read)));
        scan.await.ok_or(CallError::Refused(Refusal::Busy))
    }

    /// Runs `look` on the apply thread. `None` if the node is busy or stopping.
    pub(crate) async fn look<T: Send + 'static>(
        &self,
        look: impl FnOnce(&Store) -> T + Send + 'static,
    ) -> Option<T> {
        let (sender, result) = oneshot::channel();
        // The caller may have given up.
        let look = move |state: &Watched, _| drop(sender.send(look(state.store())));
        self.handle.call(Call::Consult { look: Box::new(look), reply: ReplyTo::nobody() });
        result.await.ok()
    }

    /// Like [`look`](Self::look), on a frozen copy and in a thread of its own.
    pub(crate) async fn look_at_copy<T: Send + 'static>(
        &self,
        look: impl FnOnce(&Store) -> T + Send + 'static,
    ) -> Option<T> {
        // The permit comes first, so that waiting reads hold no copies.
        let permit = self.feed.scans.clone().acquire_owned().await;
        let store = self.look(Store::clone).await?;
        let scan = spawn_read_only(move || {
            let _permit = permit;
            look(&store)
        });
        scan.await.ok()
    }

    /// Makes a call, and makes it again while it is refused for a passing reason. A refused call
    /// had no effect, so this never applies a write twice.
    async fn call(
        &self,
        call: impl Fn(ReplyTo) -> Call<Watched, ReplyTo>,
    ) -> Result<Answer<Watched>, CallError> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let (reply, answer) = ReplyTo::caller();
            self.handle.call(call(reply));
            let answer = timeout_at(deadline, answer).await.map_err(|_| CallError::TimedOut)?;
            let refusal = match answer.map_err(|_| CallError::Unknown)? {
                Answer::Written(Outcome::Refused(refusal))
                | Answer::Read(Outcome::Refused(refusal)) => refusal,
                answer => return Ok(answer),
            };
            let is_passing = matches!(
                refusal,
                Refusal::NotLeader { .. } | Refusal::Busy | Refusal::ChangePending
            );
            if !is_passing || Instant::now() + 2 * RETRY_DELAY >= deadline {
                return Err(CallError::Refused(refusal));
            }
            sleep(RETRY_DELAY).await;
        }
    }
}

impl From<mvcc::Error> for CallError {
    fn from(error: mvcc::Error) -> Self {
        Self::Store(error)
    }
}
