//! An order checker that each process runs on its own deliveries, independently of the engine.
//!
//! Each message carries a summary of its sender's deliveries at the time of sending. A receiver
//! must have delivered these before: at least these in causal order, and exactly these, in the same
//! sequence, in total order.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};
use synod_engine::{Incarnation, NodeId, SmallMap};
use synod_multicast::{Member, Order, ViewId};

/// Maximum number of history hashes kept. The total order of a message whose sender lagged further
/// is not checked.
const MAX_MARKS: usize = 10_000;

/// A summary of a sender's deliveries when it sent a message.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Evidence {
    /// The number of the last message delivered from each member incarnation.
    seen: Vec<(Member, u64)>,
    /// The view, the number of messages delivered in it, and a hash of their sequence.
    mark: Option<(ViewId, u64, u64)>,
}

pub(crate) struct OrderChecker {
    order: Order,
    incarnations: SmallMap<NodeId, Incarnation>,
    last: SmallMap<Member, u64>,
    /// The last message of each member that others had delivered. The first one delivered here must
    /// be newer.
    known: SmallMap<Member, u64>,
    view: Option<ViewId>,
    /// Number of messages delivered in this view.
    count: u64,
    /// A hash of the whole delivery sequence after each recent message.
    marks: VecDeque<u64>,
    pub(crate) checked: u64,
    /// A description of the first order violation.
    pub(crate) broken: Option<String>,
}

impl OrderChecker {
    pub(crate) fn new(order: Order) -> Self {
        Self {
            order,
            incarnations: SmallMap::new(),
            last: SmallMap::new(),
            known: SmallMap::new(),
            view: None,
            count: 0,
            marks: VecDeque::from([0]),
            checked: 0,
            broken: None,
        }
    }

    /// Begins a view.
    pub(crate) fn view(&mut self, id: ViewId, members: &[Member]) {
        self.incarnations = members.iter().map(|member| (member.node, member.life)).collect();
        // A restarted member is a new incarnation with no history.
        let stays = |member: &Member| self.incarnations.get(&member.node) == Some(&member.life);
        self.last.retain(|member, _| stays(member));
        self.known.retain(|member, _| stays(member));
        (self.view, self.count, self.marks) = (Some(id), 0, VecDeque::from([0]));
    }

    /// Summarizes the deliveries so far, for a message about to be sent.
    pub(crate) fn evidence(&self) -> Evidence {
        let seen = match self.order {
            Order::Causal | Order::Total => {
                self.last.iter().map(|(member, last)| (*member, *last)).collect()
            }
            Order::Fifo | Order::Unordered => Vec::new(),
        };
        let last = self.marks.back().copied().unwrap_or_default();
        let mark = self.view.filter(|_| self.order == Order::Total);
        Evidence { seen, mark: mark.map(|view| (view, self.count, last)) }
    }

    /// Checks and records the delivery of a message.
    pub(crate) fn delivered(&mut self, sender: NodeId, number: u64, evidence: &Evidence) {
        let incarnation = self.incarnations.get(&sender).copied().unwrap_or(Incarnation(0));
        let member = Member { node: sender, life: incarnation };
        let violation = self.violation(member, number, evidence);
        if let Some(violation) = violation {
            self.broken
                .get_or_insert_with(|| format!("message {number} of {}: {violation}", sender.0));
        }
        self.checked += 1;
        for (cause, seen) in evidence.seen.iter().filter(|(cause, _)| *cause != member) {
            let known = self.known.entry(*cause).or_default();
            *known = (*known).max(*seen);
        }
        let last = self.last.entry(member).or_default();
        *last = (*last).max(number);
        self.count += 1;
        let mut bytes = sender.0.to_le_bytes().to_vec();
        bytes.extend(number.to_le_bytes());
        let before = self.marks.back().copied().unwrap_or_default();
        self.marks.push_back(synod_codec::hash_chained(before, &bytes));
        if self.marks.len() > MAX_MARKS {
            self.marks.pop_front();
        }
    }

