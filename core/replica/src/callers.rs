//! The half that runs with the log. It assigns tokens to requests, tracks their callers, and turns
//! the log's events into work and answers.

use alloc::format;
use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use synod_consensus::{
    Batch, Change, Epoch, Event, Index, Membership, Outcome, Payload, Refusal, Request, Snapshot,
    StateMachine,
};
use synod_engine::{NodeId, Token, Violation};

use crate::pending::Pending;
use crate::{Confirmation, Leadership, Round};

/// The token of a driver's own requests, whose outcome is ignored. Many requests may share it.
pub const NOBODY: Token = Token(u64::MAX);

/// A caller's request to the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Asked<Q> {
    /// Replicate and apply this command.
    Write(Bytes),
    /// Answer this query from a state that includes everything committed before the request.
    Read(Q),
    Change(Vec<Change>),
    Transfer(Option<NodeId>),
}

pub enum Answer<S: StateMachine> {
    /// The outcome of a proposal.
    Written(Outcome<S::Response>),
    /// The outcome of a read; never unknown.
    Read(Outcome<S::Answer>),
    /// The outcome of a membership change or leadership transfer.
    Operated(Outcome<()>),
}

/// Work for the state machine, which must be done in order. `C` identifies a waiting caller.
pub enum Work<S: StateMachine, C> {
    /// Apply these entries: [`Replica::commit`](crate::Replica::commit).
    Commit {
        batch: Batch,
        /// The local callers that wait for some of the entries, in index order.
        own: Vec<(Index, C)>,
    },
    /// Answer these reads: [`Replica::read`](crate::Replica::read).
    Read {
        /// The index that must be applied first: [`Replica::reaches`](crate::Replica::reaches).
        index: Index,
        reads: Vec<(S::Query, C)>,
    },
    /// Replace the state with this snapshot: [`Replica::install`](crate::Replica::install).
    Install(Snapshot),
    /// This node now leads in this epoch, or no longer leads:
    /// [`Replica::lead`](crate::Replica::lead).
    Lead(Option<Epoch>),
}

impl<S: StateMachine, C> Work<S, C> {
    /// Drops this work and answers its callers. A write has taken effect, but its result is
    /// unknown. A read is refused, since it changed nothing.
    pub fn abandon(self, answers: &mut Vec<(C, Answer<S>)>) {
        match self {
            Self::Commit { batch, own } => answers.extend(own.into_iter().map(|(_, caller)| {
                // A membership change is complete once it is committed. A write also needs the
                // state machine's response, which will not be computed.
                let answer = match batch.members() {
                    Some(_) => Answer::Operated(Outcome::Done(())),
                    None => Answer::Written(Outcome::Unknown),
                };
                (caller, answer)
            })),
            Self::Read { reads, .. } => {
                let refusal = Refusal::NotLeader { leader: None };
                let refused = |(_, caller)| (caller, Answer::Read(Outcome::Refused(refusal)));
                answers.extend(reads.into_iter().map(refused));
            }
            Self::Install(_) | Self::Lead(_) => {}
        }
    }
}

pub enum Action<S: StateMachine, C> {
    /// Do this work after all earlier work.
    Work(Work<S, C>),
    /// Answer this caller. The call ended without needing the state machine.
    Answer(C, Answer<S>),
    Members(Arc<Membership>),
    /// Leadership changed. With [`Duties`](crate::Duties), the driver must also issue
    /// [`Work::Lead`].
    Leadership(Leadership),
    /// A request ended that no caller waits for.
    Nothing,
}

/// A pending request and its caller.
enum Waiting<Q, C> {
    Write(C),
    Read(Q, C),
    Change(C),
    Transfer(C),
    /// A proposal of the leader duties, which observe applied commands and need no answer.
    Duties,
    /// A read that confirms leadership for the outputs of the duties.
    Confirm(Round),
}

pub struct Callers<S: StateMachine, C> {
    pending: Pending<Waiting<S::Query, C>>,
    confirmations: Vec<Confirmation>,
}

