//! The runs of the mix `leases`: the store with the servers' own expiry code, and clients that hold
//! leases, compact the history and watch. [`crate::lease_checker`] has the rules that are checked.
//! In addition, every lease must expire after the faults have ended.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use synod_check::watch::Write as Acknowledged;
use synod_consensus::{Outcome, Refusal, ReplicatedLog};
use synod_engine::{Violation, Without};
use synod_engines::Wired;
use synod_harness::sim::{
    ClientSet, ClientSettings, MIXES, OPERATOR, Operator, RIVALS, Rivals, serve,
};
use synod_kv_core::Store;
use synod_kv_core::message::{Answer, Response, Span};
use synod_kv_core::mvcc::{self, Delete, LeaseId, NO_LEASE, Op, Output, Put, Txn, Write};
use synod_kv_core::wire::encode_write;
use synod_lifecycle::FeatureLevel;
use synod_sim::replicated::{Answer as Reply, Call, Replica};
use synod_sim::{ClientId, Mix, Outside, Plan, Rng, Sim, Verdict, Workload};

use super::operation;
use super::watchers::WATCHERS;
use crate::lease_checker::{self, Leases};

mod duties;
mod watches;

use duties::{Expiry, renewal};
use watches::Watches;

/// The mix that selects these runs. The seed then chooses the faults of another mix.
pub(super) const MIX: Mix = Mix { name: "leases", ..Mix::DEFAULT };

/// Coverage points that a batch on any log must reach at least once.
pub(super) const POINTS: &[&str] = &[
    "lease renewed",
    "lease renewed in memory",
    "lease renewed by another node",
    "lease expired",
    "watch compacted by request",
];

/// Unless a mix is given, one of this many seeds uses leases. The number has no common factor with
/// those of the mixes and the transports.
const SEED_INTERVAL: u64 = 11;
const FIRST_SEED: u64 = 8;

/// A client that sends empty writes to all nodes. They wake a hibernating group, so that nodes that
/// lost track of the leader learn of it.
const WAKER: ClientId = ClientId(u32::MAX);
const WAKE_INTERVAL: Duration = Duration::from_secs(10);

/// The time before an expiry in which a renewal may arrive only after that is proposed.
const LAST_MOMENT: Duration = Duration::from_millis(30);

type Node = Replica<Store, Expiry>;
type World<'a, L> = Outside<'a, L, Node>;

/// Whether `seed` uses leases if no mix is given.
pub(super) fn is_turn_of(seed: u64) -> bool {
    seed % SEED_INTERVAL == FIRST_SEED
}

/// The cluster of `plan.seed`, with these rules of the log and of the store.
pub(super) fn cluster<L: Wired<Rules = Without>>(
    mut plan: Plan,
    log: Without,
    store: Without,
) -> Sim<L, Node, L::Invariants, Holders> {
    // No lease can keep its promise if clocks jump.
    let mixes: Vec<&Mix> = MIXES.iter().filter(|mix| mix.step.runs_ppm == 0).collect();
    plan.mix = Mix { name: MIX.name, ..mixes[(plan.seed % mixes.len() as u64) as usize].clone() };
    let drift_ppm = plan.mix.drift_ppm;
    let mut store = Store::new().with_rules(store);
    store.cluster_mut().level = FeatureLevel::SUPPORTED;
    serve(plan, log, store, |settings| Holders::new(settings, drift_ppm))
}

pub(super) struct Holders {
    holders: Vec<Holder>,
    /// Maximum pause between two calls of a holder, except before a renewal.
    think: Duration,
    drift_ppm: u32,
    /// The holders' calls without an answer, each with the time at which it was sent.
    calls: BTreeMap<u64, (Duration, Write)>,
    sent: usize,
    /// The value of `sent` when the newest successful call was sent.
    answered: usize,
    leases: Leases,
    acknowledged: Vec<Acknowledged>,
    watches: Watches,
    operator: Option<Operator>,
    rivals: Option<Rivals>,
    is_quiet: bool,
    is_closing: bool,
}

#[derive(Clone, Default)]
struct Holder {
    node: usize,
    /// Wake-ups before this time are stale.
    due: Duration,
    /// The call that the holder waits for, with the value of `sent` after it.
    call: Option<(u64, usize)>,
    lease: Option<Held>,
}

