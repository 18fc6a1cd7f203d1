//! Leadership transfer, on request ([`Transfer`]) or by priority ([`Takeover`]).
//!
//! During a transfer the leader appends nothing, so that its successor can catch up. It remains
//! leader until another node is elected. A transfer request ends exactly once: when the next leader
//! is known, or when no node took over.
//!
//! Without a request, a leader yields to a voter of higher priority that has been up to date for a
//! while. The papers have no priorities; the model is MongoDB's priority takeover. Lower ranks wait
//! longer, so if two voters start together, leadership moves once, to the higher one. The wait
//! doubles after each failed transfer, so that a voter that cannot lead does not stall the group
//! repeatedly. With equal priorities, the default, no takeover happens.
//!
//! [`Members::successors`](crate::Members::successors) lists the eligible members.

use synod_consensus::{Event, Index, Refusal};
use synod_engine::{NodeId, Token};

/// Maximum number of times that the takeover wait doubles.
const MAX_DOUBLINGS: u32 = 6;

/// A follower's progress, as known to its leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Standing {
    /// The last index of the leader's log that is durable on the follower.
    pub matched: Index,
    /// Whether the follower kept up with the log as of the last heartbeat.
    pub caught_up: bool,
    /// Whether the follower responded recently.
    pub is_heard: bool,
}

/// A member that is eligible to succeed the leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Successor {
    pub node: NodeId,
    /// The member's priority, above 0.
    pub priority: u8,
    pub standing: Standing,
}

impl Successor {
    /// Chooses among the responsive successors, given that the leader's log ends at `last`. Prefers
    /// an up-to-date member, then a higher priority, then a longer log.
    pub fn best(successors: impl Iterator<Item = Self>, last: Index) -> Option<NodeId> {
        let responsive = successors.filter(|successor| successor.standing.is_heard);

        // Proposals wait until the successor has caught up, so progress ranks above priority.
        let best = responsive.max_by_key(|Self { priority, standing, .. }| {
            let is_up_to_date = standing.caught_up || standing.matched == last;
            (is_up_to_date, *priority, standing.matched)
        });
        best.map(|successor| successor.node)
    }
}

/// A leadership transfer in progress.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Transfer {
    successor: NodeId,
    /// The user's request, or `None` if the leader started the transfer itself.
    token: Option<Token>,
    /// Whether the next flush asks the successor to campaign, if it is up to date.
    due: bool,
    /// Whether the successor was asked to campaign.
    called: bool,
}

impl Transfer {
    /// Chooses the target of a user's request: the `named` successor, or else the best one.
    /// Requests are not queued: while another request is `under_way`, this one is refused. A
    /// transfer that the leader started itself is overridden.
    /// Fails with [`Refusal::Busy`], or [`Refusal::NoSuccessor`].
    pub fn choose(
        under_way: Option<&Self>,
        named: Option<NodeId>,
        mut successors: impl Iterator<Item = Successor>,
        last: Index,
    ) -> Result<NodeId, Refusal> {
        if under_way.is_some_and(Self::is_asked) {
            return Err(Refusal::Busy);
        }

        let chosen = match named {
            Some(named) => successors.any(|successor| successor.node == named).then_some(named),
            None => Successor::best(successors, last),
        };
        chosen.ok_or(Refusal::NoSuccessor)
    }

    /// Creates a transfer to `successor`. `token` is the user's request, or `None` if the leader
    /// starts it.
    pub fn to(successor: NodeId, token: Option<Token>) -> Self {
        Self { successor, token, due: true, called: false }
    }

    pub fn successor(&self) -> NodeId {
        self.successor
    }

    /// Whether a user requested the transfer.
    pub fn is_asked(&self) -> bool {
        self.token.is_some()
    }

    /// Whether the request `token` started the transfer.
    pub fn is_for(&self, token: Token) -> bool {
        self.token == Some(token)
    }

    /// Returns whether to ask the up-to-date successor to campaign now. True at most once per
    /// heartbeat.
    pub fn call(&mut self) -> bool {
        self.called |= self.due;
        core::mem::take(&mut self.due)
    }

    /// Allows a resend after a heartbeat, since the request to campaign may be lost.
    pub(crate) fn call_again(&mut self) {
        self.due = true;
    }

    /// The successor, if it was asked to campaign. It is then the likely next leader.
    pub fn called(&self) -> Option<NodeId> {
        self.called.then_some(self.successor)
    }

