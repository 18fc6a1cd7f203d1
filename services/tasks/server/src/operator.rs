//! `/api/v1`: the operator API of the master.

use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};
use synod_http::refuse;
use synod_tasks_client::read::{Field, Result};
use synod_tasks_client::recordio::record;
use synod_tasks_client::write::{self, id, typed, units};
use synod_tasks_core::master::{Input, Output};
use synod_tasks_core::{Cluster, News, Order, Text};

use crate::request::{Answer, AtMaster, HEARTBEAT, bad, closing, json, posted};
use crate::{VERSION, maintenance, state};

/// Maximum roles in one call, and maximum limits of one role.
const MAX_ENTRIES: usize = 64;

pub(crate) async fn call(master: AtMaster, request: Request) -> Response {
    closing(answer(master, request).await)
}

async fn answer(master: AtMaster, request: Request) -> Answer {
    let (_, body) = posted(request).await?;
    let body = Field("call", &body);
    let kind = body.at("type").text().map_err(bad)?;
    let now = |value| json(&typed(kind, value));
    let show: fn(&Cluster) -> Value = match kind {
        "SUBSCRIBE" => return subscribe(&master).await,
        "GET_HEALTH" => return Ok(now(json!({ "healthy": true }))),
        "GET_VERSION" => return Ok(now(json!({ "version_info": { "version": VERSION } }))),
        "GET_MASTER" => return Ok(now(json!({ "master_info": state::master_info(&master.0) }))),
        "GET_STATE" => state::all,
        "GET_AGENTS" => state::agents,
        "GET_FRAMEWORKS" => state::frameworks,
        "GET_EXECUTORS" => state::executors,
        "GET_TASKS" => state::tasks,
        "GET_METRICS" => metrics,
        "GET_ROLES" => roles,
        "GET_WEIGHTS" => weights,
        "GET_QUOTA" => quotas,
        "GET_MAINTENANCE_STATUS" => |cluster| json!({ "status": maintenance::status(cluster) }),
        "GET_MAINTENANCE_SCHEDULE" => {
            |cluster| json!({ "schedule": maintenance::schedule(cluster) })
        }
        _ => {
            let order = read_order(kind, body.at(&kind.to_lowercase())).map_err(bad)?;
            let missing = || {
                refuse(
                    StatusCode::NOT_IMPLEMENTED,
                    format!("calls of type {kind:.64} are not supported"),
                )
            };
            let order = order.ok_or_else(missing)?;
            master.change(|reply| Input::Order(reply, order)).await?;
            let code = if kind.ends_with("RESERVE_RESOURCES") {
                StatusCode::ACCEPTED
            } else {
                StatusCode::OK
            };
            return Ok(code.into_response());
        }
    };
    let kind = kind.to_owned();
    master.look(move |cluster| json(&typed(&kind, show(cluster)))).await
}

fn read_order(kind: &str, body: Field<'_>) -> Result<Option<Order>> {
    let limits = |config: Field<'_>| {
        let limits =
            config.at("limits").maybe(Field::object)?.and_then(|field| field.1.as_object());
        if limits.is_some_and(|object| object.len() > MAX_ENTRIES) {
            return Err(format!("a quota has {MAX_ENTRIES} limits at most"));
        }
        if config.at("guarantees").1.as_object().is_some_and(|object| !object.is_empty()) {
            return Err("'guarantees' are not supported, only 'limits'".into());
        }
        let one = |(name, limit): (&String, &Value)| -> Result<(Text, u64)> {
            synod_tasks_core::check_name("the name of a resource", name)?;
            Ok((name.as_str().into(), Field(name, limit).at("value").thousandths()?))
        };
        Ok((
            config.at("role").name()?,
            limits.into_iter().flatten().map(one).collect::<Result<_>>()?,
        ))
    };
    let weight =
        |entry: Field<'_>| Ok((entry.at("role").name()?, entry.at("weight").thousandths()?));
    let (agent, resources) = (body.at("agent_id"), body.at("resources"));
    Ok(Some(match kind {
        "UPDATE_WEIGHTS" => Order::Weights(body.object()?.at("weight_infos").each(weight)?),
        "UPDATE_QUOTA" => Order::Quotas(body.object()?.at("quota_configs").each(limits)?),
        "REMOVE_QUOTA" => Order::Quotas(vec![(body.at("role").name()?, Vec::new())]),
        "RESERVE_RESOURCES" => Order::Reserve(agent.id()?, body.reservation()?),
        "UNRESERVE_RESOURCES" => Order::Unreserve(agent.id()?, resources.resources()?),
        "MARK_AGENT_GONE" => Order::MarkGone(agent.id()?),
        "TEARDOWN" => Order::Teardown(body.at("framework_id").id()?),
        _ => return Ok(maintenance::read_order(kind, body)?.map(Order::Maintenance)),
    }))
}

