//! Access to users and roles for the etcd API.

use bytes::Bytes;
use synod_auth_core::{Batch, Digest, Password, Response};
use synod_consensus::Refusal;
use synod_http::{Accounts, Pending};
use synod_io::task::spawn_blocking;
use synod_runtime::Outcome;
use tokio::sync::{Semaphore, watch};

use crate::routes::{Group, catch_up};
use crate::secrets;

pub(crate) struct GroupAccounts {
    group: Group,
    enforced: watch::Receiver<bool>,
    /// Lets one password be hashed at a time, since each takes 19 MiB.
    hashing: std::sync::Arc<Semaphore>,
}

impl GroupAccounts {
    pub(crate) fn new(group: Group, enforced: watch::Receiver<bool>) -> Self {
        Self { group, enforced, hashing: Semaphore::new(1).into() }
    }
}

impl Accounts for GroupAccounts {
    fn enforced(&self) -> watch::Receiver<bool> {
        self.enforced.clone()
    }

    fn catch_up(&self) -> Pending<'_, bool> {
        Box::pin(catch_up(&self.group))
    }

    fn change(&self, batch: &Batch) -> Pending<'_, Outcome<Response>> {
        let command = Bytes::from(batch.encode());
        Box::pin(async move {
            match self.group.admit(&command, 2 * command.len()).await {
                Ok(_memory) => self.group.write(command.clone()).await,
                Err(exceeded) if exceeded.is_transient() => Outcome::Refused(Refusal::Busy),
                Err(exceeded) => Outcome::Done(Err(exceeded.to_string())),
            }
        })
    }

    fn hash(&self, password: String) -> Pending<'_, Option<Password>> {
        Box::pin(async move {
            let permit = self.hashing.clone().acquire_owned().await;
            let hash = spawn_blocking(move || {
                let _permit = permit;
                secrets::keep(&password)
            });
            hash.await.ok()
        })
    }

    fn sign(&self, key: &Digest, bytes: &[u8]) -> Digest {
        let tag = ring::hmac::sign(&ring::hmac::Key::new(ring::hmac::HMAC_SHA256, key), bytes);
        tag.as_ref().try_into().expect("SHA-256 has 32 bytes")
    }
}
