//! The lease clients' requests in synod's own protocol.

use std::time::Duration;

use synod_check::watch::Batch;
use synod_kv_client::{Clerk, Options, RequestError, WatchError, WatchOptions, mvcc};

use super::{Failed, Protocol, Request};
use crate::torture::watchers::to_checker_event;

/// A clerk that connects on first use.
pub(crate) struct Native {
    addresses: Vec<String>,
    options: Options,
    clerk: Option<Clerk>,
}

impl Native {
    async fn connect(&self) -> Option<Clerk> {
        Clerk::connect(self.addresses.clone(), self.options.clone()).await.ok()
    }
}

impl Protocol for Native {
    const HAS_PREV: bool = true;

    fn new(addresses: Vec<String>, options: Options) -> Self {
        Self { addresses, options, clerk: None }
    }

    async fn call(&mut self, request: Request) -> Result<i64, Failed> {
        if self.clerk.is_none() {
            self.clerk = self.connect().await;
        }
        let clerk = self.clerk.as_ref().ok_or(Failed::Other)?;
        let result = match request {
            Request::Grant { ttl_s } => {
                clerk.grant(Duration::from_secs(ttl_s)).await.map(|granted| granted.id)
            }
            Request::Put { key, lease } => {
                clerk.put_with_lease(key, "held", lease).await.map(u64::cast_signed)
            }
            Request::Renew { lease } => clerk.renew(lease).await.map(|_| 0),
            Request::Revoke { lease } => clerk.revoke(lease).await.map(|_| 0),
            Request::Compact { revision } => clerk.compact(revision).await.map(|()| 0),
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
        let clerk = self.connect().await?;
        let options = WatchOptions::prefix(prefix.to_owned()).with_prev().from(from);
        let error = match clerk.watch(options).await {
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
