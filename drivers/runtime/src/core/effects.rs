//! Routes a group's effects: records to the journal, messages to outboxes, and events to the log's
//! user.
//!
//! Effects of all groups are gathered during a turn, and the core dispatches them at its end. The
//! code that is generic over the log is kept minimal, at the end of this file.
//!
//! Next: `storage/sync.rs` for a record, `core/link.rs` for a message, and `handle_event` in
//! `requests/user.rs` for a commit.

use std::fmt::Display;
use std::sync::Arc;

use serde::Serialize;
use synod_consensus::{Event, Index, Membership, Task};
use synod_engine::{
    Blob, Class, GroupId, Incarnation, Instant, NodeId, Position, Record, SmallMap, SmallSet,
    TaskId,
};
use synod_replica::NOBODY;
use tracing::{error, info};

use crate::Leadership;
use crate::api::bounds::HostedLog;
use crate::api::groups::GroupSlot;
use crate::apply::pool::Pool;
use crate::apply::snapshots::Snapshots;
use crate::blobs::ledger::{Ledger, Missing};
use crate::blobs::{file, send};
use crate::compare::Trust;
use crate::core::followers::Freshness;
use crate::core::inbox::{Control, Stop};
use crate::core::incarnations::Incarnations;
use crate::core::link::{Delivery, Link, Session};
use crate::host::Outlets;
use crate::metrics::Metrics;
use crate::requests::queue::Published;
use crate::requests::user::GroupUser;
use crate::resources::queue_budget::QueueBudget;
use crate::storage::old_log::{OldLog, ReadRequest};
use crate::storage::sync::{Journal, Refused};
use crate::transport::Net;
use crate::transport::outbox::Sent;

/// State shared by all groups of a node.
pub(crate) struct Shared {
    pub(crate) journal: Journal,
    /// Number of records of all groups persisted in this run.
    pub(crate) persisted: Position,
    pub(crate) net: Arc<Net>,
    pub(crate) links: SmallMap<NodeId, Link>,
    /// Groups whose members changed in this turn.
    pub(crate) regrouped: Vec<GroupSlot>,
    /// Whether any group's leader changed in this turn.
    pub(crate) is_leader_news: bool,
    pub(crate) pool: Arc<Pool>,
    pub(crate) snapshots: Snapshots,
    pub(crate) old_log: Arc<OldLog>,
    pub(crate) unanswered: Arc<QueueBudget>,
    pub(crate) metrics: Arc<Metrics>,
}

/// The core's state for a group, apart from its log and user.
pub(crate) struct GroupState {
    pub(crate) group: GroupId,
    pub(crate) slot: GroupSlot,
    pub(crate) blobs: Ledger,
    /// The published state, if the group is a log.
    pub(crate) published_state: Option<Arc<Published>>,
    pub(crate) members: Arc<Membership>,
    /// The peer incarnations that the membership names.
    pub(crate) incarnations: Incarnations,
    /// Peers connected with an incarnation that does not count. Their messages are received but
    /// count in no quorum.
    pub(crate) strange: SmallSet<NodeId>,
    /// The leader, as far as this node knows.
    pub(crate) leader: Option<NodeId>,
    pub(crate) committed: Index,
    /// Whether the previous run may have exposed more than this run has applied. If so, local reads
    /// wait until a leader confirms the commit index.
    pub(crate) is_behind: bool,
    pub(crate) trust: Trust,
    /// Whether its status is to be published at once.
    pub(crate) is_urgent: bool,
    /// Whether its members are those of another group.
    pub(crate) follows: bool,
    /// Whether its leadership is transferred only on request.
    pub(crate) keeps_leadership: bool,
    /// Whether its state keeps itself on disk, so that most of its snapshots are empty.
    pub(crate) is_on_disk: bool,
    /// Freshness of this membership, for the groups that follow it.
    pub(crate) freshness: Freshness,
}

/// The outlets of one group during a step.
pub(crate) struct GroupOutlets<'a> {
    pub(crate) shared: &'a mut Shared,
    pub(crate) own: &'a mut GroupState,
    pub(crate) user: &'a mut dyn GroupUser,
}

/// The properties of a record that is being persisted.
struct Persisted {
    position: Position,
    /// For a checkpoint, the number of earlier records that it keeps.
    checkpoint: Option<u64>,
    blob: Option<Blob>,
}

impl Shared {
    /// Whether everything that was queued for peers has been written.
    pub(crate) fn is_sent(&self) -> bool {
        self.links.values().all(|link| link.outbox.is_empty())
    }

    /// Passes a turn's messages to the connections.
    pub(crate) fn wake_links(&mut self, now: Instant) {
        // Each connection is woken once per turn, so that it can write many messages at once.
        for link in self.links.values_mut() {
            let queued = link.wake(now);
            if queued > 0 {
                self.metrics.messages_out.inc_by(queued);
            }
        }
    }

    pub(crate) fn disk_low(&self, low: bool) {
        self.net.set_disk_low(low);
    }

    fn fail(&self, why: String) {
        error!("{why}");
        self.net.inbox.stop(Stop::Fatal(why));
    }
}