impl<S: StateMachine, C> Default for Callers<S, C> {
    fn default() -> Self {
        Self { pending: Pending::default(), confirmations: Vec::new() }
    }
}

impl<S: StateMachine, C> Callers<S, C> {
    pub fn len(&self) -> usize {
        self.pending.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Registers a caller. Returns the token and the request to pass to the log.
    pub fn ask(&mut self, asked: Asked<S::Query>, caller: C) -> (Token, Request) {
        let (waiting, request) = match asked {
            Asked::Write(command) => (Waiting::Write(caller), Request::Propose(command)),
            Asked::Read(query) => (Waiting::Read(query, caller), Request::Read),
            Asked::Change(changes) => (Waiting::Change(caller), Request::Change(changes)),
            Asked::Transfer(to) => (Waiting::Transfer(caller), Request::Transfer(to)),
        };
        (self.pending.insert(waiting), request)
    }

    /// Registers a proposal of the leader duties. They learn its outcome from the applied commands.
    pub fn propose(&mut self, command: Bytes) -> (Token, Request) {
        (self.pending.insert(Waiting::Duties), Request::Propose(command))
    }

    /// Registers a read that confirms this node's leadership. Its result appears in
    /// [`confirmations`](Self::confirmations).
    pub fn confirm(&mut self, round: Round) -> (Token, Request) {
        (self.pending.insert(Waiting::Confirm(round)), Request::Read)
    }

    /// Removes the results of the confirmations that have ended. Call this after each event, and
    /// pass them on only after all work up to that event is done.
    pub fn confirmations(&mut self) -> impl Iterator<Item = Confirmation> {
        self.confirmations.drain(..)
    }

    /// Translates an event of the log into the action that it requires.
    ///
    /// # Errors
    /// The guarantee that the log broke. The affected caller is not answered.
    pub fn handle_event(&mut self, event: Event) -> Result<Action<S, C>, Violation> {
        Ok(match event {
            Event::Committed { batch, own } => {
                let own = self.committed(&batch, own)?;
                Action::Work(Work::Commit { batch, own })
            }
            Event::ReadReady { index, tokens } => {
                Action::Work(Work::Read { index, reads: self.ready(tokens)? })
            }
            Event::Install(snapshot) => Action::Work(Work::Install(snapshot)),
            Event::Refused { token, refusal } => match self.ended(token)? {
                Some(Waiting::Confirm(round)) => {
                    self.confirmations.push(Confirmation { round, is_ready: false });
                    Action::Nothing
                }
                Some(waiting) => waiting.refused(refusal),
                None => Action::Nothing,
            },
            Event::Unknown { token } => match self.ended(token)? {
                // Only a request that appends an entry can take effect after the log has lost track
                // of it.
                Some(Waiting::Read(..) | Waiting::Confirm(_) | Waiting::Transfer(_)) => {
                    let promise = "a read ends ready or refused, a transfer done or refused";
                    return Err(violation_of(promise, token));
                }
                Some(waiting) => waiting.abandoned(),
                None => Action::Nothing,
            },
            Event::Transferred { token } => match self.ended(token)? {
                Some(Waiting::Transfer(caller)) => {
                    Action::Answer(caller, Answer::Operated(Outcome::Done(())))
                }
                Some(_) => return Err(violation_of("only a transfer ends transferred", token)),
                None => Action::Nothing,
            },
            Event::Members(members) => Action::Members(members),
            Event::Leadership { role, leader, epoch } => {
                Action::Leadership(Leadership { role, leader, epoch })
            }
        })
    }

    /// Answers all waiting callers when the node stops. Proposals and membership changes end as
    /// unknown. Other requests changed nothing and are refused.
    pub fn abandon(&mut self) -> impl Iterator<Item = (C, Answer<S>)> + use<S, C> {
        self.pending.drain().filter_map(|waiting| match waiting.abandoned() {
            Action::Answer(caller, answer) => Some((caller, answer)),
            Action::Work(_) | Action::Members(_) | Action::Leadership(_) | Action::Nothing => None,
        })
    }

    /// Matches entries of `batch` to their callers.
    fn committed(
        &mut self,
        batch: &Batch,
        own: Vec<(Index, Token)>,
    ) -> Result<Vec<(Index, C)>, Violation> {
        let mut callers = Vec::with_capacity(own.len());
        let mut next = batch.first();
        for (index, token) in own {
            // The replica walks through the batch and its callers in one pass.
            if index < next || index > batch.last() {
                let detail = format!("{token} at {index}, {batch}");
                let invariant = "own proposals lie in their batch, in order";
                return Err(Violation { invariant, detail });
            }
            next = index.next();

            // Another kind of entry at this index means that a later leader replaced the proposal.
            // The log must not report that entry as the caller's.
            let payload = &batch.payloads()[(index.0 - batch.first().0) as usize];
            match (self.ended(token)?, payload) {
                (Some(Waiting::Write(caller)), Payload::Command(_))
                | (Some(Waiting::Change(caller)), Payload::Members(_)) => {
                    callers.push((index, caller));
                }
                (Some(Waiting::Duties), Payload::Command(_)) | (None, _) => {}
                (Some(_), _) => {
                    return Err(violation_of(
                        "a proposal is committed as what was proposed",
                        token,
                    ));
                }
            }
        }
        Ok(callers)
    }

    /// Matches ready reads to their queries and callers.
    fn ready(&mut self, tokens: Vec<Token>) -> Result<Vec<(S::Query, C)>, Violation> {
        let mut reads = Vec::with_capacity(tokens.len());
        for token in tokens {
            match self.ended(token)? {
                Some(Waiting::Read(query, caller)) => reads.push((query, caller)),
                // A confirmation needs only the leadership check that precedes every read.
                Some(Waiting::Confirm(round)) => {
                    self.confirmations.push(Confirmation { round, is_ready: true });
                }
                Some(_) => return Err(violation_of("only a read ends ready", token)),
                None => {}
            }
        }
        Ok(reads)
    }

    /// Removes a finished request. Returns `None` for a driver's own request.
    fn ended(&mut self, token: Token) -> Result<Option<Waiting<S::Query, C>>, Violation> {
        match self.pending.remove(token) {
            None if token == NOBODY => Ok(None),
            None => Err(violation_of("every request ends once", token)),
            waiting => Ok(waiting),
        }
    }
}

impl<Q, C> Waiting<Q, C> {
    fn refused<S: StateMachine>(self, refusal: Refusal) -> Action<S, C> {
        match self {
            Self::Write(caller) => {
                Action::Answer(caller, Answer::Written(Outcome::Refused(refusal)))
            }
            Self::Read(_, caller) => {
                Action::Answer(caller, Answer::Read(Outcome::Refused(refusal)))
            }
            Self::Change(caller) | Self::Transfer(caller) => {
                Action::Answer(caller, Answer::Operated(Outcome::Refused(refusal)))
            }
            Self::Duties | Self::Confirm(_) => Action::Nothing,
        }
    }

    /// The answer for a request whose outcome will never be reported.
    fn abandoned<S: StateMachine>(self) -> Action<S, C> {
        match self {
            // The entry may be on other nodes, where a later leader can commit it. A refusal would
            // invite a retry that applies it twice.
            Self::Write(caller) => Action::Answer(caller, Answer::Written(Outcome::Unknown)),
            Self::Change(caller) => Action::Answer(caller, Answer::Operated(Outcome::Unknown)),
            // Reads and transfers append nothing, so a retry at another node is safe.
            Self::Read(..) | Self::Transfer(_) | Self::Duties | Self::Confirm(_) => {
                self.refused(Refusal::NotLeader { leader: None })
            }
        }
    }
}

fn violation_of(invariant: &'static str, token: Token) -> Violation {
    Violation { invariant, detail: token.to_string() }
}
