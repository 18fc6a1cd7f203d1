//! Group membership: heartbeats and view changes.
//!
//! Among the members that can reach each other, the one with the lowest id proposes the next view.
//! The state of a proposal is in `change.rs`.

use alloc::sync::Arc;
use alloc::vec::Vec;

use synod_engine::{Context, NodeId};

use crate::change::Change;
use crate::group::Group;
use crate::stream::Stream;
use crate::{Config, Event, Flush, Hello, Member, Message, Multicast, Rules, Timer, ViewId};

/// A view change that takes more than this many failure timeouts is retried with only the connected
/// members.
const TRIES: u32 = 3;

/// Maximum number of times that the timeout of a view change doubles, once per retry.
const MOST_DOUBLINGS: u32 = 5;

/// Maximum number of replaced incarnations that are remembered.
const MOST_REPLACED: usize = 64;

/// Heartbeats for which a member postpones leaving after it lost contact with others. If they are only a pause away,
/// catch-up still brings them its last messages.
const LINGER_HEARTBEATS: u32 = 25;

impl<R: Rules> Multicast<R> {
    /// Handles the heartbeat timer: checks for failed members and sends this node's status or
    /// flush.
    pub(crate) fn beat(&mut self, context: &mut Context<'_, Self>) {
        let members = self.change.as_ref().map_or(&self.group.members, |change| &change.members);
        let members = members.clone();
        self.detector.beat(&members);
        self.linger = self.linger.saturating_sub(1);
        self.review(context);
        if let Some(change) = &mut self.change {
            change.age += 1;
            self.send_flush(context);
        } else {
            self.unite(context);
            self.call(context);
            self.send_status(context, None, false);
            self.handle_slow_member(context);
        }
        context.set_timer(Timer::Heartbeat, self.config.heartbeat(members.len()));
    }

    /// Proposes a view without the suspected members, if this node is the first of those that
    /// remain.
    pub(crate) fn review(&mut self, context: &mut Context<'_, Self>) {
        let members = self.change.as_ref().map_or(&self.group.members, |change| &change.members);
        let most = self.config.silent_heartbeats.max(self.min_silent_heartbeats);
        let is_there =
            |member: &&Member| **member == self.me || !self.detector.is_missed(**member, most);
        let there: Vec<_> = members.iter().filter(is_there).copied().collect();
        if there.first() != Some(&self.me) {
            return;
        }
        if there.len() < members.len() {
            self.propose(context, there);
        } else if let Some(change) = &self.change
            && change.age > most.saturating_mul(TRIES << self.attempts.min(MOST_DOUBLINGS))
        {
            // All members reach this node, yet some are not ready: they cannot reach each other, or
            // the network is slow.
            self.attempts += 1;
            let connected = change.connected();
            self.propose(context, connected);
        }
    }

    /// Proposes a view of these members.
    pub(crate) fn propose(&mut self, context: &mut Context<'_, Self>, members: Vec<Member>) {
        let number = self.highest.saturating_add(1);
        let next = ViewId { number, nonce: context.random().bits() as u32 };
        self.join(context, next, &members.into());
    }

    /// Joins a proposal and reports this node's packets of the current view. From now on, only
    /// packets that some member reported are accepted.
    fn join(&mut self, context: &mut Context<'_, Self>, next: ViewId, members: &Arc<[Member]>) {
        let have = self.group.streams.iter().map(Stream::report).collect();
        let (view, heard, is_ready) = (self.group.id, 0, false);
        let flush = Flush { next, members: members.clone(), view, have, heard, is_ready };
        let Some(change) = Change::new(flush, self.me) else { return };
        self.highest = self.highest.max(next.number);
        self.detector.expect(members);
        self.change = Some(change);
        self.send_flush(context);
        self.advance_change(context);
    }

