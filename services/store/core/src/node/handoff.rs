//! Hinted handoff: a pass over this node's hints, one page at a time.
//!
//! A hint names no node. It is sent to the current owners of its row, and removed once all of them
//! have it. Membership changes therefore do not affect stored hints.

use alloc::vec::Vec;

use synod_engine::{Instant, NodeId};

use super::cluster::Cluster;
use super::poll::Poll;
use crate::layout::{Nodes, Owners};
use crate::{Address, Job, Outcome};

/// The handoff in one epoch.
#[derive(Clone, Debug, Default)]
pub(super) struct Handoff {
    pass: Option<Pass>,
    /// The nodes that have been writable ever since the last pass began.
    offered: Nodes,
    is_done: bool,
}

#[derive(Clone, Debug)]
struct Pass {
    id: u64,
    deadline: Instant,
    /// Whether every hint so far was handed off.
    is_clean: bool,
    /// The page in flight to its owners; `None` while the disk is read.
    page: Option<Page>,
}

#[derive(Clone, Debug)]
struct Page {
    hints: Vec<(Address, u64)>,
    until: Address,
    poll: Poll,
}

impl Handoff {
    /// Whether no hint of an earlier epoch is left.
    pub(super) fn is_done(&self) -> bool {
        self.is_done
    }

    pub(super) fn awaits(&self, id: u64) -> bool {
        self.pass.as_ref().is_some_and(|pass| pass.id == id)
    }

    pub(super) fn tick(&mut self, cluster: &mut Cluster) {
        self.offered = self.offered & cluster.writable;
        self.pass.take_if(|pass| pass.deadline <= cluster.now);
        let has_work = !self.is_done || cluster.holdings.is_some_and(|holdings| holdings.hints > 0);
        // While a node is away, its hints are not read again and again.
        let has_hope =
            cluster.writable != self.offered || cluster.writable == cluster.layout.everybody.all();
        if self.pass.is_none() && has_work && has_hope {
            self.offered = cluster.writable;
            self.read(cluster, Address::FIRST, true);
        }
    }

    fn read(&mut self, cluster: &mut Cluster, from: Address, is_clean: bool) {
        let id = cluster.id();
        cluster.ask(cluster.config.node, id, Job::Hints(from));
        self.pass = Some(Pass { id, deadline: cluster.deadline(), is_clean, page: None });
    }

    pub(super) fn replied(&mut self, cluster: &mut Cluster, from: NodeId, outcome: Outcome) {
        let (Some(mut pass), layout) = (self.pass.take(), cluster.layout.clone()) else { return };
        let owners = |address: &Address| layout.owners_of(address).all();
        let page = match (pass.page.take(), outcome) {
            (Some(mut page), outcome) => {
                page.poll.count(&layout, from, &outcome);
                page
            }
            // The pass has ended, and its removals are durable.
            (None, Outcome::Rows(rows, _)) if rows.is_empty() => {
                return self.is_done |= pass.is_clean;
            }
            (None, Outcome::Rows(rows, until)) => {
                let mut poll = Poll::default();
                let all =
                    rows.iter().fold(Nodes::default(), |all, (address, _)| all | owners(address));
                poll.ask(cluster, pass.id, all & cluster.writable, |node| {
                    let theirs =
                        rows.iter().filter(|(address, _)| owners(address).meets(layout.one(node)));
                    Job::Merge(theirs.cloned().collect())
                });
                let hints = rows.into_iter().map(|(address, row)| (address, row.checksum()));
                Page { hints: hints.collect(), until, poll }
            }
            (None, _) => return,
        };
        if !page.poll.awaited().is_empty() {
            self.pass = Some(Pass { page: Some(page), deadline: cluster.deadline(), ..pass });
            return;
        }
        let Page { mut hints, until, poll } = page;
        let count = hints.len();
        hints.retain(|(address, _)| {
            let Owners { old, new } = layout.owners_of(address);
            // A node whose disk is full must be able to leave.
            let excused =
                if old.meets(poll.done) { cluster.up - cluster.writable } else { Nodes::default() };
            (((old - excused) | new) - poll.done).is_empty()
        });
        let is_clean = pass.is_clean && hints.len() == count;
        cluster.notify(cluster.config.node, Job::Unhint(hints));
        self.read(cluster, until, is_clean);
    }
}