impl GroupState {
    /// Whether the group has no members yet and waits to be added.
    pub(crate) fn is_joining(&self) -> bool {
        self.members.is_empty() && !self.follows
    }

    /// Whether the group has a leader or needs none.
    pub(crate) fn is_led(&self) -> bool {
        self.leader.is_some() || self.published_state.is_none() || self.waits_for_cluster()
    }

    /// Whether the group has no members yet and leaves the search for peers to the group that it
    /// follows.
    pub(crate) fn waits_for_cluster(&self) -> bool {
        self.members.is_empty() && self.follows
    }

    /// Returns whether `incarnation` of `peer` counts, and updates `strange`. `first` is the
    /// first incarnation seen.
    pub(crate) fn check_incarnation(
        &mut self,
        peer: NodeId,
        incarnation: Incarnation,
        first: Option<Incarnation>,
    ) -> bool {
        let counts = self.incarnations.count(peer, incarnation, first);
        if counts {
            self.strange.remove(&peer);
        } else {
            self.strange.insert(peer);
        }
        counts
    }
}

impl GroupOutlets<'_> {
    /// Adopts a new membership. Closes the session of each peer that starts or stops counting, so
    /// that it is checked again on reconnecting. A leader that stops counting keeps its session:
    /// during catch-up, an old membership may name an earlier incarnation of it.
    fn members(&mut self, members: &Arc<Membership>) {
        let Self { shared, own, .. } = self;
        own.members = members.clone();
        own.is_urgent = true;
        shared.regrouped.push(own.slot);

        // Sessions are affected only if the membership names other incarnations than before.
        let incarnations = Incarnations::of(members);
        if incarnations == own.incarnations {
            return;
        }
        own.incarnations = incarnations;
        shared.net.admissions.learn(own.slot, own.incarnations.clone());

        for (peer, link) in &shared.links {
            let Some(Session { number, incarnation }) = link.session else { continue };
            let counted = !own.strange.contains(peer);
            let counts =
                own.check_incarnation(*peer, incarnation, shared.net.known_peers.first(*peer));
            let ends = counts != counted && (counts || own.leader != Some(*peer));
            if ends && link.outbox.close(number) {
                info!(%peer, group = %own.group, "the membership names another incarnation of the peer");
                let closed = Control::Closed { peer: *peer, session: number };
                shared.net.inbox.control(closed);
            }
        }
    }

    /// Handles a message that could not be queued.
    fn not_queued(&mut self, to: NodeId, class: Class, message: &dyn Display, sent: Sent) {
        match (sent, class) {
            // The engine is notified when the next session opens, and can send again then.
            (Sent::Queued { .. } | Sent::NoSession, _) => {}
            (Sent::TooLong, _) => {
                self.shared.metrics.dropped.inc();
                let group = self.own.group;
                error!(%to, %group, "a message longer than max_message_bytes was dropped: {message}");
            }
            (Sent::Full, Class::Datagram) => {
                self.shared.metrics.dropped.inc();
            }
            // A session must have no gaps, and the core cannot wait for room. Closing the session
            // reports the loss to the engines at both ends.
            (Sent::Full, Class::Ordered { .. }) => {
                self.shared.metrics.overflows.inc();
                let Some(link) = self.shared.links.get_mut(&to) else { return };
                let open = link.session.filter(|session| link.outbox.close(session.number));
                if let Some(Session { number, .. }) = open {
                    info!(peer = %to, "the send queue is full: closing the session");
                    let closed = Control::Closed { peer: to, session: number };
                    self.shared.net.inbox.control(closed);
                }
            }
        }
    }

    /// Appends the record that `write` appends to the log on disk.
    fn persist_any(&mut self, record: &Persisted, write: &mut dyn FnMut(&mut Vec<u8>)) {
        let Self { shared, own, .. } = self;
        let Persisted { position, checkpoint, blob } = *record;
        if let Some(blob) = blob {
            shared.net.scrub.state().snapshots.insert(own.group, blob);
        }

        let blob = blob.map(|blob| blob.id);
        if let Err(Missing(id)) = own.blobs.persisted(position, checkpoint.is_some(), blob) {
            // If this record became durable, the next start would refuse the directory.
            shared.journal.refuse();
            shared.fail(format!("a record names blob {id:016x}, which is gone: a bug"));
        }

        // A refused record is counted too. The disk never reaches its position, so the effects that
        // wait for it are never released.
        shared.persisted = shared.persisted.next();
        match shared.journal.append_with(own.group, shared.persisted, checkpoint, write) {
            Ok(()) | Err(Refused::Before) => {}
            Err(Refused::TooLarge(why)) => {
                shared.fail(format!("the log cannot take a record: {why}; the node must stop"));
            }
        }
    }

    /// Appends a record to the log on disk.
    pub(crate) fn write(&mut self, position: Position, record: &(impl Record + Serialize)) {
        let checkpoint = record.checkpoint();
        let blob = record.blob();
        let persisted = Persisted { position, checkpoint, blob };
        self.persist_any(&persisted, &mut |out| synod_codec::encode(record, out));
    }

    /// Sends the message that `write` appends.
    pub(crate) fn send_any(
        &mut self,
        to: NodeId,
        delivery: Delivery,
        message: &dyn Display,
        write: &mut dyn FnMut(&mut Vec<u8>),
    ) {
        let Self { shared, own, .. } = self;
        let Delivery { class, attachment, .. } = delivery;

        // A blob has its own connection, so that it does not delay heartbeats and entries.
        if let Some(blob) = attachment {
            if own.is_on_disk && blob.size_bytes == file::EMPTY_BYTES {
                return send::prepare(&shared.net, own.group, to);
            }
            if let Some(offer) = own.trust.snapshot_offer() {
                send::send(&shared.net, own.group, to, offer, write, blob);
            }
            return;
        }

        let Some(link) = shared.links.get_mut(&to) else { return };
        let max = shared.net.limits.max_message_bytes;
        let mut sent = link.push(delivery, own.group, max, &mut *write);

        // The group that has filled the outbox loses its messages, whichever group needs the room.
        while sent == Sent::Full
            && class != Class::Datagram
            && let Some(session) = link.session
            && let Some(group) = link.outbox.group_to_reset()
        {
            info!(peer = %to, %group, "the send queue is full: resetting the group's session");
            shared.metrics.overflows.inc();
            link.reset(session.number, group);
            sent = link.push(delivery, own.group, max, &mut *write);
        }

        match sent {
            Sent::Queued { bytes } => shared.metrics.group_sent(own.slot, bytes),
            Sent::NoSession | Sent::Full | Sent::TooLong => {
                self.not_queued(to, class, message, sent);
            }
        }
    }

    fn start_task(&mut self, id: TaskId, task: Task) {
        let slot = self.own.slot;
        match task {
            Task::Snapshot => {
                if let Some((next, id)) = self.shared.snapshots.ask(slot, id) {
                    assert_eq!(next, slot, "no group waits while a snapshot could begin");
                    self.user.snapshot(id);
                }
            }
            Task::ReadLog { first, last } => {
                self.shared.old_log.ask(ReadRequest { slot, id, first, last });
            }
        }
    }

    fn dispatch_event(&mut self, event: Event) {
        let Self { shared, own, user } = self;
        let mut claim = None;
        match &event {
            Event::Committed { batch, .. } => {
                shared.metrics.committed.inc_by(batch.len() as u64);
                shared.metrics.batch_entries.observe(batch.len() as f64);
                own.committed = batch.last();
                // A caller may read the status right after a membership change is answered.
                own.is_urgent |= batch.members().is_some();
            }
            Event::Install(snapshot) => {
                // A later checkpoint may replace the snapshot before the apply thread reads it. The
                // claim keeps the file until then.
                claim = own.blobs.claim(snapshot.blob.id);
                if claim.is_none() {
                    return shared.fail(format!(
                        "{snapshot} must be installed but its blob is missing, which is a bug"
                    ));
                }
                own.committed = snapshot.index;

                // At startup, no new record names the snapshot.
                shared.net.scrub.state().snapshots.entry(own.group).or_insert(snapshot.blob);
            }
            Event::ReadReady { tokens, .. } => {
                // A leader has confirmed the commit index, so the queued commits include all that
                // the previous run can have exposed.
                own.is_behind = false;

                // The core's own read confirms the membership for the groups that follow this one.
                if own.freshness.asked.is_some() && tokens.contains(&NOBODY) {
                    own.freshness.take();
                }
            }
            Event::Refused { .. } => {
                shared.metrics.refused.inc();
            }
            Event::Transferred { .. } => own.is_urgent = true,
            Event::Unknown { .. } => {
                shared.metrics.unknown.inc();
            }
            Event::Members(members) => {
                let members = members.clone();
                return self.members(&members);
            }
            &Event::Leadership { role, leader, epoch } => {
                shared.metrics.elections.inc();
                info!(group = %own.group, %role, ?leader, %epoch, "leadership");
                own.is_urgent = true;
                shared.is_leader_news |= own.leader != leader;
                own.leader = leader;
                if let Some(published_state) = &own.published_state {
                    published_state.publish_leadership(Leadership { role, leader, epoch });
                }
            }
        }

        if let Err(violation) = user.handle_event(event, claim) {
            shared.fail(format!("{violation}: a bug"));
        }
    }
}

impl<L: HostedLog> Outlets<L> for GroupOutlets<'_> {
    fn persist(&mut self, position: Position, record: L::Record) {
        self.write(position, &record);
    }

    fn send(&mut self, to: NodeId, message: L::Message) {
        self.send_any(to, Delivery::of(&message), &message, &mut |out| {
            synod_codec::encode(&message, out);
        });
    }

    fn start(&mut self, id: TaskId, task: Task) {
        self.start_task(id, task);
    }

    /// Cancels a log read. An unwanted snapshot is harmless and is removed at the next checkpoint.
    fn abort(&mut self, id: TaskId) {
        self.shared.old_log.abort(self.own.slot, id);
    }

    fn emit(&mut self, event: Event) {
        self.dispatch_event(event);
    }
}
