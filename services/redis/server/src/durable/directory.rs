//! This node's knowledge of the others: their addresses for clients, and their progress.
//!
//! Each node sends its [`Card`] to the leader twice a second, and receives the leader's [`View`].
//! Nothing is stored in the log. A node has a view only while it reaches the current leader, so a
//! node that is cut off names no master.

mod exchange;

use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_consensus::{Index, Member, MemberRole, Peer, Role};
use synod_engine::{NodeId, SmallMap};
use synod_error::ErrorMessage;
use synod_io::sync::lock;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout, timeout_at};

pub(super) use self::exchange::{fail_over, run};
use super::node::Node;
use crate::front::Front;

/// Time after the loss of a leader in which callers wait for the next one. An election with the
/// default timeouts is shorter.
const ELECTION_WAIT: Duration = Duration::from_secs(1);

/// Time in which a new leader's followers answer it. Before that, a silent one is not known to be down.
const ANSWER_TIME: Duration = Duration::from_millis(100);

/// A node's description of itself.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Card {
    pub node: NodeId,
    pub master_name: String,
    /// The announced address of the port for data.
    pub address: String,
    /// The announced address of the port for Sentinel, if that is open.
    pub sentinel_address: Option<String>,
    pub run_id: u64,
    /// Whether the node passes its health checks.
    pub is_fit: bool,
}

/// A member other than the leader.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Follower {
    pub node: NodeId,
    /// Absent if the member has not reported since the leader's start, or is hidden from clients.
    pub card: Option<Card>,
    /// False for an arbiter.
    pub has_copy: bool,
    pub has_vote: bool,
    /// Whether the member could take the lead and keep it.
    pub may_lead: bool,
    /// Whether the member has answered the leader recently.
    pub is_connected: bool,
    pub receives_snapshot: bool,
    /// The index up to which the member has stored the leader's log.
    pub offset: u64,
    /// The age of the last state of the leader that the member has completely.
    pub lag_s: u64,
}

impl Follower {
    /// Whether clients should use the member.
    pub(super) fn is_up(&self) -> bool {
        self.is_connected && self.card.as_ref().is_some_and(|card| card.is_fit)
    }
}

/// The cluster as its leader sees it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct View {
    pub leader: Card,
    pub epoch: u64,
    /// The index of the leader's last entry.
    pub offset: u64,
    pub followers: Vec<Follower>,
}

impl View {
    pub(super) fn connected_replicas(&self) -> impl Iterator<Item = &Follower> {
        self.followers.iter().filter(|follower| follower.has_copy && follower.is_connected)
    }

    /// The members with a copy whose address is known, connected or not.
    pub(super) fn replicas(&self) -> impl Iterator<Item = (&Follower, &Card)> {
        let with_copy = self.followers.iter().filter(|follower| follower.has_copy);
        with_copy.filter_map(|follower| Some((follower, follower.card.as_ref()?)))
    }

    /// The known cards, each with whether its node is connected.
    pub(super) fn cards(&self) -> impl Iterator<Item = (&Card, bool)> {
        let followers = self.followers.iter();
        let cards = followers.filter_map(|other| Some((other.card.as_ref()?, other.is_connected)));
        cards.chain([(&self.leader, true)])
    }

    /// The number of votes that elect a leader.
    pub(super) fn quorum(&self) -> usize {
        let voters = 1 + self.followers.iter().filter(|follower| follower.has_vote).count();
        voters / 2 + 1
    }
}

/// The parts of a card that exist once the port for data is open.
pub(super) struct Announcement {
    pub address: String,
    /// The connections of the port for Sentinel. Their thread also runs the directory, so that a
    /// long script delays neither.
    pub sentinel: Arc<Front>,
}

#[derive(Default)]
pub(super) struct Directory {
    pub(super) own: OnceLock<Announcement>,
    /// The announced address of the port for Sentinel, or the reason why that is not open.
    pub(super) sentinel_port: Mutex<Option<Result<String, ErrorMessage>>>,
    view: watch::Sender<Option<Arc<View>>>,
    /// The times at which the last view arrived, and at which the node last lost its view.
    received_at: Mutex<Option<Instant>>,
    lost_at: Mutex<Option<Instant>>,
    /// The time of the last change of the leader.
    elected_at: Mutex<Option<Instant>>,
    /// Ends the pause before the next exchange.
    wants_view: Notify,
    /// The cards outlive a leader, so that the next one can still list a dead node.
    cards: Mutex<SmallMap<NodeId, Card>>,
    /// For each follower, an index that it has to reach, and the time when that was the leader's last.
    marks: Mutex<SmallMap<NodeId, (Index, Instant)>>,
    /// Held by the leader while it hands over at a client's request.
    handover: tokio::sync::Mutex<()>,
}

