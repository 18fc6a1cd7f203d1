//! A readable narrative of a run.
//!
//! An engine that implements [`Narrate`] describes the outcome of its steps. A driver passes it each
//! step as a [`Scene`], adds the faults that it injected (crashes, partitions), and collects the
//! sentences in a [`Narrative`]. The narrative merges repeated actions, and identical actions of several
//! nodes.
//!
//! Sentences are in the past tense, so the same verb form fits one node or several.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt::{self, Display};
use core::time::Duration;

use crate::{Effect, Engine, Input, NodeId, To};

/// An engine that can describe what it did and why.
pub trait Narrate: Engine {
    /// Adds the notable outcomes of a step to `narrative`. Most steps add nothing.
    fn tell(scene: &Scene<'_, Self>, narrative: &mut Narrative);
}

/// A step of one node, with the engine's state before and after.
pub struct Scene<'a, E: Engine> {
    /// The node that took the step.
    pub node: NodeId,
    /// The engine before the step.
    pub before: &'a E,
    /// The input of the step.
    pub input: &'a Input<E>,
    /// The effects of the step.
    pub effects: &'a [Effect<E>],
    /// The engine after the step.
    pub after: &'a E,
}

impl<E: Engine> Scene<'_, E> {
    /// The messages that the step sent, with their recipients.
    pub fn sent(&self) -> impl Iterator<Item = (To, &E::Message)> {
        self.effects.iter().filter_map(|effect| match effect {
            Effect::Send { to, message, .. } => Some((*to, message)),
            _ => None,
        })
    }

    /// The single nodes to which the step sent a message for which `is_wanted` holds.
    pub fn recipients(&self, is_wanted: impl Fn(&E::Message) -> bool) -> Vec<NodeId> {
        let recipient = |(to, message)| match to {
            To::Node(node) if is_wanted(message) => Some(node),
            To::Node(_) | To::Others => None,
        };
        self.sent().filter_map(recipient).collect()
    }

    /// The events that the step reported to the local user.
    pub fn events(&self) -> impl Iterator<Item = &E::Event> {
        self.effects.iter().filter_map(|effect| match effect {
            Effect::Emit { event, .. } => Some(event),
            _ => None,
        })
    }
}

/// The narrative of a run so far, as a list of sentences.
#[derive(Clone, Debug, Default)]
pub struct Narrative {
    sentences: Vec<Sentence>,
    /// Index of the first sentence that a repeated action may still extend.
    open: usize,
    now: Option<Duration>,
}

/// An action of some nodes.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Sentence {
    at: Option<Duration>,
    nodes: Vec<NodeId>,
    what: Kind,
    /// Whether a shortened outline omits this sentence.
    is_detail: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Kind {
    Single(String),
    /// An action repeated on a range of items.
    Repeated {
        did: &'static str,
        first: String,
        last: String,
        why: String,
    },
    /// Number of consecutive heartbeats with no other activity.
    Heartbeats(u64),
}

impl Narrative {
    /// Sets the time of the run for the sentences that follow.
    pub fn at(&mut self, now: Duration) {
        self.now = Some(now);
    }

    /// Records an event that concerns the whole cluster.
    pub fn happened(&mut self, what: impl Display) {
        self.push(Vec::new(), Kind::Single(what.to_string()));
        self.open = self.sentences.len();
    }

    /// Records a single action of a node, such as "voted for n1".
    pub fn action(&mut self, node: NodeId, what: impl Display) {
        let what = Kind::Single(what.to_string());
        match self.sentences.last_mut().filter(|last| last.what == what && !last.nodes.is_empty()) {
            Some(last) if last.nodes.contains(&node) => {}
            Some(last) => last.nodes.push(node),
            None => self.push([node].into(), what),
        }
        self.open = self.sentences.len();
    }

    /// Closes the open sentences, so that further repeated actions start new ones.
    pub fn pause(&mut self) {
        self.open = self.sentences.len();
    }

