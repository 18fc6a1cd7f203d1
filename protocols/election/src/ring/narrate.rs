//! Describes a step in one sentence. Acknowledgements and plain heartbeats are left out.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use synod_engine::{Engine, Input, NodeId, Scene};

use super::{Message, Ring, Role, Rules, Timer, Token};

/// The node's action, or `None` if the step changed nothing.
pub(super) fn describe<R: Rules>(scene: &Scene<'_, Ring<R>>) -> Option<String> {
    let (before, after) = (scene.before.view(), scene.after.view());
    let next = scene.recipients(|message| matches!(message, Message::Pass(_))).pop();
    let has_changed = before.role != after.role;
    Some(match (after.role, scene.input) {
        (Role::Leading(leadership), _) if has_changed => {
            let cause = if next.is_some() { "got its own token back" } else { "reached nobody" };
            format!("{cause}, and became the leader of epoch {}", leadership.epoch)
        }
        (Role::Following(leadership), _) if has_changed => {
            let passed = next.map(|next| format!(", and passed the announcement to {next}"));
            format!("accepted {} as the leader{}", leadership.leader, passed.unwrap_or_default())
        }
        (_, Input::Message { message: Message::Pass(Token::Candidate { node, .. }), .. }) => {
            evaluated(scene, *node, next)
        }
        (_, Input::Timer(Timer::Taking) | Input::Link { .. }) => {
            let (silent, next) = (before.successor?, next?);
            if silent == next {
                format!("got no acknowledgement from {next}, and sent the token again")
            } else {
                format!("gave up on {silent}, and passed the token to {next} instead")
            }
        }
        (Role::Electing, Input::Timer(Timer::Patience) | Input::Request { .. }) => {
            let cause = match (scene.input, before.role) {
                (Input::Request { .. }, _) => "began an election",
                (_, Role::Electing) => "saw the round time out",
                _ => "heard no leader",
            };
            format!("{cause}, and sent a token with its own id to {}", next?)
        }
        _ => return None,
    })
}

/// Describes what the node did with the token of `candidate`.
fn evaluated<R: Rules>(
    scene: &Scene<'_, Ring<R>>,
    candidate: NodeId,
    next: Option<NodeId>,
) -> String {
    let passed = scene.sent().filter_map(|(_, message)| match message {
        Message::Pass(Token::Candidate { node, .. }) => Some(*node),
        _ => None,
    });
    let passed: Vec<_> = passed.collect();
    let higher = scene.after.view().best.filter(|best| *best > candidate);
    match (next, passed.contains(&candidate), passed.contains(&scene.node), higher) {
        (Some(next), true, true, _) => {
            format!("sent its own token and that of {candidate} to {next}")
        }
        (Some(next), true, false, _) => format!("passed the token of {candidate} on to {next}"),
        (Some(next), false, ..) => {
            format!("replaced the token of the lower {candidate} by its own, and sent it to {next}")
        }
        (None, .., Some(higher)) => {
            format!("stopped the token of {candidate}, whose id is below that of {higher}")
        }
        (None, .., None) => format!("ignored a repeated or outdated token of {candidate}"),
    }
}
