//! The two engines of a member, connected: every live member of the detector is a peer of the fact
//! replica. This module does no I/O.

mod facts;
mod forget;
mod name_conflict;
mod outlets;
mod published;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::net::SocketAddr;
use std::time::Duration;

use synod_detector::{Event, Kind, Request, Swim};
use synod_engine::{Engine, Input, Instant, NodeId, Random, Token};
use synod_gossip::anti_entropy::{self, Replica};
use synod_io::clock;
use synod_runtime::Clock;
use synod_runtime::host::Host;
use tokio::sync::broadcast;

use crate::complete::Facts;
use crate::wire::{Body, Datagram, node_id, qualify, split};
use crate::{Config, Error, Member};
use outlets::Gathered;
use published::{Published, Run};

/// A watcher that is this many changes behind starts again from the present state.
const WATCH_BACKLOG: usize = 256;
/// A member warns if it had to refute this many suspicions within [`FLAP_PERIODS`].
const FLAP_SUSPICIONS: u64 = 3;
const FLAP_PERIODS: u64 = 25;

/// A state of a member, for watchers.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Change {
    pub(crate) member: Member,
    pub(crate) facts: Facts,
    pub(crate) cause: Cause,
}

/// The part of a state that is new.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Cause {
    /// The health or the address, or everything at the start of a watch.
    Membership,
    Fact,
    /// Only the knowledge of whether the facts are complete.
    Completeness,
}

pub(crate) struct Node {
    /// The settings. Their `facts` are kept current, and are the authoritative copy of this
    /// member's facts.
    config: Config,
    id: NodeId,
    pub(crate) clock: Clock,
    started: std::time::Instant,
    run: Run,
    /// The incarnation in this member's published digest, and the earliest time to renew it.
    digest_incarnation: u64,
    next_renewal: Instant,
    swim: Host<Swim>,
    replica: Host<Replica>,
    /// The name of a seed is unknown, so the detector knows it by an id made from its address.
    seeds: BTreeMap<NodeId, SocketAddr>,
    /// The replica's values, by member.
    published: BTreeMap<String, Published>,
    /// Members that had facts but were not alive at the last sweep, nor since.
    absent: BTreeSet<String>,
    /// Departed members that are hidden, and not contacted.
    forgotten: BTreeSet<NodeId>,
    next_sweep: Instant,
    /// The time of the last check for flapping, and this member's incarnation then.
    flap_check: (Instant, u64),
    /// The sender of the datagram being handled. Replies go to its source address, regardless of
    /// the member list.
    caller: Option<(NodeId, SocketAddr)>,
    outbox: Vec<(SocketAddr, Datagram)>,
    pub(crate) changes: broadcast::Sender<Change>,
    pub(crate) ended: Option<Error>,
}

impl Node {
    pub(crate) fn start(mut config: Config, address: SocketAddr) -> Result<Self, Error> {
        let (id, period_ms) = (node_id(&config.name), config.period_ms);
        let seeds: BTreeMap<_, _> =
            config.seeds.iter().map(|seed| (seed_id(*seed), *seed)).collect();
        let swim = synod_detector::Config {
            address: qualify(&config.name, address),
            period_ms,
            timeout_ms: period_ms * 35 / 100,
            gossip_ms: period_ms / 4,
            ..synod_detector::Config::new(id, seeds.keys().copied())
        };
        // Dormant certificates are not needed: a fact that comes back is deleted again by its owner
        // or by a sweep.
        let replica = anti_entropy::Config {
            round_ms: period_ms,
            retention_sites: 0,
            ..anti_entropy::Config::new(id, [])
        };
        swim.check().and(replica.check()).expect("a checked configuration suits both engines");
        let mut random = Random::new(synod_io::random::u64());
        let facts = mem::take(&mut config.facts);
        let mut node = Self {
            id,
            clock: Clock::start(),
            started: std::time::Instant::now(),
            run: Run { address, started_us: clock::now_us() },
            digest_incarnation: 0,
            next_renewal: Instant::START,
            swim: Host::new(id, Vec::new(), Swim::new(swim), random.fork()),
            replica: Host::new(id, Vec::new(), Replica::new(replica), random),
            seeds,
            published: BTreeMap::new(),
            absent: BTreeSet::new(),
            forgotten: BTreeSet::new(),
            next_sweep: Instant::START + config.retention,
            flap_check: (Instant::START, 0),
            caller: None,
            outbox: Vec::new(),
            changes: broadcast::Sender::new(WATCH_BACKLOG),
            ended: None,
            config,
        };
        node.step_swim(Some(Input::Start));
        node.step_replica(Some(Input::Start));
        node.publish_run();
        node.publish_digest();
        facts.iter().try_for_each(|(key, value)| node.publish(key, Some(value)))?;
        Ok(node)
    }