    /// Ends the transfer once the old leader knows that `leader` leads, or that no node does.
    pub fn end(self, leader: Option<NodeId>) -> Option<Event> {
        let token = self.token?;
        Some(if leader == Some(self.successor) {
            Event::Transferred { token }
        } else {
            Event::Refused { token, refusal: Refusal::NotLeader { leader } }
        })
    }

    /// Ends the transfer because the local user cancelled it.
    pub fn cancel(self) -> Option<Event> {
        self.refused(Refusal::Cancelled)
    }

    /// Ends the transfer because the successor did not take over in time.
    pub fn give_up(self) -> Option<Event> {
        self.refused(Refusal::NoSuccessor)
    }

    fn refused(self, refusal: Refusal) -> Option<Event> {
        self.token.map(|token| Event::Refused { token, refusal })
    }
}

/// A takeover candidate: a voter with a higher priority than the leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TakeoverTarget {
    node: NodeId,
    /// The number of voters with an even higher priority.
    above: u64,
}

impl TakeoverTarget {
    /// Finds the responsive, caught-up voter with the highest priority above the leader's `own`.
    pub fn among(successors: impl Iterator<Item = Successor> + Clone, own: u8) -> Option<Self> {
        let better = successors.clone().filter(|Successor { priority, standing, .. }| {
            *priority > own && standing.is_heard && standing.caught_up
        });
        let target =
            better.max_by_key(|successor| (successor.priority, successor.standing.matched))?;
        let above =
            successors.filter(|successor| successor.priority > target.priority).count() as u64;
        Some(Self { node: target.node, above })
    }
}

/// Tracks how long a takeover candidate has waited.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Takeover {
    target: Option<NodeId>,
    /// Heartbeats for which `target` has been the best candidate.
    heartbeats: u64,
    /// Failed takeovers in this epoch.
    failures: u32,
}

