//! A put or a deletion, in three phases.
//!
//! 1. A write without a context reads the versions of R owners, which it will replace.
//! 2. One owner, the *author*, creates the version. The author is an old owner: a new one may lack
//!    its own earlier versions, which the new dot would cover.
//! 3. The author's row is sent to all other owners.
//!
//! From feature level 7, the author may return its row before its sync, and reports the sync in a second
//! reply. All owners then sync at the same time, and each counts towards W only after its own sync.
//!
//! A *weak deletion* has no context, and its quorums need not overlap with earlier writes. A value
//! that it missed would survive. It therefore reads every owner that is up in phase 1. If that may
//! miss values, it also deletes all versions with an earlier timestamp.
//!
//! A weak write with a deadline is a deletion that takes effect later. A value that it missed would
//! be all that is left after the deadline, so it also deletes by timestamp.

use alloc::format;
use alloc::string::String;

use bytes::Bytes;
use synod_engine::NodeId;

use super::calls::{Caller, seal};
use super::cluster::Cluster;
use super::poll::Poll;
use crate::expiry::check_ttl;
use crate::layout::{Nodes, Owners};
use crate::row::Content;
use crate::{
    Address, Clock, Conflicts, DiskIncarnation, Error, Expiry, Guarantee, Job, Outcome, Refusal,
    Row, Rules, Write,
};

#[derive(Clone, Debug)]
pub(super) struct Writing {
    address: Address,
    write: Write,
    /// The incarnation for the write's dot if the author is a stand-in.
    spare: DiskIncarnation,
    phase: Phase,
    poll: Poll,
}

#[derive(Clone, Debug)]
enum Phase {
    Peek,
    /// The one job that must not be done twice: its outcome is awaited even if the ring changes.
    Author {
        node: NodeId,
        epoch: u64,
    },
    Spread(Row),
    Over,
}

/// The reason why this node's clock cannot order writes, if there is one.
fn clock_trouble(cluster: &Cluster) -> Option<String> {
    let me = cluster.config.node;
    let why = match cluster.wall_us() {
        Some(_) => cluster.skew(me)?,
        None => "has not read its clock yet".into(),
    };
    Some(format!("node {} {why}", me.0))
}

/// The content that a put stores. The deadline is fixed here, so all copies have the same.
pub(super) fn content(
    cluster: &Cluster,
    keyspace: u8,
    value: Option<Bytes>,
    expiry: Expiry,
) -> Result<Content, Error> {
    let Some(value) = value else { return Ok(Content::Deleted) };
    let ttl_ms = match expiry {
        Expiry::KeyspaceDefault => cluster.layout.ring.default_ttl_ms_of(keyspace),
        Expiry::Never => None,
        Expiry::After(ttl) => Some(check_ttl(ttl).map_err(|why| Error::Invalid(why.into()))?),
        Expiry::AtUnixMs(deadline_ms) => return Ok(Content::Expiring(value, deadline_ms)),
    };
    let Some(ttl_ms) = ttl_ms else { return Ok(Content::Value(value)) };

    // A clock that is behind would acknowledge a value that has already expired.
    if let Some(why) = clock_trouble(cluster) {
        return Err(Error::Unavailable(format!("the clock sets this value's deadline, and {why}")));
    }
    let now_ms = cluster.wall_us().expect("a missing clock is trouble") / 1_000;
    Ok(Content::Expiring(value, now_ms + ttl_ms))
}

impl Writing {
    pub(super) fn new(
        cluster: &Cluster,
        address: Address,
        content: Content,
        context: Option<&str>,
        spare: DiskIncarnation,
    ) -> Result<Self, Error> {
        let mut replaces = match context {
            None => Clock::default(),
            Some(context) => Clock::of_context(context, seal(&cluster.layout, &address))
                .ok_or_else(|| {
                    Error::Invalid("the context does not come from a read of this key".into())
                })?,
        };
        let is_by_clock = cluster.layout.conflicts(address.keyspace) == Conflicts::LastWriterWins;
        if is_by_clock && let Some(why) = clock_trouble(cluster) {
            return Err(Error::Unavailable(format!(
                "clocks decide which write wins here, and {why}"
            )));
        }
        let is_blind = context.is_none() || is_by_clock;
        let wall_us = cluster.wall_us().unwrap_or(0);
        if is_blind && let Some(recovery) = cluster.layout.ring.open_recovery() {
            // Phase 1 cannot read the versions on survivors that have yet to join.
            replaces.cut_off(recovery.wall_us.min(wall_us));
        }
        let write = Write { content, replaces, is_blind, wall_us };
        Ok(Self { address, write, spare, phase: Phase::Peek, poll: Poll::default() })
    }

    pub(super) fn recount(&mut self, cluster: &mut Cluster, caller: &mut Caller) {
        self.poll = Poll::default();
        if !matches!(self.phase, Phase::Author { .. }) {
            caller.id = cluster.id();
        }
    }