#[derive(Clone, Copy)]
struct Held {
    id: LeaseId,
    ttl: Duration,
    /// The node that granted the lease.
    node: usize,
    keys_left: u64,
    renewals_left: u64,
    /// Whether the timers have declined the last renewal, which is then repeated through the log.
    is_declined: bool,
}

impl Holders {
    fn new(settings: ClientSettings, drift_ppm: u32) -> Self {
        let holder = |node| Holder { node, ..Holder::default() };
        Self {
            holders: (0..2 + settings.sessions as usize).map(holder).collect(),
            think: settings.think,
            drift_ppm,
            calls: BTreeMap::new(),
            sent: 0,
            answered: 0,
            leases: Leases::default(),
            acknowledged: Vec::new(),
            watches: Watches::new(),
            operator: settings.churn.map(|think| Operator::new(think, settings.arbiters)),
            rivals: settings.rivals.map(Rivals::new),
            is_quiet: false,
            is_closing: false,
        }
    }

    /// Draws a holder's next write. An unanswered one is not repeated.
    fn draw(&mut self, rng: &mut Rng, client: ClientId) -> Write {
        let holder = &mut self.holders[client.0 as usize];
        let put = |key| Put::new(key, format!("[{}]", self.sent));
        match holder.lease.take() {
            Some(held) if held.keys_left > 0 => {
                holder.lease = Some(Held { keys_left: held.keys_left - 1, ..held });
                Write::Put(put(lease_checker::key("", held.id, held.keys_left)).with_lease(held.id))
            }
            Some(held) if held.renewals_left > 0 => {
                holder.lease = Some(Held { renewals_left: held.renewals_left - 1, ..held });
                Write::KeepAlive { lease: held.id }
            }
            Some(held) if rng.chance(250_000) => Write::Revoke { lease: held.id },
            _ => match rng.below(8) {
                0 | 1 => Write::Grant { lease: NO_LEASE, ttl_s: rng.between(2, 6) },
                2 => Write::Compact { revision: self.watches.request_compaction() },
                3 => {
                    let keys = Span::One(operation::key(rng.below(3)));
                    Write::Delete(Delete { keys, prev: false })
                }
                4 => {
                    let [outer, inner] = [0, 1].map(|key| Op::Put(put(operation::key(key))));
                    let nested = Txn { success: vec![inner], ..Txn::default() };
                    Write::Txn(Txn { success: vec![outer, Op::Txn(nested)], ..Txn::default() })
                }
                _ => Write::Put(put(operation::key(rng.below(3)))),
            },
        }
    }

    fn send<L: ReplicatedLog>(&mut self, world: &mut World<'_, L>, client: ClientId) {
        let write = self.draw(world.rng(), client);
        if let Write::Revoke { lease } = write {
            self.leases.revoking(lease, world.now());
        }
        let holder = &mut self.holders[client.0 as usize];
        holder.node += usize::from(holder.call.is_some());
        let node = world.nodes()[holder.node % world.nodes().len()];
        let is_declined =
            holder.lease.as_mut().is_some_and(|held| mem::take(&mut held.is_declined));
        let call = match write {
            Write::KeepAlive { lease } if !is_declined && !self.is_quiet => {
                Call::Read(renewal(lease))
            }
            _ => Call::Write(encode_write(&write).into()),
        };
        let call = world.call(client, node, call);
        self.sent += 1;
        holder.call = Some((call, self.sent));
        self.calls.insert(call, (world.now(), write));
        // When quiet, a lagging cluster needs time to answer.
        let timeout_ms = world.rng().between(150, 900) * if self.is_quiet { 10 } else { 1 };
        holder.pause(world, client, Duration::from_millis(timeout_ms));
    }

    /// Records a reply. Late replies are evidence too.
    fn record(&mut self, write: Write, sent_at: Duration, reply: &mvcc::Reply, now: Duration) {
        match (write, reply) {
            (
                Write::Grant { .. },
                Ok(mvcc::Done { output: Output::Granted { lease, ttl_s }, .. }),
            ) => {
                self.leases.granted(*lease, Duration::from_secs(*ttl_s), sent_at);
            }
            (Write::KeepAlive { lease }, Ok(_)) => self.leases.renewed(lease, sent_at),
            (Write::Put(Put { key, value, .. }), Ok(done)) => {
                self.acknowledged.push(Acknowledged { revision: done.revision, key, value });
            }
            (
                Write::KeepAlive { lease } | Write::Put(Put { lease: Some(lease), .. }),
                Err(mvcc::Error::LeaseNotFound),
            ) => self.leases.ended(lease, now),
            _ => {}
        }
    }

