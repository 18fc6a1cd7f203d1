//! The cache on the node's HTTP server: its readiness, its status, and the console's reads.

use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::Uri;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use axum::routing::get;
use serde_json::json;
use synod_engine::NodeId;
use synod_http::{AnnouncedPort, Hosted, Needs, ReadinessProbe, Service};
use synod_redis_core::Status;
use synod_runtime::{Health, NodeStatus, Outcome, Unfit};
use tokio::time::sleep;

use super::Control;
use super::control::STATUS_INTERVAL;
use crate::clock;
use crate::connection::PortKind;
use crate::sharded::Sharded;

pub(super) fn shown(control: &Arc<Control>) -> Hosted {
    let control = control.clone();
    Hosted::new(CacheService(control.clone())).with_ports(move || {
        let state = control.state();
        let Some(host) = state.survey.host(control.me) else { return Vec::new() };
        vec![
            AnnouncedPort::for_nodes("cache cluster", host.addresses.cluster.clone())
                .also_for_clients(),
            AnnouncedPort::for_clients("cache plain", host.addresses.plain.clone()),
        ]
    })
}

struct CacheService(Arc<Control>);

impl Service for CacheService {
    fn name(&self) -> &str {
        crate::service::PROFILE.name
    }

    fn status(&self) -> NodeStatus {
        self.0.log.status()
    }

    fn twins(&self) -> Vec<NodeId> {
        self.0.log.twins()
    }

    fn health(&self) -> Option<&Health> {
        Some(self.0.log.health())
    }

    fn ignores_faults(&self, path: &str) -> bool {
        // A stopped host receives no statuses, and would report all others as down.
        path == "/cache/status" && self.0.log.health().fault() != Some(Unfit::Stopped)
    }

    /// A starting node is ready only once its copies are filled, so that a rolling restart does not
    /// go on to the node with the other copy.
    fn ask(&self, probe: ReadinessProbe) {
        let control = self.0.clone();
        let has_started = {
            let state = control.state();
            state.history.has_started || state.failure.is_some()
        };
        synod_io::task::spawn(async move {
            if has_started && matches!(control.log.query(()).await, Outcome::Done(_)) {
                probe.answered();
            }
        });
    }

    fn routes(&self) -> Router {
        let control = self.0.clone();
        let read = crate::console::route(PortKind::Plain, move || {
            let host = control.host.get()?.clone();
            let front = host.front.clone();
            Some((front, move |client| Sharded::new(&host, client)))
        });
        Router::new().route("/status", get(status)).with_state(self.0.clone()).route("/read", read)
    }

    fn needs(&self, path: &str) -> Option<Needs> {
        ["/cache/status", "/cache/read"].contains(&path).then_some(Needs::User)
    }
}

/// With the query `fresh`, a host counts as up only if it reports after the request.
async fn status(State(control): State<Arc<Control>>, uri: Uri) -> impl IntoResponse {
    let survey = if uri.query() == Some("fresh") {
        // A status that arrives during the first interval may have been sent before the request.
        let start = clock::now() + STATUS_INTERVAL;
        sleep(3 * STATUS_INTERVAL).await;
        control.state().survey.since(start)
    } else {
        control.state().survey.clone()
    };
    let status = Status::new(&control.picture().map, &survey);
    ([(CONTENT_TYPE, "application/json")], format!("{}\n", json!(status)))
}
