//! Passes the events of etcd's watch to an import that follows it.

use std::collections::BTreeMap;
use std::time::Duration;

use synod_cli::exit::Failure;
use synod_client::mvcc::{Change, Error, Import, LeaseId, NO_LEASE, Write};
use synod_client::{KvClient, RequestError};
use synod_kv_etcd::client::{Receiver, Sender};
use synod_kv_etcd::messages::{
    Event, EventType, WatchAction, WatchCreateRequest, WatchRequest, WatchResponse,
};
use synod_kv_etcd::{Code, Status};
use tokio::time::timeout;

use super::source::{Source, ZERO};
use super::step_length;

/// Maximum number of leases whose time to live is remembered.
const MAX_KNOWN_LEASES: usize = 100_000;
/// Number of events at which a batch takes no further responses.
const FULL_BATCH_EVENTS: usize = 4_096;
/// Upper bound on the encoded size of a change and its lease, without key and value.
const CHANGE_OVERHEAD_BYTES: usize = 32;

pub(super) enum Break {
    /// etcd did not answer, or refused.
    Source(Status),
    /// etcd no longer has the next events.
    Compacted,
    Store(RequestError),
    /// Another attempt would fail too.
    Final(Failure),
}

impl From<Status> for Break {
    fn from(status: Status) -> Self {
        Self::Source(status)
    }
}

impl Break {
    pub(super) fn into_failure(self, source: &Source<'_>) -> Failure {
        match self {
            Self::Source(status) => source.failed(status.message),
            Self::Compacted => {
                source.failed("it has compacted changes that the store lacks; run --follow")
            }
            Self::Store(error) => error.into(),
            Self::Final(failure) => failure,
        }
    }

    pub(super) fn is_end(&self) -> bool {
        // A switch that enables authentication also takes this command's rights.
        matches!(self, Self::Store(error)
            if error.is_denial() || matches!(error, RequestError::Store(Error::NoImport)))
    }
}

/// A watch of all keys.
pub(super) struct Feed<'a> {
    source: &'a Source<'a>,
    kv: &'a KvClient,
    import: u64,
    /// The last revision that was passed on.
    pub(super) revision: u64,
    /// Keeps the watch open.
    _requests: Sender<WatchRequest>,
    responses: Receiver<WatchResponse>,
    ttls_s: BTreeMap<LeaseId, u64>,
}

/// Whether events have the previous value of their key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Previous {
    Omitted,
    Included,
}

impl<'a> Feed<'a> {
    /// Watches the changes after `revision`.
    pub(super) async fn open(
        (source, kv): (&'a Source<'a>, &'a KvClient),
        import: u64,
        revision: u64,
        previous: Previous,
    ) -> Result<Self, Status> {
        // A member that is cut off from its cluster would otherwise keep the watch silent.
        let client = source.client.clone().with_metadata("hasleader", "true");
        let (mut requests, responses) = client.expect("the value is plain text").stream().await?;
        let create = WatchCreateRequest {
            key: ZERO,
            range_end: ZERO,
            start_revision: revision as i64 + 1,
            prev_kv: previous == Previous::Included,
            ..WatchCreateRequest::default()
        };
        requests.send(&WatchRequest { request_union: Some(WatchAction::Create(create)) })?;
        let ttls_s = BTreeMap::new();
        Ok(Self { source, kv, import, revision, _requests: requests, responses, ttls_s })
    }

    /// Waits up to `limit` for events, and passes them on. They form whole revisions.
    pub(super) async fn advance(&mut self, mut limit: Duration) -> Result<Vec<Event>, Break> {
        let mut events = Vec::new();
        while events.len() < FULL_BATCH_EVENTS
            && let Ok(response) = timeout(limit, self.responses.next()).await
        {
            let response = response?.ok_or(Status::STOPPED)?;
            if response.compact_revision != 0 {
                return Err(Break::Compacted);
            } else if response.canceled {
                return Err(Status::new(Code::Aborted, response.cancel_reason).into());
            }
            // etcd sends a response for each revision. One command for each could not keep up.
            if !response.events.is_empty() {
                limit = Duration::ZERO;
            }
            events.extend(response.events);
        }
        let changes = events.iter().map(|event| self.change(event));
        self.pass_on(&changes.collect::<Result<Vec<_>, _>>()?).await?;
        Ok(events)
    }

    fn change(&self, event: &Event) -> Result<Change, Break> {
        let key = event.kv.clone().unwrap_or_default();
        match EventType::of(event.kind) {
            Some(EventType::Delete) => Ok(Change::Delete(key.key, key.mod_revision as u64)),
            _ => {
                let key = key.into();
                self.source.check_size(&key).map_err(Break::Final)?;
                Ok(Change::Put(key))
            }
        }
    }

    async fn pass_on(&mut self, mut rest: &[Change]) -> Result<(), Break> {
        let size_bytes = |change: &Change| match change {
            Change::Put(key) => key.size_bytes() + CHANGE_OVERHEAD_BYTES,
            Change::Delete(key, _) => key.len() + CHANGE_OVERHEAD_BYTES,
        };
        while !rest.is_empty() {
            let changes;
            (changes, rest) = rest.split_at(step_length(rest.iter().map(size_bytes)));
            let last = changes[changes.len() - 1].revision();
            let is_split = rest.first().is_some_and(|next| next.revision() == last);
            let through = last - u64::from(is_split);

            let mut leases = BTreeMap::new();
            for change in changes {
                if let Change::Put(key) = change
                    && key.lease() != NO_LEASE
                {
                    leases.insert(key.lease(), self.ttl_s(key.lease()).await?);
                }
            }
            let step = Import::Advance {
                import: self.import,
                after: self.revision,
                through,
                leases: leases.into_iter().collect(),
                changes: changes.to_vec(),
            };
            self.kv.execute(Write::Import(step)).await.map_err(Break::Store)?;
            self.revision = through;
        }
        Ok(())
    }

    async fn ttl_s(&mut self, lease: LeaseId) -> Result<u64, Status> {
        if let Some(ttl_s) = self.ttls_s.get(&lease) {
            return Ok(*ttl_s);
        }
        if self.ttls_s.len() == MAX_KNOWN_LEASES {
            self.ttls_s.clear();
        }
        let ttl_s = self.source.ttl_s(lease).await?;
        self.ttls_s.insert(lease, ttl_s);
        Ok(ttl_s)
    }
}
