//! The routes of ZooKeeper's AdminServer and metrics provider that probes and scrapers use. They only read.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use axum::routing::get;
use serde_json::{Map, Value, json};
use synod_zookeeper_core::Mode;
use tokio::net::TcpListener;

use crate::host::Host;
use crate::words::{NOT_SERVING, figures};

const MAX_CONNECTIONS: usize = 64;
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) async fn serve(listener: TcpListener, host: Arc<Host>) {
    let routes =
        Router::new().route("/commands/{name}", get(command)).route("/metrics", get(metrics));
    synod_net::http::serve(listener, MAX_CONNECTIONS, Some(IDLE_TIMEOUT), routes.with_state(host))
        .await;
}

async fn command(State(host): State<Arc<Host>>, Path(name): Path<String>) -> impl IntoResponse {
    let mode = *host.mode.borrow();
    let mut fields =
        Map::from_iter([("command".into(), json!(name)), ("error".into(), Value::Null)]);
    let mut status = StatusCode::OK;
    match &*name {
        "ruok" => {}
        "mntr" | "monitor" | "isro" | "is_read_only" if mode == Mode::Closed => {
            (status, fields["error"]) = (StatusCode::SERVICE_UNAVAILABLE, json!(NOT_SERVING));
        }
        "mntr" | "monitor" => {
            fields.extend(figures(&host).into_iter().map(|(name, value)| (name.into(), value)));
        }
        "isro" | "is_read_only" => {
            drop(fields.insert("read_only".into(), json!(mode == Mode::ReadOnly)));
        }
        _ => {
            let why = "synod supports the commands ruok, monitor and is_read_only";
            (status, fields["error"]) = (StatusCode::NOT_FOUND, json!(why));
        }
    }
    (status, [(CONTENT_TYPE, "application/json")], format!("{}\n", Value::Object(fields)))
}

async fn metrics(State(host): State<Arc<Host>>) -> String {
    let numbers = figures(&host).into_iter().filter(|(_, value)| value.is_number());
    numbers.map(|(name, value)| format!("# TYPE {name} gauge\n{name} {value}\n")).collect()
}
