//! Authorization of HTTP requests. By default a route needs a right to its whole service: `read`
//! for a plain `GET` or `HEAD`, otherwise `write`.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

use axum::Extension;
use axum::extract::{Request, State};
use axum::http::header::{AUTHORIZATION, HeaderName, UPGRADE, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use synod_io::sync::lock;
use synod_net::http::link;
use synod_rights::{AUTH, CLUSTER, Kind, Names};
use synod_tls::{Credential, Source};

use crate::caller::CALLER;
use crate::{Caller, Denial, Origin, RequestContext, Security, Service, Unidentified, refuse};

/// Marks the requests of the console's scripts.
pub(crate) const CONSOLE: HeaderName = HeaderName::from_static("synod-console");

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Needs {
    /// Any authenticated user. The route gets the [`Caller`] and makes further checks itself.
    User,
    /// This right to all of the service.
    Right(Kind),
}

pub(crate) struct ConnectionAuth {
    pub(crate) origin: Origin,
    /// The last caller, cached so that a password is verified only once.
    last: Mutex<Option<(Evidence, Caller)>>,
}

/// A request's header `Authorization`, and its source.
type Evidence = (Option<HeaderValue>, Source);

impl ConnectionAuth {
    pub(crate) fn new(origin: Origin) -> Self {
        Self { origin, last: Mutex::default() }
    }

    async fn caller(
        &self,
        security: &Arc<Security>,
        headers: &HeaderMap,
    ) -> Result<Caller, Unidentified> {
        // Nodes have no passwords, so the sender of a forwarded request counts by its connection.
        let header = headers.get(AUTHORIZATION).filter(|_| !headers.contains_key(CALLER)).cloned();
        let source = self.origin.source.of_request(|name| headers.contains_key(name));
        let proof = (header, source);
        let last = || lock(&self.last);
        if let Some((_, caller)) = last().as_mut().filter(|(cached, _)| *cached == proof) {
            caller.refresh();
            if caller.is_valid() {
                return Ok(caller.clone());
            }
        }

        let origin = self.origin.clone().with_source(source);
        let caller =
            security.identify(&origin, proof.0.as_ref().map(HeaderValue::as_bytes)).await?;
        // A machine may be a stranger only until this node learns that it is a new member.
        if !caller.is_stranger() || caller.is_trusted_as_node() {
            *last() = Some((proof, caller.clone()));
        }
        Ok(caller)
    }
}

impl RequestContext {
    /// Identifies the caller by the header `Authorization`, else by a login session, else by the
    /// connection's certificate. In a request that a node has forwarded, it is that node's client.
    /// Fails if the node requires a credential and gets no valid one.
    pub async fn identify(&self, headers: &HeaderMap) -> Result<Caller, Unidentified> {
        let caller = match self.session_user(headers) {
            Some(caller) => caller,
            None => self.auth.caller(self.server.security(), headers).await?,
        };
        match headers.get(CALLER) {
            Some(header) => caller.speaking_for(header).await,
            None => Ok(caller),
        }
    }

    /// Like [`identify`](Self::identify), for the routes of backups. The etcd API gives a snapshot to
    /// root without TLS, and that snapshot lacks the other services. These routes therefore take the
    /// same password.
    async fn identify_for_backup(&self, headers: &HeaderMap) -> Result<Caller, Unidentified> {
        let security = self.server.security();
        match headers.get(AUTHORIZATION) {
            Some(header) if security.has_plain_logins() && !headers.contains_key(CALLER) => {
                security.identify_by(&self.auth.origin, Some(header.as_bytes())).await
            }
            Some(_) | None => self.identify(headers).await,
        }
    }

    /// The caller, if the request is identified by a login session.
    pub fn session_user(&self, headers: &HeaderMap) -> Option<Caller> {
        if headers.contains_key(AUTHORIZATION) {
            return None;
        }
        self.server.common.sessions.caller(headers, &self.auth.origin)
    }

    /// The token for [links](link) to this node.
    /// Errors: unless the kernel names the caller as an owner of the node, and the connection has no TLS.
    pub fn link_token(&self, headers: &HeaderMap) -> Result<String, Unidentified> {
        // A token gives an owner's rights, so neither `insecure` nor a login may lead to one.
        let origin = self.auth.origin.of_request(headers);
        if !origin.is_secure && self.server.security().plain_access().is_owner(origin.source) {
            return Ok(link::token());
        }
        let why = "only the node's own user gets a link, and with TLS a browser logs in".to_owned();
        self.server.security().audit("", origin.address, &why);
        Err(Unidentified::Stranger(why))
    }

    /// Starts a browser's login session, and returns the value of `Set-Cookie`.
    /// Fails if the credential is wrong, or the connection has no TLS.
    pub async fn log_in(&self, credential: &Credential) -> Result<HeaderValue, Unidentified> {
        let origin = &self.auth.origin;
        if !origin.is_secure {
            return Err(Unidentified::Denied("a login needs TLS".into()));
        }
        let header = credential.to_header();
        let mut caller = self.server.security().identify(origin, Some(header.as_bytes())).await?;

        // The session outlasts this connection.
        caller.presence = None;
        Ok(self.server.common.sessions.start(caller))
    }

    /// Ends the request's login session, and returns the value of `Set-Cookie`.
    pub fn log_out(&self, headers: &HeaderMap) -> HeaderValue {
        self.server.common.sessions.end(headers)
    }
}

/// Middleware that checks the caller's permission for a service or, given `None`, for the node's
/// own routes.
pub(crate) async fn admit(
    State(service): State<Option<Arc<dyn Service>>>,
    Extension(context): Extension<RequestContext>,
    mut request: Request,
    next: Next,
) -> Response {
    let (name, needs) = match (&service, context.uri.path()) {
        (Some(service), path) if service.is_public(path) => return next.run(request).await,
        (Some(service), path) => {
            (service.name(), service.needs(path).unwrap_or_else(|| default_needs(&request)))
        }
        // Load balancers have no passwords.
        (None, "/healthz" | "/readyz") => return next.run(request).await,
        (None, "/metrics")
            if context.server.security().are_metrics_open.load(Ordering::Relaxed) =>
        {
            return next.run(request).await;
        }
        (None, "/status" | "/members" | "/health/services") => (CLUSTER, Needs::User),
        (None, path) if path.starts_with("/console/") => (CLUSTER, Needs::User),
        (None, "/metrics") => (CLUSTER, Needs::Right(Kind::Read)),
        // A backup holds all data and all password hashes.
        (None, "/backup" | "/backup/settings") => (synod_rights::BACKUP, Needs::Right(Kind::Admin)),
        (None, _) => (CLUSTER, Needs::Right(Kind::Admin)),
    };
    let identified = match name {
        synod_rights::BACKUP => context.identify_for_backup(request.headers()).await,
        _ => context.identify(request.headers()).await,
    };
    let caller = match identified {
        Ok(caller)
            if service.as_ref().is_some_and(|own| own.is_for_workers(context.uri.path())) =>
        {
            caller.working_for(name).for_request()
        }
        Ok(caller) => caller.for_request(),
        Err(unidentified) => {
            let mut response = unidentified.into_response();
            // The challenge would open the browser's own login dialog over the console's.
            if request.headers().contains_key(CONSOLE) {
                response.headers_mut().remove(WWW_AUTHENTICATE);
            }
            return response;
        }
    };
    // The node's own pages may name data in their findings. Its metrics have only numbers.
    let is_own_page = service.is_none() && context.uri.path() != "/metrics";
    let needs = match caller.distrust() {
        Some(why) if is_own_page => return caller.deny(why.into()).into_response(),
        Some(_) if service.is_none() => Needs::User,
        Some(_) | None => needs,
    };
    if let Err(denial) = check_stranger(&caller, service.as_deref(), context.uri.path()) {
        return denial.into_response();
    }
    if let Needs::Right(kind) = needs
        && let Err(denial) = caller.may(kind.on(name, Names::All))
    {
        return denial.into_response();
    }
    if service.is_some()
        && let Some(context) = request.extensions_mut().get_mut::<RequestContext>()
    {
        context.buffers = context.buffers.in_service(name);
    }
    let checked = service.as_ref().filter(|service| !service.ignores_faults(context.uri.path()));
    let health = checked.and_then(|service| service.health()).cloned();
    let unrestored = checked.map(|_| context.refusal_for_restore(name, request.headers()));
    let serve = |request| crate::faults::run(health, unrestored, request, next);

    // A change of users may end its own caller's access, and must still be answered.
    if caller.can_change() && name != AUTH {
        return crate::revocable::run(caller, request, serve).await;
    }
    request.extensions_mut().insert(caller);
    serve(request).await
}

/// Keeps a stranger from the routes of a service that it has lost to a login, and from the node's
/// pages that may name that service's data. Such routes go by the caller's permissions, which do not
/// show the loss.
fn check_stranger(
    caller: &Caller,
    service: Option<&dyn Service>,
    path: &str,
) -> Result<(), Denial> {
    let data = match (service.map(Service::name), path) {
        _ if !caller.is_stranger() => return Ok(()),
        (None, "/health/services" | "/console/doctor") => "*",
        (Some(AUTH) | None, _) => return Ok(()),
        (Some(name), _) => name,
    };
    caller.may(Kind::Read.on(data, Names::Any))
}

fn default_needs(request: &Request) -> Needs {
    let is_read_only = [Method::GET, Method::HEAD].contains(request.method())
        && !request.headers().contains_key(UPGRADE);
    Needs::Right(if is_read_only { Kind::Read } else { Kind::Write })
}

impl IntoResponse for Unidentified {
    fn into_response(self) -> Response {
        let why = format!("{self}; nothing was changed");
        let challenge = [(WWW_AUTHENTICATE, "Basic realm=\"synod\", charset=\"UTF-8\"")];
        match self {
            Self::NotYet => refuse(StatusCode::SERVICE_UNAVAILABLE, why),
            Self::Stranger(_) => refuse(StatusCode::FORBIDDEN, why),
            Self::Denied(_) => (challenge, refuse(StatusCode::UNAUTHORIZED, why)).into_response(),
        }
    }
}

impl IntoResponse for Denial {
    fn into_response(self) -> Response {
        refuse(StatusCode::FORBIDDEN, format!("{self}; nothing was changed"))
    }
}
