//! `/api/v1/executor`, on loopback: executors are on the agent's machine.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard};

use axum::body::Body;
use axum::extract::State;
use axum::http::header::{CONTENT_TYPE, ORIGIN};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Extension, Router};
use bytes::Bytes;
use futures_util::stream::unfold;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use serde_json::{Value, json};
use synod_io::panic::tolerate_future;
use synod_io::random;
use synod_io::sync::lock;
use synod_tasks_client::now_ms;
use synod_tasks_client::read::{self, Field};
use synod_tasks_client::recordio::record;
use synod_tasks_client::write::{self, id, merged, sparse, typed};
use synod_tasks_core::agent::{Agent, ExecutorCall, Input};
use synod_tasks_core::{Json, Link, Refusal, Task, ToExecutor};
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, mpsc, oneshot};

use crate::access::{Containers, Peer, bearer};
use crate::fetch::{self, Downloader};

pub(crate) const ROUTE: &str = "/api/v1/executor";
const MAX_CONNECTIONS: usize = 4_096;
/// Number of connections without an authorized request beyond which unknown users are refused.
/// Otherwise any user of the machine could take all connections.
const MAX_UNIDENTIFIED: usize = 64;
/// Maximum events queued for one executor. Beyond it the stream is closed, and the executor catches
/// up when it subscribes again.
const MAX_UNSENT: usize = 4_096;
/// Queue length above which messages from the scheduler are dropped.
const MAX_UNSENT_MESSAGES: usize = 64;

pub(crate) struct Api {
    inputs: mpsc::Sender<Input>,
    pub(crate) containers: Arc<Containers>,
    waiting: Mutex<Waiting>,
}

#[derive(Default)]
struct Waiting {
    replies: HashMap<u64, oneshot::Sender<Result<(), Refusal>>>,
    streams: HashMap<u64, mpsc::Sender<Bytes>>,
}

/// An executor's event stream. Notifies the agent when dropped.
struct Stream(Arc<Api>, Link, mpsc::Receiver<Bytes>);

impl Drop for Stream {
    fn drop(&mut self) {
        let (api, link) = (self.0.clone(), self.1);
        api.close(link);
        tokio::spawn(async move { api.inputs.send(Input::Closed(link)).await.is_ok() });
    }
}

impl Api {
    pub(crate) fn start(
        listener: TcpListener,
        inputs: mpsc::Sender<Input>,
        downloader: Arc<Downloader>,
    ) -> Arc<Self> {
        let api = Arc::new(Self { inputs, containers: Arc::default(), waiting: Mutex::default() });
        let downloads = fetch::routes(downloader, api.containers.clone(), api.inputs.clone());
        let routes =
            Router::new().route(ROUTE, post(call)).with_state(api.clone()).merge(downloads);
        // There is no idle timeout: pymesos keeps its connection open, and fails if it is closed.
        let builder = synod_net::http::connection_builder(None);
        let unidentified = Arc::new(Semaphore::new(MAX_UNIDENTIFIED));
        let containers = api.containers.clone();
        synod_io::task::spawn(synod_net::serve(listener, MAX_CONNECTIONS, move |socket| {
            // The call fails only if the client has already disconnected.
            socket.set_nodelay(true).ok();
            let permit = unidentified.clone().try_acquire_owned().ok();
            let is_crowded = permit.is_none();
            let peer = Peer::of(&socket, permit);
            let routes = TowerToHyperService::new(routes.clone().layer(Extension(peer.clone())));
            let connection = builder.serve_connection(TokioIo::new(socket), routes);
            let containers = containers.clone();
            async move {
                // A caller whose user cannot be found may still have a token.
                let is_refused = is_crowded
                    && matches!(containers.identify(None, &peer), Err((StatusCode::FORBIDDEN, _)));
                if !is_refused {
                    // An error means that the client left in the middle of a request.
                    tolerate_future(Box::pin(connection)).await;
                }
            }
        }));
        api
    }

    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        lock(&self.waiting)
    }

    pub(crate) fn reply(&self, link: Link, result: Result<(), Refusal>) {
        // The requester may have disconnected.
        self.waiting().replies.remove(&link.0).map(|reply| reply.send(result));
    }

    pub(crate) fn close(&self, link: Link) {
        self.waiting().streams.remove(&link.0);
    }

    pub(crate) fn send(&self, link: Link, event: &ToExecutor, agent: &Agent) {
        let Some(stream) = self.waiting().streams.get(&link.0).cloned() else { return };
        let is_dropped = matches!(event, ToExecutor::Message(_))
            && MAX_UNSENT - stream.capacity() > MAX_UNSENT_MESSAGES;
        if !is_dropped && stream.try_send(record(&write_event(event, agent))).is_err() {
            self.close(link);
        }
    }
}

