//! Reports the store's status through the node's HTTP server.

use std::sync::Arc;

use axum::Router;
use bytes::Bytes;
use prometheus_client::metrics::gauge::Gauge;
use serde_json::{Map, Value};
use synod_engine::NodeId;
use synod_http::{ConnectionSlots, Needs, ReadinessProbe, Service};
use synod_kv_core::message::Query;
use synod_runtime::{Call, Handle, Health, MemoryQuota, NodeControl, NodeStatus};

use crate::http::Gateway;
use crate::outbox::ReplyTo;
use crate::watched::{Question, Watched};

pub(crate) struct Shown {
    pub(crate) gateway: Arc<Gateway>,
    pub(crate) handle: Handle<Watched, ReplyTo>,
    pub(crate) places: Arc<ConnectionSlots>,
    pub(crate) connections: Gauge,
    pub(crate) max_connections: u32,
}

impl Service for Shown {
    fn name(&self) -> &str {
        "kv"
    }

    fn status(&self) -> NodeStatus {
        self.handle.status()
    }

    fn node_control(&self) -> Option<&NodeControl> {
        Some(self.handle.node())
    }

    fn health(&self) -> Option<&Health> {
        Some(self.handle.health())
    }

    fn memory(&self) -> Option<MemoryQuota> {
        Some(self.handle.memory().clone())
    }

    fn is_removed(&self) -> bool {
        self.handle.is_removed()
    }

    fn twins(&self) -> Vec<NodeId> {
        self.handle.twins()
    }

    fn http_address(&self, node: NodeId) -> Option<String> {
        self.handle.http_address(node)
    }

    fn ask(&self, question: ReadinessProbe) {
        let query = Question::Plain(Query::Get { key: Bytes::new() });
        self.handle.call_all([Call::Read { query, reply: ReplyTo::readiness(question) }]);
    }

    fn routes(&self) -> Router {
        self.gateway.routes()
    }

    fn streams(&self) -> Router {
        self.gateway.slash_route()
    }

    /// The routes check permissions by key.
    fn needs(&self, _path: &str) -> Option<Needs> {
        Some(Needs::User)
    }

    fn is_full(&self) -> Option<String> {
        let max = self.max_connections;
        let why = || {
            format!("all {max} connections are taken (max_connections): clients are turned away")
        };
        self.places.are_full().then(why)
    }

    fn state(&self) -> Map<String, Value> {
        let state = [
            ("connections", self.connections.get().into()),
            ("max_connections", self.max_connections.into()),
        ];
        state.map(|(name, value)| (name.to_owned(), value)).into_iter().collect()
    }
}
