//! A node that has found its leader and answers looking nodes.

use synod_engine::{Context, NodeId};

use crate::fle::{Config, Fle, Notification, Round, Rules, State, Vote};

/// The state that a settled node reports to others.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Settled {
    /// Following, leading or observing.
    pub(crate) state: State,
    /// The leader and the standing it was elected for, or its new epoch once that is established.
    pub(crate) vote: Vote,
    /// The round that elected it.
    pub(crate) round: Round,
    /// The evidence on which this node settled.
    pub(crate) found: Found,
}

/// The evidence from which a node determined its leader.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Found {
    /// A quorum voted as it does.
    Polled,
    /// A quorum already followed that leader.
    Joined,
    /// The outer engine named the leader; no election confirms it.
    Assigned,
}

impl Settled {
    fn answer(&self) -> Notification {
        Notification { state: self.state, round: self.round, vote: Some(self.vote), asks: false }
    }

    /// Rule `settled_answers`: reports the leader to a looking node. Ignores all other
    /// notifications.
    pub(crate) fn receive<R: Rules>(
        &self,
        config: &Config<R>,
        context: &mut Context<'_, Fle<R>>,
        from: NodeId,
        notification: Notification,
    ) {
        if notification.asks && config.rules.settled_answers() {
            context.send(from, self.answer());
        }
    }
}
