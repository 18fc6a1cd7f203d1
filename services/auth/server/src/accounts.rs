//! Access to users and roles for the etcd API.

use std::sync::Arc;

use bytes::Bytes;
use synod_consensus::Refusal;
use synod_http::{Accounts, Pending};
use synod_io::task::spawn_blocking;
use synod_rights::{Batch, Change, Command, Digest, Password, Response};
use synod_runtime::Outcome;
use tokio::sync::{Semaphore, watch};

use crate::keeper::Keeper;
use crate::routes::{Group, catch_up};
use crate::secrets;

pub(crate) struct GroupAccounts {
    group: Group,
    enforced: watch::Receiver<bool>,
    /// Lets one password be hashed at a time, since each takes 19 MiB.
    hashing: Arc<Semaphore>,
    keeper: Option<Arc<Keeper>>,
}

impl GroupAccounts {
    pub(crate) fn new(
        group: Group,
        enforced: watch::Receiver<bool>,
        keeper: Option<Arc<Keeper>>,
    ) -> Self {
        Self { group, enforced, hashing: Semaphore::new(1).into(), keeper }
    }
}

/// Refuses the removal of a user whose apps would stop.
pub(crate) async fn check_removal(keeper: &Keeper, user: &str) -> Response {
    let command = format!("synod users remove {user}");
    match keeper.http().security().apps_of(user).await.as_deref() {
        Some([]) => Ok(()),
        Some(apps) => Err(format!(
            "{user} is the owner or the identity of apps that would stop: {}. `{command} --stop-apps` \
             stops them. --keep-apps makes you their owner, but an identity must be changed in the \
             app's file",
            apps.join(", ")
        )),
        None => Err(format!(
            "the apps of {user} cannot be listed now, because tasks has no leader. `{command} \
             --stop-apps` removes the user anyway, and stops any"
        )),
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
        let removed = batch.changes.iter().find_map(|change| match change {
            Change::Command(Command::RemoveUser(user)) => Some(user.clone()),
            _ => None,
        });
        Box::pin(async move {
            if let Some((user, keeper)) = removed.as_ref().zip(self.keeper.as_ref())
                && let Err(why) = check_removal(keeper, user).await
            {
                return Outcome::Done(Err(why));
            }
            let outcome = match self.group.admit(&command, 2 * command.len()).await {
                Ok(_memory) => self.group.write(command.clone()).await,
                Err(exceeded) if exceeded.is_transient() => Outcome::Refused(Refusal::Busy),
                Err(exceeded) => Outcome::Done(Err(exceeded.to_string())),
            };
            if let (Outcome::Done(Ok(())), Some(user), Some(keeper)) =
                (&outcome, removed, &self.keeper)
            {
                keeper.end_user(&user).await;
            }
            outcome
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
        // `key` is on the disk of every removed member, and the secret is not.
        let secret = self.keeper.as_ref().and_then(|keeper| keeper.rights()?.session_secret());
        let key = [&key[..], secret.as_slice().as_flattened()].concat();
        let tag = ring::hmac::sign(&ring::hmac::Key::new(ring::hmac::HMAC_SHA256, &key), bytes);
        tag.as_ref().try_into().expect("SHA-256 has 32 bytes")
    }
}
