//! The web console, served at `/` of every node's HTTP port.
//!
//! The browser talks to the serving node only. It uses the services' ordinary routes, so the same
//! permissions apply as for commands. Each service brings its own [`Page`](synod_http::Page). All
//! addresses are relative, so a proxy can serve the console at a sub-path.
//!
//! | route | module | purpose |
//! |---|---|---|
//! | `/`, `/console/FILE`, `/console/pages/NAME.js` | `files` | the embedded contents of `web/`, and the services' pages |
//! | `/console/session` | `session` | `GET` describes the user and the pages, `POST` logs in, `DELETE` logs out |
//! | `/console/token` | `session` | `POST` gives the node's own user the token for [a link](synod_net::http::link) |
//! | `/console/nodes/ID`, `/console/nodes/ID/ports` | `nodes` | the status and metrics of a member; the ports of its services |
//! | `/console/doctor` | `doctor` | the findings of `synod doctor` |
//!
//! In `web/`, `main.js` is the entry point. `kit.js`, the modules that it exports, and all styles
//! except `console.css` know nothing of clusters, so other pages can reuse them.

#[cfg(feature = "doctor")]
mod doctor;
mod files;
mod nodes;
mod session;

use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use serde_json::Value;
use synod_http::ConsoleRoutes;

/// The environment variable that lists further host names of this node, separated by commas.
const HOSTS_VARIABLE: &str = "SYNOD_CONSOLE_HOSTS";

/// The console's routes, for [`HttpServer::with_console`](synod_http::HttpServer::with_console).
/// Call this after the node's [`Connector`](synod_tls::Connector) is installed.
pub fn routes() -> ConsoleRoutes {
    let mut console = ConsoleRoutes::default();
    console.public = files::routes().merge(session::routes());
    console.for_users = nodes::routes();
    #[cfg(feature = "doctor")]
    {
        console.for_users = console.for_users.merge(doctor::routes());
    }
    let hosts = std::env::var(HOSTS_VARIABLE).unwrap_or_default();
    let hosts = hosts.split(',').map(str::trim).filter(|host| !host.is_empty());
    console.hosts = hosts.map(str::to_owned).collect();
    console
}

fn json_response(value: &Value) -> Response {
    let headers = [(CONTENT_TYPE, "application/json"), (CACHE_CONTROL, "no-store")];
    (headers, format!("{value}\n")).into_response()
}
