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

use crate::{Caller, Denial, Origin, Security, Service, Unidentified, Visit, refuse};

/// The permission that a route requires.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Needs {
    /// Any authenticated user. The route gets the [`Caller`] and makes further checks itself.
    User,
    /// This right to all of the service.
    Right(Kind),
}

/// The authentication state of one connection.
pub(crate) struct Line {
    origin: Origin,
    /// The last header and its caller, cached so that a password is verified only once.
    last: Mutex<Option<(Option<HeaderValue>, Caller)>>,
}

impl Line {
    pub(crate) fn new(origin: Origin) -> Self {
        Self { origin, last: Mutex::default() }
    }

    async fn caller(
        &self,
        security: &Arc<Security>,
        header: Option<HeaderValue>,
    ) -> Result<Caller, Unidentified> {
        let last = || lock(&self.last);
        if let Some((_, caller)) = last().as_mut().filter(|(shown, _)| *shown == header) {
            caller.refresh();
            if caller.counts() {
                return Ok(caller.clone());
            }
        }
        let caller =
            security.identify(&self.origin, header.as_ref().map(HeaderValue::as_bytes)).await?;
        *last() = Some((header, caller.clone()));
        Ok(caller)
    }
}

/// Lets a request through to a service, or without one to the node's own pages, if its caller may.
pub(crate) async fn admit(
    State(service): State<Option<Arc<dyn Service>>>,
    Extension(visit): Extension<Visit>,
    mut request: Request,
    next: Next,
) -> Response {
    let (name, needs) = match (&service, visit.uri.path()) {
        (Some(service), path) => {
            (service.name(), service.needs(path).unwrap_or_else(|| usual(&request)))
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
    let caller = match visit.line.caller(visit.server.security(), header).await {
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

fn usual(request: &Request) -> Needs {
    let only_looks = [Method::GET, Method::HEAD].contains(request.method())
        && !request.headers().contains_key(UPGRADE);
    Needs::Right(if only_looks { Kind::Read } else { Kind::Write })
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
