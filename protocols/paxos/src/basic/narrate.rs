//! Describes a step in one sentence. Repeated questions for the outcome are left out.

use alloc::format;
use alloc::string::String;

use synod_engine::{Engine, Input, NodeId, Scene, all};

use crate::basic::{Attempt, Ballot, Message, Paxos, Proposal, Rules, Timer, View};

/// The node's action, or `None` if the step changed nothing.
pub(super) fn describe<R: Rules>(scene: &Scene<'_, Paxos<R>>) -> Option<String> {
    match scene.input {
        Input::Start => recovered(&scene.after.view()),
        Input::Message { from, message } => received(scene, *from, message),
        Input::Timer(Timer::Retry) => {
            let ballot = prepared(scene)?;
            Some(format!(
                "tried again, and asked the acceptors to promise the higher ballot {ballot}"
            ))
        }
        _ => None,
    }
}

fn recovered(view: &View) -> Option<String> {
    Some(match (&view.chosen, view.promised, &view.accepted) {
        (Some(value), ..) => format!("read from its disk that {value} is chosen"),
        (None, Some(ballot), Some(accepted)) => {
            format!("read from its disk that it had promised {ballot} and accepted {accepted}")
        }
        (None, Some(ballot), None) => format!("read from its disk that it had promised {ballot}"),
        (None, None, _) => return None,
    })
}

/// The ballot that the step began.
fn prepared<R: Rules>(scene: &Scene<'_, Paxos<R>>) -> Option<Ballot> {
    scene.sent().find_map(|(_, message)| match message {
        Message::Prepare { ballot } => Some(*ballot),
        _ => None,
    })
}

fn received<R: Rules>(
    scene: &Scene<'_, Paxos<R>>,
    from: NodeId,
    message: &Message,
) -> Option<String> {
    let before = scene.before.view();
    let after = scene.after.view();
    let answer = scene.sent().next().map(|(_, answer)| answer);
    if let Some(value) = &before.chosen {
        let is_question = !matches!(message, Message::Accepted { .. }) && answer.is_some();
        return is_question.then(|| format!("told {from} that {value} is already chosen"));
    }

    Some(match (message, answer) {
        (Message::Request { value }, _) => {
            let ballot = prepared(scene)?;
            format!(
                "set out to get {value} chosen, and asked the acceptors to promise ballot {ballot}"
            )
        }
        (_, Some(Message::Refused { ballot, promised })) => {
            format!("refused ballot {ballot}, having promised the higher ballot {promised}")
        }
        (_, Some(Message::Promise { ballot, accepted: None })) => {
            format!("promised to accept nothing below ballot {ballot}")
        }
        (_, Some(Message::Promise { ballot, accepted: Some(accepted) })) => {
            format!("promised ballot {ballot}, and reported having accepted {accepted}")
        }
        (Message::Promise { .. }, Some(Message::Accept { proposal })) => proposed(scene, proposal),
        (Message::Promise { .. }, _) => {
            let Some(Attempt::Preparing(ballot)) = after.attempt else { return None };
            let promises = scene.after.promises();
            if promises == scene.before.promises() {
                return None;
            }
            format!("had the promise of {} for ballot {ballot}, not yet a majority", all(promises))
        }
        (Message::Accept { proposal: Proposal { ballot, value } }, Some(_)) => {
            format!("accepted {value} in ballot {ballot}")
        }
        (Message::Accepted { proposal: Proposal { ballot, value } }, _) => match after.chosen {
            Some(_) => {
                format!("learned that {value} is chosen, from acceptances of ballot {ballot}")
            }
            None if scene.before.acceptances().eq(scene.after.acceptances()) => return None,
            None => format!("heard that {from} accepted {value}, and waited for a majority"),
        },
        (Message::Refused { ballot, .. }, _) if before.attempt != after.attempt => {
            format!("gave up ballot {ballot}, which too many acceptors had refused")
        }
        (Message::Chosen { value }, _) => format!("learned from {from} that {value} is chosen"),
        _ => return None,
    })
}

/// Describes the start of phase 2, and where its value comes from.
fn proposed<R: Rules>(scene: &Scene<'_, Paxos<R>>, proposal: &Proposal) -> String {
    let Proposal { ballot, value } = proposal;
    let work = scene.after.proposer.as_ref().and_then(|proposer| proposer.work.as_ref());
    let origin = match work.map(|work| &work.value).filter(|own| *own != value) {
        Some(own) => format!("the reported value {value} instead of its own {own}"),
        None => format!("{value}"),
    };
    format!("had enough promises for ballot {ballot}, and asked the acceptors to accept {origin}")
}
