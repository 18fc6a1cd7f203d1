//! The decisions by which servers that run from `zoo.cfg` form one cluster, in any order of starts.
//!
//! A server with an empty disk cannot know whether it is new, or has lost votes and writes. It
//! therefore starts in no cluster, and asks the others until their answers allow a [`Step`]:
//!
//! ```text
//!              ┌── Found ─────▶ founder of a cluster with a random id ──┐
//!   waiting ───┼── TakeSeat ──▶ founder of that cluster ────────────────┼──▶ serves
//!      ▲       └── Join ──────▶ newcomer ── Add, Promote ───────────────┘
//!      └────────── Leave, only without data ──┘
//! ```
//!
//! 1. A cluster is founded only by a majority of empty voters that reach no server with data. Its id
//!    is new, so the logs of two foundings never mix.
//! 2. Each founder's vote, its seat, goes to one disk only. [`Seats`] has the proof.
//! 3. Any other disk gets its vote from the leader, once it has caught up ([`next_change`]).
//! 4. A server reports a role only once its vote counts ([`may_serve`]).
//! 5. Running servers with ZooKeeper's files go first, so that empty ones cannot outvote them.
//!
//! The tests explore all orders of these steps, with crashes, lost disks and partitions.

#[cfg(test)]
mod tests;

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use synod_engine::{SmallMap, SmallSet};

/// Time for which the answers must stay the same before a mere majority founds a cluster. Servers that
/// are started together appear within it, and so does one that restarts as a founder.
const FOUNDING_DELAY_MS: u64 = 2_000;
/// Time without a leader after which no election is expected to succeed.
const STALL_TIMEOUT_MS: u64 = 10_000;

synod_engine::rules! {
    /// The rules that the membership depends on.
    pub trait Rules {
        /// A server without data waits for answers that allow a step, and revises a step that led nowhere.
        fn keeps_deciding;
        /// No cluster is founded while a server with data answers.
        fn data_prevents_founding;
        /// A seat is free only if a server has known all claims since the founding.
        fn seat_needs_witness;
        /// A seat in a cluster with data is claimed from every server that may be running.
        fn claim_reaches_all;
        /// A listed voter serves only once it has its vote.
        fn role_needs_vote;
    }
}

/// One server's knowledge of the founders that have never run.
///
/// A founder that has never run has forgotten nothing, so it may vote at once, even without a leader.
/// Only the server that began the founding, and those that copy its knowledge, are witnesses of that.
/// A claim must reach every running witness. A restart ends that role, because a server misses claims
/// while it is down. It still knows that the seats of the servers that it has met are taken.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Seats {
    /// The first voters. Empty unless this server is a witness.
    pub founders: SmallSet<u64>,
    /// The servers that have claimed their seat, or have run in the cluster.
    pub taken: SmallSet<u64>,
}

/// A server's description of itself.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Standing {
    /// The cluster of its disk. `None` while it waits.
    pub cluster: Option<u64>,
    /// The name of its replicated log. `None` from a release that does not report it.
    pub log: Option<String>,
    /// The voters in its file.
    pub voters: SmallSet<u64>,
    /// Whether its log may hold a client's write.
    pub has_data: bool,
    /// Whether it has files of ZooKeeper, and may still offer them as a founder.
    pub has_files: bool,
    /// The leader that it knows.
    pub leader: Option<u64>,
    /// The hosts of the servers that its tree lists.
    pub hosts: SmallSet<String>,
    /// Its knowledge of the founders.
    pub seats: Seats,
}

/// The result of asking another server.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Answer {
    /// Its machine refuses the connection, so it does not run.
    Down,
    /// There is no usable answer. The server may be running.
    Silent,
    Runs(Standing),
}

/// All that a server knows after one round of questions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct View {
    pub id: u64,
    /// The server itself.
    pub own: Standing,
    /// Whether its disk needs a leader's admission.
    pub is_newcomer: bool,
    /// Whether it is a member, and knows a leader.
    pub has_leader: bool,
    /// The other servers in its file.
    pub others: SmallMap<u64, Answer>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Step {
    /// The server keeps its current state.
    Stay,
    /// Begin a cluster with a new id, as the first witness.
    Found,
    /// Claim the seat in this cluster from all servers, and start as a founder if that [is granted](Seats::is_free).
    TakeSeat(u64),
    /// Start as a newcomer of this cluster.
    Join(u64),
    /// Give up a disk without data, and wait again.
    Leave,
    /// Ask the leader for a place as an observer, since the leader's file may lack this server.
    Enrol,
    /// Do not serve, and report the reason.
    Refuse(Obstacle),
}

/// The reason why a server cannot go on by itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Obstacle {
    /// Too few servers run to found a cluster.
    TooFew,
    /// The cluster has data, and no majority of its voters runs with it.
    NoMajority,
    /// This other server runs another kind of log.
    OtherLog(u64),
    /// This other server would found the cluster with other voters.
    OtherVoters(u64),
    /// This other server has the data of another cluster.
    Split(u64),
}

