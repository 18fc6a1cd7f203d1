//! A service whose only API is JSON over HTTP.

use std::sync::{Arc, Mutex};

use axum::Router;
use axum::routing::MethodRouter;
use serde_json::{Map, Value};
use synod_consensus::StateMachine;
use synod_engine::NodeId;
use synod_io::sync::lock;
use synod_runtime::{Handle, Health, MemoryQuota, NodeControl, NodeStatus, Oneshot, Outcome};

use crate::readiness::ReadinessProbe;
use crate::{Gate, Needs, Service};

/// A service with only a JSON API. [`Calls`](crate::Calls) builds its routes.
pub struct JsonService<S: StateMachine> {
    name: &'static str,
    handle: Handle<S, Oneshot<S>>,
    query: S::Query,
    summarize: fn(&S) -> Value,
    summary: Arc<Mutex<Map<String, Value>>>,
    routes: Router,
    streams: Router,
    needs: Vec<(&'static str, Needs)>,
    despite_faults: Vec<&'static str>,
    public: Vec<&'static str>,
    for_workers: Vec<&'static str>,
    runs_programs: bool,
    gate: Option<Arc<dyn Gate>>,
}

impl<S: StateMachine> JsonService<S> {
    /// Creates the service behind `handle`. `query` is the readiness probe; its answer is ignored.
    pub fn new(name: &'static str, handle: Handle<S, Oneshot<S>>, query: S::Query) -> Self {
        let (summary, routes, streams, needs, gate) = Default::default();
        Self {
            name,
            handle,
            query,
            summarize: |_| Value::Null,
            summary,
            routes,
            streams,
            needs,
            despite_faults: Vec::new(),
            public: Vec::new(),
            for_workers: Vec::new(),
            runs_programs: false,
            gate,
        }
    }

    /// Adds a route. `/push` is served as `/NAME/push`.
    pub fn route(self, path: &str, method: MethodRouter) -> Self {
        Self { routes: self.routes.route(path, method), ..self }
    }

    /// More routes of the kind that [`Service::streams`] describes.
    pub fn streaming(self, routes: Router) -> Self {
        Self { streams: self.streams.merge(routes), ..self }
    }

    /// Sets the permission for this full path and those below it: see [`Service::needs`].
    pub fn needs(mut self, path: &'static str, needs: Needs) -> Self {
        self.needs.push((path, needs));
        self
    }

    /// Serves this full path even while the node has a fault.
    pub fn despite_faults(mut self, path: &'static str) -> Self {
        self.despite_faults.push(path);
        self
    }

    /// Serves this full path without a login: see [`Service::is_public`].
    pub fn public(mut self, path: &'static str) -> Self {
        self.public.push(path);
        self
    }

    /// Admits the service's workers at this full path: see [`Service::is_for_workers`].
    pub fn for_workers(mut self, path: &'static str) -> Self {
        self.for_workers.push(path);
        self
    }

    /// Declares that the service runs its callers' programs: see [`Service::runs_programs`].
    pub fn running_programs(self) -> Self {
        Self { runs_programs: true, ..self }
    }

    /// Makes this the service that authenticates users.
    pub fn gate(self, gate: Arc<dyn Gate>) -> Self {
        Self { gate: Some(gate), ..self }
    }

    /// Sets the function that summarizes the state for `/status`. It must return an object.
    pub fn shows(self, summarize: fn(&S) -> Value) -> Self {
        Self { summarize, ..self }
    }
}

impl<S> Service for JsonService<S>
where
    S: StateMachine + 'static,
    S::Query: Clone + Send + Sync,
    S::Response: Send,
    S::Answer: Send,
{
    fn name(&self) -> &str {
        self.name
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

    fn ignores_faults(&self, path: &str) -> bool {
        self.despite_faults.contains(&path)
    }

    fn is_public(&self, path: &str) -> bool {
        self.public.contains(&path)
    }

    fn is_for_workers(&self, path: &str) -> bool {
        self.for_workers.contains(&path)
    }

    fn runs_programs(&self) -> bool {
        self.runs_programs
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

    fn ask(&self, probe: ReadinessProbe) {
        let (handle, query) = (self.handle.clone(), self.query.clone());
        let (summarize, summary) = (self.summarize, self.summary.clone());
        synod_io::task::spawn(async move {
            if let Outcome::Done(_) = handle.query(query).await {
                if let Some(Value::Object(state)) = handle.look(summarize).await {
                    *lock(&summary) = state;
                }
                probe.answered();
            }
        });
    }

    fn state(&self) -> Map<String, Value> {
        lock(&self.summary).clone()
    }

    fn routes(&self) -> Router {
        self.routes.clone()
    }

    fn streams(&self) -> Router {
        self.streams.clone()
    }

    fn needs(&self, path: &str) -> Option<Needs> {
        let is_within = |above| {
            path.strip_prefix(above).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        self.needs.iter().find(|(above, _)| is_within(*above)).map(|(_, needs)| *needs)
    }

    fn gate(&self) -> Option<Arc<dyn Gate>> {
        self.gate.clone()
    }
}
