//! The one verdict on whether a node can serve a group. For synod's own crates.
//!
//! The core reaches the verdict from the group's progress: see [`crate::core::verdict`]. Ports only
//! read it. Every health check fails on any [verdict](Health::verdict). On a [fault](Health::fault),
//! ports also refuse requests and close watchers, and the service takes no new work.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use synod_consensus::MemberRole;
use tokio::sync::watch;

use crate::NodeStatus;

/// The reason why a node is unfit to serve a group. A low disk is none: the node still serves reads
/// and deletions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Unfit {
    /// The disk completes no syncs, while a majority of the group works without it.
    DiskHung,
    /// The node lacks committed entries, because its disk has no room for them.
    OutOfRoom,
    /// The node's replica differs from that of a majority, and is not replaced yet.
    Differs,
    /// The group's [gate](crate::Gate) is closed.
    Gated,
    /// The node's replica waits for its comparison at the start.
    Unchecked,
    /// The node is no longer a member.
    Removed,
    /// The node has known no leader since its start, or for longer than an election takes.
    NoLeader,
    /// The group has not given the node its role, so its vote does not count.
    Joining,
    /// The state machine has stopped applying committed entries.
    Behind,
    /// A panic has stopped the state machine, until the node restarts.
    Stopped,
    /// A peer has refused this process, because another one runs with a copy of its directory.
    Duplicate,
}

#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct FaultReport {
    /// The kind of problem, for alerts.
    pub kind: &'static str,
    pub advice: &'static str,
}

impl Unfit {
    /// The report, if this is a *fault*: a defect of this node that stops the service here. For the
    /// other reasons, requests that need no current copy are still served.
    pub fn report(self) -> Option<FaultReport> {
        let (kind, advice) = match self {
            Self::DiskHung => (
                "disk_hung",
                "stop no other node; check the disk, or replace the node with `synod members replace`",
            ),
            Self::OutOfRoom => {
                ("copy_out_of_room", "free space on its disk; the node then catches up by itself")
            }
            Self::Stopped => (
                "service_stopped",
                "report the panic in its log, and restart the node; if the service stops again, keep the data directories and start a corrected program",
            ),
            Self::Differs => (
                "replica_differs",
                "keep the node running; it fetches the state of a node of that majority by itself",
            ),
            Self::Duplicate => (
                "node_duplicated",
                "stop the copy; if this process is the original, restart it afterwards",
            ),
            Self::Gated => (
                "upgrade_unfinished",
                "start every member on this release; remove one that is gone for good with `synod members remove`",
            ),
            Self::Unchecked | Self::Removed | Self::NoLeader | Self::Joining | Self::Behind => {
                return None;
            }
        };
        Some(FaultReport { kind, advice })
    }

    /// Whether this is a [fault](Self::report).
    pub fn is_fault(self) -> bool {
        self.report().is_some()
    }

    /// Whether this is a fault that other nodes may not have.
    pub(crate) fn is_local_fault(self) -> bool {
        self.is_fault() && self != Self::Gated
    }

    /// The message for a client that is refused for this reason.
    pub fn refusal(self) -> String {
        // The gate is closed on all nodes.
        let advice = if self == Self::Gated { "see `synod status`" } else { "use another node" };
        format!("this node does not serve: {self}; {advice}")
    }
}

impl fmt::Display for Unfit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::DiskHung => "its disk hangs: a sync has not completed for 10 s",
            Self::OutOfRoom => "its disk is full, and its copy lacks committed writes",
            Self::Differs => "its replica differs from the majority, and is being replaced",
            Self::Gated => "it waits for feature level 7, which needs every member upgraded and running, or removed",
            Self::Unchecked => "its replica is being compared with the others after the start",
            Self::Stopped => "a bug has stopped this service; its log is intact",
            Self::Duplicate => "another process is this node: its directory was copied",
            Self::Removed => "removed: this node is no member of the cluster",
            Self::NoLeader => "no leader is known",
            Self::Joining => "joining: it does not have its role yet, and its vote does not count",
            Self::Behind => "catching up: it has applied no committed entry for 10 s",
        })
    }
}

/// The current verdict on one group of a node. Clones share it. The default is always fit.
#[derive(Clone, Debug, Default)]
pub struct Health {
    verdict: watch::Sender<Option<Unfit>>,
    is_disk_hung: Arc<AtomicBool>,
    has_stopped_everywhere: Arc<AtomicBool>,
}

impl Health {
    /// The reason why health checks must fail, if any.
    pub fn verdict(&self) -> Option<Unfit> {
        *self.verdict.borrow()
    }

    /// The reason why clients must be sent elsewhere, if any.
    pub fn fault(&self) -> Option<Unfit> {
        self.verdict().filter(|unfit| unfit.is_fault())
    }

    /// Waits until there is a [fault](Self::fault).
    pub fn failed(&self) -> impl Future<Output = Unfit> + Send + use<> {
        self.wait_for(|verdict| verdict.filter(|unfit| unfit.is_fault()))
    }

    /// Waits until there is no [fault](Self::fault).
    pub fn recovered(&self) -> impl Future<Output = ()> + Send + use<> {
        self.wait_for(|verdict| (!verdict.is_some_and(Unfit::is_fault)).then_some(()))
    }

    /// Whether the disk hangs. If no majority works without it, that is no verdict: reads go on.
    pub fn is_disk_hung(&self) -> bool {
        self.is_disk_hung.load(Relaxed)
    }

    pub(crate) fn set_disk_hung(&self, is_hung: bool) {
        self.is_disk_hung.store(is_hung, Relaxed);
    }

    /// Whether panics have [stopped](Unfit::Stopped) so many replicas that no node serves the group.
    pub fn has_stopped_everywhere(&self) -> bool {
        self.has_stopped_everywhere.load(Relaxed)
    }

    pub(crate) fn set_stopped_everywhere(&self, has_stopped: bool) {
        self.has_stopped_everywhere.store(has_stopped, Relaxed);
    }

    /// Waits until the verdict is [`Unfit::Stopped`], which is final.
    pub fn stopped(&self) -> impl Future<Output = ()> + Send + use<> {
        self.wait_for(|verdict| (verdict == Some(Unfit::Stopped)).then_some(()))
    }

    fn wait_for<T>(
        &self,
        find: fn(Option<Unfit>) -> Option<T>,
    ) -> impl Future<Output = T> + Send + use<T> {
        let sender = self.verdict.clone();
        async move {
            let mut changes = sender.subscribe();
            loop {
                if let Some(found) = find(*changes.borrow_and_update()) {
                    return found;
                }
                changes.changed().await.expect("this future holds a sender");
            }
        }
    }

    /// Sets the verdict, and returns the previous one.
    pub(crate) fn publish(&self, verdict: Option<Unfit>) -> Option<Unfit> {
        let before = self.verdict();
        if before != verdict {
            self.verdict.send_replace(verdict);
        }
        before
    }
}

impl NodeStatus {
    /// The role of this node's directory in the group, if it has one.
    pub fn role(&self) -> Option<MemberRole> {
        let member = self.log.members.member(self.log.node)?;

        // The member with this id may still be the directory that this one replaces.
        let is_own = match &member.contact {
            Some(contact) => contact.incarnation == self.incarnation,
            None => !self.incarnation.is_newcomer(),
        };
        is_own.then_some(member.seat)
    }

    /// The role of this node's directory in the group, unless a change of members is unfinished.
    pub fn settled_role(&self) -> Option<MemberRole> {
        self.role().filter(|_| self.log.members_settled && !self.log.members.is_joint())
    }
}
