//! The former way to run the master, kept for programs written against earlier releases. The server
//! sent each batch of inputs as a linearizable read.

#![expect(deprecated, reason = "this module implements the deprecated items")]

use alloc::sync::Arc;
use alloc::vec::Vec;

use synod_replica::Orders;

use crate::master::{Input, Master, Output};
use crate::{Duty, Link, Replicated, Rules};

/// A batch of all inputs since the previous turn.
#[deprecated(note = "send `DutyInput`s to the duties instead")]
#[derive(Clone, Debug)]
pub struct Turn {
    /// The master's incarnation: a random number, replaced whenever a turn was not taken.
    pub life: u64,
    /// Whether this is the incarnation's first turn, which starts a master without links.
    pub is_first: bool,
    /// Milliseconds since 1970, on a clock that does not step within one incarnation.
    pub now_ms: u64,
    /// The inputs, in order of arrival.
    pub inputs: Vec<Input>,
}

/// The result of a turn.
#[deprecated(note = "receive the outputs of the duties instead")]
#[derive(Debug)]
pub struct Told {
    /// The outputs, to be sent in this order.
    pub outputs: Vec<(Link, Output)>,
    /// Whether more outputs wait for a proposal. If so, the next turn should come soon.
    pub is_holding: bool,
}

pub(crate) type TurnQuery = Option<Arc<Turn>>;
/// `None` if no master takes the turn. All links must then be closed.
pub(crate) type TurnAnswer = Option<Told>;

impl<R: Rules> Duty<R> {
    pub(crate) fn take_turn(
        &mut self,
        state: &Replicated<R>,
        turn: &Turn,
        orders: &mut Orders<()>,
    ) -> TurnAnswer {
        if turn.is_first {
            self.master = Some(Master::new(state, turn.life, turn.now_ms));
        }
        let mut master = self.master.take()?;
        let propose = |command| orders.propose(command);
        let outputs = master.process(state.mark, turn.now_ms, &turn.inputs, propose)?;
        Some(Told { outputs, is_holding: self.master.insert(master).has_proposals() })
    }
}
