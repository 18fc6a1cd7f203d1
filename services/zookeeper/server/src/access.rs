//! The logins of a connection, and the permissions of its user.
//!
//! Two checks apply to a request. This module checks the permissions of synod's user, as every port
//! does. The state then checks the ACLs, against the identities that are collected here.

use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use synod_http::{Caller, Origin, Security, Unidentified};
use synod_rights::{CLUSTER, Kind, Names, Permission, Proof};
use synod_tls::{Credential, Mode, Relation, Stranger, Stream};
use synod_zookeeper_core::jute::Writer;
use synod_zookeeper_core::{Acl, CONFIG, Create, Error, Identity, Request, Tree, parent};

use crate::host::{Facts, Host};
use crate::sasl::Challenge;
use crate::{NAME, jaas};

/// The limits of a connection's identities, which travel with each of its batches.
const MAX_IDENTITIES: usize = 64;
const MAX_SECRET_BYTES: usize = 1_024;

pub(crate) struct Access<'a> {
    facts: &'a Facts,
    security: &'a Arc<Security>,
    origin: Origin,
    /// `None` until the client has logged in, if the node requires that.
    pub(crate) caller: Option<Caller>,
    /// Set for a client that the node serves only once it has proved an identity.
    pub(crate) stranger: Option<Stranger>,
    /// The caller's permissions at the last refresh.
    permissions: Vec<Permission>,
    /// Whether no request needs a check.
    is_unlimited: bool,
    pub(crate) identities: Vec<Identity>,
    /// The digest of a user's password, until an ACL names it.
    pub(crate) withheld: Option<Identity>,
    challenge: Option<Challenge>,
}

impl<'a> Access<'a> {
    fn unidentified(facts: &'a Facts, security: &'a Arc<Security>, origin: Origin) -> Self {
        let address = origin.address().to_canonical().to_string();
        Self {
            facts,
            security,
            origin,
            caller: None,
            stranger: None,
            permissions: Vec::new(),
            is_unlimited: false,
            identities: vec![Identity::new("ip", &address)],
            withheld: None,
            challenge: None,
        }
    }

    /// The access of a caller that the node's HTTP port has identified. `secrets` are those of
    /// `addauth digest`. Returns `None` if they exceed the limits of a connection.
    pub(crate) fn of_request(
        facts: &'a Facts,
        security: &'a Arc<Security>,
        caller: Caller,
        secrets: &[String],
    ) -> Option<Self> {
        let is_too_long = |secret: &String| secret.len() > MAX_SECRET_BYTES;
        if secrets.len() > MAX_IDENTITIES || secrets.iter().any(is_too_long) {
            return None;
        }
        let origin = Origin::new(caller.address(), caller.is_secure(), None);
        let mut access = Self::unidentified(facts, security, origin);
        access.set_caller(caller);
        for secret in secrets {
            access.add(digest_identity(secret.split(':').next().unwrap_or_default(), secret));
        }
        if facts.settings.skip_acl {
            access.add(Identity::new("super", ""));
        }
        Some(access)
    }

    /// Identifies a client by its address and certificate. `None` if the users are not loaded yet.
    pub(crate) async fn new(host: &'a Host, stream: &Stream) -> Option<Self> {
        let security = host.http.security();
        let mut access = Self::unidentified(host, security, security.origin(NAME, stream));

        // Without the node's `[tls]` there are no users, and only the ACLs apply. The names in
        // certificates of the service's own authority must not count as users either.
        let has_users = security.has_node_certificate();
        if !has_users {
            let source = access.origin.source();
            access.origin = Origin::new(access.origin.address(), false, None).with_source(source);
        }
        if access.origin.certificate_name().is_some() {
            match security.identify(&access.origin, None).await {
                Ok(caller) => access.set_caller(caller),
                Err(Unidentified::Denied(_) | Unidentified::Stranger(_)) => {}
                Err(Unidentified::NotYet) => return None,
            }
        } else if !has_users || security.tls_mode() != Some(Mode::Require) {
            // Where TLS is required, a password follows the handshake instead.
            access.admit_anonymous().await;
        }

        stream.subject().into_iter().for_each(|name| access.add(Identity::new("x509", &name)));
        if host.settings.skip_acl {
            access.add(Identity::new("super", ""));
        }
        Some(access)
    }

