//! Reliable passing of tokens to the next live node.

use alloc::vec::Vec;

use synod_engine::{Context, NodeId, SmallSet};

use super::{Config, Message, Ring, Rules, Timer, Token};

/// The unacknowledged tokens and the skipped nodes.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Passing {
    /// Unacknowledged tokens, all of the latest number. There is at most one per candidate.
    offered: Vec<Token>,
    /// The number of consecutive attempts that the successor did not acknowledge.
    vain: u32,
    /// Nodes that are skipped until a message from them arrives.
    silent: SmallSet<NodeId>,
}

impl Passing {
    /// The next node in the ring that is not skipped; `None` if there is none.
    pub(crate) fn successor<R>(&self, config: &Config<R>) -> Option<NodeId> {
        let position = config.order.iter().position(|node| *node == config.node)?;
        let (before, after) = config.order.split_at(position);
        let mut others = after[1..].iter().chain(before).copied();
        others.find(|node| !self.silent.contains(node))
    }

    /// Offers a token to the successor; false if there is none.
    pub(crate) fn pass<R: Rules>(
        &mut self,
        config: &Config<R>,
        context: &mut Context<'_, Ring<R>>,
        token: Token,
    ) -> bool {
        let Some(successor) = self.successor(config) else { return false };
        if self.offered.contains(&token) {
            return true;
        }
        self.offered.retain(|offered| offered.number() >= token.number());
        if self.offered.is_empty() {
            context.set_timer(Timer::Taking, config.taking());
        }
        self.offered.push(token);
        context.send(successor, Message::Pass(token));
        true
    }

    /// Handles the acknowledgement of a token.
    pub(crate) fn taken<R: Rules>(&mut self, context: &mut Context<'_, Ring<R>>, token: Token) {
        self.offered.retain(|offered| *offered != token);
        self.vain = 0;
        if self.offered.is_empty() {
            context.cancel_timer(Timer::Taking);
        }
    }

    /// Resends unacknowledged tokens, to the next node after too many attempts. Returns the tokens
    /// if no successor is left.
    pub(crate) fn offer_again<R: Rules>(
        &mut self,
        config: &Config<R>,
        context: &mut Context<'_, Ring<R>>,
    ) -> Vec<Token> {
        self.vain += 1;
        if self.vain >= config.tries
            && let Some(successor) = self.successor(config)
        {
            return self.skip(config, context, successor);
        }
        self.offer(config, context)
    }

    /// Skips a failed node: rule `ring_closes`.
    pub(crate) fn skip<R: Rules>(
        &mut self,
        config: &Config<R>,
        context: &mut Context<'_, Ring<R>>,
        node: NodeId,
    ) -> Vec<Token> {
        let is_successor = self.successor(config) == Some(node);
        if config.rules.ring_closes() {
            self.silent.insert(node);
        }
        if is_successor && !self.offered.is_empty() {
            self.vain = 0;
            return self.offer(config, context);
        }
        Vec::new()
    }

    /// Stops skipping a node that is known to be alive.
    pub(crate) fn record_contact(&mut self, node: NodeId) {
        self.silent.remove(&node);
    }

    fn offer<R: Rules>(
        &mut self,
        config: &Config<R>,
        context: &mut Context<'_, Ring<R>>,
    ) -> Vec<Token> {
        let Some(successor) = self.successor(config) else {
            context.cancel_timer(Timer::Taking);
            return core::mem::take(&mut self.offered);
        };
        self.offered.iter().for_each(|token| context.send(successor, Message::Pass(*token)));
        context.set_timer(Timer::Taking, config.taking());
        Vec::new()
    }
}
