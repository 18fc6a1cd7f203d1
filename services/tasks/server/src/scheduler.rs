//! `/api/v1/scheduler`.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::extract::Request;
use axum::http::{HeaderName, StatusCode};
use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};
use synod_http::refuse;
use synod_io::sync::lock;
use synod_tasks_client::read::{Field, Result};
use synod_tasks_client::write::{self, id, sparse, typed};
use synod_tasks_core::master::{Input, Output};
use synod_tasks_core::{Call, Event, FrameworkId, Link, Offer, Operation, Subscription};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until};

use crate::access::Access;
use crate::maintenance::{write_inverse_offer, write_unavailability};
use crate::pump::Front;
use crate::request::{Answer, AtMaster, HEARTBEAT, bad, closing, posted};
use crate::state;

const STREAM_ID: HeaderName = HeaderName::from_static("mesos-stream-id");
const REFUSE_MS: u64 = 5_000;
/// Rate-limit cost of a call, which allows 2,000 calls per second. Each task in a call costs a
/// tenth of this.
const COST: Duration = Duration::from_micros(500);
/// Maximum calls in flight per scheduler.
const MAX_CALLS: usize = 16;
/// Maximum tasks in one call.
const MAX_TASKS: usize = 10_000;

/// Rate limits per scheduler, so that a flooding scheduler slows only itself.
#[derive(Default)]
pub(crate) struct Paces(Mutex<HashMap<u64, (Instant, Arc<Semaphore>)>>);

impl Paces {
    fn begin(&self, link: Link) {
        lock(&self.0).insert(link.0, (Instant::now(), Arc::new(Semaphore::new(MAX_CALLS))));
    }

    pub(crate) fn forget(&self, link: Link) {
        lock(&self.0).remove(&link.0);
    }

    /// Charges `cost` to this stream. Returns the earliest time for the call and the semaphore to
    /// wait on, or `None` if there is no such stream.
    fn book(&self, link: Link, cost: Duration) -> Option<(Instant, Arc<Semaphore>)> {
        let (mut paces, now, second) = (lock(&self.0), Instant::now(), Duration::from_secs(1));
        let (busy_until, calls) = paces.get_mut(&link.0)?;
        if calls.available_permits() > 0 {
            *busy_until = now.max(*busy_until) + cost;
        }
        // Allows a burst of one second's worth of calls.
        Some((busy_until.checked_sub(second).unwrap_or(now), calls.clone()))
    }
}

pub(crate) async fn call(master: AtMaster, access: Access, request: Request) -> Response {
    closing(answer(master, &access, request).await)
}

async fn answer(master: AtMaster, access: &Access, request: Request) -> Answer {
    let (headers, mut body) = posted(request).await?;
    for path in ["/subscribe/framework_info", "/update_framework/framework_info"] {
        body.pointer_mut(path).into_iter().for_each(|info| master.0.label_framework(access, info));
    }
    let (body, stream) = (Field("call", &body), headers.get(STREAM_ID));
    let kind = body.at("type").text().map_err(bad)?;
    let stream = match (kind, stream) {
        ("SUBSCRIBE", None) => {
            // A framework that reconnects must be able to manage its tasks on a full node.
            let subscription = read_subscription(body).map_err(bad)?;
            let _memory = match subscription.id {
                Some(_) => None,
                None => Some(master.reserve(&subscription.info.json)?),
            };
            return subscribe(&master, subscription).await;
        }
        ("SUBSCRIBE", Some(_)) => return Err(bad("SUBSCRIBE must not have a 'Mesos-Stream-Id'")),
        (_, None) => return Err(bad("all calls but SUBSCRIBE need a 'Mesos-Stream-Id'")),
        (_, Some(text)) => {
            text.to_str().ok().and_then(|text| u64::from_str_radix(&text.replace('-', ""), 16).ok())
        }
    };
    let (stream, framework) =
        (Link(stream.unwrap_or_default()), body.at("framework_id").id().map_err(bad)?);
    let call = read_call(kind, body.at(&kind.to_lowercase())).map_err(bad)?;
    let tasks = match &call {
        Call::Accept { offers, operations, .. } => offers.len() + operations.len(),
        Call::AnswerInverseOffers { offers, .. } => offers.len(),
        Call::Reconcile(tasks) => tasks.len(),
        _ => 0,
    };
    if tasks > MAX_TASKS {
        return Err(bad(format!("a call may name {MAX_TASKS} tasks")));
    }
    let mut _permit = None;
    if let Some((turn, calls)) = master.0.paces.book(stream, COST + COST / 10 * tasks as u32) {
        let too_many = |_| {
            refuse(
                StatusCode::TOO_MANY_REQUESTS,
                "too many calls are in flight; nothing was changed",
            )
        };
        _permit = Some(calls.try_acquire_owned().map_err(too_many)?);
        if turn > Instant::now() {
            sleep_until(turn).await;
        }
    }
    master.change(|reply| Input::Call { reply, stream, framework, call: Arc::new(call) }).await?;
    Ok(if kind == "UPDATE_FRAMEWORK" { StatusCode::OK } else { StatusCode::ACCEPTED }
        .into_response())
}

