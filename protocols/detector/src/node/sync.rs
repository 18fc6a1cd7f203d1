//! Anti-entropy of the member list, by which a node joins, catches up on missed updates, and
//! returns from a partition.

use alloc::boxed::Box;
use alloc::vec::Vec;

use synod_engine::{Context, NodeId};

use crate::members::{BUCKETS, sample};
use crate::message::size_bytes;
use crate::{Health, Kind, Member, Rules, Swim};

impl<R: Rules> Swim<R> {
    pub(super) fn meet(&mut self, context: &mut Context<'_, Self>, seed: NodeId) {
        if seed != self.own.node && self.seeds.insert(seed) {
            self.ask(context, seed, NodeId(0));
        }
    }

    /// Called once in each period.
    pub(super) fn sync(&mut self, context: &mut Context<'_, Self>) {
        self.periods_since_sync = (self.periods_since_sync + 1) % self.config.sync_periods;
        let mut peers = Vec::new();
        if self.periods_since_sync == 0 {
            peers = sample(self.members.live(), 1, context.random());
        }
        // The group as a whole makes about one attempt per period, so a node that returns is not flooded.
        let has_turn = context.random().below(self.members.live().len() as u64 + 1) == 0;
        if has_turn && self.config.rules.the_dead_are_contacted() {
            let is_missing = |seed: &NodeId| !self.health(*seed).is_some_and(Health::is_live);
            let seeds: Vec<_> = self.seeds.iter().copied().filter(is_missing).collect();
            let dead = self.members.departed().filter(|member| member.health == Health::Dead);
            let dead: Vec<_> = dead.map(|member| member.node).collect();
            peers.extend([seeds, dead].iter().flat_map(|nodes| sample(nodes, 1, context.random())));
            peers.dedup();
        }
        for peer in peers {
            self.ask(context, peer, NodeId(0));
        }
    }

    fn ask(&self, context: &mut Context<'_, Self>, peer: NodeId, first: NodeId) {
        let checksums = Box::new(self.members.checksums(&self.own));
        context.send_now(peer, self.message(peer, Kind::Sync { first, checksums }));
    }

    /// Replies with one packet. The requester fetches the next, so a long list does not overrun it.
    pub(super) fn answer_sync(
        &self,
        context: &mut Context<'_, Self>,
        to: NodeId,
        first: NodeId,
        theirs: &[u32; BUCKETS],
    ) {
        let ours = self.members.checksums(&self.own);
        let differs = |member: &&Member| ours[member.bucket()] != theirs[member.bucket()];
        let mut differing = self.members.starting_at(first).filter(differs).peekable();
        let empty = Kind::SyncReply { members: Vec::new(), next: Some(NodeId(u64::MAX)) };
        let mut room_bytes = self.room_bytes(&self.message(to, empty));
        let mut members = Vec::new();
        while let Some(member) = differing.next_if(|member| size_bytes(member) <= room_bytes) {
            room_bytes -= size_bytes(member);
            members.push(member.clone());
        }
        let next = differing.next().map(|member| member.node);
        context.send_now(to, self.message(to, Kind::SyncReply { members, next }));
    }

    pub(super) fn synced(
        &mut self,
        context: &mut Context<'_, Self>,
        from: NodeId,
        members: Vec<Member>,
        next: Option<NodeId>,
    ) {
        for member in members {
            let (node, is_new) = (member.node, self.member(member.node).is_none());
            self.learn(context, member.into());
            // A node that joins would otherwise announce the whole group to the group.
            if is_new {
                self.news.remove(&node);
            }
        }
        if let Some(first) = next {
            self.ask(context, from, first);
        }
    }
}
