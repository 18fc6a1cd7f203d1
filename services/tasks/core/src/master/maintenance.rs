//! Validates and records maintenance requests. `drain` moves the tasks.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::vec::Vec;

use super::context::Context;
use crate::maintenance::MaintenanceChange;
use crate::registry::Change;
use crate::{
    AgentId, AgentInfo, Cluster, Drain, DrainState, MachineId, MaintenanceOrder, Refusal, Standing,
    Window,
};

/// Maximum machines in a schedule, which is one record in the log.
const MAX_MACHINES: usize = 1_000;

pub(super) fn order(cx: &mut Context, order: &MaintenanceOrder) -> Result<(), Refusal> {
    let change = validate(&cx.cluster, order)?;
    let mode = |cluster: &Cluster, id: &AgentId| {
        (cluster.unavailability(id), cluster.is_deactivated(id), cluster.is_evacuated(id))
    };
    let agents = cx.cluster.agents.keys();
    let before: Vec<_> = agents.map(|id| (id.clone(), mode(&cx.cluster, id))).collect();
    cx.record(Change::Maintenance(change));
    for (id, before) in before {
        if mode(&cx.cluster, &id) != before {
            cx.rescind_at(&id);
        }
    }
    Ok(())
}

fn validate(cluster: &Cluster, order: &MaintenanceOrder) -> Result<MaintenanceChange, Refusal> {
    let maintenance = &cluster.registry.maintenance;
    let known = |id: &AgentId| {
        if cluster.agents.contains_key(id) {
            return Ok(id.clone());
        }
        Err(Refusal::Invalid(format!("there is no agent {id}")))
    };
    Ok(match order {
        MaintenanceOrder::Deactivate(id) => {
            MaintenanceChange::Deactivate(known(id)?, cluster.requested_drain(id))
        }
        MaintenanceOrder::Drain(id, config) => {
            let state =
                if cluster.is_drained(id) { DrainState::Drained } else { DrainState::Draining };
            MaintenanceChange::Deactivate(known(id)?, Some(Drain { config: *config, state }))
        }
        MaintenanceOrder::Reactivate(id) if maintenance.deactivated.contains_key(id) => {
            MaintenanceChange::Reactivate(id.clone())
        }
        MaintenanceOrder::Reactivate(id) => {
            let why = if cluster.is_down(&known(id)?) {
                "is on a machine that is down: stop its maintenance instead"
            } else {
                "is not deactivated"
            };
            return Err(Refusal::Invalid(format!("agent {id} {why}")));
        }
        MaintenanceOrder::Schedule(windows) => {
            if windows.iter().any(|window| window.machines.is_empty()) {
                return Err(Refusal::Invalid("each window must have a machine".into()));
            }
            let machines = distinct(windows.iter().flat_map(|window| &window.machines))?;
            let is_kept = |machine: &MachineId| machines.contains(machine);
            require(&maintenance.down, is_kept, "is down and must stay in the schedule")?;
            MaintenanceChange::Schedule(windows.clone())
        }
        MaintenanceOrder::Start(machines) | MaintenanceOrder::Stop(machines)
            if machines.is_empty() =>
        {
            return Err(Refusal::Invalid("the list of machines is empty".into()));
        }
        MaintenanceOrder::Start(machines) => {
            distinct(machines)?;
            let is_scheduled = |machine: &MachineId| maintenance.is_scheduled(machine);
            require(machines, is_scheduled, "is not in the maintenance schedule")?;
            require(machines, |machine| !maintenance.is_down(machine), "is already down")?;
            MaintenanceChange::Down(machines.clone())
        }
        MaintenanceOrder::Stop(machines) => {
            let stopped = distinct(machines)?;
            require(machines, |machine| maintenance.is_down(machine), "is not down")?;
            MaintenanceChange::Schedule(without(&maintenance.schedule, &stopped))
        }
    })
}

/// Gives a new agent the deactivation or unfinished drain of its predecessor. An agent that was
/// declared gone returns under a new id, and must not take tasks before the operator allows it.
pub(super) fn inherit_deactivation(cx: &mut Context, id: &AgentId, info: &AgentInfo) {
    let cluster = &cx.cluster;
    let is_predecessor = |old: &AgentId| {
        cluster.registry.agents.get(old).is_some_and(|gone| {
            gone.standing == Standing::Gone
                && gone.info.is_same_place(info)
                && !cluster.nodes.has_left(&gone.info)
        })
    };
    let mut deactivated = cluster.registry.maintenance.deactivated.keys();
    let old = deactivated
        .find(|old| is_predecessor(old) && !cluster.is_drained(old) && !cluster.is_retired(old));
    let Some(old) = old.cloned() else { return };
    let drain = cluster.requested_drain(&old);
    cx.record(Change::Maintenance(MaintenanceChange::Deactivate(id.clone(), drain)));
    cx.record(Change::Maintenance(MaintenanceChange::Reactivate(old)));
}

/// Checks that a list has no machine twice and is not too long.
fn distinct<'a>(
    machines: impl IntoIterator<Item = &'a MachineId>,
) -> Result<BTreeSet<&'a MachineId>, Refusal> {
    let (mut names, mut all) = (BTreeSet::new(), BTreeSet::new());
    for machine in machines {
        if !names.insert(machine.name()) {
            return Err(Refusal::Invalid(format!("machine {machine} is listed twice")));
        }
        if names.len() > MAX_MACHINES {
            return Err(Refusal::Invalid(format!("at most {MAX_MACHINES} machines may be listed")));
        }
        all.insert(machine);
    }
    Ok(all)
}

fn require<'a>(
    machines: impl IntoIterator<Item = &'a MachineId>,
    is_valid: impl Fn(&MachineId) -> bool,
    otherwise: &str,
) -> Result<(), Refusal> {
    match machines.into_iter().find(|machine| !is_valid(machine)) {
        Some(machine) => Err(Refusal::Invalid(format!("machine {machine} {otherwise}"))),
        None => Ok(()),
    }
}

fn without(schedule: &[Window], removed: &BTreeSet<&MachineId>) -> Vec<Window> {
    let mut schedule = schedule.to_vec();
    for window in &mut schedule {
        window.machines.retain(|machine| !removed.contains(machine));
    }
    schedule.retain(|window| !window.machines.is_empty());
    schedule
}