    async fn admit_anonymous(&mut self) {
        let rule = self.security.plain_access();
        let source = self.origin.source();
        // The ports of a `zoo.cfg` serve everyone, as ZooKeeper does.
        if self.facts.settings.is_under_zoo_cfg()
            || rule.is_insecure()
            || rule.relation(source).await != Relation::Stranger
        {
            self.leave_to_acls();
        } else {
            self.stranger = Some(Stranger(source));
        }
    }

    /// Serves a client that is no user of the cluster. Only the ACLs limit it.
    fn leave_to_acls(&mut self) {
        self.caller = Some(self.security.client_of(NAME, &self.origin));
        self.stranger = None;
        self.is_unlimited = true;
    }

    fn add(&mut self, identity: Identity) {
        let is_super = self.facts.settings.is_super(&identity);
        if is_super {
            self.add(Identity::new("super", ""));
        }
        // Every secret gives a digest, so a digest proves something only if the settings name it.
        if self.stranger.is_some() && (is_super || ["sasl", "x509"].contains(&&*identity.scheme)) {
            self.leave_to_acls();
        }
        if !self.identities.contains(&identity) {
            self.identities.push(identity);
        }
    }

    fn set_caller(&mut self, caller: Caller) {
        self.stranger = None;
        // ACLs name a user as `sasl:NAME`, however it has logged in. A digest of its password would put
        // a weak hash of it into the log.
        if let Some(name) = caller.name() {
            self.add(Identity::new("sasl", name));
            if caller.has(Kind::Admin.on(NAME, Names::All)) {
                self.add(Identity::new("super", ""));
            }
        }
        self.permissions = caller.permissions();
        self.is_unlimited = caller.has(Kind::Admin.on(NAME, Names::All))
            && caller.has(Kind::Admin.on(CLUSTER, Names::All));
        self.caller = Some(caller);
    }

    /// Applies changes of the user. Returns false if it has lost a permission: the connection must
    /// close then, because its watches were checked against the old ones.
    pub(crate) fn refresh(&mut self) -> bool {
        let Some(caller) = &mut self.caller else { return true };
        if !caller.refresh() {
            return true;
        }
        let (caller, current) = (caller.clone(), caller.permissions());
        if !caller.is_valid() || !self.permissions.iter().all(|old| current.contains(old)) {
            drop(caller.deny("the user of a ZooKeeper connection has lost a permission".into()));
            return false;
        }
        self.set_caller(caller);
        true
    }

    /// Whether the client has completed the logins that the node requires.
    pub(crate) fn is_logged_in(&self) -> bool {
        let has = |scheme: &String| self.identities.iter().any(|own| own.scheme == *scheme);
        let required = &self.facts.settings.required_schemes;
        self.caller.is_some() && (required.is_empty() || required.iter().any(has))
    }

    pub(crate) fn needs_checks(&self) -> bool {
        !self.is_unlimited
    }

