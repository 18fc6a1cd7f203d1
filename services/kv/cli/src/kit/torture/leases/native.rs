//! The lease clients' requests in synod's own protocol.

use std::time::Duration;

use synod_check::watch::Batch;
use synod_client::{KvClient, Options, RequestError, WatchError, WatchOptions, mvcc};

use super::{Failed, Protocol, Request};
use crate::kit::torture::watchers::to_checker_event;

/// A client that connects on first use.
pub(crate) struct Native {
    addresses: Vec<String>,
    options: Options,
    kv: Option<KvClient>,
}

impl Native {
    async fn connect(&self) -> Option<KvClient> {
        KvClient::connect(self.addresses.clone(), self.options.clone()).await.ok()
    }
}

impl Protocol for Native {
    const HAS_PREV: bool = true;

    fn new(addresses: Vec<String>, options: Options) -> Self {
        Self { addresses, options, kv: None }
    }

    async fn call(&mut self, request: Request) -> Result<i64, Failed> {
        if self.kv.is_none() {
            self.kv = self.connect().await;
        }
        let kv = self.kv.as_ref().ok_or(Failed::Other)?;
        let result = match request {
            Request::Grant { ttl_s } => {
                kv.grant(Duration::from_secs(ttl_s)).await.map(|granted| granted.id)
            }
            Request::Put { key, lease } => {
                kv.put_with_lease(key, "held", lease).await.map(u64::cast_signed)
            }
            Request::Renew { lease } => kv.renew(lease).await.map(|_| 0),
            Request::Revoke { lease } => kv.revoke(lease).await.map(|_| 0),
            Request::Compact { revision } => kv.compact(revision).await.map(|()| 0),
        };
        result.map_err(|error| match error {
            RequestError::Store(mvcc::Error::LeaseNotFound) => Failed::LeaseNotFound,
            _ => Failed::Other,
        })
    }

    async fn watch(
        &mut self,
        prefix: &str,
        from: u64,
        mut on_batch: impl FnMut(Batch) + Send,
    ) -> Option<u64> {
        let kv = self.connect().await?;
        let options = WatchOptions::prefix(prefix.to_owned()).with_prev().from(from);
        let error = match kv.watch(options).await {
            Ok((mut watcher, _)) => loop {
                match watcher.next_batch().await {
                    Ok(batch) => {
                        let events = batch.events.iter().map(to_checker_event).collect();
                        on_batch(Batch { through: batch.through, events });
                    }
                    Err(error) => break error,
                }
            },
            Err(error) => error,
        };
        match error {
            WatchError::Compacted { compacted } => Some(compacted),
            WatchError::Refused(_) | WatchError::Deadline | WatchError::Closed => None,
        }
    }
}
