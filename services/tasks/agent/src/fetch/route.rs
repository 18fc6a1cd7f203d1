//! `POST /fetch`, on the agent's loopback port: a container asks for a download.
//!
//! The response names a file in the cache's folder. Its body never ends, and the name is valid until
//! the container closes the connection. Closing it earlier cancels the download.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::http::header::ORIGIN;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Extension, Router};
use bytes::Bytes;
use futures_util::stream::{StreamExt, pending};
use serde::Deserialize;
use serde_json::Value;
use synod_tasks_client::files::{Origin, Uri};
use synod_tasks_client::read::Field;
use synod_tasks_core::agent::Input;
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::Downloader;
use crate::access::{Containers, Peer};

pub(super) const PATH: &str = "/fetch";
/// The header with the file's name.
pub(super) const FILE: &str = "synod-file";
/// Interval between the notices to the agent that a container is still fetching.
const NOTICE_INTERVAL: Duration = Duration::from_millis(250);

struct Context {
    downloader: Arc<Downloader>,
    containers: Arc<Containers>,
    inputs: mpsc::Sender<Input>,
}

#[derive(Deserialize)]
struct Request {
    framework: String,
    executor: String,
    token: Option<String>,
    uri: Value,
    max_bytes: u64,
}

pub(crate) fn routes(
    downloader: Arc<Downloader>,
    containers: Arc<Containers>,
    inputs: mpsc::Sender<Input>,
) -> Router {
    let context = Arc::new(Context { downloader, containers, inputs });
    Router::new().route(PATH, post(fetch)).with_state(context)
}

async fn fetch(
    State(context): State<Arc<Context>>,
    Extension(peer): Extension<Peer>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, (StatusCode, String)> {
    if headers.contains_key(ORIGIN) {
        return Err((StatusCode::FORBIDDEN, "requests from browsers are not allowed".into()));
    }
    let bad = |why: String| (StatusCode::BAD_REQUEST, why);
    let body = context.containers.read_request(&peer, &headers, body).await?;
    let request: Request = serde_json::from_value(body).map_err(|error| bad(error.to_string()))?;
    let key = (request.framework.into(), request.executor.into());
    let container = context.containers.authorize(&key, request.token.as_deref(), &peer)?;
    let uri = Uri::read(Field("uri", &request.uri)).map_err(bad)?;
    if let Origin::Local(_) = uri.origin {
        return Err(bad("a local file must be read with the rights of the task".into()));
    }
    // The caller may be the task itself, so its limit is not trusted.
    let monitor = context.containers.get(container);
    let monitor = monitor.ok_or_else(|| bad("the container has ended".into()))?;
    let limit_bytes = monitor.machine.disk_limit_bytes(&monitor.resources.borrow());
    let notify = async {
        while context.inputs.send(Input::Fetching(container)).await.is_ok() {
            sleep(NOTICE_INTERVAL).await;
        }
    };
    let loan = tokio::select! {
        loan = context.downloader.get(&uri, request.max_bytes.min(limit_bytes)) => loan,
        () = notify => return Err((StatusCode::SERVICE_UNAVAILABLE, "the agent stops".into())),
    };
    let name = match loan.get().expect("the download has ended") {
        Ok(path) => path.file_name().unwrap_or_default().to_string_lossy().into_owned(),
        Err(why) => return Err((StatusCode::BAD_GATEWAY, why.to_string())),
    };
    let holder = pending::<Result<Bytes, Infallible>>().inspect(move |_| {
        let _held = &loan;
    });
    Ok(([(FILE, name)], Body::from_stream(holder)).into_response())
}
