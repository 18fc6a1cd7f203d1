//! The rights of a caller without a login. They follow from its [`Relation`] to the node, and from
//! the logins that the node's services demand.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use synod_io::sync::lock;
use synod_rights::{AUTH, BACKUP, KV, Kind, Need};
use synod_tls::{Relation, Source, Stranger};
use tokio::sync::watch;

use crate::Security;

#[derive(Clone)]
pub(super) struct Anonymous {
    pub(super) source: Source,
    pub(super) relation: Relation,
    /// Follows whether the etcd API's authentication is enabled, if the node can have it.
    pub(super) enforced: Option<watch::Receiver<bool>>,
    is_enforced: bool,
}

pub(super) enum Obstacle {
    /// The node serves no strangers.
    Closed,
    /// Users that such a caller adds would remain after its own access has ended.
    Users,
    /// The nodes have certificates, and administration needs one.
    Certificate,
    /// The etcd API protects the keys.
    Keys,
    /// The request would get around the login of some service.
    Secret,
}

impl Anonymous {
    pub(super) fn new(
        source: Source,
        relation: Relation,
        enforced: Option<watch::Receiver<bool>>,
    ) -> Self {
        // A login changes nothing for the node's own user, who can read its directory.
        let mut enforced = enforced.filter(|_| relation != Relation::Owner);
        let is_enforced = enforced.as_mut().is_some_and(|enforced| *enforced.borrow_and_update());
        Self { source, relation, enforced, is_enforced }
    }

    /// Returns whether the rights may have changed.
    pub(super) fn refresh(&mut self) -> bool {
        let Some(enforced) = &mut self.enforced else { return false };
        let has_changed = enforced.has_changed().unwrap_or(false);
        if has_changed {
            self.is_enforced = *enforced.borrow_and_update();
        }
        has_changed
    }

    pub(super) fn obstacle(&self, security: &Security, need: Need<'_>) -> Option<Obstacle> {
        let is_administration = need.kind == Kind::Admin;
        let is_all_data = [BACKUP, "*"].contains(&need.service);
        if self.is_shut_out(security) {
            Some(Obstacle::Closed)
        } else if need.service == AUTH {
            Some(Obstacle::Users)
        } else if is_administration && self.lacks_certificate(security) {
            Some(Obstacle::Certificate)
        } else if (is_all_data || need.service == KV) && self.lacks_keys(security) {
            Some(Obstacle::Keys)
        } else if self.lacks_secret(security) {
            // A new member gets all data, and a program can read the node's directory.
            let changes_members = is_administration && need.service == synod_rights::CLUSTER;
            let is_guarded = lock(&security.guarded).has(need.service);
            (is_all_data || changes_members || is_guarded).then_some(Obstacle::Secret)
        } else {
            None
        }
    }

    /// Whether the caller lacks any right other than those to the users.
    pub(super) fn is_restricted(&self, security: &Security) -> bool {
        !self.is_trusted_as_node(security)
            || self.lacks_keys(security)
            || self.lacks_certificate(security)
    }

    pub(super) fn is_trusted_as_node(&self, security: &Security) -> bool {
        !self.is_shut_out(security) && !self.lacks_secret(security)
    }

    pub(super) fn is_shut_out(&self, security: &Security) -> bool {
        self.relation == Relation::Stranger && !security.plain_access().is_insecure()
    }

    fn lacks_keys(&self, security: &Security) -> bool {
        self.relation != Relation::Owner
            && (self.is_enforced || security.are_keys_closed.load(Ordering::Relaxed))
    }

    fn lacks_certificate(&self, security: &Security) -> bool {
        self.relation != Relation::Owner
            && security.is_administration_closed.load(Ordering::Relaxed)
    }

    /// Whether the caller is a stranger on a node where some service demands a login.
    fn lacks_secret(&self, security: &Security) -> bool {
        self.relation == Relation::Stranger
            && (security.has_secrets.load(Ordering::Relaxed) || self.lacks_keys(security))
    }

    pub(super) fn explain(&self, security: &Security, need: Need<'_>) -> String {
        match self.obstacle(security, need) {
            Some(Obstacle::Closed) => Stranger(self.source).reason(),
            Some(Obstacle::Users) => {
                "managing users and roles needs a certificate, a password or a token, over TLS".into()
            }
            Some(Obstacle::Certificate) => format!("{need} needs a certificate"),
            Some(Obstacle::Keys) if need.service == BACKUP && security.has_plain_logins() => {
                "the etcd API protects the keys, so a backup needs a login; use `synod backup FILE \
                --user root`, or scheduled backups, which need none"
                    .into()
            }
            Some(Obstacle::Keys) => {
                "the etcd API protects the keys, so anonymous callers of other protocols cannot use \
                them, take backups or administer; use the etcd API, or a user over TLS"
                    .into()
            }
            Some(Obstacle::Secret) | None => {
                let guarded = lock(&security.guarded);
                let keys = self.lacks_keys(security).then_some(KV);
                let logins = Vec::from_iter(BTreeSet::from_iter(guarded.logins().chain(keys)));
                format!(
                    "this cluster demands a login for the data of {}, which {need} would get \
                    around, and the caller is {}; use the port that takes the login, call as the \
                    node's own user, name the caller in the nodes' `local_users` or \
                    `trusted_hosts`, or set up TLS with `synod init`",
                    logins.join(" and "),
                    self.source
                )
            }
        }
    }
}