impl Takeover {
    /// Counts a heartbeat and returns the node that should take over now, unless a transfer is in
    /// progress. The delay is `wait` heartbeats if no voter has a higher priority and no takeover
    /// has failed.
    pub fn heartbeat(
        &mut self,
        target: Option<TakeoverTarget>,
        wait: u64,
        transfer: Option<&Transfer>,
    ) -> Option<NodeId> {
        let Some(TakeoverTarget { node, above }) = target else {
            self.target = None;
            self.heartbeats = 0;
            return None;
        };

        // The wait must be uninterrupted, so that an unstable voter does not take over.
        if self.target != Some(node) {
            self.target = Some(node);
            self.heartbeats = 0;
        }

        self.heartbeats += 1;

        // Voters of even higher priority get time to catch up, so that leadership moves only once.
        let wait = (wait * (1 + above)) << self.failures.min(MAX_DOUBLINGS);
        if self.heartbeats < wait || transfer.is_some() {
            return None;
        }

        self.heartbeats = 0;

        // The attempt counts as failed in advance. If it succeeds, this state ends with the
        // leadership.
        self.failures += 1;
        Some(node)
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    const LAST: Index = Index(9);
    const TOKEN: Token = Token(1);

    /// Creates a responsive successor with the given id, priority and progress.
    fn successor(node: u64, priority: u8, matched: u64, caught_up: bool) -> Successor {
        let standing = Standing { matched: Index(matched), caught_up, is_heard: true };
        Successor { node: NodeId(node), priority, standing }
    }

    fn silent(successor: Successor) -> Successor {
        Successor { standing: Standing { is_heard: false, ..successor.standing }, ..successor }
    }

    fn refused(refusal: Refusal) -> Option<Event> {
        Some(Event::Refused { token: TOKEN, refusal })
    }

    #[test]
    fn the_best_successor_is_responsive_and_ranked_by_log_and_priority() {
        let best = |successors: &[Successor]| {
            Successor::best(successors.iter().copied(), LAST).map(|node| node.0)
        };
        let far = successor(2, 1, 7, false);
        assert_eq!(best(&[far, successor(3, 1, 8, false), successor(4, 1, 6, false)]), Some(3));
        assert_eq!(best(&[far, successor(3, 2, 6, false), successor(4, 1, 8, false)]), Some(3));
        assert_eq!(best(&[far, successor(3, 1, 6, true), successor(4, 9, 8, false)]), Some(3));
        assert_eq!(best(&[far, successor(3, 1, 9, false), successor(4, 9, 8, false)]), Some(3));
        assert_eq!(best(&[far, silent(successor(3, 9, 9, true))]), Some(2));
        assert_eq!(best(&[silent(far)]), None);
    }

    #[test]
    fn a_transfer_targets_the_named_or_best_successor_and_excludes_other_requests() {
        let successors = [successor(2, 1, 9, true), silent(successor(3, 1, 5, false))];
        let choose = |under_way: Option<Transfer>, named: Option<u64>| {
            let named = named.map(NodeId);
            Transfer::choose(under_way.as_ref(), named, successors.iter().copied(), LAST)
        };
        assert_eq!(choose(None, None), Ok(NodeId(2)));
        assert_eq!(choose(None, Some(3)), Ok(NodeId(3)), "it may come up in time");
        assert_eq!(choose(None, Some(4)), Err(Refusal::NoSuccessor));
        let asked = Transfer::to(NodeId(2), Some(TOKEN));
        assert_eq!(choose(Some(asked), Some(4)), Err(Refusal::Busy));
        assert_eq!(choose(Some(Transfer::to(NodeId(2), None)), None), Ok(NodeId(2)));
        assert_eq!(Transfer::choose(None, None, [].into_iter(), LAST), Err(Refusal::NoSuccessor));
    }

    #[test]
    fn the_next_leader_decides_how_a_transfer_ends() {
        let transfer = || Transfer::to(NodeId(2), Some(TOKEN));
        assert!(transfer().is_for(TOKEN) && !transfer().is_for(Token(2)));
        assert_eq!(transfer().end(Some(NodeId(2))), Some(Event::Transferred { token: TOKEN }));
        for leader in [None, Some(NodeId(3))] {
            assert_eq!(transfer().end(leader), refused(Refusal::NotLeader { leader }));
        }
        assert_eq!(transfer().cancel(), refused(Refusal::Cancelled));
        assert_eq!(transfer().give_up(), refused(Refusal::NoSuccessor));
        let own = || Transfer::to(NodeId(2), None);
        assert!(!own().is_for(TOKEN) && !own().is_asked());
        assert_eq!(
            [own().end(Some(NodeId(2))), own().cancel(), own().give_up()],
            [None, None, None]
        );
    }

    #[test]
    fn a_successor_is_called_once_a_heartbeat() {
        let mut transfer = Transfer::to(NodeId(2), None);
        assert_eq!(transfer.called(), None);
        assert!(transfer.call() && !transfer.call());
        transfer.call_again();
        assert_eq!(transfer.called(), Some(NodeId(2)));
        assert!(transfer.call());
    }

    #[test]
    fn a_takeover_target_is_responsive_caught_up_and_ranked() {
        let among = |successors: &[Successor]| {
            TakeoverTarget::among(successors.iter().copied(), 1)
                .map(|target| (target.node.0, target.above))
        };
        let equal = successor(2, 1, 9, true);
        assert_eq!(among(&[equal]), None);
        assert_eq!(
            among(&[equal, successor(3, 2, 8, true), successor(4, 2, 7, true)]),
            Some((3, 0))
        );
        let behind = successor(4, 4, 9, false);
        let deaf = silent(successor(5, 5, 9, true));
        assert_eq!(among(&[successor(3, 2, 8, true), behind, deaf]), Some((3, 2)));
        assert_eq!(among(&[behind, deaf]), None);
    }

    #[test]
    fn the_takeover_delay_grows_with_rank_and_failures() {
        let target = |node, above| Some(TakeoverTarget { node: NodeId(node), above });
        let takes_over = |takeover: &mut Takeover, target| {
            (1..).find(|_| takeover.heartbeat(target, 3, None).is_some()).unwrap()
        };
        let mut takeover = Takeover::default();
        let waits: Vec<u64> = (0..9).map(|_| takes_over(&mut takeover, target(2, 0))).collect();
        assert_eq!(waits, [3, 6, 12, 24, 48, 96, 192, 192, 192], "it failed each time");
        assert_eq!(takes_over(&mut Takeover::default(), target(2, 2)), 9);

        let mut takeover = Takeover::default();
        let mut beat = |target, transfer| takeover.heartbeat(target, 3, transfer);
        let own = Transfer::to(NodeId(3), None);
        for other in [target(3, 0), None] {
            assert_eq!([beat(target(2, 0), None), beat(target(2, 0), None)], [None, None]);
            assert_eq!(beat(other, None), None, "it is not the best any more");
        }
        assert_eq!([beat(target(2, 0), None), beat(target(2, 0), None)], [None, None]);
        assert_eq!([beat(target(2, 0), Some(&own)), beat(target(2, 0), Some(&own))], [None, None]);
        assert_eq!(beat(target(2, 0), None), Some(NodeId(2)));
    }
}
