//! A scheduler accepts offers: its tasks are checked against them, and launched.

use alloc::collections::BTreeSet;
use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::slice;

use synod_error::{ErrorMessage, bail, message};

use super::context::Context;
use super::tasks::{Placement, Tasks};
use super::{TICK_MS, reservations};
use crate::explain::MAX_TASKS;
use crate::{
    Cluster, ExecutorSpec, FrameworkId, Offer, OfferId, Operation, Report, Resources, State,
    Status, TaskSpec,
};

pub(super) fn accept(
    cx: &mut Context,
    tasks: &mut Tasks,
    id: &FrameworkId,
    named: &[OfferId],
    operations: &[Operation],
    refuse_ms: u64,
) {
    let offers: Vec<_> = named.iter().filter_map(|offer| cx.withdraw(id, offer)).collect();
    if !offers.is_empty() {
        cx.cluster.frameworks.offers_mut(id).set_unresponsive(false);
    }
    // An unused offer is always filtered briefly. Otherwise a framework with a low share could
    // keep it from all others.
    let unused_ms = refuse_ms.max(TICK_MS);
    if operations.is_empty() {
        return offers
            .iter()
            .for_each(|offer| cx.filter(offer, offer.resources.clone(), unused_ms));
    }
    let alike = |first: &&Arc<Offer>| {
        offers.len() == named.len()
            && offers.iter().all(|offer| (&offer.agent, &offer.role) == (&first.agent, &first.role))
    };
    let Some(offer) = offers.first().filter(alike) else {
        return drop_tasks(cx, tasks, id, operations);
    };

    let mut pool = Resources::default();
    offers.iter().for_each(|each| pool.add(&each.resources));
    let offered = pool.quantities();
    let placement = Placement { framework: id, role: &offer.role, agent: &offer.agent };
    for operation in operations {
        let (executor, reason) = match operation {
            Operation::Launch(task) => (task.executor.as_ref(), "REASON_TASK_INVALID"),
            Operation::LaunchGroup(executor, _) => (Some(executor), "REASON_TASK_GROUP_INVALID"),
            // As in Mesos, the next offer shows whether these were done.
            Operation::Reserve(resources) => {
                let reserved = resources.reserved_for(Some(&offer.role));
                reservations::reserve(cx, &offer.agent, &mut pool, &reserved);
                continue;
            }
            Operation::Unreserve(resources) => {
                reservations::unreserve(cx, &offer.agent, &mut pool, resources);
                continue;
            }
        };
        let specs = tasks_of(operation);
        match check(&cx.cluster, tasks, offer, &mut pool, executor, specs) {
            Ok(()) => {
                let is_group = matches!(operation, Operation::LaunchGroup(..));
                tasks.launch(cx, &placement, executor, specs, is_group);
            }
            Err(why) => refuse(cx, id, specs, &cx.status(State::Error, reason, &why.to_string())),
        }
    }
    let for_ms = if pool.quantities() == offered { unused_ms } else { refuse_ms };
    cx.filter(offer, pool, for_ms);
}

/// Answers the launches of a call whose offers cannot be used.
fn drop_tasks(cx: &mut Context, tasks: &mut Tasks, id: &FrameworkId, operations: &[Operation]) {
    let why = "its offers are no longer valid, or are not all of one agent and role";
    let dropped = cx.status(State::Dropped, "REASON_INVALID_OFFERS", why);
    for task in operations.iter().flat_map(tasks_of) {
        // The call may be a repeated one, whose task runs.
        let agent = cx.cluster.agents.get(&task.agent);
        let is_unregistered = agent.is_some_and(|agent| agent.session.is_none());
        if is_unregistered || tasks.knows(&(id.clone(), task.id.clone())) {
            tasks.reconcile(cx, id, &[(task.id.clone(), Some(task.agent.clone()))]);
        } else {
            refuse(cx, id, slice::from_ref(task), &dropped);
        }
    }
}

fn refuse(cx: &mut Context, id: &FrameworkId, tasks: &[TaskSpec], status: &Arc<Status>) {
    for task in tasks {
        cx.send_update(Some(&task.agent), &(id.clone(), task.id.clone()), status.clone());
    }
}

/// Takes from `pool` what these tasks need, if they can be launched.
fn check(
    cluster: &Cluster,
    known: &Tasks,
    Offer { framework, agent, .. }: &Offer,
    pool: &mut Resources,
    executor: Option<&ExecutorSpec>,
    tasks: &[TaskSpec],
) -> Result<(), ErrorMessage> {
    let view = &cluster.agents[agent];
    let mut ids = BTreeSet::new();
    // The pool stays unchanged unless all tasks fit.
    let mut rest = pool.clone();
    let mut take = |needed: &Resources| {
        if rest.take(needed) {
            return Ok(());
        }
        Err(message!("it needs {needed}, and the offer has {rest} left"))
    };

    // Ends that are not acknowledged count against their own framework only.
    let counts = |report: &&Report| report.is_live() || report.task.key.0 == *framework;
    if view.tasks.values().filter(counts).count() + tasks.len() > MAX_TASKS {
        bail!("an agent takes {MAX_TASKS} tasks, with those not acknowledged");
    }

    for task in tasks {
        if let Some(flaw) = &task.flaw {
            bail!("{flaw}");
        }
        if task.agent != *agent {
            bail!("it names agent {}, and the offer is of {agent}", task.agent);
        }
        if known.knows(&(framework.clone(), task.id.clone())) || !ids.insert(&task.id) {
            bail!("the id {} is in use", task.id);
        }
        if task.resources.is_empty() {
            bail!("it uses no resources");
        }
        take(&task.resources)?;
    }

    // A running executor already has its resources.
    if let Some(executor) = executor {
        match cluster.container(agent, framework, &executor.id) {
            Some(running) if view.containers[&running].executor != *executor => {
                bail!("executor {} runs with another ExecutorInfo", executor.id);
            }
            Some(_) => {}
            None if view.containers.len() >= MAX_TASKS => {
                bail!("an agent takes {MAX_TASKS} executors");
            }
            None => take(&executor.resources)?,
        }
    }
    *pool = rest;
    Ok(())
}

fn tasks_of(operation: &Operation) -> &[TaskSpec] {
    match operation {
        Operation::Launch(task) => slice::from_ref(task),
        Operation::LaunchGroup(_, tasks) => tasks,
        Operation::Reserve(_) | Operation::Unreserve(_) => &[],
    }
}