impl Directory {
    /// The last view of the current leader.
    pub(super) fn view(&self) -> Option<Arc<View>> {
        self.view.borrow().clone()
    }

    pub(super) fn view_age(&self) -> Option<Duration> {
        lock(&self.received_at).map(|received_at| received_at.elapsed())
    }

    pub(super) fn changes(&self) -> watch::Receiver<Option<Arc<View>>> {
        self.view.subscribe()
    }

    /// Asks the leader at once, and waits for the next view.
    pub(super) async fn next_view(&self) -> Option<Arc<View>> {
        let mut changes = self.changes();
        self.wants_view.notify_one();
        changes.changed().await.ok()?;
        self.view()
    }

    /// The view, if its leader serves clients. Waits for the end of an election that has just begun.
    pub(super) async fn usable_view(&self) -> Option<Arc<View>> {
        let (mut changes, lost_at) = (self.changes(), *lock(&self.lost_at));
        if let Some(lost_at) = lost_at {
            timeout_at(lost_at + ELECTION_WAIT, changes.wait_for(Option::is_some)).await.ok();
        }
        self.view().filter(|view| view.leader.is_fit)
    }

    /// Waits briefly for the view of another leader than `old_leader`.
    pub(super) async fn await_successor(&self, old_leader: NodeId) {
        let is_new = |view: &Option<Arc<View>>| {
            view.as_ref().is_some_and(|view| view.leader.node != old_leader && view.leader.is_fit)
        };
        timeout(ELECTION_WAIT, self.changes().wait_for(is_new)).await.ok();
    }

    pub(super) fn sentinel_address(&self) -> Option<String> {
        lock(&self.sentinel_port).clone()?.ok()
    }

    fn publish(&self, view: Option<View>) {
        match &view {
            Some(view) => {
                lock(&self.cards).extend(view.cards().map(|(card, _)| (card.node, card.clone())));
                *lock(&self.received_at) = Some(Instant::now());
            }
            None if self.view().is_some() => *lock(&self.lost_at) = Some(Instant::now()),
            None => {}
        }
        self.view.send_replace(view.map(Arc::new));
    }
}

impl Node {
    pub(super) fn announcement(&self) -> &Announcement {
        self.directory.own.get().expect("the port for data is open")
    }

    fn card(&self) -> Card {
        Card {
            node: self.id,
            master_name: self.settings.master_name().into(),
            address: self.announcement().address.clone(),
            sentinel_address: self.directory.sentinel_address(),
            run_id: self.serving().front.run_id,
            is_fit: self.is_fit(),
        }
    }

    /// Whether the node passes its health checks.
    pub(super) fn is_fit(&self) -> bool {
        !self.is_cut_off() && self.log().health().verdict().is_none()
    }

    /// The view of this node, if it leads.
    fn own_view(&self) -> Option<View> {
        let log = self.log().status().log;
        let own_priority = log.members.member(self.id).map_or(0, |member| member.priority);
        let is_new = lock(&self.directory.elected_at).is_none_or(|at| at.elapsed() < ANSWER_TIME);
        if log.role != Role::Leader || is_new && log.peers.iter().any(|peer| !peer.heard) {
            return None;
        }
        let leader = self.card();

        let (mut cards, mut marks) = (lock(&self.directory.cards), lock(&self.directory.marks));
        cards.retain(|node, _| log.members.contains(*node));
        marks.retain(|node, _| log.members.contains(*node));
        let mut describe = |peer: &Peer, member: &Member| {
            let mark = marks.entry(peer.node).or_insert((log.last, Instant::now()));
            if peer.heard && peer.matched >= mark.0 {
                *mark = (log.last, Instant::now());
            }
            let is_hidden = member.contact.as_ref().is_some_and(|own| !own.serves_clients());
            Follower {
                node: peer.node,
                card: cards.get(&peer.node).filter(|_| !is_hidden).cloned(),
                has_copy: member.seat != MemberRole::Arbiter,
                has_vote: member.seat != MemberRole::Learner,
                // A leader of higher priority would take the lead back at once.
                may_lead: member.seat == MemberRole::Voter
                    && member.priority >= own_priority.max(1),
                is_connected: peer.heard,
                receives_snapshot: peer.installs,
                offset: peer.matched.0,
                lag_s: mark.1.elapsed().as_secs(),
            }
        };
        let peers = log.peers.iter().filter(|peer| peer.node != self.id);
        let followers =
            peers.filter_map(|peer| Some(describe(peer, log.members.member(peer.node)?))).collect();
        Some(View { leader, epoch: log.epoch.0, offset: log.last.0, followers })
    }
}
