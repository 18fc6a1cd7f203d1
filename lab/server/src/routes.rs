//! The routes, and the check of every request's host and origin.

use axum::Router;
use axum::extract::{DefaultBodyLimit, Request};
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE, HOST, ORIGIN};
use axum::http::{StatusCode, Uri};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use synod_lab::MAX_REQUEST_BYTES;
use synod_net::http::web_file_headers;

use crate::Files;
use crate::sessions::Sessions;

const MAX_SESSION_ID_BYTES: usize = 64;

pub(crate) fn routes(sessions: Sessions, files: Files) -> Router {
    Router::new()
        .route("/api/lab", post(move |uri, commands| execute(sessions.clone(), uri, commands)))
        .fallback(get(move |uri: Uri| std::future::ready(file(files, uri.path()))))
        .layer(DefaultBodyLimit::max(MAX_REQUEST_BYTES))
        .layer(middleware::from_fn(refuse_foreign))
}

/// Refuses other host names, which DNS rebinding would use, and requests of other sites. The port
/// may differ from the server's, because a tunnel may forward it.
pub(crate) async fn refuse_foreign(request: Request, next: Next) -> Response {
    let host = request.headers().get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    let name = host.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
    if !["127.0.0.1", "localhost", "[::1]"].contains(&name.map_or(host, |(name, _)| name)) {
        return (StatusCode::FORBIDDEN, "the lab answers only to 127.0.0.1 and localhost\n")
            .into_response();
    }
    if request.headers().get(ORIGIN).is_some_and(|origin| *origin != format!("http://{host}")) {
        return (StatusCode::FORBIDDEN, "the lab answers only to its own page\n").into_response();
    }
    next.run(request).await
}

async fn execute(sessions: Sessions, uri: Uri, commands: String) -> Response {
    let id = uri.query().and_then(|query| query.strip_prefix("session=")).filter(|id| {
        (1..=MAX_SESSION_ID_BYTES).contains(&id.len())
            && id.chars().all(|c| c.is_ascii_alphanumeric())
    });
    let Some(id) = id else {
        let message =
            format!("add ?session=ID, with 1 to {MAX_SESSION_ID_BYTES} letters or digits\n");
        return (StatusCode::BAD_REQUEST, message).into_response();
    };
    match sessions.execute(id.to_owned(), commands).await {
        Some(answer) => ([(CONTENT_TYPE, "application/json"), (CACHE_CONTROL, "no-store")], answer)
            .into_response(),
        None => StatusCode::SERVICE_UNAVAILABLE.into_response(),
    }
}

fn file(files: Files, path: &str) -> Response {
    let path = if path == "/" { "index.html" } else { path.trim_start_matches('/') };
    let Some(contents) = files(path) else {
        return (StatusCode::NOT_FOUND, "the lab has no such file\n").into_response();
    };
    (web_file_headers(path), contents).into_response()
}