    pub(crate) fn flushed(
        &mut self,
        context: &mut Context<'_, Self>,
        from: NodeId,
        flush: Arc<Flush>,
    ) {
        let Flush { next, members, .. } = &*flush;
        let is_sound = members.is_sorted_by(|one, other| one.node < other.node)
            && members.len() <= self.config.max_members;
        if !is_sound {
            return;
        }
        self.highest = self.highest.max(next.number);
        // The sender may be leaving the view that this node is about to begin. Beginning it keeps the two together.
        self.install_if_begun(context, from, flush.view);
        if *next == self.group.id {
            // The sender does not know yet that all members were ready.
            return self.send_status(context, Some(from), false);
        }
        let known = self.change.as_ref().map_or(self.group.id, |change| change.next);
        if *next > known {
            self.join(context, *next, members);
        }
        if let Some(change) = &mut self.change
            && change.next == *next
            && let Some(index) = change.index(from)
        {
            change.record_flush(index, flush);
            self.detector.record_contact(change.members[index]);
            self.advance_change(context);
        }
    }

    /// Advances the view change, and installs the next view when all members are ready.
    pub(crate) fn advance_change(&mut self, context: &mut Context<'_, Self>) {
        let Some(change) = &mut self.change else { return };
        if !change.is_closed && change.has_all() {
            change.is_closed = true;
            let (window, now) = (self.config.window_packets, context.now());
            for (of, stream) in self.group.streams.iter_mut().enumerate() {
                stream.close(&change.reports(self.group.id, of), window, now);
            }
        }
        let is_whole = || self.group.streams.iter().all(Stream::is_whole);
        let is_ready = change.is_closed && (is_whole() || !self.config.rules.flush_before_view());
        if is_ready && !change.is_ready() {
            change.own_flush(true);
            self.send_flush(context);
        }
        if self.change.as_ref().is_some_and(Change::all_ready) {
            self.install(context);
        }
    }

    /// Sends this node's flush to the other members of the next view.
    fn send_flush(&mut self, context: &mut Context<'_, Self>) {
        let Some(change) = &mut self.change else { return };
        let Some(flush) = change.own_flush(change.is_ready()) else { return };
        for member in change.members.iter().filter(|member| **member != self.me) {
            context.send_now(member.node, Message::Flush(flush.clone()));
        }
    }

    /// Begins the next view if `from` has sent a message in it, which proves that all members were ready.
    pub(crate) fn install_if_begun(
        &mut self,
        context: &mut Context<'_, Self>,
        from: NodeId,
        view: ViewId,
    ) {
        if let Some(change) = &self.change
            && change.next == view
            && change.is_ready()
            && change.index(from).is_some()
        {
            self.install(context);
        }
    }

    /// Begins the next view. First delivers the rest of the old view, as do all members that come
    /// from it.
    pub(crate) fn install(&mut self, context: &mut Context<'_, Self>) {
        let Some(change) = self.change.take() else { return };
        let (next, members, own) = (change.next, change.members.clone(), change.own);
        let mut events = Vec::new();
        self.group.deliver(self.config.rules, true, &mut events);
        for (stream, member) in self.group.streams.iter_mut().zip(&*self.group.members) {
            if let Some(from) = stream.lost_from() {
                events.push(Event::Lost { sender: member.node, from });
            }
        }
        self.emit_events(context, &mut events);
        if let Some(view) = self.transitional_view(&change) {
            context.emit_now(view);
        }
        let group = Group::new(next, members.clone(), own, Some(&self.group));
        let last = core::mem::replace(&mut self.group, group);
        context.emit_now(Event::View { id: next, members: members.clone() });
        let Config { rules, past_messages, max_payload_bytes, .. } = *self.config;
        let catch_up = match past_messages {
            0 => Vec::new(),
            _ => self.past.begin(rules, self.me, &members, change.reporters(), max_payload_bytes),
        };
        self.backlog.begin_again(catch_up);
        let gone = last.members.iter().filter(|member| self.group.index(member.node).is_none());
        for member in gone.filter(|member| !self.detector.has_left(**member)) {
            self.absent.add(member.node);
            if past_messages > 0 {
                self.linger = LINGER_HEARTBEATS;
            }
        }
        members.iter().for_each(|member| self.absent.remove(member.node));
        self.detector.expect(&members);
        let is_member = |member: Member| members.contains(&member);
        self.detector.keep(|member| is_member(member) || self.absent.contains(member.node));
        self.attempts = 0;
        self.other_groups.clear();
        // This status shows the other members that all were ready.
        self.send_status(context, None, false);
    }

