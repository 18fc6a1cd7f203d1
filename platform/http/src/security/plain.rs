//! Applies the node's [`PlainAccess`] to callers without a login, and keeps the list of services
//! that demand one.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use synod_io::sync::lock;
use synod_lifecycle::Problem;
use synod_tls::{Mode, PlainAccess, Relation, Stranger};
use tokio::sync::watch;
use tokio::time::timeout_at;

use super::{Security, Unidentified, WAIT_TIMEOUT};
use crate::{Caller, Origin, Service};

/// The services that strangers lose once any service demands a login.
#[derive(Default)]
pub(crate) struct Guarded {
    /// The services whose data a login at this node guards.
    own: Vec<&'static str>,
    /// The services whose data a login at another member guards.
    elsewhere: Vec<String>,
    /// The services that run their callers' programs.
    programs: Vec<String>,
}

impl Guarded {
    pub(crate) fn logins(&self) -> impl Iterator<Item = &str> {
        self.own.iter().copied().chain(self.elsewhere.iter().map(String::as_str))
    }

    pub(crate) fn has(&self, service: &str) -> bool {
        self.logins().chain(self.programs.iter().map(String::as_str)).any(|name| name == service)
    }
}

impl Security {
    pub fn plain_access(&self) -> &PlainAccess {
        self.plain_access.get_or_init(PlainAccess::current)
    }

    /// Declares that a password or key guards the data of `service` at some port. Strangers then get
    /// that data at no other port, and nothing that leads to it: backups, changes of the members,
    /// the routes of nodes, and the services that [run programs](crate::Service::runs_programs).
    /// Call it before the node serves.
    pub fn protect(&self, service: &'static str) {
        lock(&self.guarded).own.push(service);
        self.has_secrets.store(true, Ordering::Relaxed);
        self.plain_access().protect(service, true);
    }

    /// The services that have [declared](Self::protect) a login at this node.
    pub fn protected(&self) -> Vec<&'static str> {
        lock(&self.guarded).own.clone()
    }

    /// Sets the services that have declared a login at other members. This node has the same data,
    /// and so guards it too, even if its own settings lack the password.
    pub fn protect_like_others(&self, services: Vec<String>) {
        self.plain_access().protect("the other members", !services.is_empty());
        let mut guarded = lock(&self.guarded);
        guarded.elsewhere = services;
        self.has_secrets.store(guarded.logins().next().is_some(), Ordering::Relaxed);
    }

    pub(crate) fn add_service(&self, service: &dyn Service) {
        if service.runs_programs() {
            lock(&self.guarded).programs.push(service.name().into());
        }
    }

    /// Checks a caller without a login, at a port that demands none.
    /// Fails if the caller is a stranger, and the node serves none. This leaves a line in the audit log.
    pub async fn admit(&self, origin: &Origin) -> Result<Relation, Unidentified> {
        let relation = self.plain_access().relation(origin.source).await;
        self.admit_as(origin, relation).map(|()| relation)
    }

    pub(crate) fn admit_as(&self, origin: &Origin, relation: Relation) -> Result<(), Unidentified> {
        if relation == Relation::Stranger && !self.plain_access().is_insecure() {
            let why = Stranger(origin.source).reason();
            self.audit("", origin.address, &why);
            return Err(Unidentified::Stranger(why));
        }
        Ok(())
    }

    /// [Admits](Self::admit) a caller without a login, whatever the node's TLS requires.
    /// Errors: as [`admit`](Self::admit).
    pub async fn anonymous(self: &Arc<Self>, origin: &Origin) -> Result<Caller, Unidentified> {
        let relation = self.admit(origin).await?;
        Ok(self.anonymous_as(origin, relation).await)
    }

    pub(crate) async fn anonymous_as(
        self: &Arc<Self>,
        origin: &Origin,
        relation: Relation,
    ) -> Caller {
        let users = self.gate().and_then(|gate| Some((gate, gate.accounts()?)));
        let Some((gate, accounts)) = users.filter(|_| relation != Relation::Owner) else {
            return Caller::anonymous(self, origin, relation, None);
        };

        // A node that has just started first gets time to learn whether authentication is enabled.
        let deadline = *self.first_anonymous.get_or_init(Instant::now) + WAIT_TIMEOUT;
        timeout_at(deadline.into(), gate.rights().wait_for(Option::is_some)).await.ok();
        let is_presumed = self.is_authentication_presumed.load(Ordering::Relaxed)
            && gate.rights().borrow().is_none();
        let enforced = if is_presumed { watch::channel(true).1 } else { accounts.enforced() };
        Caller::anonymous(self, origin, relation, Some(enforced))
    }

    /// The caller at the own port of `service`, once that protocol's own rule has let it in: it has
    /// given the service's password, or the port serves everyone as the original system does. It
    /// has all rights to that service, and none to others.
    pub fn client_of(self: &Arc<Self>, service: &'static str, origin: &Origin) -> Caller {
        Caller::client_of(self, origin, service)
    }

    /// Serves `/metrics` to strangers too, as the system does whose settings the node runs with.
    pub fn open_metrics(&self) {
        self.are_metrics_open.store(true, Ordering::Relaxed);
    }

    /// Whether the node serves strangers.
    pub fn is_insecure(&self) -> bool {
        let requires_tls = self.has_node_certificate() && self.tls_mode() == Some(Mode::Require);
        self.plain_access().is_insecure() && !requires_tls
    }

    /// The warning of a node that serves strangers.
    pub(crate) fn exposure(&self) -> Option<Problem> {
        let what = if self.plain_access().protects_any() {
            "`insecure` is set: everyone who reaches this node may use the services that demand no \
             login; only their addresses distinguish members from strangers, which is weaker than \
             TLS, since any program on a member's machine gets around the logins"
        } else {
            "`insecure` is set: everyone who reaches this node may read, change and run anything"
        };
        let advice =
            "secure the cluster with TLS (docs/operate/security.md), and remove the setting";
        self.is_insecure().then(|| Problem::warning("insecure", what, advice))
    }
}