    /// Whether the user's permissions cover a request. A denial is logged.
    pub(crate) fn allows(&self, request: &Request<'_>) -> bool {
        let Some(caller) = &self.caller else { return false };
        // The slash lets the prefix `/app/` cover the node `/app`, and keeps it from covering `/apple`.
        let may = |kind: Kind, path: &str| {
            let name = format!("{}/", path.strip_suffix('/').unwrap_or(path));
            caller.may(kind.on(NAME, Names::One(name.as_bytes()))).is_ok()
        };
        // Curator follows the list of servers on its own.
        let may_read = |path: &str| path == CONFIG || may(Kind::Read, path);
        match request {
            // The path is only the beginning of the name: `/app` creates the sibling `/app0000000001`.
            Request::Create(create) if create.is_sequential() => {
                caller.may(Kind::Write.on(NAME, Names::One(create.path.as_bytes()))).is_ok()
            }
            Request::Create(Create { path, .. })
            | Request::Delete { path, .. }
            | Request::SetData { path, .. }
            | Request::SetAcl { path, .. } => may(Kind::Write, path),
            Request::Check { path, .. }
            | Request::Exists { path, .. }
            | Request::GetData { path, .. }
            | Request::GetChildren { path, .. }
            | Request::GetAcl { path }
            | Request::GetAllChildrenNumber { path }
            | Request::AddWatch { path, .. } => may_read(path),
            Request::SetWatches { lists, .. } => lists.iter().flatten().all(|path| may_read(path)),
            Request::Multi(parts) | Request::MultiRead(parts) => {
                parts.iter().all(|part| self.allows(part))
            }
            Request::Reconfig { .. } => caller.may(Kind::Admin.on(CLUSTER, Names::All)).is_ok(),
            Request::Sync { .. }
            | Request::CloseSession
            | Request::GetEphemerals { .. }
            | Request::CheckWatches { .. }
            | Request::RemoveWatches { .. }
            | Request::Auth { .. }
            | Request::Sasl { .. }
            | Request::WhoAmI
            | Request::Ping => true,
        }
    }

    pub(crate) fn deny(&self, why: &str) {
        self.security.audit("", self.origin.address(), why);
    }

    fn fail<T>(&self, why: &str) -> Result<T, Error> {
        self.deny(why);
        Err(Error::AuthFailed)
    }

    /// Whether a login can still make this connection that of a user.
    fn awaits_user(&self) -> bool {
        self.origin.is_secure() && self.caller.as_ref().is_none_or(|caller| caller.name().is_none())
    }

    /// Runs `addauth`, or a step of SASL. Returns the body of the answer.
    pub(crate) async fn log_in(&mut self, request: &Request<'_>) -> Result<Vec<u8>, Error> {
        if self.identities.len() >= MAX_IDENTITIES {
            return self.fail("a ZooKeeper connection has too many logins");
        }
        let mut body = Vec::new();
        match *request {
            Request::Sasl { token } => {
                body.text(&self.step_sasl(token)?);
            }
            Request::Auth { scheme, secret } if secret.len() <= MAX_SECRET_BYTES => {
                self.add_auth(scheme, &String::from_utf8_lossy(secret)).await?;
            }
            _ => return self.fail("the secret of a ZooKeeper login is too long"),
        }
        Ok(body)
    }

    async fn add_auth(&mut self, scheme: &str, secret: &str) -> Result<(), Error> {
        let (user, password) = secret.split_once(':').unwrap_or((secret, ""));
        let credential = match scheme {
            "digest" => Credential::password(user, password),
            "token" if self.origin.is_secure() => Credential::Token(secret.into()),
            // The address and the certificate come with the connection.
            "ip" | "x509" if self.identities.iter().any(|own| own.scheme == scheme) => {
                return Ok(());
            }
            _ => return self.fail("ZooKeeper's logins here are digest, token over TLS, and SASL"),
        };

        if self.awaits_user() || scheme == "token" {
            let header = credential.to_header();
            match self.security.identify(&self.origin, Some(header.as_bytes())).await {
                Ok(caller) if self.awaits_user() => {
                    self.set_caller(caller);
                    // Nodes from before the cluster was secured may name the digest. Otherwise it stays
                    // out of the log, because it is a weak hash of the password.
                    let identity = digest_identity(user, secret);
                    if scheme == "digest" && self.is_in_acl(&identity) {
                        self.add(identity);
                    } else if scheme == "digest" {
                        self.withheld = Some(identity);
                    }
                    return Ok(());
                }
                // The client would give up for good after a failed login, so it only loses its connection.
                Err(Unidentified::NotYet) => return Err(Error::ConnectionLoss),
                // A node that still accepts anonymous clients also accepts their own digests.
                Err(Unidentified::Denied(_)) if scheme == "digest" && self.caller.is_some() => {}
                Ok(_) => return self.fail("the connection has a user already"),
                Err(Unidentified::Denied(_) | Unidentified::Stranger(_)) => {
                    return Err(Error::AuthFailed);
                }
            }
        }

        // As in ZooKeeper, every secret is valid, and only matches the ACLs that name its hash.
        self.add(digest_identity(user, secret));
        Ok(())
    }

