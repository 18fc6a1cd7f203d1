//! Serves a recorded run of a student's program, beside the rest of the lab.

use axum::Router;
use axum::body::Bytes;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::middleware;
use axum::routing::get;
use synod_lab::Spec;

use crate::routes::{refuse_foreign, routes};
use crate::sessions::Sessions;
use crate::{Files, IDLE_TIMEOUT, MAX_CONNECTIONS, Server};

impl Server {
    pub fn recording_url(&self) -> String {
        format!("http://{}/run/index.html", self.address)
    }

    /// Like [`Self::serve`], and also serves `recording`, which is JSON. Never returns.
    pub async fn serve_recording(self, systems: Vec<Spec>, files: Files, recording: String) {
        let headers = [(CONTENT_TYPE, "application/json"), (CACHE_CONTROL, "no-store")];
        let response = (headers, Bytes::from(recording));
        let own = Router::new()
            .route("/api/recording", get(move || std::future::ready(response.clone())))
            .route_layer(middleware::from_fn(refuse_foreign));
        let routes =
            routes(Sessions::start(systems, self.course, self.catalogue), files).merge(own);
        synod_net::http::serve(self.listener, MAX_CONNECTIONS, Some(IDLE_TIMEOUT), routes).await;
    }
}