    fn violation(&self, member: Member, number: u64, evidence: &Evidence) -> Option<String> {
        if self.order == Order::Unordered {
            return None;
        }
        // A sender's first number may be above 1: messages from before this process joined are not
        // delivered.
        match self.last.get(&member) {
            Some(last) if number != last + 1 => return Some(format!("it came after {last}")),
            None if self.known.get(&member).is_some_and(|known| number <= *known) => {
                return Some("it came after an answer to it".into());
            }
            Some(_) | None => {}
        }
        let missed = evidence.seen.iter().find(|(cause, seen)| {
            *cause != member && self.last.get(cause).is_some_and(|last| last < seen)
        });
        if let Some((cause, seen)) = missed {
            return Some(format!("it came before message {seen} of {}, a cause", cause.node.0));
        }
        let (_, count, hash) = evidence.mark.filter(|(view, ..)| Some(*view) == self.view)?;
        let since = self.count.checked_sub(count);
        let Some(since) = since else { return Some("its sender had been shown more".into()) };
        let mark = self.marks.len().checked_sub(1 + since as usize).map(|at| self.marks[at]);
        let is_other = mark.is_some_and(|mark| mark != hash);
        is_other.then(|| "its sender had been shown others, or in another order".into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VIEW: ViewId = ViewId { number: 1, nonce: 1 };

    fn all(order: Order) -> [OrderChecker; 3] {
        let members = [0, 1, 2].map(|id| Member { node: NodeId(id), life: Incarnation(id + 7) });
        [(); 3].map(|()| {
            let mut checker = OrderChecker::new(order);
            checker.view(VIEW, &members);
            checker
        })
    }

    /// The first member sends a question and the second answers it. The third receives the answer
    /// first.
    fn answer_first(order: Order) -> Option<String> {
        let [mut first, mut second, mut third] = all(order);
        let question = first.evidence();
        first.delivered(NodeId(0), 1, &question);
        let more = first.evidence();
        second.delivered(NodeId(0), 1, &question);
        third.delivered(NodeId(0), 1, &question);
        second.delivered(NodeId(0), 2, &more);
        let answer = second.evidence();
        second.delivered(NodeId(1), 1, &answer);
        assert_eq!((second.broken, second.checked), (None, 3));
        third.delivered(NodeId(1), 1, &answer);
        third.delivered(NodeId(0), 2, &more);
        third.broken
    }

    #[test]
    fn an_answer_before_its_question_is_found_where_that_was_promised() {
        assert!(answer_first(Order::Causal).unwrap().contains("before message 2 of 0"));
        assert!(answer_first(Order::Total).is_some());
        assert_eq!(answer_first(Order::Fifo), None);
        assert_eq!(answer_first(Order::Unordered), None);
    }

    #[test]
    fn an_answer_before_the_first_message_of_all_is_found_too() {
        let [mut first, mut second, mut third] = all(Order::Causal);
        let question = first.evidence();
        first.delivered(NodeId(0), 1, &question);
        second.delivered(NodeId(0), 1, &question);
        let answer = second.evidence();
        third.delivered(NodeId(1), 1, &answer);
        assert_eq!(third.broken, None, "the third may have joined after the question");
        third.delivered(NodeId(0), 1, &question);
        assert!(third.broken.unwrap().contains("after an answer"));
    }

    #[test]
    fn two_orders_of_the_same_messages_are_found_by_the_next_one() {
        let [mut first, mut second, _] = all(Order::Total);
        let none = first.evidence();
        [0, 1].into_iter().for_each(|sender| first.delivered(NodeId(sender), 1, &none));
        [1, 0].into_iter().for_each(|sender| second.delivered(NodeId(sender), 1, &none));
        let next = first.evidence();
        second.delivered(NodeId(0), 2, &next);
        assert!(second.broken.unwrap().contains("another order"));
    }

    #[test]
    fn a_message_that_comes_twice_or_too_early_is_found() {
        for numbers in [[1, 1], [1, 3], [2, 1]] {
            let [mut one, ..] = all(Order::Fifo);
            for number in numbers {
                one.delivered(NodeId(1), number, &Evidence::default());
            }
            assert!(one.broken.is_some(), "{numbers:?}");
        }
    }
}
