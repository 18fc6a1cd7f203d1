//! Checks the rules of Raft's figure 2 on reported states, in the exercises that ask for Raft.
//!
//! A broken rule leads to a lost write only if several further faults follow. These checks fail at
//! the step that breaks the rule. Each holds for every correct Raft, also with pre-votes, snapshots
//! or batches.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use crate::options::US_PER_MS;
use crate::problem::Problem;
use crate::raft::View;
use crate::workloads::observed::{self, Checked};

/// No usable election timeout is this short, because a message may take twice as long.
const MIN_ELECTION_TIMEOUT_US: u64 = 10 * US_PER_MS;

#[derive(Default)]
pub(crate) struct RaftRules {
    /// The latest state of each node.
    current: BTreeMap<usize, Rc<View>>,
    /// The state in which each node last sent a message. Only that binds it, because a node may
    /// save its changes in a later step if it stays silent until then.
    published: BTreeMap<usize, Rc<View>>,
    /// The first vote of each term and voter, and whether the voter has published it.
    votes: BTreeMap<(u64, usize), (Rc<View>, bool)>,
    /// The candidate that each node reports as its vote, and the term in which it began to do so.
    reported_votes: BTreeMap<usize, (usize, u64)>,
    /// The candidate that a voter still reported in a later term, by that term and the voter.
    carried_votes: BTreeMap<(u64, usize), usize>,
    /// The state and the time of each node's vote for another, if only timers have fired since.
    granted: BTreeMap<usize, (Rc<View>, u64)>,
    leaders: BTreeMap<u64, usize>,
    /// The nodes that have crashed since their latest state.
    crashed: BTreeSet<usize>,
    /// The term of the entry before each entry, by its index and term, and a state that shows it.
    predecessors: BTreeMap<(u64, u64), (u64, Rc<View>)>,
    /// The state with the highest commit index.
    committed: Option<Rc<View>>,
}

/// A violation that two states prove, each with a description.
fn broken(name: &'static str, rule: &str, proof: [(&View, String); 2]) -> Checked {
    observed::broken(name, rule, proof.map(|(view, text)| (view.step, text)))
}

impl RaftRules {
    /// Checks the state of a node at the end of a step that changed it.
    pub(crate) fn observe(&mut self, mut view: View, nodes: usize, now_us: u64) -> Checked {
        let is_new_vote = self.drop_carried_vote(&mut view);
        let view = Rc::new(view);
        if is_new_vote {
            self.check_timer(&view, now_us)?;
        }
        let before = self.current.insert(view.node, Rc::clone(&view));
        if let Some(published) = self.published.get(&view.node) {
            check_memory(published, &view)?;
        }
        if let Some(candidate) = view.vote {
            self.check_candidate(&view, candidate)?;
            let first = self.votes.entry((view.term, view.node));
            let first = first.or_insert_with(|| (Rc::clone(&view), false));
            // A vote that nobody has seen may be lost in a crash.
            if !first.1 {
                first.0 = Rc::clone(&view);
            }
        }
        if view.is_leader && self.leaders.insert(view.term, view.node).is_none() {
            self.check_election(&view, nodes)?;
        }
        self.check_matching(&view, before.as_deref())?;
        self.check_copies(&view, nodes)
    }

    /// Removes a vote that the node has reported since an earlier term. The node may have voted for
    /// the same candidate again, or may keep the vote's term in a field of its own, so such a report
    /// proves nothing. Returns whether the node reports a new vote.
    fn drop_carried_vote(&mut self, view: &mut View) -> bool {
        let Some(candidate) = view.vote else {
            self.reported_votes.remove(&view.node);
            return false;
        };
        let earlier = self.reported_votes.get(&view.node).filter(|(vote, _)| *vote == candidate);
        let Some(&(_, since)) = earlier else {
            self.reported_votes.insert(view.node, (candidate, view.term));
            return true;
        };
        if since < view.term {
            self.carried_votes.insert((view.term, view.node), candidate);
            view.vote = None;
        }
        false
    }

    /// A node that grants a vote must wait a whole election timeout before it campaigns.
    fn check_timer(&mut self, view: &Rc<View>, now_us: u64) -> Checked {
        let View { node, term, .. } = **view;
        if view.vote != Some(node) {
            self.granted.insert(node, (Rc::clone(view), now_us));
            return Ok(());
        }
        match self.granted.remove(&node) {
            Some((voter, at_us)) if now_us - at_us < MIN_ELECTION_TIMEOUT_US => broken(
                "an election right after a vote",
                "Granting a vote must start the election timer again.",
                [
                    (&voter, format!("n{node} grants its vote in term {}", voter.term)),
                    (view, format!("within 10 ms, n{node} campaigns for term {term}")),
                ],
            ),
            _ => Ok(()),
        }
    }

    /// Notes that a node has started or received a message. Either may rightly begin a campaign at
    /// once, as the last of the pre-votes does.
    pub(crate) fn receive(&mut self, node: usize) {
        self.granted.remove(&node);
    }

    /// Notes that a node's next state comes from its storage.
    pub(crate) fn crashed(&mut self, node: usize) {
        self.crashed.insert(node);
    }

