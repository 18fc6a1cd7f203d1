//! Describes a step in one sentence. Probes that succeed at once are left out.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use synod_engine::{Input, NodeId, Scene, all};

use crate::{Event, Health, Kind, Member, Request, Rules, Swim, Timer};

/// The node's action, or `None` for routine work.
pub(super) fn describe<R: Rules>(scene: &Scene<'_, Swim<R>>) -> Option<String> {
    let incarnation = scene.after.own.incarnation;
    if incarnation > scene.before.own.incarnation {
        return Some(format!(
            "refuted a report about itself by raising its incarnation to {incarnation}"
        ));
    }
    changed(scene).or_else(|| probed(scene))
}

/// Describes changes of the member list.
fn changed<R: Rules>(scene: &Scene<'_, Swim<R>>) -> Option<String> {
    let members = scene.events().filter_map(|event| match event {
        Event::Changed(member) => Some(member),
        _ => None,
    });
    let members: Vec<&Member> = members.collect();
    let worst = members.iter().map(|member| member.health).max()?;
    let nodes = members.iter().filter(|member| member.health == worst).map(|member| member.node);
    let nodes: Vec<_> = nodes.collect();
    let nodes = if nodes.len() > 3 { format!("{} members", nodes.len()) } else { all(nodes) };
    Some(match (scene.input, worst) {
        (Input::Message { from, .. }, Health::Alive) => {
            format!("heard from {from}, and listed {nodes} as alive")
        }
        (Input::Message { from, .. }, Health::Suspect) => {
            format!("heard a suspicion of {nodes} from {from}")
        }
        (Input::Message { from, .. }, Health::Left) => {
            format!("heard from {from} that {nodes} left")
        }
        (_, Health::Suspect) => format!("got no answer from {nodes} on any path, and suspected it"),
        _ => format!("declared {nodes} dead, because no refutation came in time"),
    })
}

/// Describes the steps of an indirect probe, and a departure.
fn probed<R: Rules>(scene: &Scene<'_, Swim<R>>) -> Option<String> {
    let target = |swim: &Swim<R>| -> Option<NodeId> { Some(swim.probe.as_ref()?.target.node) };
    Some(match scene.input {
        Input::Request { request: Request::Leave, .. } => "announced that it leaves".into(),
        Input::Timer(Timer::Timeout) => {
            let relays = scene.recipients(|sent| matches!(sent.kind, Kind::PingRequest { .. }));
            relays.first()?;
            format!(
                "got no answer from {}, and asked {} to ping it",
                target(scene.after)?,
                all(relays)
            )
        }
        Input::Timer(Timer::Relay(prober)) => format!("told {prober} that it got no answer either"),
        Input::Message { from, message } => match message.kind {
            Kind::PingRequest { target, .. } => {
                scene.sent().find(|(_, sent)| matches!(sent.kind, Kind::Ping(_)))?;
                format!("pinged {target} on behalf of {from}")
            }
            Kind::Ack(_) if scene.after.relays.len() < scene.before.relays.len() => {
                format!("passed the answer of {from} on to {}", all(scene.recipients(|_| true)))
            }
            Kind::Ack(_) if scene.after.probe.is_none() => {
                let target = target(scene.before).filter(|target| *target != *from)?;
                format!("learned through {from} that {target} is alive")
            }
            _ => return None,
        },
        _ => return None,
    })
}
