//! A readable narrative of a run.
//!
//! An engine that implements [`Tells`] describes the outcome of its steps. A driver passes it each
//! step as a [`Scene`], adds the faults that it injected (crashes, partitions), and collects the
//! sentences in a [`Tale`]. The tale merges repeated actions, and identical actions of several
//! nodes.
//!
//! Sentences are in the past tense, so the same verb form fits one node or several.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt::{self, Display};
use core::time::Duration;

use crate::{Effect, Engine, Input, NodeId};

/// An engine that can describe what it did and why.
pub trait Tells: Engine {
    /// Adds the notable outcomes of a step to `tale`. Most steps add nothing.
    fn tell(scene: &Scene<'_, Self>, tale: &mut Tale);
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

/// The narrative of a run so far, as a list of sentences.
#[derive(Clone, Debug, Default)]
pub struct Tale {
    sentences: Vec<Sentence>,
    /// Index of the first sentence that a repeated action may still extend.
    open: usize,
    now: Option<Duration>,
}

/// An action of some nodes.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Sentence {
    at: Option<Duration>,
    who: Vec<NodeId>,
    what: What,
    /// Whether a shortened outline omits this sentence.
    is_detail: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum What {
    News(String),
    /// An action repeated on a range of items.
    Goes {
        did: &'static str,
        first: String,
        last: String,
        why: String,
    },
    /// Number of consecutive heartbeats with no other activity.
    Beats(u64),
}

impl Tale {
    /// Sets the time of the run for the sentences that follow.
    pub fn at(&mut self, now: Duration) {
        self.now = Some(now);
    }

    /// Records an event that concerns the whole cluster.
    pub fn happened(&mut self, what: impl Display) {
        self.push(Vec::new(), What::News(what.to_string()));
        self.open = self.sentences.len();
    }

    /// Records a single action of a node, such as "voted for n1".
    pub fn news(&mut self, who: NodeId, what: impl Display) {
        let what = What::News(what.to_string());
        match self.sentences.last_mut().filter(|last| last.what == what && !last.who.is_empty()) {
            Some(last) if last.who.contains(&who) => {}
            Some(last) => last.who.push(who),
            None => self.push([who].into(), what),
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
    pub fn goes_on(&mut self, who: NodeId, did: &'static str, span: Span, why: impl Display) {
        self.go(who, false, (did, span, why.to_string()));
    }

    /// Like `goes_on`, for an action that a shortened outline omits.
    pub fn detail(&mut self, who: NodeId, did: &'static str, span: Span, why: impl Display) {
        self.go(who, true, (did, span, why.to_string()));
    }

    fn go(
        &mut self,
        who: NodeId,
        is_detail: bool,
        (did, (first, last), why): (&'static str, Span, String),
    ) {
        self.sentences.pop_if(|last| matches!(last.what, What::Beats(_)) && last.at == self.now);
        self.open = self.open.min(self.sentences.len());
        for sentence in self.sentences[self.open..].iter_mut().filter(|told| told.who == [who]) {
            if let What::Goes { did: it, last: end, why: known, .. } = &mut sentence.what
                && *it == did
                && *end != last
            {
                *end = last;
                if *known != why {
                    known.clear();
                }
                return;
            }
        }
        self.push([who].into(), What::Goes { did, first, last, why });
        self.sentences.last_mut().expect("it was told now").is_detail = is_detail;
    }

    /// Records a leader's heartbeat.
    pub fn beats(&mut self) {
        match self.sentences.last_mut().map(|last| &mut last.what) {
            Some(What::Beats(count)) => *count += 1,
            _ => self.push(Vec::new(), What::Beats(1)),
        }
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
        let is_worth_it = |told: &Sentence| match told.what {
            What::Beats(count) => count >= MANY_BEATS,
            What::News(_) | What::Goes { .. } => !told.is_detail,
        };
        compose(all.into_iter().filter(is_worth_it).collect())
    }

    fn push(&mut self, who: Vec<NodeId>, what: What) {
        self.sentences.push(Sentence { at: self.now, who, what, is_detail: false });
    }
}

/// Minimum number of consecutive heartbeats that a shortened outline mentions.
const MANY_BEATS: u64 = 10;

/// Formats sentences as lines. Merges identical repeated actions unless another event separates
/// them.
fn compose(sentences: Vec<Sentence>) -> Vec<String> {
    let is_all = sentences.len() == 1;
    let mut told: Vec<Sentence> = Vec::new();
    for sentence in sentences {
        let is_news = |told: &Sentence| !matches!(told.what, What::Goes { .. });
        let since = told.iter().rposition(is_news).unwrap_or(0);
        match told[since..].iter_mut().find(|told| told.what == sentence.what) {
            _ if sentence.what == What::Beats(1) && !is_all => {}
            Some(same) => same.who.extend(sentence.who),
            None => told.push(sentence),
        }
    }
    for sentence in &mut told {
        sentence.who.sort_unstable();
        sentence.who.dedup();
    }
    told.iter().map(ToString::to_string).collect()
}

/// The first and last item of a range.
pub type Span = (String, String);

impl Display for Sentence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(at) = self.at {
            write!(f, "{:>3}.{:03} s  ", at.as_secs(), at.subsec_millis())?;
        }
        if !self.who.is_empty() {
            write!(f, "{} ", all(self.who.iter().copied()))?;
        }
        match &self.what {
            What::News(what) => write!(f, "{what}."),
            What::Goes { did, first, last, why } if first == last => {
                write!(f, "{did} {first}{why}.")
            }
            What::Goes { did, first, last, why } => write!(f, "{did} {first} to {last}{why}."),
            What::Beats(1) => write!(f, "… a heartbeat, and nothing new."),
            What::Beats(count) => write!(f, "… and nothing new for {count} heartbeats."),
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
    fn what_nodes_do_alike_is_told_once() {
        let mut tale = Tale::default();
        tale.news(N1, "voted for n3");
        tale.news(N2, "voted for n3");
        tale.news(N2, "voted for n3");
        tale.news(N1, "crashed");
        assert_eq!(tale.take(), ["n1 and n2 voted for n3.", "n1 crashed."]);
        assert_eq!(tale.take(), [""; 0]);
    }

    #[test]
    fn what_goes_on_is_one_sentence_until_there_is_news() {
        let mut tale = Tale::default();
        for entry in ["1@1", "2@1", "3@1"] {
            tale.goes_on(N1, "stored", one(entry), " from n3");
            tale.goes_on(N2, "stored", one(entry), " from n3");
        }
        tale.news(N1, "crashed");
        tale.goes_on(N2, "stored", one("4@1"), " from n3");
        let told =
            ["n1 and n2 stored 1@1 to 3@1 from n3.", "n1 crashed.", "n2 stored 4@1 from n3."];
        assert_eq!(tale.take(), told);
    }

    #[test]
    fn heartbeats_are_counted_where_nothing_else_happens() {
        let mut tale = Tale::default();
        tale.happened("the network healed");
        (0..12).for_each(|_| tale.beats());
        assert_eq!(tale.take(), ["the network healed.", "… and nothing new for 12 heartbeats."]);
        tale.beats();
        tale.goes_on(N1, "stored", one("1@1"), "");
        assert_eq!(tale.take(), ["n1 stored 1@1."]);
    }

    #[test]
    fn a_long_story_is_told_without_details() {
        let mut tale = Tale::default();
        let tell = |tale: &mut Tale| {
            tale.detail(N1, "stored", one("1@1"), "");
            tale.goes_on(N1, "committed", one("1@1"), "");
            tale.beats();
            tale.take()
        };
        assert_eq!(tell(&mut tale), ["n1 stored 1@1.", "n1 committed 1@1."]);
        tale.detail(N1, "stored", one("1@1"), "");
        tale.goes_on(N1, "committed", one("1@1"), "");
        assert_eq!(tale.clone().outline(2).len(), 2);
        assert_eq!(tale.outline(1), ["n1 committed 1@1."]);
    }

    #[test]
    fn a_run_with_a_clock_is_told_with_times() {
        let mut tale = Tale::default();
        tale.at(Duration::from_millis(1_250));
        tale.news(N1, "crashed");
        assert_eq!(tale.take(), ["  1.250 s  n1 crashed."]);
    }
}