    /// Notes that a node has sent a message to another one.
    pub(crate) fn publish(&mut self, node: usize) -> Checked {
        let Some(view) = self.current.get(&node) else { return Ok(()) };
        self.published.insert(node, Rc::clone(view));
        let (Some(second), Some((first, is_published))) =
            (view.vote, self.votes.get_mut(&(view.term, node)))
        else {
            return Ok(());
        };
        *is_published = true;

        // Some programs note the elected leader as their vote, which is harmless.
        let term = view.term;
        match first.vote {
            Some(vote) if vote != second && self.leaders.get(&term) != Some(&second) => broken(
                "two votes in one term",
                "A node must remember its vote for the whole term, also across a crash.",
                [
                    (first, format!("n{node} votes for n{vote} in term {term}")),
                    (view, format!("n{node} votes for n{second} in term {term}")),
                ],
            ),
            _ => Ok(()),
        }
    }

    fn check_candidate(&self, voter: &View, candidate: usize) -> Checked {
        let View { node, term, .. } = *voter;
        match self.current.get(&candidate) {
            Some(latest) if latest.term < term => broken(
                "a vote in the wrong term",
                "A request of an earlier term must be refused, and a new term begins without a vote.",
                [
                    (latest, format!("n{candidate} is in term {}", latest.term)),
                    (voter, format!("n{node} has voted for it in term {term}")),
                ],
            ),
            _ => Ok(()),
        }
    }

    fn check_election(&self, leader: &View, nodes: usize) -> Checked {
        let View { node, term, .. } = *leader;
        let may_have_voted = |voter: &usize| {
            if self.carried_votes.get(&(term, *voter)) == Some(&node) {
                return true;
            }
            let reached = self.current.get(voter).map_or(0, |view| view.term);
            match self.votes.get(&(term, *voter)) {
                Some((view, _)) => view.vote == Some(node),
                // One step may include a vote and a later term. A program may also hide its votes.
                None => reached > term || (reached == term && self.votes.is_empty()),
            }
        };
        let votes = 1 + (0..nodes).filter(|voter| *voter != node).filter(may_have_voted).count();
        if votes > nodes / 2 {
            return Ok(());
        }
        let text = format!("n{node} leads term {term}, with the votes of {votes} of {nodes} nodes");
        let rule = "A vote counts once, only if it was granted, and only in its own term.";
        let mut problem =
            Problem::violation("a leader without a majority", format!("{text}. {rule}"), []);
        problem.steps = vec![(leader.step, text)];
        Err(problem)
    }

    /// Logs that share an entry must share all entries before it.
    fn check_matching(&mut self, view: &Rc<View>, before: Option<&View>) -> Checked {
        let rule = if self.crashed.remove(&view.node) {
            "The node has just recovered this log after a crash. It must save every change of its \
             log, also an entry that replaces another."
        } else {
            "A follower may append only where its log matches the leader's."
        };
        let Some(log) = &view.log else { return Ok(()) };
        let old = before.filter(|before| before.snapshot_index == view.snapshot_index);
        let old = old.and_then(|before| before.log.as_deref()).unwrap_or_default();
        let unchanged = log.iter().zip(old).take_while(|(new, old)| new == old).count();
        for offset in unchanged.max(1)..log.len() {
            let index = view.snapshot_index + offset as u64 + 1;
            let (term, previous) = (log[offset], log[offset - 1]);
            let known = self.predecessors.entry((index, term));
            let (expected, first) = known.or_insert_with(|| (previous, Rc::clone(view)));
            if *expected != previous {
                let has = |view: &View, previous| {
                    let node = view.node;
                    format!(
                        "n{node} has an entry of term {term} at index {index}, \
                         after one of term {previous}"
                    )
                };
                return broken(
                    "logs differ before a common entry",
                    rule,
                    [(first, has(first, *expected)), (view, has(view, previous))],
                );
            }
        }
        Ok(())
    }

    /// A majority must have the last committed entry, and with it all earlier ones.
    fn check_copies(&mut self, view: &Rc<View>, nodes: usize) -> Checked {
        let highest = self.committed.as_ref().map_or(0, |by| by.committed());
        if view.committed() > highest && view.term_at(view.committed()).is_some() {
            self.committed = Some(Rc::clone(view));
        }
        let Some(by) = &self.committed else { return Ok(()) };
        let index = by.committed();
        let lacks = |other: &&Rc<View>| {
            other.log.is_some()
                && other.snapshot_index < index
                && other.term_at(index) != by.term_at(index)
        };
        let copies = nodes - self.current.values().filter(lacks).count();
        if copies > nodes / 2 {
            return Ok(());
        }
        broken(
            "a committed entry is not on a majority",
            "An entry is committed only when a majority has it, and these nodes must keep it.",
            [
                (by, format!("n{} commits index {index}", by.node)),
                (view, format!("only {copies} of {nodes} nodes have that entry")),
            ],
        )
    }
}

/// A node must keep the term and the entries with which it last sent a message.
fn check_memory(published: &View, view: &View) -> Checked {
    let View { node, term, .. } = *published;
    if view.term < term {
        return broken(
            "a term goes backwards",
            "A node must remember its latest term, also across a crash.",
            [
                (published, format!("n{node} is in term {term}")),
                (view, format!("n{node} is in term {}", view.term)),
            ],
        );
    }

    // An entry of the current term comes from the current leader, so nothing conflicts with it. A
    // leader may send its entries before it saves them, and then lose them in a crash.
    let index = published.last_index();
    let is_binding = published.term_at(index) == Some(view.term)
        && (view.is_leader || !published.is_leader)
        && view.log.is_some();
    if is_binding && view.last_index() < index {
        return broken(
            "an accepted entry is lost",
            "Only a conflict may delete entries. A late request or a crash must not.",
            [
                (published, format!("n{node} has an entry of term {term} at index {index}")),
                (view, format!("its log ends at index {}, in the same term", view.last_index())),
            ],
        );
    }
    Ok(())
}
