//! Moves: the indivisible steps that all commands come down to.

use std::fmt;
use std::time::Duration;

use synod_engine::NodeId;

use crate::words::{Links, spell_time};

/// One step of a run. Its `Display` form is the command that repeats it.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Move {
    /// Processes the message, task or timer that is due first.
    Due,
    /// Delivers a message. Time advances to its arrival, unless it was delayed.
    Deliver(u64),
    /// Loses a message.
    Drop(u64),
    Duplicate(u64),
    /// Makes a message arrive this long after now.
    Delay(u64, Duration),
    /// Fires the timer of this name.
    Fire(NodeId, String),
    Finish(u64),
    /// Crashes a node. This number of its records that are not durable survive.
    Crash(NodeId, u64),
    /// Starts a crashed node.
    Restart(NodeId),
    Pause(NodeId),
    /// Ends a pause.
    Resume(NodeId),
    /// Makes a disk sync only on command.
    Hold(NodeId),
    /// Syncs a disk once.
    Sync(NodeId),
    /// Makes a disk sync at once again.
    Release(NodeId),
    /// Closes the links between these sides, and no others.
    Partition(Vec<Vec<NodeId>>),
    /// Also closes all links of this node.
    Isolate(NodeId),
    /// Closes the links between those of these nodes that are not neighbours, and no others.
    Chain(Vec<NodeId>),
    /// Closes all links except those of this node.
    Star(NodeId),
    /// Makes links lose messages silently.
    Cut(Links),
    /// Repairs links that are cut or closed.
    Reconnect(Links),
    /// Repairs all links.
    Heal,
    /// Changes a live setting: name and value.
    Set(String, String),
    /// An action of the system: name and arguments.
    Act(String, Vec<String>),
}

fn spaced(nodes: &[NodeId]) -> String {
    nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
}

impl fmt::Display for Move {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Due => write!(f, "step"),
            Self::Deliver(id) => write!(f, "deliver m{id}"),
            Self::Drop(id) => write!(f, "drop m{id}"),
            Self::Duplicate(id) => write!(f, "duplicate m{id}"),
            Self::Delay(id, time) => write!(f, "delay m{id} {}", spell_time(*time)),
            Self::Fire(node, timer) => write!(f, "fire {node} {timer}"),
            Self::Finish(id) => write!(f, "finish t{id}"),
            Self::Crash(node, 0) => write!(f, "crash {node}"),
            Self::Crash(node, keeps) => write!(f, "crash {node} keeps {keeps}"),
            Self::Restart(node) => write!(f, "restart {node}"),
            Self::Pause(node) => write!(f, "pause {node}"),
            Self::Resume(node) => write!(f, "resume {node}"),
            Self::Hold(node) => write!(f, "hold {node}"),
            Self::Sync(node) => write!(f, "sync {node}"),
            Self::Release(node) => write!(f, "release {node}"),
            Self::Partition(sides) => {
                let sides: Vec<String> = sides.iter().map(|side| spaced(side)).collect();
                write!(f, "partition {}", sides.join(" | "))
            }
            Self::Isolate(node) => write!(f, "isolate {node}"),
            Self::Chain(row) => write!(f, "chain {}", spaced(row)),
            Self::Star(hub) => write!(f, "star {hub}"),
            Self::Cut(links) => write!(f, "cut {links}"),
            Self::Reconnect(links) => write!(f, "reconnect {links}"),
            Self::Heal => write!(f, "heal"),
            Self::Set(name, value) => write!(f, "set {name} {value}"),
            Self::Act(name, words) => {
                f.write_str(name)?;
                words.iter().try_for_each(|word| write!(f, " {word}"))
            }
        }
    }
}