impl Seats {
    /// Whether the knowledge of all running members proves that the seat of `id` was never used. A
    /// server must start with the same `voters` as the other founders.
    pub fn is_free<'a>(
        all: impl Iterator<Item = &'a Self> + Clone,
        id: u64,
        voters: &SmallSet<u64>,
        rules: impl Rules,
    ) -> bool {
        let has_witness = all.clone().any(|seats| seats.founders == *voters);
        let is_taken = all.into_iter().any(|seats| seats.taken.contains(&id));
        voters.contains(&id) && !is_taken && (has_witness || !rules.seat_needs_witness())
    }

    /// Adds the knowledge of the other members.
    pub fn learn(&mut self, view: &View) {
        for (id, other) in view.members_of(view.own.cluster) {
            self.taken.insert(id);
            self.taken.extend(&other.seats.taken);

            // Until a cluster has data, claims skip silent servers. It must have one witness only.
            if self.founders.is_empty() && other.has_data {
                self.founders.clone_from(&other.seats.founders);
            }
        }
    }
}

impl View {
    /// Decides the next step. The view has been the same for `steady_ms`.
    pub fn decide(&self, steady_ms: u64, rules: impl Rules) -> Step {
        if self.own.cluster.is_none() {
            return self.while_waiting(steady_ms, rules);
        }

        // The servers that are a majority of the file go on. Clients must not reach both trees.
        let own_side = self.members_of(self.own.cluster).map(|(id, _)| id).chain([self.id]);
        let foreign = self.running().find(|(id, other)| {
            other.has_data && other.cluster != self.own.cluster && self.own.voters.contains(id)
        });
        if let Some((id, _)) = foreign.filter(|_| self.own.has_data && !self.is_majority(own_side))
        {
            return Step::Refuse(Obstacle::Split(id));
        }
        if self.has_leader {
            return Step::Stay;
        }

        let is_stalled = steady_ms >= STALL_TIMEOUT_MS;
        if !self.own.has_data && rules.keeps_deciding() && self.is_misplaced(is_stalled) {
            return Step::Leave;
        }
        match self.leaders().any(|cluster| Some(cluster) == self.own.cluster) {
            true if !self.own.voters.contains(&self.id) => Step::Enrol,
            false if is_stalled => Step::Refuse(Obstacle::NoMajority),
            true | false => Step::Stay,
        }
    }

    fn while_waiting(&self, steady_ms: u64, rules: impl Rules) -> Step {
        let has_other_log = |other: &Standing| other.log.is_some() && other.log != self.own.log;
        let mut members = self.running().filter(|(_, other)| other.cluster.is_some());
        if let Some((id, _)) = members.find(|(_, other)| has_other_log(other)) {
            return Step::Refuse(Obstacle::OtherLog(id));
        }

        // The first majority of founders decides which files are taken over.
        let has_no_data = self.running().all(|(_, other)| !other.has_data);
        let has_files = |(id, other): (u64, &Standing)| {
            other.has_files && self.own.voters.contains(&id) && other.voters == self.own.voters
        };
        if has_no_data && !self.own.has_files && self.members_of(None).any(has_files) {
            return Step::Stay;
        }

        // A seat comes first: a newcomer leaves the cluster with one voter less until it has caught up.
        let clusters = SmallSet::from_iter(self.running().filter_map(|(_, other)| other.cluster));
        let led = Vec::from_iter(SmallSet::from_iter(self.leaders()));
        let mut candidates = clusters.iter().filter(|cluster| led.is_empty() || led == [**cluster]);
        if let Some(cluster) = candidates.find(|cluster| self.has_seat_in(**cluster, rules)) {
            return Step::TakeSeat(*cluster);
        }
        if let [cluster] = led[..] {
            // Between two trees, an empty server must not tip the majority: it may have held the other.
            let mut with_data = self.running().filter(|(_, other)| other.has_data);
            if with_data.all(|(_, other)| other.cluster == Some(cluster))
                || self.is_majority(self.members_of(Some(cluster)).map(|(id, _)| id))
            {
                return Step::Join(cluster);
            }
        }
        if !has_no_data && rules.data_prevents_founding() {
            let is_stalled = steady_ms >= STALL_TIMEOUT_MS;
            return if is_stalled { Step::Refuse(Obstacle::NoMajority) } else { Step::Stay };
        }
        if !rules.keeps_deciding() {
            return Step::Found;
        }

        let agrees = |other: &Standing| other.voters == self.own.voters && !has_other_log(other);
        let ready = self.members_of(None).filter(|(_, other)| agrees(other)).map(|(id, _)| id);
        let ready: SmallSet<_> =
            ready.chain([self.id]).filter(|id| self.own.voters.contains(id)).collect();
        let peers =
            self.members_of(None).filter(|(_, other)| other.has_files == self.own.has_files);
        let peers = peers.map(|(id, _)| id).chain([self.id]);
        let peers: SmallSet<_> = peers.filter(|id| ready.contains(id)).collect();

        // A silent server may have data, and only be slow. Servers without files need time to notice
        // this one's, before it restarts.
        let delay_ms = if self.has_silent() { STALL_TIMEOUT_MS } else { FOUNDING_DELAY_MS };
        if steady_ms < delay_ms && peers != self.own.voters {
            return Step::Stay;
        }
        if self.is_majority(ready.iter().copied()) {
            // One server begins, and the others take their seats from it. The founders of a failed
            // attempt leave first, or several attempts could divide the servers again and again.
            let is_clear = clusters.is_empty() || !rules.data_prevents_founding();
            let begins = peers.first() == Some(&self.id) && is_clear;
            return if begins { Step::Found } else { Step::Stay };
        }
        Step::Refuse(match self.members_of(None).find(|(_, other)| !agrees(other)) {
            Some((id, other)) if has_other_log(other) => Obstacle::OtherLog(id),
            Some((id, _)) => Obstacle::OtherVoters(id),
            None => Obstacle::TooFew,
        })
    }

