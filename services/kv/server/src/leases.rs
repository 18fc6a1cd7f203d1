//! Takes renewals of leases, and questions for their remaining time, to the leader's timers.
//!
//! Such a request costs a confirmed read. A follower passes it on as a client of the leader. If the
//! timers give no answer, for whatever reason, the caller uses the log or its own state instead.

use std::sync::Arc;
use std::time::{Duration, Instant};

use synod_client::{KvClient, Options, RequestError};
use synod_engine::{ClusterId, NodeId};
use synod_kv_core::LeaseRequest;
use synod_kv_core::mvcc::{Done, LeaseId, Output, Read, Reply, Write};
use synod_runtime::{Answer, Outcome};
use tokio::sync::{Mutex, Semaphore};
use tokio::time::timeout;

use crate::addresses::Addresses;
use crate::handle::{CallError, Consistency, StoreHandle};
use crate::outbox::ReplyTo;
use crate::watched::{Answered, Question};

/// Time for the timers to answer. The rest of the shortest time to live is left for the log.
const TIMEOUT: Duration = Duration::from_millis(500);
/// Time for which a follower does not call a leader again that has not answered.
const FAILURE_PAUSE: Duration = Duration::from_secs(5);
/// Maximum number of requests that a follower passes on at once for clients of the native protocol.
const MAX_RELAYED: usize = 32;

/// A follower's connection to the leader's client port.
pub(crate) struct LeaderLink {
    cluster: ClusterId,
    node: NodeId,
    addresses: Arc<Addresses>,
    /// The node that was called last, with its client or the time of the failure.
    last: Mutex<Option<(NodeId, Result<KvClient, Instant>)>>,
    relayed: Semaphore,
}

impl LeaderLink {
    pub(crate) fn new(cluster: ClusterId, node: NodeId, addresses: Arc<Addresses>) -> Self {
        let relayed = Semaphore::new(MAX_RELAYED);
        Self { cluster, node, addresses, last: Mutex::new(None), relayed }
    }

    async fn ask(&self, leader: NodeId, request: LeaseRequest) -> Option<Reply> {
        let kv = self.client(leader).await?;
        let result = match request {
            LeaseRequest::Renew(lease) => kv.execute(Write::KeepAlive { lease }).await,
            LeaseRequest::Describe(lease) => kv.evaluate(Read::Lease { lease, keys: false }).await,
        };
        match result {
            Ok(done) => Some(Ok(done)),
            Err(RequestError::Store(error)) => Some(Err(error)),
            Err(_) => {
                *self.last.lock().await = Some((leader, Err(Instant::now())));
                None
            }
        }
    }

    async fn client(&self, leader: NodeId) -> Option<KvClient> {
        let mut last = self.last.lock().await;
        match &*last {
            Some((node, Ok(kv))) if *node == leader => return Some(kv.clone()),
            // Only the peer port may be reachable. Each renewal must not wait to find that out.
            Some((node, Err(failed))) if *node == leader && failed.elapsed() < FAILURE_PAUSE => {
                return None;
            }
            Some(_) | None => {}
        }

        let timeout_ms = TIMEOUT.as_millis() as u64;
        let options = Options { cluster: Some(self.cluster), timeout_ms, ..Options::default() };
        let kv = KvClient::connect([self.addresses.of(leader)?], options).await.ok();
        *last = Some((leader, kv.clone().ok_or_else(Instant::now)));
        kv
    }
}

impl StoreHandle {
    /// Answers a linearizable [`Read::Lease`]. Unlike [`read`](Self::read), it also reflects the
    /// renewals of the last second, which only the leader knows.
    pub async fn describe_lease(&self, lease: LeaseId, keys: bool) -> Result<Done, CallError> {
        let timed = self.ask_timers(LeaseRequest::Describe(lease)).await;
        self.complete_lease(lease, keys, timed).await
    }

    /// Adds from this node's state what the answer of the timers lacks.
    pub(crate) async fn complete_lease(
        &self,
        lease: LeaseId,
        keys: bool,
        timed: Option<Reply>,
    ) -> Result<Done, CallError> {
        let timed = match timed.transpose()? {
            Some(timed) if !keys => return Ok(timed),
            timed => timed.map(|timed| timed.output),
        };
        let mut done = self.read(Read::Lease { lease, keys }, Consistency::Linearizable).await?;
        if let (Some(Output::Lease(timed)), Output::Lease(info)) = (timed, &mut done.output) {
            info.remaining_s = timed.remaining_s;
        }
        Ok(done)
    }

    /// Asks the leader's timers, from any node. `None` if they have not answered.
    pub(crate) async fn ask_timers(&self, request: LeaseRequest) -> Option<Reply> {
        let leader = self.leadership().leader.filter(|_| self.feed().renews_in_memory())?;
        if leader != self.leader.node {
            // No reply of this node may show a revision that it has not applied.
            let reply = self.leader.ask(leader, request).await?;
            return Some(reply.map(|done| Done { revision: self.revision(), ..done }));
        }

        let (reply, answer) = ReplyTo::caller();
        self.group().read(Question::Timers(request), reply);
        match timeout(TIMEOUT, answer).await {
            Ok(Ok(Answer::Read(Outcome::Done(Answered::Mvcc(_, Ok(done)))))) => Some(Ok(done)),
            Ok(_) | Err(_) => None,
        }
    }

    /// Like [`ask_timers`](Self::ask_timers), for a client of the native protocol.
    pub(crate) async fn relay_to_timers(&self, request: LeaseRequest) -> Option<Reply> {
        // The client may be a follower's link which has lost the leader, even this node's own. The
        // limit ends such a cycle.
        let is_leader = self.leadership().leader == Some(self.leader.node);
        let _permit = if is_leader { None } else { Some(self.leader.relayed.try_acquire().ok()?) };
        self.ask_timers(request).await
    }
}
