//! Describes Raft's steps in sentences: campaigns and votes, rejected appends and the leader's
//! backtracking, and the holders of committed entries.
//!
//! Core's [`synod_log::narrate()`] describes the steps that all replicated logs share.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use synod_consensus::{Index, ReplicatedLog};
use synod_engine::{Effect, Input, Narrate, Narrative, NodeId, Scene, To, all};
use synod_log::Words;

use crate::role::{Follower, Role};
use crate::{AppendResult, EntryId, Message, Raft, Rules, Term, Timer};

const WORDS: Words = Words {
    appended: "appended",
    stored: "stored",
    committed: "committed",
    held: "held",
    learned: "learned of the commit of",
    never: ", which was never committed",
    stands_alone: false,
};

impl<R: Rules> Narrate for Raft<R> {
    fn tell(scene: &Scene<'_, Self>, narrative: &mut Narrative) {
        match scene.input {
            Input::Start => started(scene, narrative),
            Input::Message { from, message } => received(scene, narrative, *from, message),
            Input::Timer(Timer::Heartbeat) => narrative.heartbeat(),
            _ => {}
        }
        role_changed(scene, narrative);
        campaigned(scene, narrative);
        synod_log::narrate(scene, narrative, &WORDS, stored(scene.after));
        helped(scene, narrative);
    }
}

/// The last index that is durable on a leader's own disk.
fn stored<R: Rules>(raft: &Raft<R>) -> Index {
    match &raft.role {
        Role::Leader(leader) => leader.stored,
        Role::Follower(_) | Role::Candidate(_) => Index::ZERO,
    }
}

fn started<R: Rules>(scene: &Scene<'_, Raft<R>>, narrative: &mut Narrative) {
    let state = &scene.before.state;
    if !state.has_no_record() {
        let (hard, last) = (state.hard, state.log.last());
        let vote = hard.vote.map_or_else(String::new, |vote| format!(", a vote for {vote}"));
        let what = format!("started with term {}{vote} and a log to {last}", hard.term);
        narrative.action(scene.node, what);
    }
}

/// Describes the node's answer to a message, and the reason.
fn received<R: Rules>(
    scene: &Scene<'_, Raft<R>>,
    narrative: &mut Narrative,
    from: NodeId,
    message: &Message,
) {
    let Scene { node, before, after, .. } = scene;
    let mut answers = scene.effects.iter().filter_map(|effect| match effect {
        Effect::Send { to: To::Node(to), message, .. } if *to == from => Some(message),
        _ => None,
    });
    match message {
        Message::PreVote { term, last } => {
            let is_granted =
                matches!(answers.next(), Some(Message::PreVoteReply { granted: true, .. }));
            let why = refusal(after, from, *term, after.state.term() >= *term, *last);
            let yes = format!("would vote for {from}");
            let no = format!("would not vote for {from}, {why}");
            narrative.action(*node, if is_granted { yes } else { no });
        }
        Message::Vote { term, last, .. } => {
            let is_granted =
                matches!(answers.next(), Some(Message::VoteReply { granted: true, .. }));
            let why = refusal(after, from, *term, after.state.term() > *term, *last);
            let yes = format!("voted for {from} in term {term}");
            let no = format!("refused {from} a vote in term {term}, {why}");
            narrative.action(*node, if is_granted { yes } else { no });
        }
        Message::Append { previous, .. } => {
            if let Some(Message::AppendReply { result: AppendResult::Conflict { .. }, .. }) =
                answers.next()
            {
                let log = &after.state.log;
                let why = match log.epoch_at(previous.index) {
                    Some(epoch) => format!(": {}@{epoch} is in its place", previous.index),
                    None => format!(": the log ends with {}", log.last()),
                };
                let span = (previous.to_string(), previous.to_string());
                narrative.detail(*node, "refused what follows", span, why);
            }
        }
        Message::AppendReply { .. } => {
            let next = |raft: &Raft<R>| match &raft.role {
                Role::Leader(leader) => leader.next_for(from),
                Role::Follower(_) | Role::Candidate(_) => None,
            };
            if let (Some(was), Some(is)) = (next(before), next(after))
                && is < was
            {
                let span = (is.to_string(), is.to_string());
                narrative.detail(*node, "went back to entry", span, format!(" for {from}"));
            }
            waits_for_own_term(scene, narrative);
        }
        _ => {}
    }
}

/// The reason why `voter` refuses its vote. `is_late` means that the voter's term is already too
/// high.
fn refusal<R: Rules>(
    voter: &Raft<R>,
    candidate: NodeId,
    term: Term,
    is_late: bool,
    last: EntryId,
) -> String {
    let (hard, own) = (voter.state.hard, voter.state.log.last());
    match (&voter.role, hard.vote) {
        _ if is_late => format!("being in term {} already", hard.term),
        (Role::Leader(_), _) => "leading itself".into(),
        _ if own > last => format!("having a newer log, which ends with {own} and not {last}"),
        (_, Some(vote)) if vote != candidate && hard.term == term => {
            format!("having voted for {vote}")
        }
        (Role::Follower(Follower { leader: Some(leader), .. }), _) => {
            format!("hearing {leader}, who leads")
        }
        _ => "having promised its leader to vote for nobody for a while".into(),
    }
}

