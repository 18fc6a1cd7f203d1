//! Classifies lines by topic. Engine steps, which the simulator and nodes log alike, are classified
//! by their words, and other log lines by their module.

use anstyle::{AnsiColor, Style};
use clap::ValueEnum;

/// The topic of a log entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Topic {
    /// Elections: candidacies, votes and promises
    Votes,
    /// Changes of leader, and leadership transfers
    Leader,
    /// Heartbeats and their replies; shown only on request
    Heartbeats,
    /// Replication of log entries
    Entries,
    /// Entries that are committed, chosen and applied
    Commit,
    /// Snapshots that are written, sent and installed
    Snapshots,
    /// Membership changes
    Members,
    /// Syncs, recovery and disk problems
    Disk,
    /// Links between nodes
    Links,
    /// Client requests and replies
    Clients,
    /// Timers that are set and cancelled; shown only on request
    Timers,
    /// Starts, stops, crashes and injected faults; shown across all columns
    Faults,
    /// Everything else
    Other,
}

/// The log target of engine inputs and effects.
const STEPS: &str = "synod_runtime::steps";

impl Topic {
    /// Whether the topic is so frequent that it is shown only on request.
    pub fn is_noise(self) -> bool {
        matches!(self, Self::Heartbeats | Self::Timers)
    }

    /// The topic's name on the command line.
    pub fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    pub(crate) fn style(self) -> Style {
        match self {
            Self::Votes => AnsiColor::Magenta.on_default(),
            Self::Leader => AnsiColor::Green.on_default().bold(),
            Self::Entries => AnsiColor::Cyan.on_default(),
            Self::Commit => AnsiColor::Green.on_default(),
            Self::Snapshots => AnsiColor::BrightBlue.on_default(),
            Self::Members => AnsiColor::Yellow.on_default(),
            Self::Disk | Self::Heartbeats | Self::Timers => Style::new().dimmed(),
            Self::Links => AnsiColor::Blue.on_default(),
            Self::Clients => AnsiColor::BrightMagenta.on_default(),
            Self::Faults => Style::new().bold(),
            Self::Other => Style::new(),
        }
    }

    /// Classifies a line of a simulation's trace, or a line logged by `module` of a node.
    pub fn of(module: Option<&str>, text: &str) -> Self {
        match module {
            None | Some(STEPS) => Self::of_step(text),
            Some(_) if text.contains("leadership") => Self::Leader,
            Some(module) => Self::of_module(module),
        }
    }

    fn of_module(module: &str) -> Self {
        match module.split("::").last().unwrap_or_default() {
            "recovery" | "disk" | "sync" | "old_log" => Self::Disk,
            "replica" | "send" | "receive" | "store" => Self::Snapshots,
            "assembly" | "node" | "timeline" => Self::Faults,
            "server" | "connection" => Self::Clients,
            "outlets" | "links" | "session" | "dial" | "listen" => Self::Links,
            _ => Self::Other,
        }
    }

    /// Classifies a step by its first word. Messages, records and events are classified by their
    /// own name.
    fn of_step(text: &str) -> Self {
        let mut words =
            text.split([' ', ':', ',', '(']).filter(|word| !matches!(*word, "" | "now"));
        let mut next = || words.next().unwrap_or_default();
        match (next(), next()) {
            ("request", _) => match next() {
                "Change" => Self::Members,
                "Transfer" => Self::Leader,
                "Compact" => Self::Snapshots,
                _ => Self::Clients,
            },
            ("set" | "cancel", what) => {
                if what.starts_with('#') {
                    Self::Clients
                } else {
                    Self::Timers
                }
            }
            ("timer", "Election") => Self::Votes,
            ("timer", "Heartbeat" | "Ping") => Self::Heartbeats,
            ("timer", _) => Self::Timers,
            ("send", _) | (_, "says") => Self::of_word(next()),
            ("emit" | "persist", word) => Self::of_word(word),
            // "lost on its way to n2: …"
            ("lost", "on") => Self::of_word(words.nth(4).unwrap_or_default()),
            ("disk", _) | ("lost", _) => Self::Faults,
            ("start", "") => Self::Other,
            ("start" | "abort" | "task", _) => Self::Snapshots,
            (word, _) => Self::of_word(word),
        }
    }

