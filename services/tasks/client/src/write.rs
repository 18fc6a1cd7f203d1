//! Conversion to Mesos v1 JSON.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};
use synod_tasks_core::{
    AgentId, AgentInfo, Amount, Container, Resource, Resources, Source, State, Status,
};

pub const STATES: [(State, &str); 14] = [
    (State::Staging, "TASK_STAGING"),
    (State::Starting, "TASK_STARTING"),
    (State::Running, "TASK_RUNNING"),
    (State::Killing, "TASK_KILLING"),
    (State::Finished, "TASK_FINISHED"),
    (State::Failed, "TASK_FAILED"),
    (State::Killed, "TASK_KILLED"),
    (State::Error, "TASK_ERROR"),
    (State::Lost, "TASK_LOST"),
    (State::Dropped, "TASK_DROPPED"),
    (State::Unreachable, "TASK_UNREACHABLE"),
    (State::Gone, "TASK_GONE"),
    (State::GoneByOperator, "TASK_GONE_BY_OPERATOR"),
    (State::Unknown, "TASK_UNKNOWN"),
];

// The fields that Mesos defines for the messages that are passed on. Other keys are dropped, as in
// Mesos, because strict parsers refuse them.
const FRAMEWORK_FIELDS: &str = "user name failover_timeout checkpoint role roles hostname principal \
    webui_url capabilities labels";
const EXECUTOR_FIELDS: &str = "type executor_id framework_id command container resources name \
    source data discovery shutdown_grace_period labels";
const TASK_FIELDS: &str = "name task_id agent_id resources executor command container \
    health_check check kill_policy data labels discovery max_completion_time";
/// The fields of a `TaskStatus` that only executors set.
const STATUS_FIELDS: &str = "data check_status labels container_status unreachable_time limitation";

fn known_fields(mut object: Value, fields: &str) -> Value {
    if let Some(object) = object.as_object_mut() {
        object.retain(|key, value| !value.is_null() && fields.split(' ').any(|field| field == key));
    }
    object
}

/// A `FrameworkInfo`. A missing name defaults to the id, and a missing user to the empty string.
pub fn framework_info(framework: &str, json: &str) -> Value {
    let defaults = json!({ "id": id(framework), "name": framework, "user": "" });
    merged(&defaults.to_string(), known_fields(merged(json, Value::Null), FRAMEWORK_FIELDS))
}

pub fn executor_info(container: &Container) -> Value {
    let (executor, framework) = (id(&container.executor.id), id(&container.framework));
    let ids = json!({ "executor_id": executor, "framework_id": framework });
    known_fields(merged(&container.executor.json, ids), EXECUTOR_FIELDS)
}

/// A scheduler's `TaskInfo`, for its executor.
pub(crate) fn task_info(given: &Value) -> Value {
    let mut info = known_fields(given.clone(), TASK_FIELDS);
    if let Some(executor) = info.get_mut("executor") {
        *executor = known_fields(executor.take(), EXECUTOR_FIELDS);
    }
    info
}

/// The fields of an executor's `TaskStatus` that are passed on without being parsed.
pub(crate) fn status_extras(given: &Value) -> Value {
    known_fields(given.clone(), STATUS_FIELDS)
}

pub fn state(state: State) -> &'static str {
    STATES[state as usize].1
}

/// `{"value": name}`.
pub fn id(name: &str) -> Value {
    json!({ "value": name })
}

/// A number from its thousandths.
pub fn units(thousandths: u64) -> f64 {
    thousandths as f64 / 1e3
}

/// A `DurationInfo` or a `TimeInfo`.
pub fn nanoseconds(ms: u64) -> Value {
    json!({ "nanoseconds": ms.saturating_mul(1_000_000) })
}

/// 16 bytes in base64.
pub fn uuid(uuid: u128) -> String {
    BASE64_STANDARD.encode(uuid.to_be_bytes())
}

/// An event or an answer of this type, with `body` under the same name in small letters.
pub fn typed(kind: &str, body: Value) -> Value {
    let mut typed = json!({ "type": kind });
    typed[kind.to_lowercase()] = body;
    typed
}

/// An object that was passed on, with the keys of `more` that are not null.
pub fn merged(json: &str, more: Value) -> Value {
    let mut object: serde_json::Map<_, _> = serde_json::from_str(json).unwrap_or_default();
    if let Value::Object(more) = more {
        object.extend(more.into_iter().filter(|(_, value)| !value.is_null()));
    }
    object.into()
}

/// An object without the keys that are null: protobuf's JSON leaves out what is not set.
pub fn sparse(object: Value) -> Value {
    merged("{}", object)
}

/// A list of `Resource`, perhaps allocated to a role. Reservations are in the form that a framework asked for.
pub fn resources(resources: &Resources, allocated: Option<&str>, is_refined: bool) -> Value {
    let one = |Resource { name, role, amount }: &Resource| {
        let mut one = match amount {
            Amount::Scalar(value) => {
                json!({ "name": name, "type": "SCALAR", "scalar": { "value": units(*value) } })
            }
            Amount::Ranges(ranges) => {
                let ranges: Value = ranges
                    .iter()
                    .map(|(begin, end)| json!({ "begin": begin, "end": end }))
                    .collect();
                json!({ "name": name, "type": "RANGES", "ranges": { "range": ranges } })
            }
        };
        match (role, is_refined) {
            (None, true) => {}
            (None, false) => one["role"] = "*".into(),
            (Some(role), true) => {
                one["reservations"] = json!([{ "type": "DYNAMIC", "role": role }]);
            }
            (Some(role), false) => (one["role"], one["reservation"]) = (json!(role), json!({})),
        }
        if let Some(role) = allocated {
            one["allocation_info"] = json!({ "role": role });
        }
        one
    };
    resources.iter().map(one).collect()
}

/// A list of `Attribute`.
pub fn attributes(agent: &AgentInfo) -> Value {
    let one = |(name, value)| json!({ "name": name, "type": "TEXT", "text": { "value": value } });
    agent.shown_attributes().into_iter().map(one).collect()
}

/// An `AgentInfo`.
pub fn agent(agent: &AgentId, info: &AgentInfo) -> Value {
    let resources = resources(&info.resources, None, false);
    json!({ "id": id(agent), "hostname": info.hostname, "resources": resources, "attributes": attributes(info) })
}

/// A `TaskStatus`.
pub fn status(task: &str, agent: Option<&str>, executor: Option<&str>, status: &Status) -> Value {
    let source = match status.source {
        Source::Master => "SOURCE_MASTER",
        Source::Agent => "SOURCE_AGENT",
        Source::Executor => "SOURCE_EXECUTOR",
    };
    let known = json!({
        "task_id": id(task),
        "agent_id": agent.map(id),
        "executor_id": executor.map(id),
        "state": state(status.state),
        "source": source,
        "reason": status.reason,
        "message": status.message,
        "healthy": status.healthy,
        "timestamp": units(status.at_ms),
        "uuid": status.uuid.map(uuid),
    });
    merged(status.more.as_deref().unwrap_or("{}"), known)
}
