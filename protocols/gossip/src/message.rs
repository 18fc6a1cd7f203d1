//! The messages between gossiping nodes.
//!
//! All messages are datagrams. No state is durable, so sending them *held* or *now* makes no
//! difference.

use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};
use synod_engine::Class;

use crate::{Rumor, RumorId};

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Message {
    /// The call of a round (section 1.4): to one other node.
    Call {
        /// The caller's hot rumors, if it pushes.
        rumors: Vec<Rumor>,
        /// Whether the callee should reply with its hot rumors.
        pull: bool,
    },
    /// The reply to a pull: the callee's hot rumors that were not in the call.
    Answer {
        /// The rumors; at least one.
        rumors: Vec<Rumor>,
    },
    /// The reply to received rumors, if feedback is enabled.
    Feedback {
        /// A verdict for each accepted or known rumor.
        verdicts: Vec<RumorFeedback>,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct RumorFeedback {
    pub id: RumorId,
    /// Whether the rumor was new to the receiver in the current round.
    pub news: bool,
}

impl synod_engine::Message for Message {
    fn class(&self) -> Class {
        Class::Datagram
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let listed = |f: &mut fmt::Formatter<'_>, rumors: &[Rumor]| {
            rumors.iter().try_for_each(|rumor| write!(f, " {}", rumor.id))
        };
        match self {
            Self::Call { rumors, pull } => {
                f.write_str("Call")?;
                listed(f, rumors)?;
                f.write_str(if *pull { ", pull" } else { "" })
            }
            Self::Answer { rumors } => {
                f.write_str("Answer")?;
                listed(f, rumors)
            }
            Self::Feedback { verdicts } => {
                f.write_str("Feedback")?;
                verdicts.iter().try_for_each(|RumorFeedback { id, news }| {
                    write!(f, " {id} {}", if *news { "news" } else { "known" })
                })
            }
        }
    }
}
