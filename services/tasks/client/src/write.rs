//! Conversion to Mesos v1 JSON.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};
use synod_tasks::{AgentId, AgentInfo, Amount, Resource, Resources, Source, State, Status};

/// Each state with its name.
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

/// The name of a state.
#[must_use]
pub fn state(state: State) -> &'static str {
    STATES[state as usize].1
}

/// `{"value": name}`.
#[must_use]
pub fn id(name: &str) -> Value {
    json!({ "value": name })
}

/// A number from its thousandths.
#[must_use]
pub fn units(thousandths: u64) -> f64 {
    thousandths as f64 / 1e3
}

/// A `DurationInfo` or a `TimeInfo`.
#[must_use]
pub fn nanoseconds(ms: u64) -> Value {
    json!({ "nanoseconds": ms.saturating_mul(1_000_000) })
}

/// 16 bytes in base64.
#[must_use]
pub fn uuid(uuid: u128) -> String {
    BASE64_STANDARD.encode(uuid.to_be_bytes())
}

/// An event or an answer of this type, with `body` under the same name in small letters.
#[must_use]
pub fn typed(kind: &str, body: Value) -> Value {
    let mut typed = json!({ "type": kind });
    typed[kind.to_lowercase()] = body;
    typed
}

/// An object that was passed on, with the keys of `more` that are not null.
#[must_use]
pub fn merged(json: &str, more: Value) -> Value {
    let mut object: serde_json::Map<_, _> = serde_json::from_str(json).unwrap_or_default();
    if let Value::Object(more) = more {
        object.extend(more.into_iter().filter(|(_, value)| !value.is_null()));
    }
    object.into()
}

/// An object without the keys that are null: protobuf's JSON leaves out what is not set.
#[must_use]
pub fn sparse(object: Value) -> Value {
    merged("{}", object)
}

/// A list of `Resource`, perhaps allocated to a role. Reservations are in the form that a framework asked for.
#[must_use]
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
#[must_use]
pub fn attributes(agent: &AgentInfo) -> Value {
    let one = |(name, value)| json!({ "name": name, "type": "TEXT", "text": { "value": value } });
    agent.attributes.iter().map(one).collect()
}

/// An `AgentInfo`.
#[must_use]
pub fn agent(agent: &AgentId, info: &AgentInfo) -> Value {
    let resources = resources(&info.resources, None, false);
    json!({ "id": id(agent), "hostname": info.hostname, "resources": resources, "attributes": attributes(info) })
}

/// A `TaskStatus`.
#[must_use]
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
