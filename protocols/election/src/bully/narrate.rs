//! Describes a step in one sentence. Heartbeats that change nothing are left out.

use alloc::format;
use alloc::string::String;

use synod_engine::{Engine, Input, Scene, all};

use super::{Bully, Message, Role, Rules};

/// The node's action, or `None` if the step changed nothing.
pub(super) fn describe<R: Rules>(scene: &Scene<'_, Bully<R>>) -> Option<String> {
    let (before, after) = (scene.before.view().role, scene.after.view().role);
    let asked = scene.recipients(|message| matches!(message, Message::Election { .. }));
    let cause = || match (scene.input, before) {
        (Input::Timer(_), Role::Following(leadership)) => {
            format!("heard no heartbeat from {}", leadership.leader)
        }
        (Input::Timer(_), Role::Yielding) => "waited in vain for an announcement".into(),
        (Input::Timer(_), _) => "got no OK from a higher node".into(),
        (Input::Message { from, message: Message::Election { .. } }, _) => {
            format!("answered {from} with OK")
        }
        (Input::Message { from, .. }, _) => format!("refused to follow the lower {from}"),
        _ => "began an election".into(),
    };
    Some(match (after, scene.input) {
        (Role::Leading(leadership), _) if before != after => {
            format!("{}, and announced itself as the leader of epoch {}", cause(), leadership.epoch)
        }
        (Role::Following(leadership), _) if before != after => {
            format!("accepted {} as the leader of epoch {}", leadership.leader, leadership.epoch)
        }
        (Role::Yielding, Input::Message { from, .. }) if before != after => {
            format!("got OK from {from}, and left the election to the higher nodes")
        }
        (_, Input::Message { from, message }) if asked == [*from] => {
            format!("rejected the outdated epoch {} of {from}", message.epoch())
        }
        _ if !asked.is_empty() => format!("{}, and sent ELECTION to {}", cause(), all(asked)),
        (Role::Leading(_), Input::Message { .. }) if scene.sent().next().is_some() => {
            format!("{}, and repeated its announcement", cause())
        }
        (_, Input::Message { message: Message::Election { .. }, .. }) => cause(),
        _ => return None,
    })
}
