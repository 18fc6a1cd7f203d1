//! The events that a node reports.

use serde_json::{Value, json};

use crate::command::Ended;

/// An event that a node reports.
#[derive(Clone, Copy, Debug)]
pub enum Event {
    /// A node leads, this one or another.
    Led {
        /// The leader's id.
        leader: u64,
        /// The leader's epoch, higher than that of any earlier leader.
        epoch: u64,
    },
    /// This node knows no leader.
    Leaderless,
    /// The command was started.
    Started {
        /// The epoch in which the command runs.
        epoch: u64,
        /// The process id of the command's watchdog.
        watchdog: Option<u32>,
    },
    /// The command has ended.
    Stopped(Ended),
}

impl Event {
    /// Formats the event as JSON.
    #[must_use]
    pub fn as_json(&self) -> Value {
        match self {
            Self::Led { leader, epoch } => {
                json!({ "event": "led", "leader": leader, "epoch": epoch })
            }
            Self::Leaderless => json!({ "event": "leaderless" }),
            Self::Started { epoch, watchdog } => {
                json!({ "event": "started", "epoch": epoch, "watchdog": watchdog })
            }
            Self::Stopped(ended) => {
                json!({ "event": "stopped", "asked": !ended.is_by_itself(), "how": ended.to_string() })
            }
        }
    }

    /// Formats the event as text, from the point of view of `node`.
    #[must_use]
    pub fn describe(&self, node: u64) -> String {
        match self {
            Self::Led { leader, epoch } if *leader == node => {
                format!("this node leads, epoch {epoch}")
            }
            Self::Led { leader, epoch } => format!("node {leader} leads, epoch {epoch}"),
            Self::Leaderless => "nobody leads".to_owned(),
            Self::Started { epoch, .. } => format!("the command runs, epoch {epoch}"),
            Self::Stopped(ended) => ended.to_string(),
        }
    }
}
