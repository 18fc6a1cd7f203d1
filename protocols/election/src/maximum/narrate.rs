//! Describes a step in one sentence. Gossip that only refreshes a claim is left out.

use alloc::format;
use alloc::string::String;

use synod_engine::{Engine, Input, Scene};

use super::{Maximum, Rules};

/// The node's action, or `None` if the step changed nothing.
pub(super) fn describe<R: Rules>(scene: &Scene<'_, Maximum<R>>) -> Option<String> {
    let (before, after) = (scene.before.view(), scene.after.view());
    let (old, new) = (before.best.node, after.best.node);
    let leadership = after.reign.filter(|_| before.reign != after.reign);
    Some(match (leadership, scene.input) {
        (Some(own), _) if own.leader == scene.node => {
            format!("knew of no higher node, and became the leader of epoch {}", own.epoch)
        }
        (Some(other), _) => {
            format!("accepted {} as the leader of epoch {}", other.leader, other.epoch)
        }
        (None, Input::Message { from, .. }) if old != new => {
            format!("heard from {from} that {new} is alive")
        }
        (None, _) if old != new => format!("forgot {old}, the highest node that it had known"),
        (None, _) => return None,
    })
}