    pub(crate) fn receive(&mut self, source: SocketAddr, Datagram { from, to, body }: Datagram) {
        if to.is_some_and(|to| to != self.id || self.may_be_for_predecessor(from, &body)) {
            return;
        }
        self.caller = Some((from, source));
        match body {
            Body::Membership(message) if from != self.id => {
                self.step_swim(Some(Input::Message { from, message }));
            }
            Body::Facts(message) if from != self.id => {
                self.step_replica(Some(Input::Message { from, message }));
            }
            Body::Retired | Body::Age { .. } | Body::Membership(_) | Body::Facts(_) => {
                self.meet_namesake(source, &body);
            }
        }
        self.caller = None;
    }

    /// Whether a datagram with this member's id may be meant for an earlier process at its address.
    ///
    /// A member that is named after its address shares its id with every such process, and their groups keep contacting
    /// it. To stay out of those groups it accepts only known members, and replies to its own requests. A new member
    /// becomes known through its seed.
    fn may_be_for_predecessor(&self, from: NodeId, body: &Body) -> bool {
        let is_reply = matches!(body, Body::Membership(message) if matches!(message.kind, Kind::SyncReply { .. }));
        !is_reply
            && self.swim.engine().member(from).is_none()
            && self.config.name == self.run.address.to_string()
    }

    pub(crate) fn add_seed(&mut self, seed: SocketAddr) -> Result<(), Error> {
        self.config.check_seed(seed)?;
        self.seeds.insert(seed_id(seed), seed);
        self.step_swim(request(Request::Meet(seed_id(seed))));
        Ok(())
    }

    /// The detector keeps the seed's id, but its messages to that id have no address any more.
    pub(crate) fn remove_seed(&mut self, seed: SocketAddr) {
        self.seeds.remove(&seed_id(seed));
    }

    /// Runs the timers that are due. Returns the deadline of the next one.
    pub(crate) fn tick(&mut self) -> Instant {
        self.step_swim(None);
        self.renew_digest();
        self.step_replica(None);
        self.warn_if_flapping();
        if self.now() >= self.next_sweep {
            self.next_sweep = self.now() + self.config.retention;
            self.sweep();
        }
        let deadlines = [self.swim.deadline(), self.replica.deadline()];
        deadlines.into_iter().flatten().fold(self.next_sweep, Instant::min)
    }

    /// A member whose datagrams arrive, but which cannot be reached at its address, is suspected again and again.
    fn warn_if_flapping(&mut self) {
        let (checked, before) = self.flap_check;
        if self.now() < checked + Duration::from_millis(FLAP_PERIODS * self.config.period_ms) {
            return;
        }
        let Some(own) = self.swim.engine().member(self.id) else { return };
        self.flap_check = (self.now(), own.incarnation);
        // After a restart, the incarnation jumps past that of the earlier run.
        if checked > Instant::START && self.flap_check.1 >= before + FLAP_SUSPICIONS {
            tracing::warn!(
                "other members keep suspecting this one, because their probes to {} go unanswered. Check --advertise, \
                 that UDP reaches that address, and that --period-ms is at least three round trips",
                self.run.address
            );
        }
    }