    /// The view of the members that make this step together, if the next view would hide that others did not.
    fn transitional_view(&self, change: &Change) -> Option<Event> {
        let members = change.arriving_from(self.group.id);
        let in_both = self.group.members.iter().filter(|member| change.members.contains(member));
        // Members that make the same step derive the same id.
        let mut step = Vec::new();
        synod_codec::encode(&(self.group.id, change.next), &mut step);
        let id = ViewId { number: self.group.id.number, nonce: synod_codec::hash(&step) as u32 };
        let is_needed = in_both.count() > members.len() && self.config.rules.transitional_views();
        is_needed.then_some(Event::View { id, members })
    }

    /// Sends `Hello` to the absent nodes that are due, if this node is the group's first member.
    fn call(&mut self, context: &mut Context<'_, Self>) {
        let is_first = self.group.is_first();
        let due: Vec<_> = self.absent.beat().filter(|_| is_first).collect();
        due.into_iter().for_each(|node| self.greet(context, node, None));
    }

    fn greet(&self, context: &mut Context<'_, Self>, to: NodeId, answers: Option<ViewId>) {
        let (view, members) = (self.group.id, self.group.members.clone());
        context.send_now(to, Message::Hello(Arc::new(Hello { view, members, answers })));
    }

    /// Handles a `Hello`. Two groups merge once their first members have exchanged greetings in
    /// both directions. The one with the lower id then proposes the merged view at its next
    /// heartbeat.
    pub(crate) fn greeted(&mut self, context: &mut Context<'_, Self>, from: NodeId, hello: &Hello) {
        self.highest = self.highest.max(hello.view.number);
        let Some(outsider) = hello.members.iter().find(|member| member.node == from) else {
            return;
        };
        if self.change.is_some() {
            return;
        }
        if self.group.members.binary_search(outsider).is_ok() {
            if hello.view > self.group.id && !hello.members.contains(&self.me) {
                let moved = self.group.members.iter().filter(|known| hello.members.contains(known));
                moved.for_each(|member| self.detector.moved_on(*member));
                self.review(context);
            }
            return;
        }
        if hello.answers != Some(self.group.id) {
            return self.greet(context, from, Some(hello.view));
        }
        if self.replaced.contains(outsider) {
            // The node did not restart: two processes use its id. The later one is the member.
            return context.emit_now(Event::Twins(from));
        }
        if let Some(index) = self.group.index(from) {
            // The node has restarted, so its incarnation in this view is gone.
            let gone = self.group.members[index];
            self.replaced.truncate(MOST_REPLACED - 1);
            self.replaced.push_front(gone);
            self.detector.left(gone);
            return self.review(context);
        }
        if !self.group.is_first() {
            return;
        }
        match hello.members[0].node {
            first if first == from => {
                if self.me.node > from {
                    self.greet(context, from, Some(hello.view));
                }
                if self.other_groups.len() < self.config.max_members {
                    self.other_groups.push(hello.members.clone());
                }
            }
            // The other group still lists an earlier incarnation of this node.
            first if first == self.me.node => self.greet(context, from, Some(hello.view)),
            first => self.greet(context, first, None),
        }
    }

    /// Proposes a merge with all groups met since the last heartbeat, unless one of them has a
    /// first member with a lower id.
    fn unite(&mut self, context: &mut Context<'_, Self>) {
        let other_groups = core::mem::take(&mut self.other_groups);
        if other_groups.iter().any(|others| others[0].node < self.me.node) {
            return;
        }
        let mut members = self.group.members.to_vec();
        for others in other_groups {
            let is_known = |node: NodeId| members.iter().any(|known| known.node == node);
            let news: Vec<_> =
                others.iter().filter(|member| !is_known(member.node)).copied().collect();
            if members.len() + news.len() <= self.config.max_members {
                members.extend(news);
            }
        }
        if members.len() > self.group.members.len() {
            members.sort_unstable();
            self.propose(context, members);
        }
    }
}
