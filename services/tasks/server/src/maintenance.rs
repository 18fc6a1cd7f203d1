//! The JSON of maintenance: calls of the operator API, and the older routes `/maintenance/…` and
//! `/machine/…`.

use std::collections::BTreeMap;
use std::net::IpAddr;

use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use serde_json::{Value, json};
use synod_tasks_client::read::{Field, Result};
use synod_tasks_client::write::{self, id, sparse};
use synod_tasks_core::master::Input;
use synod_tasks_core::{
    AgentId, Cluster, Drain, DrainConfig, DrainState, InverseOffer, MachineId, MaintenanceOrder,
    Order, Unavailability, Window,
};

use crate::request::{Answer, AtMaster, bad, json, posted};

/// The units of Mesos's durations, and protobuf's `s`, in milliseconds.
const UNITS: [(&str, f64); 9] = [
    ("ns", 1e-6),
    ("us", 1e-3),
    ("ms", 1.0),
    ("s", 1e3),
    ("secs", 1e3),
    ("mins", 6e4),
    ("hrs", 3.6e6),
    ("days", 8.64e7),
    ("weeks", 6.048e8),
];

/// Parses a call of the operator API; `None` if it is not about maintenance.
pub(crate) fn read_order(kind: &str, body: Field<'_>) -> Result<Option<MaintenanceOrder>> {
    let (agent, machines) = (body.at("agent_id"), body.at("machines"));
    Ok(Some(match kind {
        "UPDATE_MAINTENANCE_SCHEDULE" => read_schedule(body.at("schedule"))?,
        "START_MAINTENANCE" => MaintenanceOrder::Start(machines.each(read_machine)?),
        "STOP_MAINTENANCE" => MaintenanceOrder::Stop(machines.each(read_machine)?),
        "DRAIN_AGENT" => {
            let config = DrainConfig {
                max_grace_ms: body.at("max_grace_period").maybe(read_duration_ms)?,
                marks_gone: body.at("mark_gone").flag(false)?,
            };
            MaintenanceOrder::Drain(agent.id()?, config)
        }
        "DEACTIVATE_AGENT" => MaintenanceOrder::Deactivate(agent.id()?),
        "REACTIVATE_AGENT" => MaintenanceOrder::Reactivate(agent.id()?),
        _ => return Ok(None),
    }))
}

fn read_schedule(schedule: Field<'_>) -> Result<MaintenanceOrder> {
    let windows = schedule.object()?.at("windows").each(|window| {
        let downtime = window.at("unavailability").object()?;
        let unavailability = Unavailability {
            start_ns: read_nanoseconds(downtime.at("start"))?,
            duration_ns: downtime.at("duration").maybe(read_nanoseconds)?,
        };
        Ok(Window { machines: window.at("machine_ids").each(read_machine)?, unavailability })
    })?;
    Ok(MaintenanceOrder::Schedule(windows))
}

/// A `TimeInfo` or a `DurationInfo`, exactly: a float cannot hold today's time in nanoseconds.
fn read_nanoseconds(time: Field<'_>) -> Result<u64> {
    let field = time.object()?.at("nanoseconds");
    let exact = field.1.as_i64().or_else(|| field.1.as_str()?.parse().ok());
    let exact = exact.and_then(|ns| u64::try_from(ns).ok());
    exact.map_or_else(|| field.count::<i64>().map(i64::unsigned_abs), Ok)
}

fn read_machine(machine: Field<'_>) -> Result<MachineId> {
    let text = |key| -> Result<Option<&str>> {
        let field = machine.object()?.at(key);
        if field.1 == "" { Ok(None) } else { field.maybe(Field::name) }
    };
    let ip = text("ip")?.map(str::parse::<IpAddr>).transpose();
    let ip = ip.map_err(|_| "'ip' must be an IP address")?.map(|ip| ip.to_string().into());
    let hostname = text("hostname")?.map(|name| name.to_ascii_lowercase().into());
    if hostname.is_none() && ip.is_none() {
        return Err("a machine must have a 'hostname' or an 'ip'".into());
    }
    Ok(MachineId { hostname, ip })
}

/// Accepts `"10mins"` as in Mesos's manual, `"600s"` as in protobuf's JSON, and objects with
/// `seconds` and `nanos`, or with `nanoseconds`.
fn read_duration_ms(duration: Field<'_>) -> Result<u64> {
    let invalid = || format!("'{}' must be like \"10mins\" or {{\"seconds\": 600}}", duration.0);
    if let Some(text) = duration.1.as_str() {
        let (number, unit) = text.split_at(text.find(char::is_alphabetic).ok_or_else(invalid)?);
        let (_, unit_ms) = UNITS.iter().find(|(name, _)| *name == unit).ok_or_else(invalid)?;
        let number = number.parse::<f64>().ok().filter(|number| *number >= 0.0);
        return Ok((number.ok_or_else(invalid)? * unit_ms) as u64);
    }
    let mut total_ms = 0_u64;
    for (key, value) in duration.1.as_object().ok_or_else(invalid)? {
        let count: u64 = Field(key, value).count()?;
        total_ms = total_ms.saturating_add(match key.as_str() {
            "seconds" => count.saturating_mul(1_000),
            "nanos" | "nanoseconds" => count / 1_000_000,
            _ => return Err(invalid()),
        });
    }
    Ok(total_ms)
}

