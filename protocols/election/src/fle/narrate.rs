//! Describes a step in one sentence. Notifications that change nothing are left out.

use alloc::format;
use alloc::string::String;

use synod_engine::{Engine, Input, NodeId, Scene, all};

use super::{Fle, Request, Rules, State, Timer, Vote};

/// The node's action, or `None` if the step changed nothing.
pub(super) fn describe<R: Rules>(scene: &Scene<'_, Fle<R>>) -> Option<String> {
    let (before, after) = (scene.before.view(), scene.after.view());
    let Vote { leader, zxid, .. } = after.vote?;
    let has_settled = before.state == State::Looking && after.state != State::Looking;
    Some(match scene.input {
        Input::Start | Input::Request { request: Request::Look { .. }, .. } => {
            format!("began round {}, and voted for itself with zxid {zxid}", after.round)
        }
        Input::Timer(Timer::Finalize) if after.state == State::Leading => {
            "heard no better vote in time, and became the leader".into()
        }
        Input::Timer(Timer::Finalize) if has_settled => {
            format!("heard no better vote in time, and followed {leader}")
        }
        Input::Message { .. } if has_settled => {
            format!("found that {leader} already leads a quorum, and joined it")
        }
        Input::Message { from, .. } if after.state != State::Looking => {
            scene.sent().next()?;
            format!("told {from} that {leader} leads")
        }
        Input::Message { from, .. } => voted(scene, *from)?,
        _ => return None,
    })
}

/// Describes how a notification changed the vote or the tally of a looking node.
fn voted<R: Rules>(scene: &Scene<'_, Fle<R>>, from: NodeId) -> Option<String> {
    let (before, after) = (scene.before.view(), scene.after.view());
    let (old, new) = (before.vote?, after.vote?);
    let (leader, supporters) = (new.leader, scene.after.supporters());
    let change = if before.round < after.round {
        format!("joined round {} of {from}, and voted for {leader}", after.round)
    } else if old != new {
        let reason = if new.epoch > old.epoch {
            "epoch is later"
        } else if new.zxid > old.zxid {
            "zxid is higher"
        } else {
            "id is higher"
        };
        format!("switched its vote from {} to {leader}, whose {reason}", old.leader)
    } else if supporters != scene.before.supporters() {
        format!("counted the votes of {} for {leader}", all(supporters))
    } else {
        return None;
    };
    Some(if after.is_closing { format!("{change}; a quorum agreed") } else { change })
}
