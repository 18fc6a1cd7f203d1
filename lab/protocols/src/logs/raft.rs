//! Raft's settings in the lab, and its messages with the names of the paper's figures 2 and 13.

use synod_consensus::{Batch, Options};
use synod_engine::Without;
use synod_error::{ErrorMessage, bail};
use synod_lab::Setup;
use synod_raft::{AppendResult, Message, RULES_AND_PRE_VOTE, Raft};

use super::taught::Dialect;

#[derive(Default)]
pub(super) struct Figure2;

impl Dialect<Raft<Without>> for Figure2 {
    fn configure(setup: &Setup, options: &mut Options) -> Result<Without, ErrorMessage> {
        let min_ms = setup.number("timeout_min");
        let max_ms = setup.number("timeout_max");
        let heartbeat_ms = setup.number("heartbeat");
        if max_ms <= min_ms || min_ms < 2 * heartbeat_ms {
            bail!("the shortest timeout must be below the longest, and at least two heartbeats");
        }
        options.insert("election_timeout_min_ms".into(), min_ms);
        options.insert("election_timeout_max_ms".into(), max_ms);
        options.insert("heartbeat_ms".into(), heartbeat_ms);

        let removed = RULES_AND_PRE_VOTE.iter().enumerate().filter(|(number, rule)| {
            setup.rules().lacks(*number) || **rule == "pre_vote" && setup.choice("prevote") == "off"
        });
        let removed: Vec<&str> = removed.map(|(_, rule)| *rule).collect();
        Without::named(RULES_AND_PRE_VOTE, &removed).map_err(ErrorMessage::new)
    }

    fn text(message: &Message) -> String {
        raft_text(message)
    }
}

/// A message of Raft with the paper's names. Messages that the paper lacks keep their own text.
pub fn raft_text(message: &Message) -> String {
    match message {
        Message::PreVote { term, last } | Message::Vote { term, last, .. } => {
            let name =
                if matches!(message, Message::Vote { .. }) { "RequestVote" } else { "PreVote" };
            format!("{name} term={term} lastLogIndex={} lastLogTerm={}", last.index, last.epoch)
        }
        Message::PreVoteReply { term, granted, .. } => {
            format!("PreVote reply term={term} voteGranted={granted}")
        }
        Message::VoteReply { term, granted } => {
            format!("RequestVote reply term={term} voteGranted={granted}")
        }
        Message::Append { term, previous, entries, commit } => {
            let entries = entries.iter().flat_map(Batch::iter);
            let entries = entries.map(|(index, payload)| {
                format!("{index}: {}", synod_lab::log::entry_text(payload))
            });
            format!(
                "AppendEntries term={term} prevLogIndex={} prevLogTerm={} entries=[{}] leaderCommit={commit}",
                previous.index,
                previous.epoch,
                entries.collect::<Vec<_>>().join(", ")
            )
        }
        Message::AppendReply { term, result: AppendResult::Matches(index) } if index.0 == 0 => {
            // This is also the answer to a leader of an earlier term, so it claims no success.
            format!("AppendEntries reply term={term} matchIndex=0")
        }
        Message::AppendReply { term, result: AppendResult::Matches(index) } => {
            format!("AppendEntries reply term={term} success=true matchIndex={index}")
        }
        Message::AppendReply { term, result: AppendResult::Conflict { hint, .. } } => format!(
            "AppendEntries reply term={term} success=false conflictTerm={} conflictIndex={}",
            hint.epoch, hint.index
        ),
        Message::Heartbeat { term, commit, .. } => {
            format!("AppendEntries (heartbeat) term={term} entries=[] leaderCommit={commit}")
        }
        Message::HeartbeatReply { term, .. } => {
            format!("AppendEntries (heartbeat) reply term={term}")
        }
        Message::Install { term, snapshot, .. } => format!(
            "InstallSnapshot term={term} lastIncludedIndex={} lastIncludedTerm={}",
            snapshot.index, snapshot.epoch
        ),
        other => other.to_string(),
    }
}
