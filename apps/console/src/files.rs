//! Serves the console's files. They contain no data of the cluster, so they need no login.

use axum::extract::Path;
use axum::http::StatusCode;
use axum::http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS,
};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use synod_node::{RequestContext, refuse};

/// Allows the node's own files only. Trusted types make the browser refuse markup from strings.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

macro_rules! embed {
    ($($name:literal),* $(,)?) => { &[$(($name, include_str!(concat!("../web/", $name)))),*] };
}

/// The name and the contents of each file below `/console/`.
const FILES: &[(&str, &str)] = embed![
    "bytes.js",
    "chart.css",
    "chart.js",
    "components.css",
    "components.js",
    "console.css",
    "context.js",
    "controls.css",
    "dialog.js",
    "dom.js",
    "entries.js",
    "format.js",
    "icon.svg",
    "icons.js",
    "kit.js",
    "login.js",
    "main.js",
    "monitor.js",
    "overview.js",
    "request.js",
    "shell.js",
    "theme.css",
    "theme.js",
];

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/", get(async || respond("index.html", Some(include_str!("../web/index.html")))))
        .route("/console/{name}", get(file))
        .route("/console/pages/{name}", get(page))
}

async fn file(Path(name): Path<String>) -> Response {
    let file = FILES.iter().find(|(known, _)| *known == name);
    respond(&name, file.map(|(_, contents)| *contents))
}

async fn page(Extension(context): Extension<RequestContext>, Path(name): Path<String>) -> Response {
    let mut pages = context.server().pages();
    let page = pages.find(|(service, _)| name.strip_suffix(".js") == Some(service));
    respond(&name, page.map(|(_, page)| page.script))
}

fn respond(name: &str, contents: Option<&'static str>) -> Response {
    let Some(contents) = contents else {
        return refuse(StatusCode::NOT_FOUND, "the console has no such file");
    };
    let content_type = match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    let headers = [
        (CONTENT_TYPE, content_type),
        (CONTENT_SECURITY_POLICY, POLICY),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        // The files change with an upgrade.
        (CACHE_CONTROL, "no-cache"),
    ];
    (headers, contents).into_response()
}
