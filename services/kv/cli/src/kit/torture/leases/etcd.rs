//! The lease clients' requests in etcd's gRPC protocol. A client moves to the next node after every
//! failure, as etcd's own clients do.

use std::time::Duration;

use bytes::Bytes;
use synod_check::watch::{Batch, Event};
use synod_client::Options;
use synod_kv_etcd::client::Client;
use synod_kv_etcd::messages::{
    self, CompactionRequest, EventType, LeaseGrantRequest, LeaseKeepAliveRequest,
    LeaseRevokeRequest, PutRequest, WatchAction, WatchCreateRequest, WatchProgressRequest,
    WatchRequest,
};
use synod_kv_etcd::{Code, Status};
use tokio::time::{Instant, interval, timeout};

use super::{Failed, Protocol, Request};
use crate::kit::torture::after;

/// Time after which a silent node is abandoned. Short enough to renew a lease at another node.
const TIMEOUT: Duration = Duration::from_secs(1);
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// A connection to one node at a time.
pub(crate) struct Etcd {
    /// The first address is the next one to connect to.
    addresses: Vec<String>,
    client: Option<Client>,
}

impl Etcd {
    async fn connect(&mut self) -> Option<Client> {
        let address = self.addresses[0].clone();
        self.addresses.rotate_left(1);
        let client = timeout(TIMEOUT, Client::connect(&address)).await.ok()?.ok()?;
        client.with_metadata("hasleader", "true").ok()
    }
}

impl Protocol for Etcd {
    /// etcd omits the previous value of an event at the oldest retained revision.
    const HAS_PREV: bool = false;

    fn new(addresses: Vec<String>, _: Options) -> Self {
        Self { addresses, client: None }
    }

    async fn call(&mut self, request: Request) -> Result<i64, Failed> {
        let client = match self.client.take() {
            Some(client) => client,
            None => self.connect().await.ok_or(Failed::Other)?,
        };
        let result = match timeout(TIMEOUT, call(&client, request)).await {
            Ok(Ok(number)) => Ok(number),
            Ok(Err(status)) if status.code == Code::NotFound => Err(Failed::LeaseNotFound),
            Ok(Err(_)) | Err(_) => return Err(Failed::Other),
        };
        self.client = Some(client);
        result
    }

    async fn watch(
        &mut self,
        prefix: &str,
        from: u64,
        mut on_batch: impl FnMut(Batch) + Send,
    ) -> Option<u64> {
        let client = self.connect().await?;
        let stream = timeout(TIMEOUT, client.stream::<WatchRequest>()).await;
        let (mut requests, mut responses) = stream.ok()?.ok()?;
        let mut send = |action| requests.send(&WatchRequest { request_union: Some(action) }).ok();
        send(WatchAction::Create(WatchCreateRequest {
            key: Bytes::from(prefix.to_owned()),
            range_end: after(prefix.as_bytes()),
            start_revision: from as i64,
            ..WatchCreateRequest::default()
        }))?;
        let (mut ticks, mut received_at) = (interval(PROGRESS_INTERVAL), Instant::now());
        let mut is_created = false;
        while received_at.elapsed() < TIMEOUT {
            let response = tokio::select! {
                biased;
                response = responses.next() => response.ok()??,
                _ = ticks.tick() => {
                    send(WatchAction::Progress(WatchProgressRequest {}))?;
                    continue;
                }
            };
            received_at = Instant::now();
            if response.canceled {
                return (response.compact_revision as u64).checked_sub(1);
            } else if !std::mem::replace(&mut is_created, true) {
                // The header of the first response does not report progress.
                continue;
            }
            let events: Vec<Event> = response.events.into_iter().map(to_checker_event).collect();
            let progress = response.header.map_or(0, |header| header.revision as u64);
            let through = events.last().map_or(progress, |last| last.revision);
            on_batch(Batch { through, events });
        }
        None
    }
}

async fn call(client: &Client, request: Request) -> Result<i64, Status> {
    match request {
        Request::Grant { ttl_s } => {
            Ok(client.call(&LeaseGrantRequest { ttl: ttl_s as i64, id: 0 }).await?.id)
        }
        Request::Put { key, lease } => {
            let put = PutRequest { key, value: "held".into(), lease, ..PutRequest::default() };
            Ok(client.call(&put).await?.header.unwrap_or_default().revision)
        }
        Request::Renew { lease } => {
            match client.call(&LeaseKeepAliveRequest { id: lease }).await? {
                renewed if renewed.ttl > 0 => Ok(0),
                _ => Err(Status::new(Code::NotFound, "the lease has ended")),
            }
        }
        Request::Revoke { lease } => {
            client.call(&LeaseRevokeRequest { id: lease }).await.map(|_| 0)
        }
        Request::Compact { revision } => {
            let compaction = CompactionRequest { revision: revision as i64, physical: false };
            client.call(&compaction).await.map(|_| 0)
        }
    }
}

fn to_checker_event(event: messages::Event) -> Event {
    let (is_put, kv) = (event.kind == EventType::Put as i32, event.kv.unwrap_or_default());
    Event {
        revision: kv.mod_revision as u64,
        is_create: is_put && kv.create_revision == kv.mod_revision,
        key: kv.key,
        value: is_put.then_some(kv.value),
        prev: None,
    }
}
