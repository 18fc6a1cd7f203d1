//! Each member's delivery order, checked at every delivery against all three orders.
//!
//! The checks ignore the requested order, so that a user sees what a weaker order gives up. They
//! compare only delivered messages, because a member that joins late rightly misses some.

use std::collections::BTreeSet;

use synod_engine::{NodeId, SmallMap, Violation};
use synod_error::{ErrorMessage, bail};
use synod_multicast::ViewId;

pub(super) const INTEGRITY: &str = "Integrity";
pub(super) const FIFO: &str = "FIFO order";
pub(super) const CAUSAL: &str = "Causal order";
pub(super) const TOTAL: &str = "Total order";

/// Maximum number of messages in a run, which bounds the cost of the checks.
const MAX_MESSAGES: usize = 100;

/// Messages are identified by their index in `sent`.
#[derive(Default)]
pub(super) struct Deliveries {
    sent: Vec<Sent>,
    members: SmallMap<NodeId, Member>,
    /// The first violation of each invariant.
    pub(super) violations: Vec<Violation>,
}

struct Sent {
    /// Unique in the run.
    text: String,
    sender: NodeId,
    /// The messages that the sender had sent or delivered before.
    causes: BTreeSet<usize>,
}

/// The history of a node since its last start.
#[derive(Default)]
struct Member {
    delivered: Vec<usize>,
    /// The messages that this member sent or delivered, and their causes.
    known: BTreeSet<usize>,
    view: Option<ViewId>,
    /// The position in `delivered` at which the current view began.
    view_start: usize,
}

impl Deliveries {
    /// The text and sender of each message that `node` has delivered, in order.
    pub(super) fn at(&self, node: NodeId) -> impl Iterator<Item = (&str, NodeId)> {
        let delivered = self.members.get(&node).into_iter().flat_map(|member| &member.delivered);
        delivered.map(|index| (self.sent[*index].text.as_str(), self.sent[*index].sender))
    }

    /// Records a new message. Returns its text, with a number added if the text was used before.
    pub(super) fn send(&mut self, sender: NodeId, text: &str) -> Result<String, ErrorMessage> {
        if self.sent.len() == MAX_MESSAGES {
            bail!("a run has at most {MAX_MESSAGES} messages");
        }
        let numbered = (2..).map(|number| format!("{text}{number}"));
        let mut texts = [text.to_owned()].into_iter().chain(numbered);
        let text = texts.find(|text| self.index(text).is_none()).expect("the numbers do not end");
        let member = self.members.entry(sender).or_default();
        let causes = member.known.clone();
        member.known.insert(self.sent.len());
        self.sent.push(Sent { text: text.clone(), sender, causes });
        Ok(text)
    }

    pub(super) fn restart(&mut self, node: NodeId) {
        self.members.remove(&node);
    }

    pub(super) fn install(&mut self, node: NodeId, view: ViewId) {
        let member = self.members.entry(node).or_default();
        (member.view, member.view_start) = (Some(view), member.delivered.len());
    }

    pub(super) fn deliver(&mut self, node: NodeId, text: &str) {
        let index = self.index(text);
        let member = self.members.entry(node).or_default();
        let Some(index) = index.filter(|index| !member.delivered.contains(index)) else {
            return self
                .violated(INTEGRITY, format!("{node} delivered a repeated or unknown {text:?}"));
        };
        member.known.extend(self.sent[index].causes.iter().chain([&index]));
        let earlier = member.delivered.clone();
        member.delivered.push(index);
        for effect in earlier {
            if self.sent[effect].causes.contains(&index) {
                let detail =
                    format!("{node} delivered {:?} before {text:?}", self.sent[effect].text);
                if self.sent[effect].sender == self.sent[index].sender {
                    self.violated(FIFO, detail.clone());
                }
                self.violated(CAUSAL, detail);
            }
        }
    }

    /// Compares the members that are in the same view, on the messages of that view.
    pub(super) fn disagreement(&self) -> Option<Violation> {
        let members = || self.members.iter();
        let mut pairs = members().flat_map(|one| members().map(move |other| (one, other)));
        pairs.find_map(|((one, ours), (other, theirs))| {
            let is_comparable = one < other && ours.view == theirs.view;
            let [ours, theirs] =
                [ours, theirs].map(|member| &member.delivered[member.view_start..]);
            let shared = ours.iter().filter(|index| is_comparable && theirs.contains(index));
            let mut both = shared.zip(theirs.iter().filter(|index| ours.contains(index)));
            let (first, second) = both.find(|(first, second)| first != second)?;
            let [first, second] = [first, second].map(|index| &self.sent[*index].text);
            let detail =
                format!("{one} delivered {first:?} before {second:?}, and {other} after it");
            Some(Violation { invariant: TOTAL, detail })
        })
    }

    fn index(&self, text: &str) -> Option<usize> {
        self.sent.iter().position(|sent| sent.text == text)
    }

    fn violated(&mut self, invariant: &'static str, detail: String) {
        if self.violations.iter().all(|known| known.invariant != invariant) {
            self.violations.push(Violation { invariant, detail });
        }
    }
}