    /// Records a repeated action on more items, such as "stored", "2@1", " from n1". Repetitions
    /// merge into one sentence with a range until a single action or event is recorded. The
    /// sentence keeps `why` only if all repetitions share it.
    pub fn repeated(&mut self, node: NodeId, did: &'static str, span: Span, why: impl Display) {
        self.extend(node, false, did, span, why.to_string());
    }

    /// Like `repeated`, for an action that a shortened outline omits.
    pub fn detail(&mut self, node: NodeId, did: &'static str, span: Span, why: impl Display) {
        self.extend(node, true, did, span, why.to_string());
    }

    fn extend(
        &mut self,
        node: NodeId,
        is_detail: bool,
        did: &'static str,
        span: Span,
        why: String,
    ) {
        let (first, last) = span;

        // A heartbeat at the same moment as an action is no sign of an idle cluster.
        self.sentences
            .pop_if(|last| matches!(last.what, Kind::Heartbeats(_)) && last.at == self.now);
        self.open = self.open.min(self.sentences.len());

        for sentence in self.sentences[self.open..].iter_mut().filter(|open| open.nodes == [node]) {
            if let Kind::Repeated { did: verb, last: end, why: known, .. } = &mut sentence.what
                && *verb == did
                && *end != last
            {
                *end = last;
                if *known != why {
                    known.clear();
                }
                return;
            }
        }

        self.push([node].into(), Kind::Repeated { did, first, last, why });
        self.sentences.last_mut().expect("a sentence was just added").is_detail = is_detail;
    }

    /// Records a leader's heartbeat.
    pub fn heartbeat(&mut self) {
        match self.sentences.last_mut().map(|last| &mut last.what) {
            Some(Kind::Heartbeats(count)) => *count += 1,
            _ => self.push(Vec::new(), Kind::Heartbeats(1)),
        }
    }

    /// Whether anything other than heartbeats has been recorded.
    #[must_use]
    pub fn has_news(&self) -> bool {
        self.sentences.iter().any(|sentence| !matches!(sentence.what, Kind::Heartbeats(_)))
    }

    /// Removes and returns the recorded sentences, one line each.
    pub fn take(&mut self) -> Vec<String> {
        self.open = 0;
        compose(core::mem::take(&mut self.sentences))
    }

    /// Like `take`, but omits details if the result would be longer than `lines`.
    pub fn outline(&mut self, lines: usize) -> Vec<String> {
        let all = self.sentences.clone();
        let whole = self.take();
        if whole.len() <= lines {
            return whole;
        }

        let is_kept = |sentence: &Sentence| match sentence.what {
            Kind::Heartbeats(count) => count >= MIN_HEARTBEATS,
            Kind::Single(_) | Kind::Repeated { .. } => !sentence.is_detail,
        };
        compose(all.into_iter().filter(is_kept).collect())
    }

    fn push(&mut self, nodes: Vec<NodeId>, what: Kind) {
        self.sentences.push(Sentence { at: self.now, nodes, what, is_detail: false });
    }
}

/// Minimum number of consecutive heartbeats that a shortened outline mentions.
const MIN_HEARTBEATS: u64 = 10;

/// Formats sentences as lines. Merges identical repeated actions unless another event separates
/// them.
fn compose(sentences: Vec<Sentence>) -> Vec<String> {
    let is_all = sentences.len() == 1;
    let mut merged: Vec<Sentence> = Vec::new();
    for sentence in sentences {
        // Merging across a single action could put an effect before its cause.
        let is_single = |earlier: &Sentence| !matches!(earlier.what, Kind::Repeated { .. });
        let since = merged.iter().rposition(is_single).unwrap_or(0);
        match merged[since..].iter_mut().find(|earlier| earlier.what == sentence.what) {
            _ if sentence.what == Kind::Heartbeats(1) && !is_all => {}
            Some(same) => same.nodes.extend(sentence.nodes),
            None => merged.push(sentence),
        }
    }

    for sentence in &mut merged {
        sentence.nodes.sort_unstable();
        sentence.nodes.dedup();
    }
    merged.iter().map(ToString::to_string).collect()
}

/// The first and last item of a range.
pub type Span = (String, String);