    /// Treats `owner` as not asked yet, because it has refused a bundle with this write's row.
    pub(super) fn forget_request(&mut self, cluster: &Cluster, owner: NodeId) {
        self.poll.asked = self.poll.asked - cluster.layout.one(owner);
    }

    pub(super) fn end(&mut self, cluster: &mut Cluster, caller: &mut Caller, error: Error) {
        self.phase = Phase::Over;
        caller.fail(cluster, error);
    }

    pub(super) fn replied(
        &mut self,
        cluster: &mut Cluster,
        caller: &mut Caller,
        from: NodeId,
        outcome: Outcome,
    ) {
        let Phase::Author { epoch, .. } = self.phase else {
            if let Outcome::Clock(seen) = &outcome {
                self.write.replaces.join(seen);
            }
            return self.poll.count(&cluster.layout, from, &outcome);
        };
        if let Some(row) = outcome.unsynced_row() {
            self.phase = Phase::Spread(row.clone());
            self.poll = Poll::default();
            if epoch == cluster.layout.ring.epoch {
                self.poll.asked = cluster.layout.one(from);
            } else {
                // The second reply belongs to the old ring too, and must not count in the new one.
                caller.id = cluster.id();
            }
            return;
        }

        if let Outcome::Row(_) = outcome {
            self.poll = Poll::default();
        }
        if epoch == cluster.layout.ring.epoch {
            self.poll.asked |= cluster.layout.one(from);
            self.poll.count(&cluster.layout, from, &outcome);
        }
        let blame = |why| format!("node {} {why}", from.0);
        match outcome {
            Outcome::Row(row) => self.phase = Phase::Spread(row),
            Outcome::Refused(why @ Refusal::Crowded) => {
                self.end(cluster, caller, Error::Invalid(blame(why)));
            }
            Outcome::Refused(why @ Refusal::DiskFailed) => {
                self.end(cluster, caller, Error::Unknown(blame(why)));
            }
            // The first of two replies was lost. A second author would create a second version.
            Outcome::Stored => {
                let why = format!("a reply of node {} was lost", from.0);
                self.end(cluster, caller, Error::Unknown(why));
            }
            // The author wrote nothing, so another node can be chosen.
            _ => self.phase = Phase::Peek,
        }
    }

    /// Advances the write. Returns whether it still waits for replies.
    pub(super) fn advance(&mut self, cluster: &mut Cluster, caller: &mut Caller) -> bool {
        let up = if caller.is_overdue { Nodes::default() } else { cluster.up };
        self.poll.narrow(up);
        match self.phase {
            Phase::Peek => {
                if let Err(error) = self.prepare(cluster, caller) {
                    self.end(cluster, caller, error);
                }
            }
            Phase::Author { node, .. }
                if caller.is_overdue || cluster.trouble(node) == Some(Refusal::Down) =>
            {
                self.end(
                    cluster,
                    caller,
                    Error::Unknown(format!("node {} did not answer", node.0)),
                );
            }
            Phase::Spread(_) => self.spread(cluster, caller, up),
            Phase::Author { .. } | Phase::Over => {}
        }
        !matches!(self.phase, Phase::Over)
    }

    /// The owners, and the nodes that count towards W. In a sloppy quorum, the latter include
    /// non-owners that stay in the ring to hand off a hint.
    fn electorate(&self, cluster: &Cluster, caller: &Caller) -> (Owners, Owners) {
        let (owners, Owners { old, new }) =
            (cluster.layout.owners_of(&self.address), cluster.layout.everybody);
        let stand_ins =
            if caller.tuning.is_sloppy { (old & new) - owners.all() } else { Nodes::default() };
        (owners, Owners { old: owners.old | stand_ins, new: owners.new | stand_ins })
    }

    /// Whether the write may miss a value that it is meant to replace. With last-writer-wins, its
    /// stamp already hides such values.
    fn is_weak(&self, cluster: &Cluster, caller: &Caller) -> bool {
        let conflicts = cluster.layout.conflicts(caller.keyspace);
        let guarantee = caller.tuning.guarantee(cluster.layout.copies(caller.keyspace), conflicts);
        self.write.is_blind
            && conflicts == Conflicts::Siblings
            && matches!(guarantee, Guarantee::Eventual | Guarantee::Sloppy)
    }

    /// The nodes that may accept this write. A nearly full disk still takes deletions.
    fn acceptors(&self, cluster: &Cluster) -> Nodes {
        if self.write.content.value().is_some() { cluster.writable } else { cluster.up }
    }

    /// Chooses one of `nodes`: this node if possible, which saves a round trip, otherwise by the
    /// key's hash. The write cannot do without the chosen node, so nodes that lag are avoided.
    fn choose(&self, cluster: &Cluster, nodes: Nodes) -> Option<NodeId> {
        if nodes.meets(cluster.me()) {
            return Some(cluster.config.node);
        }
        let nodes = cluster.without_lagging(nodes);
        cluster.layout.each(nodes).nth(self.address.hash.checked_rem(nodes.len() as u64)? as usize)
    }