/// An entry of an earlier term on a majority is not committed by counting (§5.4.2).
fn waits_for_own_term<R: Rules>(scene: &Scene<'_, Raft<R>>, narrative: &mut Narrative) {
    let reached = |raft: &Raft<R>| match &raft.role {
        Role::Leader(leader) => leader.reached(&raft.state),
        Role::Follower(_) | Role::Candidate(_) => None,
    };
    let state = &scene.after.state;
    if let Some(index) = reached(scene.after)
        && Some(index) > reached(scene.before)
        && index > state.commit
        && state.rules().own_term_commit()
        && let Some(epoch) = state.log.epoch_at(index).filter(|epoch| *epoch < state.term())
    {
        let holders = all(synod_log::holders(&scene.after.status(), stored(scene.after), index));
        let what = format!(
            "knew {index}@{epoch} on {holders}, a majority, and did not commit it: it is of an earlier \
             term, so a later leader may still replace it"
        );
        narrative.action(scene.node, what);
    }
}

fn role_changed<R: Rules>(scene: &Scene<'_, Raft<R>>, narrative: &mut Narrative) {
    let Scene { node, before, input, after, .. } = scene;
    let (was, is) = (before.state.term(), after.state.term());
    let from = if let Input::Message { from, .. } = input { Some(*from) } else { None };
    match (&before.role, &after.role) {
        (Role::Leader(_), Role::Follower(_) | Role::Candidate(_)) => {
            let why = match (from, input) {
                (Some(from), _) if is > was => format!("heard of term {is} from {from}"),
                (_, Input::Timer(_)) => "heard no majority for an election timeout".into(),
                _ => "handed over".into(),
            };
            narrative.action(*node, format!("{why}, and led term {was} no more"));
        }
        (Role::Candidate(candidate), Role::Leader(_)) => {
            let votes: Vec<NodeId> = candidate.granted(from).collect();
            let what = format!("had the votes of {}, a majority, and led term {is}", all(votes));
            narrative.action(*node, what);
        }
        (Role::Candidate(_), Role::Follower(follower)) => match follower.leader {
            Some(leader) => {
                narrative
                    .action(*node, format!("heard that {leader} leads term {is}, and followed it"));
            }
            None if is > was => {
                narrative.action(*node, format!("heard of term {is}, and entered it"));
            }
            None => narrative.action(*node, "gave up, refused by too many"),
        },
        _ => {}
    }
}

fn campaigned<R: Rules>(scene: &Scene<'_, Raft<R>>, narrative: &mut Narrative) {
    let mut asked = Vec::new();
    let mut what = None;
    for effect in scene.effects {
        if let Effect::Send { to: To::Node(to), message, .. } = effect {
            match message {
                Message::PreVote { .. } | Message::Vote { .. } => {
                    asked.push(*to);
                    what = Some(message);
                }
                _ => {}
            }
        }
    }
    let asked = all(asked);
    let again = matches!(scene.before.role, Role::Candidate(_));
    let what = match what {
        Some(Message::PreVote { term, .. }) if again => {
            format!("had not won in time, and asked {asked} again whether it would win term {term}")
        }
        Some(Message::PreVote { term, .. }) => {
            format!("heard no leader, and asked {asked} whether it would win term {term}")
        }
        Some(Message::Vote { term, last, transfer }) => {
            let why = if *transfer { "was called to lead" } else { "would win" };
            let log = match last.index {
                Index::ZERO => "is empty".into(),
                _ => format!("ends with {last}"),
            };
            format!(
                "{why}: it entered term {term}, voted for itself, and asked {asked} for votes; its log \
                 {log}"
            )
        }
        _ => return,
    };
    narrative.action(scene.node, what);
}

/// Describes snapshots, pulls and transfer requests that the node sent.
fn helped<R: Rules>(scene: &Scene<'_, Raft<R>>, narrative: &mut Narrative) {
    for effect in scene.effects {
        let Effect::Send { to: To::Node(to), message, .. } = effect else { continue };
        let what = match message {
            Message::Install { snapshot, .. } => {
                let index = snapshot.index;
                format!("sent {to} its snapshot, since it keeps no entries up to {index} any more")
            }
            Message::TimeoutNow { .. } => format!("called {to} to lead in its place"),
            Message::Pull { .. } => format!("asked {to}, whose log is newer, for what it lacks"),
            _ => continue,
        };
        narrative.action(scene.node, what);
    }
}
