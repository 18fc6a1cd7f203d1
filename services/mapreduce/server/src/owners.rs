//! Cancels the running jobs of users who were removed.
//!
//! A job records a hash of its user's secret key, so it also ends if a new user gets the same name.

use std::sync::Arc;

use synod_auth_core::{NODE, Proof, ROOT, Rights};
use synod_http::Gate;
use synod_io::clock;
use synod_mapreduce_core::cluster::{Command, Grant, JobId, Response};
use synod_runtime::Outcome;

use crate::front::Front;

/// Starts the entry of [`Grant::readable`] with the hash. The released formats have no other place
/// for it, and no path begins with it.
const MARK: &str = "owner:";

fn mark_of(gate: &dyn Gate, rights: &Rights, name: &str) -> Option<String> {
    let key = rights.standing(name, &Proof::Certificate)?.key?;
    Some(format!("{MARK}{:08x}", gate.keyed_hash(&key, b"owner")))
}

impl Front {
    fn gate(&self) -> Option<&Arc<dyn Gate>> {
        self.security.get()?.gate()
    }

    /// The mark that the grant's user has now. The outer `None` means that the user cannot be
    /// removed, or that this node has not caught up with the users since its start.
    #[expect(clippy::option_option, reason = "unknown differs from removed")]
    fn current_mark(&self, grant: &Grant) -> Option<Option<String>> {
        let name = grant.user.as_deref().filter(|name| ![ROOT, NODE].contains(name))?;
        let gate = self.gate()?;
        let rights = gate.rights().borrow().clone()?;
        Some(mark_of(&**gate, &rights, name))
    }

    /// Adds the mark of the grant's user.
    pub(crate) fn mark_owner(&self, mut grant: Grant) -> Grant {
        grant.readable.extend(self.current_mark(&grant).flatten());
        grant
    }

    /// Whether the grant's user was removed, as far as this node knows. The jobs of earlier releases
    /// have no mark, and belong to a name.
    pub(crate) fn is_owner_removed(&self, grant: &Grant) -> bool {
        let recorded = grant.readable.iter().find(|entry| entry.starts_with(MARK));
        self.current_mark(grant).is_some_and(|current| match current {
            Some(current) => recorded.is_some_and(|recorded| *recorded != current),
            None => true,
        })
    }

    /// Does nothing unless this node leads.
    pub(crate) async fn cancel_jobs_of_removed_users(&self) {
        let accounts = self.run().and(self.gate()).and_then(|gate| gate.accounts());
        let Some(accounts) = accounts else { return };
        let running = self
            .group
            .look(|jobs| jobs.running_grants().map(|(job, grant)| (job, grant.clone())).collect());
        let mut jobs: Vec<(JobId, Arc<Grant>)> = running.await.unwrap_or_default();
        jobs.retain(|(_, grant)| self.is_owner_removed(grant));
        // This node may lag behind the creation of a user, who would then seem removed.
        if jobs.is_empty() || !accounts.catch_up().await {
            return;
        }

        for (job, grant) in jobs.into_iter().filter(|(_, grant)| self.is_owner_removed(grant)) {
            // After a failure, the next round tries again. A job that is publishing its result ends
            // by itself.
            let cancel = Command::Cancel { job, now_ms: clock::now_ms() };
            if let Outcome::Done(Response::Job(_)) = self.group.write(cancel.encoded()).await {
                let user = grant.user.as_deref();
                tracing::info!(target: "audit", user, "job {job} is cancelled: its user was removed");
            }
        }
    }
}