    /// Phase 1. A write that cannot reach its quorum is refused here, before it has changed anything.
    fn prepare(&mut self, cluster: &mut Cluster, caller: &mut Caller) -> Result<(), Error> {
        let (owners, voters) = self.electorate(cluster, caller);
        let Caller { keyspace, tuning, .. } = *caller;
        let able = self.acceptors(cluster) - self.poll.failed;
        if let Some(short) = cluster.layout.shortfall(keyspace, tuning.w, voters, able) {
            return Err(Error::Unavailable(self.poll.explain(
                cluster,
                ('W', short),
                owners.all() - able,
            )));
        }
        let owner = self.choose(cluster, owners.old & able);
        let node = owner.or(self.choose(cluster, voters.old & able)).expect("W is 1 at least");
        // The author counts towards R, because its write replaces its own versions.
        let author = cluster.layout.one(node);
        let lacks = |cluster: &Cluster, nodes| {
            cluster.layout.shortfall(keyspace, tuning.r, owners, nodes | author)
        };
        let peeks = self.write.is_blind && cluster.config.rules.blind_write_reads_first();
        let is_weak = peeks && self.is_weak(cluster, caller);
        let is_weak_deletion = is_weak && self.write.content == Content::Deleted;
        if is_weak_deletion || peeks && lacks(cluster, self.poll.done).is_some() {
            if !caller.is_overdue {
                let others = (owners.all() & cluster.up) - author;
                self.poll.ask(cluster, caller.id, others, |_| Job::Peek(self.address.clone()));
            }
            match lacks(cluster, self.poll.hopeful()) {
                None if (self.poll.awaited() - author).is_empty() => {}
                None => return Ok(()),
                Some(_) if tuning.is_sloppy => {}
                Some(short) => {
                    let missing = owners.all() - self.poll.hopeful() - author;
                    return Err(Error::Unavailable(self.poll.explain(
                        cluster,
                        ('R', short),
                        missing,
                    )));
                }
            }
        }
        if caller.is_overdue {
            return Err(Error::Unavailable("the owners of the key did not answer in time".into()));
        }
        let (address, mut write) = (self.address.clone(), self.write.clone());
        // Stand-ins, and the hints of a move, may hold values that no owner has.
        let has_read_all = (owners.all() - self.poll.done - author).is_empty()
            && !tuning.is_sloppy
            && !cluster.layout.ring.is_moving();
        let is_weak_expiry = is_weak && write.content.deadline_ms().is_some();
        if (is_weak_deletion || is_weak_expiry) && !has_read_all {
            let was_unread = || (write.wall_us == 0).then(|| "the clock was not read yet".into());
            if let Some(why) = clock_trouble(cluster).or_else(was_unread) {
                let what = if is_weak_deletion { "deletion" } else { "expiring write" };
                return Err(Error::Unavailable(format!(
                    "this {what} cannot read every copy, and {why}"
                )));
            }
            write.replaces.cut_off(write.wall_us);
        }
        let job = match owner {
            Some(_) => Job::Write(address, write),
            None => Job::WriteHint(address, write, self.spare),
        };
        // Use a new id, so that late replies to the peek are ignored and those nodes can be asked
        // again.
        (caller.id, self.poll.asked) = (cluster.id(), self.poll.done);
        self.phase = Phase::Author { node, epoch: cluster.layout.ring.epoch };
        cluster.ask(node, caller.id, job);
        Ok(())
    }

    /// Phase 3.
    fn spread(&mut self, cluster: &mut Cluster, caller: &mut Caller, up: Nodes) {
        let Phase::Spread(row) = &self.phase else {
            unreachable!("only the spread phase has a row")
        };
        let ((owners, voters), able) =
            (self.electorate(cluster, caller), up & self.acceptors(cluster));
        let (keyspace, level) = (caller.keyspace, caller.tuning.w);
        let lacks =
            |cluster: &Cluster, nodes| cluster.layout.shortfall(keyspace, level, voters, nodes);
        let hint = |_| Job::Hint(self.address.clone(), row.clone());
        self.poll.ask_with(cluster, owners.all() & able, |cluster, owner| {
            cluster.spread(owner, caller.id, (self.address.clone(), row.clone()));
        });
        while let Some(short) = lacks(cluster, self.poll.hopeful()) {
            let Some(stand_in) = self.choose(cluster, (voters.all() & able) - self.poll.asked)
            else {
                let why =
                    self.poll.explain(cluster, ('W', short), owners.all() - self.poll.hopeful());
                caller.fail(cluster, Error::Unknown(why));
                break;
            };
            self.poll.ask(cluster, caller.id, cluster.layout.one(stand_in), hint);
        }
        if lacks(cluster, self.poll.done).is_none() {
            caller.answer(cluster, [].into(), None);
        }
        if self.poll.awaited().is_empty() {
            let is_hinted = !(self.poll.done - owners.all()).is_empty();
            if !is_hinted && !(owners.all() - self.poll.done).is_empty() {
                cluster.notify(cluster.config.node, hint(cluster.config.node));
            }
            self.phase = Phase::Over;
        }
    }
}
