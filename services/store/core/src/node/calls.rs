//! The calls that this node coordinates.
//!
//! A call is answered as soon as it has a quorum. It then keeps waiting for the other owners: a
//! read to repair them, a write to store a hint if they fail.
//!
//! Next: `read` and `write`.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, btree_map};
use alloc::format;
use alloc::vec::Vec;

use synod_engine::{Instant, NodeId, Random, Token};

use super::cluster::Cluster;
use super::read::Reading;
use super::write::{Writing, content};
use crate::job::OVERHEAD_BYTES;
use crate::{
    Address, Answer, Call, Deadline, DiskIncarnation, Entry, Error, Layout, Operation, Outcome,
    Refusal, Ring, TimedAnswer, TimedCall, Tuning,
};

/// Memory limit for calls. Beyond it, answered calls are ended first, and then new calls are
/// refused.
const MAX_BYTES: usize = 32 << 20;

#[derive(Clone, Debug, Default)]
pub(super) struct Calls {
    /// The calls by request id, oldest first.
    all: BTreeMap<u64, Box<Pending>>,
    size_bytes: usize,
}

#[derive(Clone, Debug)]
struct Pending {
    caller: Caller,
    work: Work,
    deadline: Instant,
    round: u64,
    size_bytes: usize,
}

#[derive(Clone, Debug)]
enum Work {
    Read(Reading),
    Write(Writing),
}

/// The client and the parameters of a call.
#[derive(Clone, Debug)]
pub(super) struct Caller {
    /// `None` once it was answered.
    token: Option<Token>,
    /// The current request id. Replies with another id are ignored.
    pub(super) id: u64,
    pub(super) keyspace: u8,
    pub(super) tuning: Tuning,
    /// Whether the call has stopped waiting for replicas.
    pub(super) is_overdue: bool,
}

impl Caller {
    pub(super) fn waits(&self) -> bool {
        self.token.is_some()
    }

    pub(super) fn answer(
        &mut self,
        cluster: &mut Cluster,
        entries: Vec<(Entry, Vec<Option<Deadline>>)>,
        cursor: Option<u64>,
    ) {
        if let Some(token) = self.token.take() {
            let layout = &cluster.layout;
            let guarantee = self
                .tuning
                .guarantee(layout.copies(self.keyspace), layout.conflicts(self.keyspace));
            let (entries, deadlines) = entries.into_iter().unzip();
            let answer = Answer { entries, cursor, guarantee };
            cluster.answer(token, Ok(TimedAnswer { answer, deadlines }));
        }
    }

    pub(super) fn fail(&mut self, cluster: &mut Cluster, error: Error) {
        if let Some(token) = self.token.take() {
            cluster.answer(token, Err(error));
        }
    }
}

/// A hash that binds a context to its key, keyspace and store.
pub(super) fn seal(layout: &Layout, address: &Address) -> u64 {
    address.hash
        ^ u64::from(address.keyspace)
        ^ layout.ring.founder.map_or(0, |incarnation| incarnation.0)
}

impl Calls {
    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(super) fn begin(
        &mut self,
        cluster: &mut Cluster,
        token: Token,
        call: TimedCall,
        random: &mut Random,
    ) {
        while self.size_bytes > MAX_BYTES
            && let Some((&id, _)) = self.all.first_key_value().filter(|(_, it)| !it.caller.waits())
        {
            self.update(cluster, id, |call, _| call.caller.is_overdue = true);
        }
        match self.admit(cluster, token, call, random) {
            Ok(call) => {
                let mut call = Box::new(call);
                if call.advance(cluster) {
                    self.size_bytes += call.size_bytes;
                    self.all.insert(call.caller.id, call);
                }
            }
            Err(error) => cluster.answer(token, Err(error)),
        }
    }

    fn admit(
        &self,
        cluster: &mut Cluster,
        token: Token,
        timed: TimedCall,
        random: &mut Random,
    ) -> Result<Pending, Error> {
        let size_bytes = timed.check()? + OVERHEAD_BYTES;
        let (me, ring) = (cluster.config.node.0, &cluster.layout.ring);
        if cluster.is_astray || self.size_bytes > MAX_BYTES {
            let why = if cluster.is_astray { Refusal::OtherRing } else { Refusal::Busy };
            return Err(Error::Unavailable(format!("node {me} {why}")));
        }
        if ring.epoch == 0 {
            let why = "the store begins once every voter of the cluster runs it";
            return Err(Error::Unavailable(format!("node {me} has no ring yet: {why}")));
        }
        let Call { keyspace: name, operation, tuning } = timed.call;
        let missing = || Error::Invalid(format!("there is no keyspace {name:?}"));
        let (keyspace, round) = (ring.keyspace(&name).ok_or_else(missing)?.0, ring.round);
        let [old, new] = cluster.layout.copies(keyspace);
        let n = old.max(new);
        if [tuning.w, tuning.r].iter().any(|level| !(1..=n).contains(&level.of(n))) {
            return Err(Error::Invalid(format!("W and R are 1 to N, which is {n} in {name}")));
        }
        let work = match operation {
            Operation::Get(key) => Work::Read(Reading::get(Address::of(keyspace, key))),
            Operation::Scan { prefix, cursor } => {
                Work::Read(Reading::scan(keyspace, prefix, cursor))
            }
            Operation::Put { key, value, context } => {
                let (address, spare) = (Address::of(keyspace, key), DiskIncarnation(random.bits()));
                let content = content(cluster, keyspace, value, timed.expiry)?;
                Work::Write(Writing::new(cluster, address, content, context.as_deref(), spare)?)
            }
        };
        let caller =
            Caller { token: Some(token), id: cluster.id(), keyspace, tuning, is_overdue: false };
        Ok(Pending { caller, work, deadline: cluster.deadline(), round, size_bytes })
    }