fn metrics(cluster: &Cluster) -> Value {
    let metrics = state::metrics(cluster)
        .into_iter()
        .map(|(name, value)| json!({ "name": name, "value": value }));
    json!({ "metrics": Value::from_iter(metrics) })
}

fn roles(cluster: &Cluster) -> Value {
    let roles = cluster.roles().into_iter().map(|role| {
        let frameworks =
            cluster.registry.frameworks.iter().filter(|(_, info)| info.roles.contains(role));
        json!({
            "name": role,
            "weight": units(cluster.registry.weight(role)),
            "frameworks": Value::from_iter(frameworks.map(|(framework, _)| id(framework))),
            "resources": write::resources(&cluster.held_by(role), None, true),
        })
    });
    json!({ "roles": Value::from_iter(roles) })
}

fn weights(cluster: &Cluster) -> Value {
    let weights = cluster
        .registry
        .weights
        .iter()
        .map(|(role, weight)| json!({ "role": role, "weight": units(*weight) }));
    json!({ "weight_infos": Value::from_iter(weights) })
}

fn quotas(cluster: &Cluster) -> Value {
    let configs = cluster.registry.quotas.iter().map(|(role, limits)| {
        let limits = limits
            .iter()
            .map(|(name, limit)| (name.to_string(), json!({ "value": units(*limit) })));
        json!({ "role": role, "limits": Value::from_iter(limits) })
    });
    json!({ "status": { "configs": Value::from_iter(configs) } })
}

async fn subscribe(master: &AtMaster) -> Answer {
    let (permit, mut session) = (master.stream_permit().await?, master.0.open(true));
    let first = master.look_through(&mut session, Input::Watch, |cluster| {
        let body = json!({ "get_state": state::all(cluster), "heartbeat_interval_seconds": HEARTBEAT.as_secs_f64() });
        record(&typed("SUBSCRIBED", body))
    });
    let first = first.await?;
    Ok(master.stream(session, permit, Some(first), |output| match output {
        Output::News(news) => Some(write_news(news)),
        _ => None,
    }))
}

fn write_news(news: &News) -> Value {
    let (kind, body) = match news {
        News::TaskAdded(agent, report) => {
            ("TASK_ADDED", json!({ "task": state::task(agent, report) }))
        }
        News::TaskUpdated(agent, report) => {
            let (framework, state) = (id(&report.task.key.0), write::state(report.status.state));
            (
                "TASK_UPDATED",
                json!({ "framework_id": framework, "state": state, "status": state::status(agent, report) }),
            )
        }
        News::AgentAdded(agent, info) => (
            "AGENT_ADDED",
            json!({ "agent": { "agent_info": write::agent(agent, info), "active": true, "version": VERSION } }),
        ),
        News::AgentRemoved(agent) => ("AGENT_REMOVED", json!({ "agent_id": id(agent) })),
        News::FrameworkAdded(id, info) => {
            ("FRAMEWORK_ADDED", json!({ "framework": state::framework(id, &info.json, true) }))
        }
        News::FrameworkUpdated { id, info, is_connected } => (
            "FRAMEWORK_UPDATED",
            json!({ "framework": state::framework(id, &info.json, *is_connected) }),
        ),
        News::FrameworkRemoved(id, info) => (
            "FRAMEWORK_REMOVED",
            json!({ "framework_info": write::framework_info(id, &info.json) }),
        ),
    };
    typed(kind, body)
}