    fn on_outcome<L: ReplicatedLog>(
        &mut self,
        world: &mut World<'_, L>,
        client: ClientId,
        call: u64,
        outcome: Outcome<Response>,
    ) {
        let Some((sent_at, write)) = self.calls.remove(&call) else { return };
        if let Outcome::Done(Response::Mvcc(reply)) = &outcome {
            self.record(write, sent_at, reply, world.now());
        }
        let holder = &mut self.holders[client.0 as usize];
        let Some((_, sent)) = holder.call.take_if(|(current, _)| *current == call) else { return };
        let max_pause = match outcome {
            Outcome::Done(Response::Mvcc(reply)) => {
                self.answered = self.answered.max(sent);
                holder.on_reply(world, &reply).unwrap_or(self.think)
            }
            Outcome::Refused(Refusal::NotLeader { leader: Some(leader) }) => {
                let hint = world.nodes().iter().position(|node| *node == leader);
                holder.node = hint.unwrap_or(holder.node + 1);
                Duration::from_millis(60)
            }
            Outcome::Done(_) | Outcome::Refused(_) | Outcome::Unknown => {
                holder.node += 1;
                Duration::from_millis(300)
            }
        };
        let pause = world.rng().duration(Duration::from_millis(1), max_pause);
        holder.pause(world, client, pause);
    }

    /// Handles the outcome of a renewal that was sent to the leader's timers.
    fn on_renewal<L: ReplicatedLog>(
        &mut self,
        world: &mut World<'_, L>,
        client: ClientId,
        call: u64,
        outcome: &Outcome<Answer>,
    ) {
        let Some((sent_at, Write::KeepAlive { lease })) = self.calls.remove(&call) else { return };
        let is_renewed = matches!(outcome, Outcome::Done(Answer::Value { entry: Some(_), .. }));
        if is_renewed {
            world.reached("lease renewed in memory");
            self.leases.renewed(lease, sent_at);
        }

        let holder = &mut self.holders[client.0 as usize];
        if holder.call.take_if(|(current, _)| *current == call).is_none() {
            return;
        }
        let pause = match &mut holder.lease {
            // A renewal that meets the expiry is the hard case, so many are timed for it.
            Some(held) if is_renewed && world.rng().chance(400_000) => {
                world.rng().duration(held.ttl - LAST_MOMENT, held.ttl)
            }
            Some(held) if is_renewed => world.rng().duration(Duration::ZERO, held.ttl),
            Some(held) => {
                held.is_declined = true;
                held.renewals_left += 1;
                Duration::ZERO
            }
            None => Duration::ZERO,
        };
        holder.pause(world, client, pause);
    }

    fn check(&self) -> Result<(), Violation> {
        let violation = |invariant| move |detail| Violation { invariant, detail };
        self.leases.check_expiry(self.drift_ppm).map_err(violation("Lease Lasts"))?;
        let history = self.watches.check(&self.acknowledged);
        let history = history.map_err(String::from).map_err(violation("Watch"))?;
        if self.is_closing && self.missing().is_none() {
            self.leases.check_keys(&history).map_err(violation("Lease Ends At Once"))?;
        }
        Ok(())
    }
}

impl Holder {
    fn pause<L: ReplicatedLog>(
        &mut self,
        world: &mut World<'_, L>,
        client: ClientId,
        time: Duration,
    ) {
        self.due = world.now() + time;
        world.wake(client, time);
    }

