//! The result of a check, and its evidence.

use std::fmt;

use crate::Operation;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// The history satisfies the checked guarantee.
    Ok,
    /// The history violates the checked guarantee.
    Illegal(Counterexample),
    /// The check was inconclusive. Never treat this as [`Verdict::Ok`].
    Unknown {
        /// The part of the history that is undecided. Other parts may be undecided too.
        about: String,
        why: String,
    },
}

/// Proof that a history is illegal. Operations are identified by their index in the history.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Counterexample {
    /// The part of the history that contains the violation, such as a key.
    pub about: String,
    pub evidence: Evidence,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Evidence {
    /// No order explains the operations.
    Stuck {
        /// The longest order found that explains its own operations.
        order: Vec<usize>,
        /// The operations of which one would have to come next; the state allows none, or leads on to
        /// nothing longer.
        candidates: Vec<usize>,
        /// The state after `order`, as the model prints it.
        state: String,
    },
    /// Each operation must precede the next, and the last must precede the first.
    Cycle(Vec<Before>),
    /// Another kind of violation, described in text.
    Described(String),
}

impl Evidence {
    /// The operations that are named.
    pub(crate) fn operations(&self) -> Vec<usize> {
        match self {
            Self::Stuck { order, candidates, .. } => [&order[..], candidates].concat(),
            Self::Cycle(cycle) => cycle.iter().map(|before| before.operation).collect(),
            Self::Described(_) => Vec::new(),
        }
    }
}

/// An operation that must come before another.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Before {
    /// The operation's index in the history.
    pub operation: usize,
    /// The reason why the operation must precede the next.
    pub because: String,
}

impl Verdict {
    /// Whether the history is proven legal.
    pub fn is_ok(&self) -> bool {
        matches!(self, Self::Ok)
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ok => write!(f, "legal"),
            Self::Illegal(found) => write!(f, "illegal: {}", found.about),
            Self::Unknown { about, why } => write!(f, "undecided: {about} {why}"),
        }
    }
}

impl Counterexample {
    /// Returns a readable explanation of the violation.
    pub fn explain<'a, I, O>(&'a self, history: &'a [Operation<I, O>]) -> impl fmt::Display + 'a
    where
        I: fmt::Display,
        O: fmt::Display,
    {
        Story { counterexample: self, history }
    }
}

struct Story<'a, I, O> {
    counterexample: &'a Counterexample,
    history: &'a [Operation<I, O>],
}

impl<I: fmt::Display, O: fmt::Display> fmt::Display for Story<'_, I, O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SHOWN: usize = 12;
        let Counterexample { about, evidence } = self.counterexample;
        match evidence {
            Evidence::Stuck { order, candidates, state } => {
                writeln!(f, "No order of the operations on {about} explains every answer.")?;
                writeln!(f, "The longest found has {}; it ends with", order.len())?;
                for index in &order[order.len().saturating_sub(SHOWN)..] {
                    writeln!(f, "  {}", self.history[*index])?;
                }
                writeln!(
                    f,
                    "and leaves {state}. One of these would have to be next, and none can:"
                )?;
                candidates.iter().try_for_each(|index| writeln!(f, "  {}", self.history[*index]))
            }
            Evidence::Cycle(cycle) => {
                writeln!(
                    f,
                    "On {about}, each of these comes before the next, the last before the first:"
                )?;
                for Before { operation, because } in cycle {
                    writeln!(f, "  {}", self.history[*operation])?;
                    writeln!(f, "    {because}")?;
                }
                Ok(())
            }
            Evidence::Described(what) => writeln!(f, "{what}"),
        }
    }
}
