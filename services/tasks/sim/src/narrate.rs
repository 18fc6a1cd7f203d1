//! The names of packets, and the narration of the steps that send them.

use std::fmt::Display;

use synod_engine::{Narrative, Scene, To};
use synod_tasks_core::master::{Input, Output};
use synod_tasks_core::{Call, Event, Offer, Operation, Resources, State, ToAgent, ToMaster};

use crate::node::{Node, Packet};

pub(crate) fn narrate(scene: &Scene<'_, Node>, narrative: &mut Narrative) {
    for (to, packet) in scene.sent() {
        if let To::Node(to) = to
            && let Some(action) = packet.action(to)
        {
            narrative.action(scene.node, action);
        }
    }
}

/// The number of whole cores.
pub(crate) fn cpus(resources: &Resources) -> u64 {
    resources.scalar("cpus") / 1_000
}

pub(crate) fn state_name(state: State) -> String {
    match state {
        State::GoneByOperator => "gone".into(),
        state => format!("{state:?}").to_lowercase(),
    }
}

fn count(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

fn offered(offer: &Offer) -> String {
    let cpus = match cpus(&offer.resources) {
        0 => "only memory".into(),
        cpus => count(cpus, "CPU"),
    };
    offer.agent_info.node().map_or(cpus.clone(), |node| format!("{cpus} of {node}"))
}

fn launched(operations: &[Operation]) -> String {
    let tasks = operations.iter().flat_map(|operation| match operation {
        Operation::Launch(task) => std::slice::from_ref(task),
        Operation::LaunchGroup(_, tasks) => tasks,
        Operation::Reserve(_) | Operation::Unreserve(_) => &[],
    });
    tasks.map(|task| &*task.id).collect::<Vec<_>>().join(" and ")
}

impl Packet {
    /// One word for the packet, as in Mesos.
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Self::ToMaster(_, Input::Agent(_, ToMaster::Register(_))) => "register",
            Self::ToMaster(_, Input::Agent(_, ToMaster::Ping { .. })) => "ping",
            Self::ToMaster(_, Input::Agent(..)) => "report",
            Self::ToMaster(_, Input::Subscribe(..)) => "subscribe",
            Self::ToMaster(_, Input::Call { call, .. }) => match &**call {
                Call::Accept { operations, .. } if operations.is_empty() => "decline",
                Call::Accept { .. } => "accept",
                Call::Kill { .. } => "kill",
                Call::Acknowledge { .. } => "acknowledge",
                Call::Reconcile(_) => "reconcile",
                _ => "call",
            },
            Self::FromMaster(_, Output::Agent(message)) => match message {
                ToAgent::Registered { .. } => "registered",
                ToAgent::Pong => "pong",
                ToAgent::Launch(_) => "launch",
                ToAgent::Kill { .. } => "kill",
                ToAgent::Acknowledge { .. } => "acknowledge",
                ToAgent::Gone => "gone",
                _ => "order",
            },
            Self::FromMaster(_, Output::Event(event)) => match event {
                Event::Subscribed(_) => "subscribed",
                Event::Offers(_) => "offer",
                Event::Rescind(_) => "rescind",
                Event::Update { .. } => "update",
                _ => "event",
            },
            Self::ToMaster(..) | Self::FromMaster(..) => "close",
        }
    }

    /// The sender's action, in words. `None` for routine packets.
    pub(crate) fn action(&self, to: impl Display) -> Option<String> {
        Some(match self {
            Self::ToMaster(_, Input::Agent(_, ToMaster::Register(registration))) => {
                let tasks = count(registration.tasks.len() as u64, "task");
                format!("asked {to} to register it, and reported {tasks}")
            }
            Self::ToMaster(_, Input::Agent(_, ToMaster::Report(report))) => {
                let status = report.pending.as_ref()?;
                format!("reported {} as {}", report.task.key.1, state_name(status.state))
            }
            Self::ToMaster(_, Input::Subscribe(_, subscription)) => {
                format!("subscribed at {to} for the framework {}", subscription.info.name)
            }
            Self::ToMaster(_, Input::Call { call, .. }) => match &**call {
                Call::Accept { operations, .. } if operations.is_empty() => {
                    "declined an offer".into()
                }
                Call::Accept { operations, .. } => {
                    format!("accepted an offer to launch {}", launched(operations))
                }
                Call::Kill { task, .. } => format!("asked to kill {task}"),
                Call::Acknowledge { task, .. } => format!("acknowledged the update of {task}"),
                _ => return None,
            },
            Self::FromMaster(_, Output::Agent(message)) => match message {
                ToAgent::Registered { .. } => format!("registered {to}"),
                ToAgent::Launch(launch) => {
                    let tasks: Vec<_> = launch.tasks.iter().map(|(task, _)| &*task.key.1).collect();
                    format!("ordered {to} to launch {}", tasks.join(" and "))
                }
                ToAgent::Kill { task, .. } => format!("ordered {to} to kill {}", task.1),
                ToAgent::Gone => {
                    format!("ordered {to}, which it had declared gone, to end its tasks")
                }
                _ => return None,
            },
            Self::FromMaster(_, Output::Event(event)) => match event {
                Event::Offers(offers) => {
                    let parts: Vec<_> = offers.iter().map(|offer| offered(offer)).collect();
                    format!("offered {} to {}", parts.join(" and "), offers.first()?.framework)
                }
                Event::Rescind(_) => "took an offer back".into(),
                Event::Update { task, status, .. } => {
                    format!("reported {task} to {to} as {}", state_name(status.state))
                }
                _ => return None,
            },
            Self::FromMaster(_, Output::Close) => format!("closed its connection with {to}"),
            Self::ToMaster(..) | Self::FromMaster(..) => return None,
        })
    }
}
