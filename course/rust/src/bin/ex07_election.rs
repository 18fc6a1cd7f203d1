//! Exercise 7: Raft's election.
//!
//! Read sections 5.1 and 5.2 and figure 2 of the Raft paper (<https://raft.github.io/raft.pdf>).
//! Elect a leader, and a new one when it fails. No term may have two leaders, and a leader that
//! reaches the other nodes keeps its term. There is no log yet, and no node restarts, but messages
//! are lost, late and duplicated.
//!
//! ```text
//! leader   -> leader_ok(term, leader)   the leader of this node's term, or null if it is unknown
//! ```
//!
//! Write the six methods at the top of `impl Election`. The rest of the file is given: it sends the
//! heartbeats, answers clients, and calls your methods. Exercise 8 calls the same methods, so keep
//! their signatures. You need `lab.id()`, `lab.peers()`, `lab.majority()` and `lab.send(to, message)`.
//!
//! Check: `synod lab check 7`

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use synod_lab::raft::Position;
use synod_lab::{Id, Lab, Node, Sender};

const ELECTION_TIMEOUT_MS: RangeInclusive<u64> = 150..=300;
pub const HEARTBEAT_INTERVAL_MS: u64 = 75;

#[derive(Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case", rename_all_fields = "camelCase")]
pub enum Message {
    // From clients.
    Leader,
    // From other nodes.
    RequestVote { term: u64, last_log: Position },
    RequestVoteReply { term: u64, vote_granted: bool },
    // Without a log, AppendEntries is only a heartbeat.
    AppendEntries { term: u64 },
    AppendEntriesReply { term: u64 },
}

#[derive(Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum Reply {
    LeaderOk { term: u64, leader: Option<Id> },
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    #[default]
    Follower,
    Candidate,
    Leader,
}

#[derive(Default)]
pub struct Election {
    pub role: Role,
    pub current_term: u64,
    /// The candidate that has this node's vote in the current term.
    pub voted_for: Option<Id>,
    /// The leader of the current term, if it is known.
    pub leader: Option<Id>,
    /// The nodes that have voted for this candidate in the current term.
    votes: BTreeSet<Id>,
}

impl Election {
    /// Runs first for every message from another node, with the term of that message.
    ///
    /// A leader's election timer is stopped, so a deposed leader must start it again.
    pub fn observe_term(&mut self, lab: &mut Lab, term: u64) {
        // solution: follow the rule for all servers in figure 2, and forget the old term's leader.
        if term <= self.current_term {
            return;
        }
        if self.role == Role::Leader {
            self.reset_election_timer(lab);
        }
        self.role = Role::Follower;
        self.current_term = term;
        self.voted_for = None;
        self.leader = None;
        // end
    }

    /// Runs when the election timer fires. Pass `last_log` on in `RequestVote`, for exercise 8.
    pub fn start_election(&mut self, lab: &mut Lab, last_log: Position) {
        // solution: become a candidate, and ask for votes. This election may time out too.
        self.role = Role::Candidate;
        self.current_term += 1;
        self.voted_for = Some(lab.id());
        self.leader = None;
        self.votes.clear();
        self.reset_election_timer(lab);

        eprintln!("starting an election for term {}", self.current_term);
        for peer in lab.peers() {
            lab.send(peer, Message::RequestVote { term: self.current_term, last_log });
        }
        self.count_vote(lab, lab.id());
        // end
    }

    /// Handles `RequestVote`. A vote also needs `is_log_ok`, which is always true until exercise 8.
    pub fn on_request_vote(&mut self, lab: &mut Lab, candidate: Id, term: u64, is_log_ok: bool) {
        // solution: decide, and send `RequestVoteReply`.
        // A duplicate of a granted request is granted again, because the reply may have been lost.
        let is_free = self.voted_for.is_none_or(|voted_for| voted_for == candidate);
        let vote_granted = term == self.current_term && is_free && is_log_ok;
        if vote_granted {
            eprintln!("voting for {candidate} in term {term}");
            self.voted_for = Some(candidate);
            // Only a granted vote delays this node's own election. Otherwise a candidate that
            // cannot win could keep all others from trying.
            self.reset_election_timer(lab);
        }
        lab.send(candidate, Message::RequestVoteReply { term: self.current_term, vote_granted });
        // end
    }

