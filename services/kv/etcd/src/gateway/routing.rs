//! Decides for each HTTP/1 request whether it belongs to the API.

use std::net::IpAddr;
use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use futures_util::future::BoxFuture;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::header::HeaderValue;
use hyper::{Request, Uri};
use synod_http::{HttpConnection, SharedRoutes};

use crate::call::{Api, Call, Peer};
use crate::limits::CALL_BYTES;
use crate::listeners::Offer;

/// The HTTP routes of the API at some ports.
pub(crate) struct Routes {
    pub(crate) api: Arc<Api>,
    pub(crate) ports: Ports,
}

pub(crate) enum Ports {
    /// The node's ports, where they are reached at one of these addresses.
    Shared(Vec<IpAddr>),
    /// A listener of the `etcd` command line.
    Own(Offer),
}

impl SharedRoutes for Routes {
    fn claims(&self, uri: &Uri, connection: &HttpConnection) -> bool {
        // At an own listener, even an unknown path must not reach the node's routes.
        let Ports::Shared(addresses) = &self.ports else { return true };
        let local = connection.local.map(|local| local.ip().to_canonical());
        let is_served = addresses.iter().any(|ip| ip.is_unspecified() || Some(*ip) == local);
        is_served
            && match uri.path().split('/').nth(1).unwrap_or_default() {
                "v3" | "v3beta" | "version" | "livez" => true,
                "health" => uri.path() == "/health",
                "readyz" => !connection.is_at_http_port || uri != "/readyz",
                _ => false,
            }
    }

    fn service(&self) -> &'static str {
        "etcd"
    }

    fn answer(
        &self,
        request: Request<Incoming>,
        connection: &HttpConnection,
    ) -> BoxFuture<'static, Response> {
        let api = self.api.clone();
        let request = request.map(Body::new);
        if matches!(self.ports, Ports::Own(Offer::Monitoring)) {
            return Box::pin(async move { super::serve_monitoring(&api, request).await });
        }

        let head_bytes: usize = request.headers().values().map(HeaderValue::len).sum();
        let charge = connection.buffers.charge(CALL_BYTES + head_bytes);
        let origin = api.http.security().speaking("etcd", connection.origin.clone());
        let peer = Peer::new(&api.http, origin, connection.buffers.clone(), connection.is_reserved);
        let header = |name: &str| request.headers().get(name).map(HeaderValue::as_bytes);
        let call = Call::new(api, Arc::new(peer), header);
        Box::pin(async move {
            // The closure keeps the charge until the body is dropped.
            let hold = move |error| {
                let _held = &charge;
                error
            };
            super::serve(call, request).await.map(|body| Body::new(body.map_err(hold)))
        })
    }
}