    /// Handles the reply to the current call. Returns the maximum pause if a renewal is next.
    fn on_reply<L: ReplicatedLog>(
        &mut self,
        world: &mut World<'_, L>,
        reply: &mvcc::Reply,
    ) -> Option<Duration> {
        let node = self.node % world.nodes().len();
        match reply.as_ref().map(|done| &done.output) {
            Ok(Output::Granted { lease, ttl_s }) => {
                world.reached("write acknowledged");
                let (keys_left, renewals_left) = (world.rng().between(1, 3), world.rng().below(10));
                let ttl = Duration::from_secs(*ttl_s);
                self.lease = Some(Held {
                    id: *lease,
                    ttl,
                    node,
                    keys_left,
                    renewals_left,
                    is_declined: false,
                });
            }
            Ok(Output::Renewed { .. }) if self.lease.is_some_and(|held| held.node != node) => {
                world.reached("lease renewed by another node");
            }
            Ok(Output::Renewed { .. }) => world.reached("lease renewed"),
            Err(mvcc::Error::LeaseNotFound) => self.lease = None,
            Ok(_) | Err(_) => {}
        }
        // Some renewals arrive just as the lease expires.
        self.lease.filter(|held| held.keys_left == 0).map(|held| held.ttl * 11 / 10)
    }
}

impl ClientSet for Holders {
    fn quieten(&mut self) {
        self.is_quiet = true;
        self.operator.iter_mut().for_each(Operator::close);
        self.rivals.iter_mut().for_each(Rivals::close);
    }

    fn close(&mut self) {
        self.quieten();
        self.is_closing = true;
    }

    fn missing(&self) -> Option<String> {
        let newest = self.acknowledged.iter().map(|write| write.revision).max().unwrap_or(0);
        self.operator.as_ref().and_then(Operator::missing).or_else(|| self.watches.missing(newest))
    }

    fn may_change_members(&self) -> bool {
        self.rivals.is_some() || self.operator.as_ref().is_some_and(Operator::may_change_members)
    }

    fn counts(&self, node: synod_engine::NodeId) -> bool {
        self.operator.as_ref().is_none_or(|operator| operator.counts(node))
    }

    fn asked(&self) -> usize {
        self.sent
    }

    fn unanswered_since(&self, first: usize) -> Option<String> {
        (self.answered <= first).then(|| "no write is answered".into())
    }
}

impl<L: ReplicatedLog> Workload<L, Node> for Holders {
    fn begin(&mut self, world: &mut World<'_, L>) {
        world.wake(WAKER, WAKE_INTERVAL);
        if self.operator.is_some() {
            Operator::begin(world);
        }
        self.rivals.iter_mut().for_each(|rivals| rivals.begin(world));
        self.watches.begin(world);
        (0..self.holders.len() as u32).for_each(|holder| world.wake(ClientId(holder), self.think));
    }

    fn woken(&mut self, world: &mut World<'_, L>, client: ClientId) {
        if client == WAKER {
            for node in world.nodes().to_vec() {
                world.call(WAKER, node, Call::Write(bytes::Bytes::new()));
            }
            world.wake(WAKER, WAKE_INTERVAL);
        } else if client == OPERATOR {
            self.operator.iter_mut().for_each(|operator| operator.woken(world));
        } else if client.0 >= WATCHERS {
            self.watches.poll(world, client);
        } else if client.0 >= RIVALS {
            self.rivals.iter_mut().for_each(|rivals| rivals.woken(world, client));
        } else if !self.is_closing
            && (!self.is_quiet || client.0 == 0)
            && world.now() >= self.holders[client.0 as usize].due
        {
            self.send(world, client);
        }
    }

    fn answered(
        &mut self,
        world: &mut World<'_, L>,
        client: ClientId,
        call: u64,
        reply: Reply<Response, Answer>,
    ) {
        match reply {
            _ if client == WAKER => {}
            reply if client == OPERATOR => {
                if let Some(operator) = &mut self.operator {
                    operator.answered(world, call, reply);
                }
            }
            Reply::Stale { answer, .. } => {
                let checked = self.watches.on_answer(world, client, call, answer, &mut self.leases);
                if let Err(detail) = checked {
                    world.violated(Violation { invariant: "Watch", detail: detail.into() });
                }
            }
            reply if client.0 >= RIVALS => {
                self.rivals.iter_mut().for_each(|rivals| rivals.answered(world, client, &reply));
            }
            Reply::Written(outcome) => self.on_outcome(world, client, call, outcome),
            Reply::Read(outcome) => self.on_renewal(world, client, call, &outcome),
            Reply::Changed(_) | Reply::Transferred(_) | Reply::Status { .. } => {}
        }
    }

    fn finish(&mut self) -> Verdict {
        self.check().map_or_else(Verdict::Violated, |()| Verdict::Sound)
    }
}