    /// Handles `RequestVoteReply`.
    pub fn on_vote(&mut self, lab: &mut Lab, voter: Id, term: u64, vote_granted: bool) {
        // solution: call `count_vote`, if the vote belongs to an election that is still open.
        if self.role == Role::Candidate && term == self.current_term && vote_granted {
            self.count_vote(lab, voter);
        }
        // end
    }

    /// Counts a vote for this candidate. A vote may arrive twice.
    fn count_vote(&mut self, lab: &mut Lab, voter: Id) {
        // solution: call `become_leader` when a majority has voted.
        self.votes.insert(voter);
        if self.votes.len() >= lab.majority() {
            self.become_leader(lab);
        }
        // end
    }

    /// Handles `AppendEntries`. Returns whether its sender leads the current term. The caller replies.
    pub fn accept_leader(&mut self, lab: &mut Lab, leader: Id, term: u64) -> bool {
        // solution: follow a leader of the current term, and refuse an older one.
        if term < self.current_term {
            return false;
        }
        // A candidate of this term has lost its election.
        self.role = Role::Follower;
        self.leader = Some(leader);
        self.reset_election_timer(lab);
        true
        // end
    }

    /// Starts the election timer again, with a new random timeout.
    fn reset_election_timer(&self, lab: &mut Lab) {
        let timeout_ms = lab.random(ELECTION_TIMEOUT_MS);
        lab.set_timer("election", timeout_ms);
    }

    fn become_leader(&mut self, lab: &mut Lab) {
        eprintln!("leading term {}", self.current_term);
        self.role = Role::Leader;
        self.leader = Some(lab.id());
        lab.cancel_timer("election");
    }

    pub fn is_leader(&self) -> bool {
        self.role == Role::Leader
    }

    fn send_heartbeats(&self, lab: &mut Lab) {
        if self.is_leader() {
            for peer in lab.peers() {
                lab.send(peer, Message::AppendEntries { term: self.current_term });
            }
            lab.set_timer("heartbeat", HEARTBEAT_INTERVAL_MS);
        }
    }
}

impl Node for Election {
    type Message = Message;

    fn start(lab: &mut Lab) -> Self {
        let election = Self::default();
        election.reset_election_timer(lab);
        election
    }

    fn on_message(&mut self, lab: &mut Lab, from: Sender, message: Message) {
        let was_leader = self.is_leader();
        match message {
            Message::Leader => {
                lab.reply(from, Reply::LeaderOk { term: self.current_term, leader: self.leader });
            }
            Message::RequestVote { term, .. } => {
                self.observe_term(lab, term);
                self.on_request_vote(lab, from.id, term, true);
            }
            Message::RequestVoteReply { term, vote_granted } => {
                self.observe_term(lab, term);
                self.on_vote(lab, from.id, term, vote_granted);
            }
            Message::AppendEntries { term } => {
                self.observe_term(lab, term);
                if !self.accept_leader(lab, from.id, term) {
                    // The newer term in the reply makes a deposed leader step down.
                    lab.send(from.id, Message::AppendEntriesReply { term: self.current_term });
                }
            }
            Message::AppendEntriesReply { term } => self.observe_term(lab, term),
        }

        // A new leader announces itself at once, before another node's timer fires.
        if !was_leader {
            self.send_heartbeats(lab);
        }
    }

    fn on_timer(&mut self, lab: &mut Lab, name: &str) {
        match name {
            "election" => self.start_election(lab, Position::default()),
            "heartbeat" => self.send_heartbeats(lab),
            _ => panic!("unknown timer {name:?}"),
        }
    }

    fn state(&self) -> Value {
        // The lab checks Raft's invariants on these names after every step.
        json!({"role": self.role, "currentTerm": self.current_term, "votedFor": self.voted_for})
    }
}

fn main() {
    synod_lab::run::<Election>();
}
