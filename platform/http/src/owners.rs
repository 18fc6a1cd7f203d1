//! Recognises work, such as a job or an app, whose user was removed.
//!
//! The work records its user's name and *mark*. The mark is a hash of the user's secret key, so a new
//! user with the same name owns nothing.

use synod_rights::Proof;

use crate::{Pending, Security};

/// Answers [`Security::apps_of`], for a user's name and mark.
pub(crate) type AppLister =
    Box<dyn Fn(&str, &str) -> Pending<'static, Option<Vec<String>>> + Send + Sync>;

impl Security {
    /// Registers the service that keeps programs running for users.
    pub fn list_apps_with(&self, lister: AppLister) {
        self.app_lister.get_or_init(|| lister);
    }

    /// The names of the apps that would stop if `user` were removed. Returns `None` if this node cannot
    /// find that out now.
    pub async fn apps_of(&self, user: &str) -> Option<Vec<String>> {
        match self.app_lister.get().zip(self.owner_mark(user)) {
            Some((lister, mark)) => lister(user, &mark).await,
            None => Some(Vec::new()),
        }
    }

    /// The mark that `user` has now. Returns `None` if this node knows no such user.
    pub fn owner_mark(&self, user: &str) -> Option<String> {
        let gate = self.gate()?;
        let rights = gate.rights().borrow().clone()?;
        let key = rights.standing(user, &Proof::Certificate)?.key?;
        Some(format!("{:08x}", gate.keyed_hash(&key, b"owner")))
    }

    /// Whether the user with this name and mark was removed, as far as this node knows. Work without
    /// a mark belongs to every user of that name.
    pub fn is_owner_removed(&self, user: &str, mark: Option<&str>) -> bool {
        // A node has no rights until it has caught up with them after its start.
        let knows_users = self.gate().is_some_and(|gate| gate.rights().borrow().is_some());
        knows_users
            && self.owner_mark(user).is_none_or(|current| mark.is_some_and(|mark| mark != current))
    }

    /// Waits until this node has all committed changes of users. Returns `false` if it cannot confirm
    /// that soon. A node that lags behind the creation of a user takes that user for removed, so call
    /// this and check again before stopping any work.
    pub async fn catch_up_with_users(&self) -> bool {
        let Some(accounts) = self.gate().and_then(|gate| gate.accounts()) else { return false };
        accounts.catch_up().await
    }
}