async fn subscribe(master: &AtMaster, subscription: Subscription) -> Answer {
    let (permit, mut session) = (master.stream_permit().await?, master.0.open(true));
    let (link, is_refined) = (session.link, subscription.info.refines_reservations);
    master.0.paces.begin(link);
    let is_standby = subscription.is_standby;
    master.0.send(Input::Subscribe(link, subscription)).await;
    if !is_standby {
        // pymesos takes the head of the answer for SUBSCRIBED, so the two must arrive together.
        session.begin().await;
    }
    let front = master.0.clone();
    let events = master.stream(session, permit, None, move |output| match output {
        Output::Event(event) => Some(write_event(event, &front, is_refined)),
        _ => None,
    });
    // In the shape of a UUID.
    let stream = format!("00000000-0000-0000-{:04x}-{:012x}", link.0 >> 48, link.0 << 16 >> 16);
    Ok(([(STREAM_ID, stream)], events).into_response())
}

fn read_subscription(call: Field<'_>) -> Result<Subscription> {
    let body = call.at("subscribe").object()?;
    let id: Option<FrameworkId> = body.at("framework_info").at("id").maybe(Field::id)?;
    if call.at("framework_id").maybe(Field::id)? != id {
        return Err("'framework_id' differs from 'subscribe.framework_info.id'".into());
    }
    Ok(Subscription {
        id,
        info: body.at("framework_info").framework()?,
        is_standby: body.at("standby").flag(false)?,
        suppressed: body.at("suppressed_roles").roles()?,
    })
}

fn read_call(kind: &str, body: Field<'_>) -> Result<Call> {
    let (agent, task) = (body.at("agent_id"), body.at("task_id"));
    let roles = || {
        body.at("role")
            .maybe(Field::name)?
            .map_or_else(|| body.at("roles").roles(), |role| Ok(vec![role]))
    };
    // Mesos uses the default for an invalid value here.
    let refuse_ms = body.at("filters").at("refuse_seconds").thousandths().unwrap_or(REFUSE_MS);
    Ok(match kind {
        "ACCEPT" | "DECLINE" => Call::Accept {
            offers: body.object()?.at("offer_ids").each(Field::id)?,
            operations: body.at("operations").each(read_operation)?.into_iter().flatten().collect(),
            refuse_ms,
        },
        "ACCEPT_INVERSE_OFFERS" | "DECLINE_INVERSE_OFFERS" => Call::AnswerInverseOffers {
            offers: body.object()?.at("inverse_offer_ids").each(Field::id)?,
            is_accepted: kind == "ACCEPT_INVERSE_OFFERS",
            refuse_ms,
        },
        "REVIVE" => Call::Revive(roles()?),
        "SUPPRESS" => Call::Suppress(roles()?),
        "KILL" => Call::Kill {
            task: task.id()?,
            agent: agent.maybe(Field::id)?,
            grace_ms: body.at("kill_policy").grace_ms()?,
        },
        "SHUTDOWN" => Call::Shutdown { agent: agent.id()?, executor: body.at("executor_id").id()? },
        "ACKNOWLEDGE" => Call::Acknowledge {
            agent: agent.id()?,
            task: task.id()?,
            uuid: body.at("uuid").uuid()?,
        },
        "RECONCILE" => Call::Reconcile(body.at("tasks").each(|entry| {
            Ok((entry.at("task_id").id()?, entry.at("agent_id").maybe(Field::id)?))
        })?),
        "MESSAGE" => Call::Message {
            agent: agent.id()?,
            executor: body.at("executor_id").id()?,
            data: body.at("data").data()?,
        },
        "UPDATE_FRAMEWORK" => Call::Update {
            info: body.at("framework_info").framework()?,
            suppressed: body.at("suppressed_roles").roles()?,
        },
        "REQUEST" => Call::Request,
        "TEARDOWN" => Call::Teardown,
        _ => return Err(format!("calls of type {kind:.64} are not supported")),
    })
}