impl Display for Sentence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(at) = self.at {
            write!(f, "{:>3}.{:03} s  ", at.as_secs(), at.subsec_millis())?;
        }
        if !self.nodes.is_empty() {
            write!(f, "{} ", all(self.nodes.iter().copied()))?;
        }
        match &self.what {
            Kind::Single(what) => write!(f, "{what}."),
            Kind::Repeated { did, first, last, why } if first == last => {
                write!(f, "{did} {first}{why}.")
            }
            Kind::Repeated { did, first, last, why } => write!(f, "{did} {first} to {last}{why}."),
            Kind::Heartbeats(1) => write!(f, "The leader sent a heartbeat."),
            Kind::Heartbeats(count) => {
                write!(f, "{count} heartbeats followed, with no other activity.")
            }
        }
    }
}

/// Formats nodes for a sentence: "n1, n2 and n3", or "nobody" for an empty list.
pub fn all(nodes: impl IntoIterator<Item = NodeId>) -> String {
    let mut names: Vec<String> = nodes.into_iter().map(|node| node.to_string()).collect();
    match (names.pop(), names.is_empty()) {
        (None, _) => "nobody".into(),
        (Some(only), true) => only,
        (Some(last), false) => format!("{} and {last}", names.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const N1: NodeId = NodeId(1);
    const N2: NodeId = NodeId(2);

    fn one(what: &str) -> Span {
        (what.into(), what.into())
    }

    #[test]
    fn identical_actions_of_several_nodes_are_merged() {
        let mut narrative = Narrative::default();
        narrative.action(N1, "voted for n3");
        narrative.action(N2, "voted for n3");
        narrative.action(N2, "voted for n3");
        narrative.action(N1, "crashed");
        assert_eq!(narrative.take(), ["n1 and n2 voted for n3.", "n1 crashed."]);
        assert_eq!(narrative.take(), [""; 0]);
    }

    #[test]
    fn a_repeated_action_is_one_sentence_until_another_action_follows() {
        let mut narrative = Narrative::default();
        for entry in ["1@1", "2@1", "3@1"] {
            narrative.repeated(N1, "stored", one(entry), " from n3");
            narrative.repeated(N2, "stored", one(entry), " from n3");
        }
        narrative.action(N1, "crashed");
        narrative.repeated(N2, "stored", one("4@1"), " from n3");
        let merged =
            ["n1 and n2 stored 1@1 to 3@1 from n3.", "n1 crashed.", "n2 stored 4@1 from n3."];
        assert_eq!(narrative.take(), merged);
    }

    #[test]
    fn heartbeats_are_counted_where_nothing_else_happens() {
        let mut narrative = Narrative::default();
        narrative.happened("the network healed");
        (0..12).for_each(|_| narrative.heartbeat());
        assert_eq!(
            narrative.take(),
            ["the network healed.", "12 heartbeats followed, with no other activity."]
        );
        narrative.heartbeat();
        narrative.repeated(N1, "stored", one("1@1"), "");
        assert_eq!(narrative.take(), ["n1 stored 1@1."]);
    }

    #[test]
    fn a_long_narrative_omits_details() {
        let mut narrative = Narrative::default();
        let narrate = |narrative: &mut Narrative| {
            narrative.detail(N1, "stored", one("1@1"), "");
            narrative.repeated(N1, "committed", one("1@1"), "");
            narrative.heartbeat();
            narrative.take()
        };
        assert_eq!(narrate(&mut narrative), ["n1 stored 1@1.", "n1 committed 1@1."]);
        narrative.detail(N1, "stored", one("1@1"), "");
        narrative.repeated(N1, "committed", one("1@1"), "");
        assert_eq!(narrative.clone().outline(2).len(), 2);
        assert_eq!(narrative.outline(1), ["n1 committed 1@1."]);
    }

    #[test]
    fn a_run_with_a_clock_is_narrated_with_times() {
        let mut narrative = Narrative::default();
        narrative.at(Duration::from_millis(1_250));
        narrative.action(N1, "crashed");
        assert_eq!(narrative.take(), ["  1.250 s  n1 crashed."]);
    }
}