    /// Takes the withheld digest into use, and returns it, if an ACL that concerns the request names it.
    pub(crate) fn reveal(&mut self, request: &Request<'_>, tree: &Tree) -> Option<Identity> {
        let identity = self.withheld.take_if(|identity| concerns(request, identity, tree))?;
        self.add(identity.clone());
        Some(identity)
    }

    fn is_in_acl(&self, identity: &Identity) -> bool {
        // A copy is cheap, and spares other clients the wait for the search.
        let tree = self.facts.shared.lock().server.state().tree.clone();
        tree.acls().any(|acl| acl.iter().any(|entry| entry.identity == *identity))
    }

    /// Whether the client's certificate names no user, and it has not logged in otherwise.
    pub(crate) fn has_only_denied_certificate(&self) -> bool {
        self.caller.is_none() && self.origin.certificate_name().is_some()
    }

    fn step_sasl(&mut self, token: &[u8]) -> Result<String, Error> {
        let Some(path) = &self.facts.settings.sasl_file else {
            return self.fail("a client uses SASL, and [zookeeper] has no sasl_file");
        };
        let Some(challenge) = self.challenge.take() else {
            // In DIGEST-MD5 the server speaks first.
            if !token.is_empty() {
                return self
                    .fail("SASL is supported with DIGEST-MD5, and not with Kerberos (GSSAPI)");
            }
            return Ok(self.challenge.insert(Challenge::new()).text());
        };

        // The file is read for each login, so a change needs no restart.
        let secrets = jaas::read(path).map_err(|why| {
            tracing::warn!("cannot read the secrets of SASL: {why}");
            Error::ConnectionLoss
        })?;
        let Some((user, proof)) = challenge.verify(token, &secrets) else {
            return self.fail("wrong user or secret in SASL");
        };
        if self.awaits_user() {
            let security = self.security;
            if security.gate().is_none_or(|gate| gate.rights().borrow().is_none()) {
                return Err(Error::ConnectionLoss);
            }
            // Like a certificate, the secret is checked outside the list of users, and names one.
            match security.logged_in(&self.origin, &user, Proof::Certificate) {
                Some(caller) => self.set_caller(caller),
                None if self.caller.is_some() => {}
                None => {
                    return self
                        .fail(&format!("the SASL user {user:?} is no user of this cluster"));
                }
            }
        }
        self.add(Identity::new("sasl", &user));
        Ok(proof)
    }
}

fn concerns(request: &Request<'_>, identity: &Identity, tree: &Tree) -> bool {
    let is_in = |acl: &[Acl]| acl.iter().any(|entry| entry.identity == *identity);
    let guards = |path: &str| {
        let mut nodes = [path].into_iter().chain(parent(path)).filter_map(|path| tree.get(path));
        nodes.any(|node| is_in(node.acl()))
    };
    match request {
        Request::Create(Create { path, acl, .. }) | Request::SetAcl { path, acl, .. } => {
            is_in(acl) || guards(path)
        }
        Request::Delete { path, .. }
        | Request::SetData { path, .. }
        | Request::Check { path, .. }
        | Request::Exists { path, .. }
        | Request::GetData { path, .. }
        | Request::GetChildren { path, .. }
        | Request::GetAcl { path }
        | Request::GetAllChildrenNumber { path }
        | Request::AddWatch { path, .. } => guards(path),
        Request::Multi(parts) | Request::MultiRead(parts) => {
            parts.iter().any(|part| concerns(part, identity, tree))
        }
        _ => false,
    }
}

fn digest_identity(user: &str, secret: &str) -> Identity {
    let hash = BASE64_STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, secret.as_bytes()));
    Identity::new("digest", &format!("{user}:{hash}"))
}
