//! `/console/doctor`: runs the checks of `synod doctor` from this node.

use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::get;
use axum::{Extension, Router};
use synod_http::{Caller, RequestContext, refuse};
use tokio::runtime::Handle;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;

use crate::json_response;

pub(crate) fn routes() -> Router {
    Router::new().route("/console/doctor", get(examine)).with_state(Arc::default())
}

/// Examinations run one at a time, on a thread that does not serve requests.
async fn examine(
    State(running): State<Arc<Mutex<()>>>,
    Extension(context): Extension<RequestContext>,
    Extension(caller): Extension<Caller>,
) -> Response {
    let turn = running.lock_owned().await;
    let addresses = context.server().http_addresses().into_values().collect();
    let examination = spawn_blocking(move || {
        let _turn = turn;
        Handle::current().block_on(synod_ops::diagnose(addresses, &caller))
    });
    match examination.await {
        Ok(Ok(checks)) => json_response(&checks),
        Ok(Err(why)) => refuse(StatusCode::SERVICE_UNAVAILABLE, why),
        Err(error) => refuse(StatusCode::SERVICE_UNAVAILABLE, error),
    }
}
