//! Authorization of HTTP requests. By default a route needs a right to its whole service: `read`
//! for a plain `GET` or `HEAD`, otherwise `write`.

use std::sync::{Arc, Mutex};

use axum::Extension;
use axum::extract::{Request, State};
use axum::http::header::{AUTHORIZATION, UPGRADE, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use synod_auth::{CLUSTER, Kind, Names};
use synod_io::sync::lock;

use crate::{Caller, Denial, Origin, RequestContext, Security, Service, Unidentified, refuse};

/// The permission that a route requires.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Needs {
    /// Any authenticated user. The route gets the [`Caller`] and makes further checks itself.
    User,
    /// This right to all of the service.
    Right(Kind),
}

/// The authentication state of one connection.
pub(crate) struct ConnectionAuth {
    origin: Origin,
    /// The last header and its caller, cached so that a password is verified only once.
    last: Mutex<Option<(Option<HeaderValue>, Caller)>>,
}

impl ConnectionAuth {
    pub(crate) fn new(origin: Origin) -> Self {
        Self { origin, last: Mutex::default() }
    }

    async fn caller(
        &self,
        security: &Arc<Security>,
        header: Option<HeaderValue>,
    ) -> Result<Caller, Unidentified> {
        let last = || lock(&self.last);
        if let Some((_, caller)) = last().as_mut().filter(|(cached, _)| *cached == header) {
            caller.refresh();
            if caller.is_valid() {
                return Ok(caller.clone());
            }
        }
        let caller =
            security.identify(&self.origin, header.as_ref().map(HeaderValue::as_bytes)).await?;
        *last() = Some((header, caller.clone()));
        Ok(caller)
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
        (Some(service), path) => {
            (service.name(), service.needs(path).unwrap_or_else(|| default_needs(&request)))
        }
        // Load balancers have no passwords.
        (None, "/healthz" | "/readyz") => return next.run(request).await,
        (None, "/status" | "/members" | "/health/services") => (CLUSTER, Needs::User),
        (None, "/metrics") => (CLUSTER, Needs::Right(Kind::Read)),
        // A backup holds all data and all password hashes.
        (None, "/backup") => ("*", Needs::Right(Kind::Admin)),
        (None, _) => (CLUSTER, Needs::Right(Kind::Admin)),
    };
    let header = request.headers().get(AUTHORIZATION).cloned();
    let caller = match context.auth.caller(context.server.security(), header).await {
        Ok(caller) => caller,
        Err(unidentified) => return unidentified.into_response(),
    };
    if let Needs::Right(kind) = needs
        && let Err(denial) = caller.may(kind.on(name, Names::All))
    {
        return denial.into_response();
    }
    request.extensions_mut().insert(caller);
    next.run(request).await
}

fn default_needs(request: &Request) -> Needs {
    let is_read_only = [Method::GET, Method::HEAD].contains(request.method())
        && !request.headers().contains_key(UPGRADE);
    Needs::Right(if is_read_only { Kind::Read } else { Kind::Write })
}

impl IntoResponse for Unidentified {
    fn into_response(self) -> Response {
        let why = format!("{self}; nothing was changed");
        if self == Self::NotYet {
            return refuse(StatusCode::SERVICE_UNAVAILABLE, why);
        }
        let challenge = [(WWW_AUTHENTICATE, "Basic realm=\"synod\", charset=\"UTF-8\"")];
        (challenge, refuse(StatusCode::UNAUTHORIZED, why)).into_response()
    }
}

impl IntoResponse for Denial {
    fn into_response(self) -> Response {
        refuse(StatusCode::FORBIDDEN, format!("{self}; nothing was changed"))
    }
}