    pub(super) fn replied(
        &mut self,
        cluster: &mut Cluster,
        from: NodeId,
        id: u64,
        outcome: Outcome,
    ) {
        self.update(cluster, id, |call, cluster| {
            call.size_bytes = call.size_bytes.max(outcome.size_bytes());
            match &mut call.work {
                Work::Read(read) => read.replied(cluster, from, outcome),
                Work::Write(write) => write.replied(cluster, &mut call.caller, from, outcome),
            }
        });
    }

    /// Makes a write send its row to `owner` once more.
    pub(super) fn spread_again(&mut self, cluster: &mut Cluster, owner: NodeId, id: u64) {
        self.update(cluster, id, |call, cluster| match &mut call.work {
            Work::Write(write) => write.forget_request(cluster, owner),
            Work::Read(_) => unreachable!("only writes join bundles"),
        });
    }

    /// Re-evaluates all calls after a node went down.
    pub(super) fn advance_all(&mut self, cluster: &mut Cluster) {
        self.ids(|_| true).into_iter().for_each(|id| self.update(cluster, id, |_, _| {}));
    }

    pub(super) fn expire(&mut self, cluster: &mut Cluster) {
        for id in self.ids(|call| call.deadline <= cluster.now) {
            self.update(cluster, id, |call, _| call.caller.is_overdue = true);
        }
    }

    /// The ring has changed from `old`: every call asks again, unless its keyspace was dropped.
    pub(super) fn recount(&mut self, cluster: &mut Cluster, old: &Ring) {
        let is_dropped = |call: &Pending| {
            let place = usize::from(call.caller.keyspace);
            old.keyspaces.get(place) != cluster.layout.ring.keyspaces.get(place)
        };
        for id in self.ids(is_dropped) {
            let mut call = self.all.remove(&id).expect("the id was just listed");
            self.size_bytes -= call.size_bytes;
            call.caller.fail(cluster, Error::Invalid("the keyspace was dropped".into()));
        }
        for id in self.ids(|_| true) {
            self.update(cluster, id, |call, cluster| match &mut call.work {
                Work::Read(read) => read.recount(cluster, &mut call.caller),
                // See `GRACE_ROUNDS`: the row that it carries may have been deleted and forgotten.
                Work::Write(write) if call.round + 1 < cluster.layout.ring.round => {
                    let why = format!("node {} had an old ring", cluster.config.node.0);
                    write.end(cluster, &mut call.caller, Error::Unknown(why));
                }
                Work::Write(write) => write.recount(cluster, &mut call.caller),
            });
        }
    }

    fn ids(&self, is_meant: impl Fn(&Pending) -> bool) -> Vec<u64> {
        self.all.iter().filter(|(_, call)| is_meant(call)).map(|(id, _)| *id).collect()
    }

    fn update(
        &mut self,
        cluster: &mut Cluster,
        id: u64,
        change: impl FnOnce(&mut Pending, &mut Cluster),
    ) {
        let btree_map::Entry::Occupied(mut entry) = self.all.entry(id) else { return };
        let call = entry.get_mut();
        self.size_bytes -= call.size_bytes;
        change(call, cluster);
        if !call.advance(cluster) {
            entry.remove();
            return;
        }

        // A call takes a new id for each phase, and stays in its place for all other replies.
        self.size_bytes += call.size_bytes;
        if call.caller.id != id {
            let call = entry.remove();
            self.all.insert(call.caller.id, call);
        }
    }
}

impl Pending {
    /// Advances the call. Returns whether it still waits for replies.
    fn advance(&mut self, cluster: &mut Cluster) -> bool {
        let goes_on = match &mut self.work {
            Work::Read(read) => read.advance(cluster, &mut self.caller),
            Work::Write(write) => write.advance(cluster, &mut self.caller),
        };
        if goes_on {
            assert!(!self.caller.is_overdue, "a call that is overdue ends");
        } else {
            assert!(!self.caller.waits(), "every call is answered");
        }
        goes_on
    }
}