    fn has_seat_in(&self, cluster: u64, rules: impl Rules) -> bool {
        let mut with_data = self.running().filter(|(_, other)| other.has_data).peekable();
        // A silent witness would miss the claim, and could grant the seat again.
        let may_miss_witness =
            with_data.peek().is_some() && self.has_silent() && rules.claim_reaches_all();
        let seats = self.members_of(Some(cluster)).map(|(_, other)| &other.seats);
        !may_miss_witness
            && with_data.all(|(_, other)| other.cluster == Some(cluster))
            && Seats::is_free(seats, self.id, &self.own.voters, rules)
    }

    /// Whether a server without data and without a leader gains by starting again.
    fn is_misplaced(&self, is_stalled: bool) -> bool {
        let members = || self.members_of(self.own.cluster);
        if self.leaders().any(|cluster| Some(cluster) == self.own.cluster) {
            // A leader admits newcomers only. It refuses a second disk in a founder's seat.
            return is_stalled && !self.is_newcomer;
        }
        if self.leaders().next().is_some() {
            return true;
        }
        // A founder's vote may be needed as soon as another server returns.
        if !is_stalled || !self.is_newcomer && members().any(|(_, other)| other.has_data) {
            return false;
        }
        self.is_newcomer || self.is_majority(self.running().map(|(id, _)| id).chain([self.id]))
    }

    /// The clusters that have a leader. After `reconfig`, the file may lack that server, and the word of
    /// its followers must do.
    fn leaders(&self) -> impl Iterator<Item = u64> {
        let is_unlisted = |id: u64| id != self.id && !self.others.contains_key(&id);
        let led = self.running().filter(move |(id, other)| {
            other.leader.is_some_and(|leader| leader == *id || is_unlisted(leader))
        });
        led.filter_map(|(_, other)| other.cluster)
    }

    fn has_silent(&self) -> bool {
        self.others.values().any(|answer| *answer == Answer::Silent)
    }

    fn running(&self) -> impl Iterator<Item = (u64, &Standing)> + Clone {
        self.others.iter().filter_map(|(id, answer)| match answer {
            Answer::Runs(standing) => Some((*id, standing)),
            Answer::Down | Answer::Silent => None,
        })
    }

    /// The running servers of `cluster`, or the waiting ones.
    pub fn members_of(
        &self,
        cluster: Option<u64>,
    ) -> impl Iterator<Item = (u64, &Standing)> + Clone {
        self.running().filter(move |(_, other)| other.cluster == cluster)
    }

    fn is_majority(&self, ids: impl Iterator<Item = u64>) -> bool {
        2 * ids.filter(|id| self.own.voters.contains(id)).count() > self.own.voters.len()
    }
}

/// A server's role in a file or in a log.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Role {
    Voter,
    /// The server only receives the log.
    Observer,
}

/// The disk with which a server runs in the leader's cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Disk {
    /// The disk that the members count on.
    Known,
    /// Any other disk.
    New,
}

/// A change of one member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Change {
    /// Add the server without a vote.
    Add,
    /// Give it a vote, once it has caught up.
    Promote,
    /// Take its vote away.
    Demote,
    Remove,
}

/// The leader's next change for a server with these roles in its list and in its log. `disk` is `None`
/// unless the server runs.
pub fn next_change(
    listed: Option<Role>,
    member: Option<Role>,
    disk: Option<Disk>,
) -> Option<Change> {
    match (listed, member, disk) {
        // A new disk has forgotten the member's votes. A server that runs with its own disk stays even
        // if it is not listed: during a rolling restart, the leader may still have the old file.
        (_, Some(_), Some(Disk::New)) | (None, Some(_), None) => Some(Change::Remove),
        (Some(_), None, Some(_)) => Some(Change::Add),
        (Some(Role::Voter), Some(Role::Observer), Some(Disk::Known)) => Some(Change::Promote),
        (Some(Role::Observer), Some(Role::Voter), Some(Disk::Known)) => Some(Change::Demote),
        _ => None,
    }
}

/// Whether a server may begin to serve, given its committed role in each log. Operators stop the next
/// server as soon as this one reports a role.
pub fn may_serve(listed: Option<Role>, logs: &[Option<Role>], rules: impl Rules) -> bool {
    let must_vote = listed == Some(Role::Voter) && rules.role_needs_vote();
    logs.iter().all(|role| role.is_some_and(|role| role == Role::Voter || !must_vote))
}