fn read_operation(operation: Field<'_>) -> Result<Vec<Operation>> {
    if operation.at("id").given().is_some() {
        return Err("feedback on operations ('id') is not supported".into());
    }
    let one = match operation.at("type").text()? {
        "LAUNCH" => {
            return operation
                .at("launch")
                .at("task_infos")
                .each(|info| info.task(None).map(Operation::Launch));
        }
        "LAUNCH_GROUP" => {
            let group = operation.at("launch_group");
            let executor = group.at("executor").executor()?;
            let tasks =
                group.at("task_group").at("tasks").each(|info| info.task(Some(&executor)))?;
            if tasks.is_empty() {
                return Err("a task group must have a task".into());
            }
            Operation::LaunchGroup(executor, tasks)
        }
        "RESERVE" => Operation::Reserve(operation.at("reserve").reservation()?),
        "UNRESERVE" => Operation::Unreserve(operation.at("unreserve").at("resources").resources()?),
        kind => return Err(format!("operations of type {kind:.64} are not supported")),
    };
    Ok(vec![one])
}

/// `agent_ip` is the address from which the agent has connected.
pub(crate) fn write_offer(offer: &Offer, agent_ip: Option<IpAddr>, is_refined: bool) -> Value {
    // Agents listen on no port, but frameworks take the address of their tasks from this URL.
    let address = state::address(&offer.agent_info.hostname, agent_ip, 0);
    sparse(json!({
        "id": id(&offer.id),
        "framework_id": id(&offer.framework),
        "agent_id": id(&offer.agent),
        "hostname": offer.agent_info.hostname,
        "resources": write::resources(&offer.resources, Some(&offer.role), is_refined),
        "attributes": write::attributes(&offer.agent_info),
        "allocation_info": { "role": offer.role },
        "url": { "scheme": "http", "address": address, "path": "/slave(1)" },
        "executor_ids": Value::from_iter(offer.executors.iter().map(|executor| id(executor))),
        "unavailability": offer.unavailability.map(write_unavailability),
    }))
}

fn write_event(event: &Event, front: &Front, is_refined: bool) -> Value {
    let (kind, body) = match event {
        Event::Subscribed(framework) => {
            let (seconds, master) = (HEARTBEAT.as_secs_f64(), state::master_info(front));
            (
                "SUBSCRIBED",
                json!({ "framework_id": id(framework), "heartbeat_interval_seconds": seconds, "master_info": master }),
            )
        }
        Event::Offers(offers) => {
            let offers = offers
                .iter()
                .map(|offer| write_offer(offer, front.agent_ips.get(&offer.agent), is_refined));
            ("OFFERS", json!({ "offers": Value::from_iter(offers) }))
        }
        Event::InverseOffers(offers) => {
            let offers = offers.iter().map(|offer| write_inverse_offer(offer));
            ("INVERSE_OFFERS", json!({ "inverse_offers": Value::from_iter(offers) }))
        }
        Event::RescindInverseOffer(offer) => {
            ("RESCIND_INVERSE_OFFER", json!({ "inverse_offer_id": id(offer) }))
        }
        Event::Rescind(offer) => ("RESCIND", json!({ "offer_id": id(offer) })),
        Event::Update { task, agent, executor, status } => (
            "UPDATE",
            json!({ "status": write::status(task, agent.as_deref(), executor.as_deref(), status) }),
        ),
        Event::Message { agent, executor, data } => {
            ("MESSAGE", json!({ "agent_id": id(agent), "executor_id": id(executor), "data": data }))
        }
        Event::Failure { agent, executor } => {
            let (executor, status) =
                executor.as_ref().map(|(name, status)| (id(name), status)).unzip();
            (
                "FAILURE",
                sparse(json!({ "agent_id": id(agent), "executor_id": executor, "status": status })),
            )
        }
        Event::Error(message) => ("ERROR", json!({ "message": message })),
    };
    typed(kind, body)
}