async fn call(
    State(api): State<Arc<Api>>,
    Extension(peer): Extension<Peer>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, (StatusCode, String)> {
    if headers.contains_key(ORIGIN) {
        return Err((StatusCode::FORBIDDEN, "requests from browsers are not allowed".into()));
    }
    if !headers
        .get(CONTENT_TYPE)
        .is_some_and(|value| value.as_bytes().starts_with(b"application/json"))
    {
        return Err((
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "'Content-Type' must be application/json".into(),
        ));
    }
    let bad = |why: String| (StatusCode::BAD_REQUEST, why);
    let body = api.containers.read_request(&peer, &headers, body).await?;
    let body = Field("call", &body);
    let executor_key =
        (body.at("framework_id").id().map_err(bad)?, body.at("executor_id").id().map_err(bad)?);
    let Some(call) = read_call(body).map_err(bad)? else {
        return Ok(StatusCode::ACCEPTED.into_response());
    };
    let token = body.1["token"].as_str().or_else(|| bearer(&headers));
    api.containers.authorize(&executor_key, token, &peer)?;
    let (link, (reply, replied)) = (Link(random::u64()), oneshot::channel());
    let stream = matches!(call, ExecutorCall::Subscribe(..)).then(|| {
        let (sender, events) = mpsc::channel(MAX_UNSENT);
        api.waiting().streams.insert(link.0, sender);
        Stream(api.clone(), link, events)
    });
    let stops = || (StatusCode::SERVICE_UNAVAILABLE, "the agent stops".into());
    let room = api.inputs.reserve().await.map_err(|_| stops())?;
    api.waiting().replies.insert(link.0, reply);
    room.send(Input::Executor(link, executor_key, call));
    replied.await.map_err(|_| stops())?.map_err(|refusal| match refusal {
        Refusal::Conflict(why) => (StatusCode::SERVICE_UNAVAILABLE, why),
        other => bad(other.to_string()),
    })?;
    let Some(stream) = stream else { return Ok(StatusCode::ACCEPTED.into_response()) };
    let events = unfold(stream, async |mut stream| {
        Some((Ok::<_, Infallible>(stream.2.recv().await?), stream))
    });
    Ok(([(CONTENT_TYPE, "application/json")], Body::from_stream(events)).into_response())
}

/// `None` for a heartbeat.
fn read_call(call: Field<'_>) -> read::Result<Option<ExecutorCall>> {
    Ok(Some(match call.at("type").text()? {
        "SUBSCRIBE" => ExecutorCall::Subscribe(
            call.at("subscribe").at("unacknowledged_tasks").each(|task| task.at("task_id").id())?,
            call.at("subscribe")
                .at("unacknowledged_updates")
                .each(|update| update.at("status").status(now_ms()))?,
        ),
        "UPDATE" => {
            let (task, status) = call.at("update").at("status").status(now_ms())?;
            ExecutorCall::Update(task, status)
        }
        "MESSAGE" => ExecutorCall::Message(call.at("message").at("data").data()?),
        "HEARTBEAT" => return Ok(None),
        kind => return Err(format!("calls of type {kind:.64} are not supported")),
    }))
}

fn write_event(event: &ToExecutor, agent: &Agent) -> Value {
    let task = |(task, json): &(Arc<Task>, Json)| {
        let resources = write::resources(&task.resources, Some(&task.role), false);
        merged(
            json,
            json!({ "task_id": id(&task.key.1), "name": task.name, "agent_id": id(agent.id()), "resources": resources }),
        )
    };
    let (kind, body) = match event {
        ToExecutor::Subscribed { container, framework } => {
            let body = json!({
                "executor_info": write::executor_info(container),
                "framework_info": write::framework_info(&container.framework, framework),
                "agent_info": write::agent(agent.id(), agent.info()),
                "container_id": id(&container.id.to_string()),
            });
            ("SUBSCRIBED", body)
        }
        ToExecutor::Launch { tasks, is_group: true } => (
            "LAUNCH_GROUP",
            json!({ "task_group": { "tasks": Value::from_iter(tasks.iter().map(task)) } }),
        ),
        ToExecutor::Launch { tasks, is_group: false } => {
            ("LAUNCH", json!({ "task": tasks.first().map(task) }))
        }
        ToExecutor::Kill { task, grace_ms } => {
            let policy = grace_ms.map(|ms| json!({ "grace_period": write::nanoseconds(ms) }));
            ("KILL", sparse(json!({ "task_id": id(task), "kill_policy": policy })))
        }
        ToExecutor::Acknowledged { task, uuid } => {
            ("ACKNOWLEDGED", json!({ "task_id": id(task), "uuid": write::uuid(*uuid) }))
        }
        ToExecutor::Message(data) => ("MESSAGE", json!({ "data": data })),
        ToExecutor::Shutdown => return json!({ "type": "SHUTDOWN" }),
    };
    typed(kind, body)
}
