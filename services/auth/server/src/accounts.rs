//! Access to users and roles for the etcd API, and for other changes that depend on the current rights.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use synod_cluster::directory::is_adopting;
use synod_consensus::Refusal;
use synod_http::{Accounts, Pending};
use synod_io::task::spawn_blocking;
use synod_rights::{Batch, Change, Command, Digest, Password, Response, Rights};
use synod_runtime::Outcome;
use tokio::sync::{Semaphore, watch};

use crate::keeper::Keeper;
use crate::routes::{Group, catch_up};
use crate::{Published, secrets};

/// Maximum number of proposals for one new role, while other changes keep coming first.
const MAX_PROPOSALS: usize = 16;

pub(crate) struct GroupAccounts {
    group: Group,
    enforced: watch::Receiver<bool>,
    /// Lets one password be hashed at a time, since each takes 19 MiB.
    hashing: Arc<Semaphore>,
    keeper: Option<Arc<Keeper>>,
    node_dir: PathBuf,
}

impl GroupAccounts {
    pub(crate) fn new(
        group: Group,
        enforced: watch::Receiver<bool>,
        keeper: Option<Arc<Keeper>>,
        node_dir: PathBuf,
    ) -> Self {
        Self { group, enforced, hashing: Semaphore::new(1).into(), keeper, node_dir }
    }

    /// Applies `grant` only if `role` does not exist. A batch holds for one revision of the rights,
    /// so no other change comes between the check and the grant.
    pub(crate) async fn add_role(&self, role: &str, grant: &Command) -> Outcome<Response> {
        // An adoption takes any earlier batch for the one with etcd's users, and would skip them.
        if is_adopting(&self.node_dir) {
            return Outcome::Done(Err("the members are still taking over etcd's data".into()));
        }

        let mut refused = None;
        for _ in 0..MAX_PROPOSALS {
            let Some(rights) = self.current_rights().await else { break };
            if rights.role_names().any(|name| name == role) {
                return Outcome::Done(Err(format!("the role {role:?} exists already")));
            }
            // A refusal that no other change has caused is final.
            let revision = rights.revision();
            if let Some((_, why)) = refused.take_if(|(tried, _)| *tried == revision) {
                return Outcome::Done(Err(why));
            }

            // Plain commands raise the revision only after the first batch, so that one is empty.
            let changes = Vec::from_iter((revision > 0).then(|| Change::Command(grant.clone())));
            match self.change(&Batch { revision, changes }).await {
                Outcome::Done(Ok(())) if revision == 0 => {}
                Outcome::Done(Err(why)) => refused = Some((revision, why)),
                outcome => return outcome,
            }
        }
        Outcome::Refused(Refusal::Busy)
    }

    /// The rights with all changes that were committed before; `None` without a leader.
    async fn current_rights(&self) -> Option<Rights> {
        if catch_up(&self.group).await { self.group.look(Published::rights).await } else { None }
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