    pub(crate) fn take_outbox(&mut self) -> Vec<(SocketAddr, Datagram)> {
        mem::take(&mut self.outbox)
    }

    pub(crate) fn leave(&mut self) {
        self.step_swim(request(Request::Leave));
    }

    pub(crate) fn members(&self) -> Vec<Member> {
        let mut members: Vec<_> =
            self.swim.engine().members().filter_map(|member| self.describe(member)).collect();
        members.sort_by(|one, other| one.name.cmp(&other.name));
        members
    }

    pub(crate) fn period(&self) -> Duration {
        Duration::from_millis(self.config.period_ms)
    }

    pub(crate) fn as_change(&self, member: Member) -> Change {
        let facts =
            self.published.get(&member.name).map_or(Facts::Partial, |all| all.check(&member));
        Change { member, facts, cause: Cause::Membership }
    }

    fn describe(&self, member: &synod_detector::Member) -> Option<Member> {
        if self.forgotten.contains(&member.node) {
            return None;
        }
        let (name, address) = split(&member.address)?;
        let facts = self.published.get(name).into_iter().flat_map(|all| all.facts_at(address));
        let facts = facts.map(|(key, value)| (key.clone(), value.clone())).collect();
        Some(Member {
            name: name.into(),
            address,
            health: member.health,
            incarnation: member.incarnation,
            facts,
        })
    }

    fn notify(&self, member: &synod_detector::Member) {
        if self.changes.receiver_count() > 0
            && let Some(member) = self.describe(member)
        {
            // The last watcher may just have gone.
            self.changes.send(self.as_change(member)).ok();
        }
    }

    fn step_swim(&mut self, input: Option<Input<Swim>>) {
        let Gathered { messages, events } = Gathered::from_step(self.now(), &mut self.swim, input);
        for (to, message) in messages {
            self.send(to, Body::Membership(message));
        }
        for event in events {
            match event {
                Event::Changed(member) => self.changed(&member),
                Event::Namesake(address) => {
                    if let Some((_, address)) = split(&address) {
                        self.claim_name(address);
                    }
                }
                Event::Forgot(member) => {
                    self.forgotten.remove(&member.node);
                }
                Event::Left => self.ended = Some(Error::Left),
            }
        }
    }

    fn changed(&mut self, member: &synod_detector::Member) {
        if member.health.is_live() {
            self.forgotten.remove(&member.node);
        }
        self.notify(member);
        self.apply_forgetting(member.node);
        if member.health.is_live() {
            if let Some((name, _)) = split::<SocketAddr>(&member.address) {
                self.absent.remove(name);
            }
            self.step_replica(request(anti_entropy::Request::AddPeer(member.node)));
        } else {
            self.step_replica(request(anti_entropy::Request::RemovePeer(member.node)));
        }
    }

    fn send(&mut self, to: NodeId, body: Body) {
        let swim = self.swim.engine();
        let address_of =
            |member: &synod_detector::Member| Some(split::<SocketAddr>(&member.address)?.1);
        let (address, to) = match (self.seeds.get(&to), self.caller) {
            (Some(&seed), _) => {
                let is_found = swim
                    .members()
                    .any(|member| member.health.is_live() && address_of(member) == Some(seed));
                ((!is_found).then_some(seed), None)
            }
            (None, Some((caller, source))) if caller == to => (Some(source), Some(to)),
            (None, _) if self.forgotten.contains(&to) => return,
            (None, _) => (swim.member(to).and_then(address_of), Some(to)),
        };
        self.outbox.extend(address.map(|address| (address, Datagram { from: self.id, to, body })));
    }

    fn now(&self) -> Instant {
        self.clock.now()
    }
}

fn seed_id(seed: SocketAddr) -> NodeId {
    node_id(&format!("seed {seed}"))
}

/// Both engines answer within the step, so tokens need not differ.
fn request<E: Engine>(request: E::Request) -> Option<Input<E>> {
    Some(Input::Request { token: Token(0), request })
}
