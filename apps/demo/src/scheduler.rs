//! The scheduler of a Mesos framework: a client of the master's v1 HTTP API.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use serde_json::{Value, json};
use synod_cli::exit::{Exit, Failure, Result};
use synod_net::http::header::{CONTENT_TYPE, HeaderMap, HeaderValue};
use synod_net::http::{Client, Request, Response, Timeouts};
use synod_tasks_client::recordio::Events;
use synod_tasks_client::write::{id, typed};
use tokio::runtime::Runtime;
use tokio::time::timeout;

use crate::demo::cannot;

const STREAM_ID: &str = "mesos-stream-id";
/// Timeout of a call. The master may have to wait for a slow disk.
const TIMEOUT: Duration = Duration::from_secs(20);
/// Time for which one poll waits for an event.
const POLL_TIME: Duration = Duration::from_millis(20);
/// A time that outlasts a demo, also with `--keep`.
const YEAR_S: u64 = 365 * 86_400;

#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) struct Resources {
    pub(crate) cpus: f64,
    pub(crate) gigabytes: f64,
}

pub(crate) struct Offer {
    id: Value,
    agent: Value,
    pub(crate) resources: Resources,
}

/// The scheduler works only during its calls, so use it within one step.
pub(crate) struct Scheduler {
    framework: &'static str,
    master: String,
    headers: HeaderMap,
    events: Events,
    runtime: Runtime,
    /// The latest state of each task that the master has reported to this scheduler.
    pub(crate) states: BTreeMap<String, String>,
}

impl Scheduler {
    /// Subscribes a framework, whose name is also its id and its role.
    pub(crate) fn subscribe(master: &str, framework: &'static str) -> Result<Self> {
        let runtime = synod_io::task::runtime().map_err(cannot("start a scheduler"))?;
        let info = json!({
            "id": id(framework), "name": framework, "role": framework, "user": "", "failover_timeout": YEAR_S,
            "capabilities": [{ "type": "PARTITION_AWARE" }],
        });
        let mut call = typed("SUBSCRIBE", json!({ "framework_info": info }));
        call["framework_id"] = id(framework);

        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        let response = runtime.block_on(post(master, &headers, &call))?;
        let stream = response.headers().get(STREAM_ID).ok_or_else(|| lost("no stream id"))?;
        headers.insert(STREAM_ID, stream.clone());
        let events = Events::of(response.into_inner());
        let states = BTreeMap::new();
        Ok(Self { framework, master: master.to_owned(), headers, events, runtime, states })
    }

    /// Handles the events that have arrived, up to the first offer.
    pub(crate) fn poll_offer(&mut self) -> Result<Option<Offer>> {
        loop {
            let next = async { timeout(POLL_TIME, self.events.next()).await };
            let Ok(event) = self.runtime.block_on(next) else { return Ok(None) };
            let event = event.map_err(lost)?;

            let status = &event["update"]["status"];
            if let Some((task, state)) =
                status["task_id"]["value"].as_str().zip(status["state"].as_str())
            {
                self.states.insert(task.to_owned(), state.to_owned());
            }
            // An agent sends a task's next update only after the acknowledgement of this one.
            if status["uuid"].is_string() {
                self.call("ACKNOWLEDGE", status.clone())?;
            }

            // The demo has one agent, so an event has at most one offer.
            let offer = &event["offers"]["offers"][0];
            if offer.is_object() {
                let amount = |name: &str| {
                    let all = offer["resources"].as_array()?;
                    all.iter().find(|resource| resource["name"] == name)?["scalar"]["value"]
                        .as_f64()
                };
                let [cpus, mem] = ["cpus", "mem"].map(|name| amount(name).unwrap_or_default());
                let resources = Resources { cpus, gigabytes: mem / 1024.0 };
                let (id, agent) = (offer["id"].clone(), offer["agent_id"].clone());
                return Ok(Some(Offer { id, agent, resources }));
            }
        }
    }

    /// Accepts an offer with one task, which runs a shell command.
    pub(crate) fn launch(
        &self,
        offer: &Offer,
        task: &str,
        needs: Resources,
        command: &str,
    ) -> Result<()> {
        let resources = [("cpus", needs.cpus), ("mem", needs.gigabytes * 1024.0)].map(
            |(name, value)| json!({ "name": name, "type": "SCALAR", "scalar": { "value": value } }),
        );
        let info = json!({
            "name": task, "task_id": id(task), "agent_id": offer.agent, "resources": resources,
            "command": { "value": command },
        });
        let launch = typed("LAUNCH", json!({ "task_infos": [info] }));
        // By default, the rest of the offer would be kept from this framework for 5 s.
        let filters = json!({ "refuse_seconds": 0 });
        let accept = json!({ "offer_ids": [offer.id], "operations": [launch], "filters": filters });
        self.call("ACCEPT", accept)
    }

    /// Declines an offer, and asks the master not to repeat it.
    pub(crate) fn decline(&self, offer: &Offer) -> Result<()> {
        let filters = json!({ "refuse_seconds": YEAR_S });
        self.call("DECLINE", json!({ "offer_ids": [offer.id], "filters": filters }))
    }

    /// Asks for the state of all tasks of the framework.
    pub(crate) fn reconcile(&self) -> Result<()> {
        self.call("RECONCILE", json!({ "tasks": [] }))
    }

    fn call(&self, kind: &str, body: Value) -> Result<()> {
        let mut call = typed(kind, body);
        call["framework_id"] = id(self.framework);
        self.runtime.block_on(post(&self.master, &self.headers, &call)).map(drop)
    }
}

async fn post(master: &str, headers: &HeaderMap, call: &Value) -> Result<Response> {
    let method = "POST".parse().expect("POST is a method");
    let body = call.to_string().into();
    let request = Request::new(method, "/api/v1/scheduler".to_owned(), headers.clone(), body);
    let client = Client::new(Default::default(), Timeouts::new(TIMEOUT, TIMEOUT));
    let response = client.send(master, &request).await.map_err(lost)?;
    if response.status().is_success() {
        Ok(response)
    } else {
        Err(lost(response.into_error().await))
    }
}

/// An election that the story has not asked for ends all subscriptions.
fn lost(why: impl Display) -> Failure {
    let what = format!("a scheduler has lost its master ({why}); the machine may be too busy");
    Failure::new(Exit::Undecided, what)
}