pub(crate) fn write_unavailability(downtime: Unavailability) -> Value {
    let time = |ns| json!({ "nanoseconds": ns });
    sparse(json!({ "start": time(downtime.start_ns), "duration": downtime.duration_ns.map(time) }))
}

pub(crate) fn write_inverse_offer(offer: &InverseOffer) -> Value {
    json!({
        "id": id(&offer.id),
        "framework_id": id(&offer.framework),
        "agent_id": id(&offer.agent),
        "unavailability": write_unavailability(offer.unavailability),
    })
}

fn write_machine(machine: &MachineId) -> Value {
    sparse(json!({ "hostname": machine.hostname, "ip": machine.ip }))
}

/// A `DrainInfo`, if the agent, its machine or its node is drained.
pub(crate) fn drain_info(cluster: &Cluster, agent: &AgentId) -> Option<Value> {
    let Drain { config, state } = cluster.drain_of(agent)?;
    let state = match state {
        DrainState::Draining => "DRAINING",
        DrainState::Drained => "DRAINED",
    };
    let grace = config.max_grace_ms.map(write::nanoseconds);
    let config = sparse(json!({ "max_grace_period": grace, "mark_gone": config.marks_gone }));
    Some(json!({ "state": state, "config": config }))
}

pub(crate) fn is_deactivated(cluster: &Cluster, agent: &AgentId) -> bool {
    cluster.is_deactivated(agent) || cluster.drain_of(agent).is_some()
}

/// A `maintenance.Schedule`.
pub(crate) fn schedule(cluster: &Cluster) -> Value {
    let windows = cluster.registry.maintenance.schedule().iter().map(|window| {
        json!({
            "machine_ids": Value::from_iter(window.machines.iter().map(write_machine)),
            "unavailability": write_unavailability(window.unavailability),
        })
    });
    json!({ "windows": Value::from_iter(windows) })
}

/// A `maintenance.ClusterStatus`.
pub(crate) fn status(cluster: &Cluster) -> Value {
    let mut answers = BTreeMap::<&MachineId, Vec<Value>>::new();
    for (framework, view) in &cluster.frameworks {
        for (agent, status) in &view.inverse_offers {
            let Some((machine, _)) = cluster.scheduled_machine(agent) else { continue };
            let answer = match status.is_accepted {
                Some(true) => "ACCEPT",
                Some(false) => "DECLINE",
                None => "UNKNOWN",
            };
            let timestamp = write::nanoseconds(status.at_ms);
            let entry =
                json!({ "status": answer, "framework_id": id(framework), "timestamp": timestamp });
            answers.entry(machine).or_default().push(entry);
        }
    }
    let maintenance = &cluster.registry.maintenance;
    let (mut draining, mut down) = (Vec::new(), Vec::new());
    for machine in maintenance.schedule().iter().flat_map(|window| &window.machines) {
        if maintenance.is_down(machine) {
            down.push(write_machine(machine));
        } else {
            let statuses = answers.remove(machine).unwrap_or_default();
            draining.push(json!({ "id": write_machine(machine), "statuses": statuses }));
        }
    }
    json!({ "draining_machines": draining, "down_machines": down })
}

pub(crate) async fn get_schedule(master: AtMaster) -> Answer {
    master.look(|cluster| json(&schedule(cluster))).await
}

pub(crate) async fn get_status(master: AtMaster) -> Answer {
    master.look(|cluster| json(&status(cluster))).await
}

pub(crate) async fn post_schedule(master: AtMaster, request: Request) -> Answer {
    post(master, request, |body| read_schedule(Field("schedule", body))).await
}

pub(crate) async fn machine_down(master: AtMaster, request: Request) -> Answer {
    let read = |body: &Value| Field("machines", body).each(read_machine);
    post(master, request, |body| read(body).map(MaintenanceOrder::Start)).await
}

pub(crate) async fn machine_up(master: AtMaster, request: Request) -> Answer {
    let read = |body: &Value| Field("machines", body).each(read_machine);
    post(master, request, |body| read(body).map(MaintenanceOrder::Stop)).await
}

async fn post(
    master: AtMaster,
    request: Request,
    read: impl FnOnce(&Value) -> Result<MaintenanceOrder>,
) -> Answer {
    let order = read(&posted(request).await?.1).map_err(bad)?;
    master.change(|reply| Input::Order(reply, Order::Maintenance(order))).await?;
    Ok(StatusCode::OK.into_response())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grace_period_is_read_in_every_form_that_clients_send() {
        let read = |value: Value| read_duration_ms(Field("grace", &value)).ok();
        assert_eq!(read(json!("10mins")), Some(600_000));
        assert_eq!(read(json!("1.5s")), Some(1_500));
        assert_eq!(read(json!({ "seconds": "2", "nanos": 5_000_000 })), Some(2_005));
        assert_eq!(read(json!({ "nanoseconds": 3_000_000 })), Some(3));
        for invalid in [json!("10"), json!("-1s"), json!("s"), json!(7), json!({ "minutes": 1 })] {
            assert_eq!(read(invalid.clone()), None, "{invalid}");
        }
    }
}