    /// Classifies a name. Message names are capitalized, except in fast leader election. Records
    /// and events are not.
    fn of_word(word: &str) -> Self {
        match word {
            "PreVote" | "PreVoteReply" | "Vote" | "VoteReply" | "term" => Self::Votes,
            "Prepare" | "Promise" | "Refused" | "promise" => Self::Votes,
            "looking" | "leading" | "following" | "observing" | "Look" => Self::Votes,
            "FollowerInfo" | "NewEpoch" | "AckEpoch" | "accepted" => Self::Votes,
            "leader" | "follower" | "candidate" | "transferred" => Self::Leader,
            "TimeoutNow" | "TakeOver" | "HandOver" => Self::Leader,
            "NewLeader" | "AckNewLeader" | "UpToDate" => Self::Leader,
            "Heartbeat" | "HeartbeatReply" | "Ping" | "Pong" | "Rest" => Self::Heartbeats,
            "Append" | "AppendReply" | "Pull" | "Pulled" | "entries" => Self::Entries,
            "Accept" | "Accepted" | "Learn" | "Learned" | "accept" => Self::Entries,
            "Propose" | "Ack" | "Inform" | "Diff" | "Trunc" | "truncated" => Self::Entries,
            "committed" | "applied" | "Commit" | "chosen" => Self::Commit,
            "Install" | "Snap" | "install" | "checkpoint" => Self::Snapshots,
            "members" => Self::Members,
            "durable" => Self::Disk,
            "link" => Self::Links,
            "Forward" | "Forwarded" | "Request" | "Requested" => Self::Clients,
            "ReadIndex" | "ReadIndexReply" | "Sync" | "SyncReply" => Self::Clients,
            "ready" | "refused" | "unknown" => Self::Clients,
            "life" | "crash" | "sync" | "wiped" | "gone" => Self::Faults,
            "pause" | "partition" | "clock" => Self::Faults,
            _ => Self::Other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_are_classified_by_message_record_or_event() {
        for (text, topic) in [
            ("n2 says Vote t1 last 0@0", Topic::Votes),
            ("    send others now PreVote t1 last 0@0", Topic::Votes),
            ("    send n1 VoteReply t1 yes", Topic::Votes),
            ("timer Election(Notify)", Topic::Votes),
            ("    persist term 3 vote n2", Topic::Votes),
            ("    persist entries 5..7@2", Topic::Entries),
            ("lost on its way to n2: Append t1 after 0@0: 1@1, commit 0", Topic::Entries),
            ("lost all that it had", Topic::Faults),
            ("    set Heartbeat in 50ms", Topic::Timers),
            ("    emit now committed 5@2 (own: 1)", Topic::Commit),
            ("    emit leader in epoch 1, led by n1", Topic::Leader),
            ("request #7 Propose(b\"leader\")", Topic::Clients),
            ("request #7 Change([Remove(n1)])", Topic::Members),
            ("cancel #7", Topic::Clients),
            ("disk stalls for 1.5s", Topic::Faults),
            ("n3 says (3 (epoch 1, zxid 0)), round 1", Topic::Other),
        ] {
            assert_eq!(Topic::of(None, text), topic, "{text}");
        }
    }

    #[test]
    fn other_lines_are_classified_by_module() {
        let of = |module| Topic::of(Some(module), "refused n3: its incarnation changed");
        assert_eq!(of("synod_runtime::transport::dial"), Topic::Links);
        assert_eq!(of("synod_runtime::recovery"), Topic::Disk);
        assert_eq!(of("synod_runtime::assembly"), Topic::Faults);
        assert_eq!(of("hyper::proto"), Topic::Other);
        assert_eq!(of(STEPS), Topic::Clients, "an event that somebody was refused");
    }
}
