//! The core's side of the links: opens and closes sessions, and adds and removes peers as
//! memberships change.
//!
//! A full outbox ends the session only for the group with the largest backlog. The node sends a
//! reset, and drops the group's messages until the peer's reset arrives. To the engines at both ends,
//! this looks like a link that closed and opened again.
//!
//! Next: [`crate::transport::peers`], the peer table that other tasks read.

use std::sync::Arc;
use std::time::Duration;

use synod_engine::{Instant, LinkState, NodeId};

use crate::api::groups::GroupSlot;
use crate::core::Core;
use crate::core::inbox::Control;
use crate::core::link::{Link, Session};
use crate::core::log::LogInput;
use crate::transport::peers::Peer;

/// Begins to dial a peer.
pub(crate) type Dial = Box<dyn FnMut(Arc<Peer>) + Send>;

impl Core {
    /// Reports a new session to every group that has this peer, whether or not its incarnation
    /// counts there.
    pub(crate) fn link_opened(&mut self, now: Instant, peer: NodeId, session: Session) {
        // Flush first, so that earlier messages are not sent in the new session.
        self.flush(now);
        // An accepted unknown peer gets its link here.
        let Some(met) = self.shared.net.peers.get(peer) else { return };
        let link = self.shared.links.entry(peer).or_insert_with(|| Link::new(met.outbox.clone()));
        link.session = Some(session);
        link.resetting.clear();
        let first = self.shared.net.known_peers.first(peer);
        for slot in (0..self.groups.len()).map(GroupSlot) {
            let group = &mut self.groups[slot.0];
            group.own.check_incarnation(peer, session.incarnation, first);
            self.report_link(now, slot, peer, LinkState::Opened);
        }
    }

    /// Reports the end of a session to every group that has this peer.
    pub(crate) fn link_closed(&mut self, now: Instant, peer: NodeId, session: u64) {
        let Some(link) = self.shared.links.get_mut(&peer) else { return };
        if link.session.take_if(|current| current.number == session).is_none() {
            return;
        }
        for slot in (0..self.groups.len()).map(GroupSlot) {
            self.report_link(now, slot, peer, LinkState::Closed);
        }
    }

    /// Handles a peer's reset: the session of one group ends, and its next one begins.
    pub(crate) fn link_reset(&mut self, now: Instant, peer: NodeId, session: u64, slot: GroupSlot) {
        let Some(link) = self.shared.links.get_mut(&peer) else { return };
        if link.session.is_none_or(|current| current.number != session) {
            return;
        }
        let group = self.groups[slot.0].own.group;
        link.reset(session, group);
        self.report_link(now, slot, peer, LinkState::Closed);

        // Flush first, so that earlier messages are not sent in the new session.
        self.flush(now);
        if let Some(link) = self.shared.links.get_mut(&peer) {
            link.resetting.remove(&group);
        }
        self.report_link(now, slot, peer, LinkState::Opened);
    }

    /// Reports the state of a link to a group, if the group has this peer.
    fn report_link(&mut self, now: Instant, slot: GroupSlot, peer: NodeId, state: LinkState) {
        if self.groups[slot.0].has(peer) {
            self.input(slot);
            self.groups[slot.0].link(now, peer, state, &mut self.shared);
        }
    }

    /// Keeps links to exactly the members of all groups.
    pub(crate) fn regroup(&mut self, now: Instant) {
        while let Some((_, peer)) = self.departing.pop_front_if(|(when, _)| *when <= now) {
            self.depart(peer);
        }
        if std::mem::take(&mut self.shared.is_leader_news) {
            self.followers.wake(now);
            self.update_leaderless(now);
        }
        if self.shared.regrouped.is_empty() {
            return;
        }
        self.lend_members();
        for slot in std::mem::take(&mut self.shared.regrouped) {
            self.report_links(now, slot);
        }
        self.followers.wake(now);
        let groups = self.groups.iter().filter(|group| !group.own.waits_for_cluster());
        let members = groups.map(|group| &*group.own.members);
        let changes = self.shared.net.peers.update(members, self.shared.net.contacts.relayed());
        for peer in changes.added {
            self.departing.retain(|(_, departing)| *departing != peer.node);
            let link = self.shared.links.entry(peer.node);
            let link = link.or_insert_with(|| Link::new(peer.outbox.clone()));
            if !std::mem::replace(&mut link.is_dialled, true) {
                (self.dial)(peer);
            }
        }
        for peer in changes.departing {
            self.depart_later(now, peer);
        }
        // The link events may have made the engines send messages.
        self.flush(now);
    }

