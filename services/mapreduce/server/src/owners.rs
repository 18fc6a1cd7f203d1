//! Cancels the running jobs of users who were removed.
//!
//! A job records a hash of its user's secret key, so it also ends if a new user gets the same name.

use std::sync::Arc;

use synod_io::clock;
use synod_mapreduce_core::cluster::{Command, Grant, JobId, Response};
use synod_rights::{NODE, ROOT};
use synod_runtime::Outcome;

use crate::front::Front;

/// The grant's user, unless that user cannot be removed.
fn removable_user(grant: &Grant) -> Option<&str> {
    grant.user.as_deref().filter(|name| ![ROOT, NODE].contains(name))
}

impl Front {
    /// Adds the mark of the grant's user.
    pub(crate) fn mark_owner(&self, mut grant: Grant) -> Grant {
        grant.owner_mark =
            removable_user(&grant).and_then(|user| self.security.get()?.owner_mark(user));
        grant
    }

    /// Whether the grant's user was removed, as far as this node knows. The jobs of earlier releases
    /// have no mark, and belong to a name.
    pub(crate) fn is_owner_removed(&self, grant: &Grant) -> bool {
        let mark = grant.owner_mark.as_deref();
        let known = self.security.get().zip(removable_user(grant));
        known.is_some_and(|(security, user)| security.is_owner_removed(user, mark))
    }

    /// Does nothing unless this node leads.
    pub(crate) async fn cancel_jobs_of_removed_users(&self) {
        let security = self.run().and(self.security.get());
        let Some(security) = security.filter(|security| security.gate().is_some()) else { return };
        let running = self
            .group
            .look(|jobs| jobs.running_grants().map(|(job, grant)| (job, grant.clone())).collect());
        let mut jobs: Vec<(JobId, Arc<Grant>)> = running.await.unwrap_or_default();
        jobs.retain(|(_, grant)| self.is_owner_removed(grant));
        if jobs.is_empty() || !security.catch_up_with_users().await {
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
