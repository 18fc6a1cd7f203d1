//! A mount's locks on one file, and who decides on them: the master, or the mount under a delegation.
//!
//! The first lock goes to the master, whose answer may offer a delegation. A mount that locks again
//! takes the offer, so a single lock costs nothing more. `namespace/src/tables/locks.rs` has the
//! master's part.

use alloc::vec::Vec;

use synod_engine::Without;
use synod_fs_namespace::InodeId;
use synod_fs_namespace::chunks::Rules;
use synod_fs_namespace::inode::{
    Delegation, InodeError, Lock, LockMode, MAX_DELEGATED_LOCKS, Op, Outcome, SessionId,
};

use crate::Error;

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// The master decides.
    Remote,
    /// The master decides, and has offered a delegation.
    Offered,
    /// The master decides, and has refused a delegation, for example for lack of rights.
    Refused,
    Delegated(Delegation),
    /// The master may have the delegation back. No lock changes until it has confirmed that.
    Returning(Delegation),
}

/// The driver's next action.
pub enum Step {
    /// Send this to the master, and pass the result to [`FileLocks::answered`].
    Send(Op),
    /// The mount has decided on the request.
    Done(Result<(), Error>),
}

/// The locks that one session holds on one file. The driver runs one request at a time.
pub struct FileLocks {
    rules: Without,
    file: InodeId,
    session: SessionId,
    locks: Vec<Lock>,
    state: State,
}

impl FileLocks {
    /// No locks.
    pub fn new(file: InodeId, session: SessionId) -> Self {
        Self::with_rules(file, session, Without::default())
    }

    /// Like `new`, for simulations and tests that disable safety rules.
    pub fn with_rules(file: InodeId, session: SessionId, rules: Without) -> Self {
        Self { rules, file, session, locks: Vec::new(), state: State::Remote }
    }

    /// Forgets the locks and the delegation if they belong to an earlier session than this one.
    pub fn follow(&mut self, session: SessionId) {
        if session != self.session {
            *self = Self::with_rules(self.file, session, self.rules);
        }
    }

    pub fn held(&self) -> &[Lock] {
        &self.locks
    }

    /// Whether the mount must still return a delegation.
    pub fn has_delegation(&self) -> bool {
        matches!(self.state, State::Delegated(_) | State::Returning(_))
    }

    /// Whether the mount decides. `alive` is the session that the master has for certain now.
    pub fn decides(&self, alive: Option<SessionId>) -> bool {
        matches!(self.state, State::Delegated(_))
            && (alive == Some(self.session) || !self.rules.delegation_ends_with_session())
    }

    /// Locks or unlocks a range. `number` must differ from that of all earlier calls.
    pub fn set(&mut self, lock: Lock, alive: Option<SessionId>, number: u64) -> Step {
        self.follow(lock.session);

        // A request can split a lock in two, and add its own.
        let has_room = self.locks.len() + 2 <= MAX_DELEGATED_LOCKS;
        if self.decides(alive) && has_room {
            if lock.conflict_in(&self.locks).is_some() {
                return Step::Done(Err(InodeError::Locked.into()));
            }
            self.locks = lock.applied_to(&self.locks);
            return Step::Done(Ok(()));
        }

        if self.state == State::Offered && lock.mode != LockMode::Free && has_room {
            return Step::Send(Op::Delegate(
                self.file,
                Delegation { session: self.session, number },
            ));
        }
        Step::Send(self.give_back().unwrap_or(Op::Lock(self.file.into(), lock)))
    }

    /// The operation that returns the delegation, if there is one.
    pub fn give_back(&mut self) -> Option<Op> {
        let (State::Delegated(delegation) | State::Returning(delegation)) = self.state else {
            return None;
        };
        self.state = State::Returning(delegation);
        Some(Op::Return(self.file, delegation, self.locks.clone()))
    }

    /// Takes a recall. [`give_back`](Self::give_back) must follow.
    pub fn recalled(&mut self, delegation: Delegation) {
        // The answer that granted this delegation may have been lost.
        if delegation.session == self.session && !self.has_delegation() {
            self.state = State::Returning(delegation);
        }
    }

    /// Takes the result of an operation. Returns the result of the request, or `None` if
    /// [`set`](Self::set) must be called again.
    ///
    /// # Panics
    /// If this type has not issued the operation.
    pub fn answered(
        &mut self,
        op: &Op,
        result: Result<Outcome, Error>,
    ) -> Option<Result<(), Error>> {
        let is_granted = result.as_ref().is_ok_and(|outcome| outcome.is_granted);
        match (op, result) {
            (Op::Lock(_, lock), result) => {
                // A failed unlock may have taken effect, so its range must not be published again.
                if result.is_ok() || lock.mode == LockMode::Free {
                    self.locks = lock.applied_to(&self.locks);
                }
                if is_granted && self.state == State::Remote {
                    self.state = State::Offered;
                }
                return Some(result.map(drop));
            }
            (Op::Delegate(_, delegation), Ok(_)) if is_granted => {
                self.state = State::Delegated(*delegation);
            }
            (Op::Delegate(..) | Op::Return(..), Ok(_)) => self.state = State::Remote,
            (Op::Delegate(..), Err(error @ (Error::Unknown(_) | Error::Unavailable(_))))
            | (Op::Return(..), Err(error)) => return Some(Err(error)),
            (Op::Delegate(..), Err(_)) => self.state = State::Refused,
            _ => unreachable!("`set` and `give_back` issue no other operation"),
        }
        None
    }
}
