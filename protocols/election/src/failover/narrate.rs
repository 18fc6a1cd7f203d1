//! Describes a step in one sentence. Heartbeats that change nothing are left out.

use alloc::format;
use alloc::string::String;

use synod_engine::{Input, Scene, all};

use super::{Failover, Message, Role, Rules, Timer};
use crate::Leadership;

/// The node's action, or `None` if the step changed nothing.
pub(super) fn describe<R: Rules>(scene: &Scene<'_, Failover<R>>) -> Option<String> {
    if scene.before.role != scene.after.role {
        return changed_role(scene);
    }
    match scene.input {
        Input::Message { from, message: Message::AuthRequest { epoch, leadership, .. } } => {
            let has_voted = scene.sent().any(|(_, sent)| matches!(sent, Message::AuthAck { .. }));
            Some(if has_voted {
                format!("voted for {from} in epoch {epoch}")
            } else {
                format!("gave {from} no vote, {}", refusal(scene.after, *leadership))
            })
        }
        Input::Timer(Timer::Silence(peer)) if scene.after.suspected().contains(peer) => {
            Some(format!("heard nothing from the primary {peer}, and suspected it (PFAIL)"))
        }
        _ => {
            let mut known = scene.before.leaderships().iter().zip(scene.after.leaderships());
            let (old, new) = known.find(|(old, new)| old != new)?;
            Some(format!(
                "learned that {} replaced {} in epoch {}",
                new.leader, old.leader, new.epoch
            ))
        }
    }
}

fn changed_role<R: Rules>(scene: &Scene<'_, Failover<R>>) -> Option<String> {
    let Leadership { epoch, leader } = scene.after.latest();
    Some(match (&scene.before.role, &scene.after.role) {
        (Role::Standing { .. }, Role::Leading) => {
            format!("had enough votes, and became the primary of its shard in epoch {epoch}")
        }
        (_, Role::Leading) => "reached a majority of the primaries, and took writes".into(),
        (Role::Leading, Role::Returning { .. }) => {
            "lost contact with the majority of primaries, and stopped taking writes".into()
        }
        (_, Role::Returning { .. }) => return None,
        (_, Role::Stopping { heir }) => format!("stopped taking writes to hand over to {heir}"),
        (_, Role::Following) => format!("followed {leader}, the primary of epoch {epoch}"),
        (Role::Following, Role::Orphaned { rank }) if leader != scene.node => format!(
            "saw that a majority suspects {leader} (FAIL), and waited for its turn with rank {rank}"
        ),
        (Role::Standing { .. }, Role::Orphaned { .. }) => {
            "got too few votes in time, and waited for another turn".into()
        }
        (_, Role::Orphaned { rank }) => format!("waited for its turn to stand, with rank {rank}"),
        (_, Role::Standing { epoch, votes }) if votes.is_empty() => {
            format!("asked the primaries for votes to replace {leader} in epoch {epoch}")
        }
        (_, Role::Standing { votes, .. }) => {
            format!("had the vote of {}, not yet a majority", all(votes.iter().copied()))
        }
    })
}

/// The reason why `voter` did not vote to end `leadership`.
fn refusal<R: Rules>(voter: &Failover<R>, leadership: Leadership) -> String {
    let primary = leadership.leader;
    if !voter.memory.voters(&voter.config).contains(voter.config.node) {
        "being no primary with slots".into()
    } else if !voter.leaderships().contains(&leadership) {
        format!("because {primary} had already been replaced")
    } else if voter.memory.voted > leadership.epoch {
        format!("having voted in epoch {}", voter.memory.voted)
    } else {
        format!("knowing of no majority that suspects {primary}")
    }
}
