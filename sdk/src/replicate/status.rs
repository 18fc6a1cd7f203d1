//! The state of a node as its program sees it.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use synod_consensus::{MemberRole, Outcome};
use synod_io::sync::lock;
use synod_runtime::{Disk, NodeStatus, Standing};

use super::replica::Replica;
use super::standby::Stage;

/// Interval at which a watch looks for changes other than those of the leader.
const POLL: Duration = Duration::from_millis(50);
const JOINING: &str = "it waits to be added to a running group, because its directory was created \
    with `joins`; for a new group, empty the directories, start without `joins`, and call `Node::found`";

/// A node's view of itself and of its group. A node that is cut off has an outdated one.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Status {
    /// The node's own role.
    pub role: Role,
    /// The id of the leader, if the node knows one.
    pub leader: Option<u64>,
    /// The members, in the order of their ids.
    pub members: Vec<Member>,
    /// The reason why the node is not healthy, if there is one. Use it for a health check.
    pub problem: Option<String>,
    /// See [`Node::disputed_with`](super::Node::disputed_with).
    pub disputed_with: Vec<u64>,
    /// The index of the last log entry that the node has applied.
    pub applied: u64,
    /// The number of entries that the node knows to be committed, and has not applied. For entries that
    /// have not reached it, see [`Member::lag`] at the leader.
    pub lag: u64,
    /// Whether the program has a later [`state_version`](super::Service::state_version) than the group.
    /// The node then votes and stores the log, but skips the commands, and passes all calls on.
    pub is_standby: bool,
}

/// The part that a node has in its group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Role {
    /// The node orders the commands. Another node may already have replaced it.
    Leader,
    /// The node votes, and does not lead.
    Follower,
    /// The node has the state, and no vote.
    Learner,
    /// The node waits to be added.
    Joining,
    /// The node is no longer a member, and can be shut down.
    Removed,
    /// The node has failed, or was shut down.
    Stopped,
}

/// A member of a group.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Member {
    /// The member's id.
    pub id: u64,
    /// The member's `host:port`, if this node knows it.
    pub address: Option<String>,
    /// Whether it votes. If not, it is a learner.
    pub is_voter: bool,
    /// Whether it is this node, or connected to it. A node sees a dead machine after some seconds.
    pub is_connected: bool,
    /// The number of committed entries that the member has not stored. Only the leader knows it.
    pub lag: Option<u64>,
}

impl Status {
    pub(super) fn of(replica: &Replica) -> Self {
        let handle = &replica.handle;
        let status = handle.status();
        let has_caught_up = replica.has_caught_up.load(Relaxed);
        let is_standby = replica.program.stage() != Stage::Serving;
        let is_stopped = replica.has_stopped.load(Relaxed);
        let verdict = handle.health().verdict();
        let role = match status.role() {
            _ if is_stopped => Role::Stopped,
            _ if verdict == Some(synod_runtime::Unfit::Removed) => Role::Removed,
            None => Role::Joining,
            Some(MemberRole::Learner) => Role::Learner,
            Some(_) if status.log.role == synod_consensus::Role::Leader => Role::Leader,
            Some(_) => Role::Follower,
        };
        let comparison = handle.comparison();
        let kept = comparison.as_ref().and_then(|comparison| comparison.kept_states().pop());
        let disputed_with = match comparison.map(|comparison| comparison.standing) {
            Some(Standing::Disputed(others)) => others.iter().map(|other| other.0).collect(),
            Some(Standing::Unknown | Standing::Agrees | Standing::Differs) | None => Vec::new(),
        };

        let leader = status.log.leader.filter(|_| !is_stopped).map(|leader| leader.0);

        // A state on disk takes no further snapshot, which would end the problem, unless a peer needs one.
        let is_awaited = status.log.peers.iter().any(|peer| peer.matched < status.log.snapshot);
        let needs_snapshots = replica.program.own.state.is_some() || is_awaited;
        let split = replica.split();
        let obstacle = replica.founding.obstacle();
        let standby_problem = lock(&replica.standby_problem).clone().filter(|_| is_standby);
        let problem = match verdict {
            _ if is_stopped => Some("it has stopped".into()),
            _ if split.is_some() => split,
            _ if obstacle.is_some() => obstacle,
            _ if role == Role::Joining && leader.is_none() => Some(JOINING.into()),
            Some(unfit) => Some(unfit.to_string()),
            None if leader.is_none() => Some(synod_runtime::Unfit::NoLeader.to_string()),
            None if !has_caught_up => Some("it has not caught up since its start".into()),
            None if standby_problem.is_some() => standby_problem,
            None if status.disk == Disk::Low => Some("its disk is nearly full".into()),
            None if !disputed_with.is_empty() => {
                Some("its state differs from that of other nodes".into())
            }
            None if kept.is_some() => kept.map(|file| {
                format!(
                    "it has given up a state that differed; move {} out of its folder to end this",
                    file.display()
                )
            }),
            None if replica.views.available_permits() == 0 => {
                Some("too many queries are running".into())
            }
            None => lock(&replica.program.snapshot_failure).clone().filter(|_| needs_snapshots),
        };

        let applied = status.log.applied.0;
        let lag = status.log.commit.0.saturating_sub(applied);
        let members = members(replica, &status);
        Self { role, leader, members, problem, disputed_with, applied, lag, is_standby }
    }

    /// The status without the numbers that change with each write.
    fn without_progress(mut self) -> Self {
        self.applied = 0;
        self.lag = 0;
        self.members.iter_mut().for_each(|member| member.lag = None);
        self
    }
}

fn members(replica: &Replica, status: &NodeStatus) -> Vec<Member> {
    let log = &status.log;
    let stored = |node| match log.peers.iter().find(|peer| peer.node == node) {
        Some(peer) => Some(peer.matched),
        None => (node == log.node && log.role == synod_consensus::Role::Leader).then_some(log.last),
    };
    let members = log.members.iter().map(|member| Member {
        id: member.node.0,
        address: replica.address_of(member.node),
        is_voter: member.seat != MemberRole::Learner,
        is_connected: member.node == log.node
            || status.peers.iter().any(|peer| peer.node == member.node && peer.version.is_some()),
        lag: stored(member.node).map(|stored| log.commit.0.saturating_sub(stored.0)),
    });
    members.collect()
}

/// Notes when the node has caught up. Without this, one that waits for a snapshot would look healthy.
pub(super) async fn catch_up(replica: Arc<Replica>) {
    while !matches!(replica.handle.query(None).await, Outcome::Done(_)) {
        tokio::time::sleep(POLL).await;
    }
    replica.has_caught_up.store(true, Relaxed);
}

/// Follows the [`Status`] of a node. It does not keep the node running.
pub struct Watch {
    pub(super) replica: Arc<Replica>,
    pub(super) last: Option<Status>,
}

impl Watch {
    /// Returns the status at once the first time, and then when it has changed. Brief states may be
    /// skipped, and a new applied index or lag alone is no change. After [`Role::Stopped`], it returns `None`.
    pub async fn next(&mut self) -> Option<Status> {
        if self.last.as_ref().is_some_and(|last| last.role == Role::Stopped) {
            return None;
        }
        let mut leaders = self.replica.handle.leader_changes();
        loop {
            let status = Status::of(&self.replica);
            let compared = Some(status.clone().without_progress());
            if self.last != compared {
                self.last = compared;
                return Some(status);
            }
            tokio::select! {
                Ok(()) = leaders.changed() => {}
                () = tokio::time::sleep(POLL) => {}
            }
        }
    }
}