    /// Handles node addresses from a peer. A joining group may have to dial them, since its leader
    /// may be among them and unable to dial.
    pub(crate) fn contacts_received(&mut self) {
        let groups = self.groups.iter().filter(|group| group.own.is_joining());
        self.shared.regrouped.extend(groups.map(|group| group.own.slot));
    }

    /// Accepts unknown peers while any group has no leader, since one of them may be the leader.
    /// Once all groups have one, disconnects the remaining unknown peers, so that they get the
    /// reason when they reconnect.
    fn update_leaderless(&mut self, now: Instant) {
        let is_leaderless = self.groups.iter().any(|group| !group.own.is_led());
        self.shared.net.peers.set_leaderless(is_leaderless);
        if !is_leaderless {
            let peers: Vec<_> = self.shared.links.keys().copied().collect();
            let unknown_peers = peers.into_iter().filter(|peer| self.is_unknown(*peer));
            unknown_peers
                .collect::<Vec<_>>()
                .into_iter()
                .for_each(|peer| self.depart_later(now, peer));
        }
    }

    /// Whether no group counts this incarnation of `peer` as a member, has it as leader, or is
    /// still joining.
    fn is_unknown(&self, peer: NodeId) -> bool {
        !self.groups.iter().any(|group| {
            let own = &group.own;
            let counts = own.members.contains(peer) && !own.strange.contains(&peer);
            counts || own.is_joining() || own.leader == Some(peer)
        })
    }

    fn depart_later(&mut self, now: Instant, peer: NodeId) {
        if !self.departing.iter().any(|(_, departing)| *departing == peer) {
            let departure = Duration::from_millis(self.limits.departure_ms);
            self.departing.push_back((now + departure, peer));
        }
    }

    /// Removes a peer that is still in no group. If it is a member under another incarnation, only
    /// closes the session.
    fn depart(&mut self, peer: NodeId) {
        if !self.is_unknown(peer) {
            return;
        }
        if self.groups.iter().any(|group| group.own.members.contains(peer)) {
            let Some(link) = self.shared.links.get(&peer) else { return };
            let Some(Session { number, .. }) = link.session else { return };
            if !self.shared.net.peers.is_leaderless() && link.outbox.close(number) {
                tracing::info!(%peer, "the membership names another incarnation of the peer: closing the session");
                let closed = Control::Closed { peer, session: number };
                self.inbox.control(closed);
            }
            return;
        }
        tracing::info!(%peer, "no member: the link ends");
        self.shared.net.peers.remove(peer);
        self.shared.net.contacts.forget(peer);
        self.shared.links.remove(&peer);
    }

    /// Updates a group's peers after a membership change, and reports the open links to new
    /// members.
    fn report_links(&mut self, now: Instant, slot: GroupSlot) {
        let group = &mut self.groups[slot.0];
        if group.own.members.is_empty() {
            return;
        }
        let me = self.shared.net.me;
        let others = group.own.members.iter().map(|member| member.node);
        let others = others.filter(|node| *node != me).collect();
        for peer in group.log.regroup(others) {
            let session = self.shared.links.get(&peer).and_then(|link| link.session);
            let Some(Session { incarnation, .. }) = session else { continue };
            let first = self.shared.net.known_peers.first(peer);
            self.groups[slot.0].own.check_incarnation(peer, incarnation, first);
            self.input(slot).log.take(now, LogInput::Linked(peer));
        }
    }
}
