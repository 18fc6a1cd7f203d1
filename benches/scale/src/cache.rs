//! The control plane of the sharded cache: elections, statuses and the planner.
//!
//! The hosts have no keys, so copies and moves of slots complete at once. The log of maps commits at
//! once too. It would refuse more than 64 members. The planner's time is not measured.

use std::sync::Arc;
use std::time::Duration;

use synod_consensus::Epoch;
use synod_election::failover::Progress;
use synod_election::failover::hosted::{self, Assignment, Request, Role};
use synod_engine::{Input, Instant, NodeId};
use synod_redis_core::{
    CopyReport, HostStatus, Import, Map, Members, Messenger, MessengerEvent, MessengerRequest,
    Picture, Planner, PlannerConfig, Received, Report, ShardId, Signal, Survey,
};

use crate::driver::Driver;
use crate::network::{Mail, Network, Node, print_memory};

/// The server's intervals between reports to the election, and between statuses.
const REPORT_INTERVAL: Duration = Duration::from_millis(100);
const STATUS_INTERVAL: Duration = Duration::from_millis(200);
/// Each batch reviews every shard. In batches of 1 ms, 100 hosts would take minutes for a second.
const OTHERS_BATCH_MS: u64 = 50;

struct Host {
    election: Driver<Messenger>,
    picture: Picture,
    survey: Survey,
    /// The version of the last map that the election has received.
    layout_version: u64,
    report_at: Instant,
    status_at: Instant,
}

impl Host {
    fn new(id: NodeId) -> Self {
        Self {
            election: Driver::new(id, hosted::Config::new(id)),
            picture: Picture::new(id),
            survey: Survey::default(),
            layout_version: 0,
            report_at: Instant::START,
            status_at: Instant::START,
        }
    }

    /// The report of data threads whose copies are always complete.
    fn report(&self) -> Report {
        let Picture { me, map, assignments } = &self.picture;
        let describe = |own: &Assignment| {
            let replicas = own.copies.iter().copied().filter(|host| host != me);
            let election = hosted::CopyReport {
                shard: own.shard,
                serial: own.serial,
                progress: (own.epoch > 0)
                    .then_some(Progress { epoch: Epoch(own.epoch), offset: 0 }),
                wanted: hosted::InSync::default(),
                caught_up: replicas.filter(|_| own.role == Role::Primary).collect(),
                handover_ready: own.handover_to,
            };
            CopyReport { election, keys: 0, used_bytes: 0 }
        };
        let held = assignments.values().filter(|own| own.role != Role::None);
        let imports = map.moves.iter().filter(|moved| self.picture.primary(moved.to) == Some(*me));
        Report {
            version: map.version,
            copies: held.map(describe).collect(),
            imports: imports.map(|moved| (moved.id, Import::Ready)).collect(),
        }
    }

    fn status(&self) -> HostStatus {
        HostStatus::new(&self.picture, &self.report())
    }

    /// Whether this host knows a primary for every shard, and `is_right` accepts each assignment.
    fn sees_primaries(&self, is_right: impl Fn(&Assignment) -> bool) -> bool {
        let Picture { map, assignments, .. } = &self.picture;
        let is_led = |own: &Assignment| own.primary.is_some() && is_right(own);
        map.version > 0 && map.shards.keys().all(|id| assignments.get(id).is_some_and(is_led))
    }
}

impl Node for Host {
    type Message = Signal;

    fn is_due(&self, now: Instant) -> bool {
        self.election.is_due(now) || self.report_at <= now || self.status_at <= now
    }

    fn run(&mut self, now: Instant, received: Mail<Signal>) -> Mail<Signal> {
        let map = self.picture.map.clone();
        if self.layout_version < map.version {
            self.layout_version = map.version;
            self.election.request(MessengerRequest::Election(Request::Layout(map.layout())));
        }
        if self.report_at <= now {
            self.report_at = now + REPORT_INTERVAL;
            let report = Request::Report(self.report().for_election(now));
            self.election.request(MessengerRequest::Election(report));
        }
        if self.status_at <= now {
            self.status_at = now + STATUS_INTERVAL;
            self.election.request(MessengerRequest::Status(self.status()));
        }
        for (from, message) in received {
            self.election.submit(Input::Message { from, message });
        }

        let effects = self.election.run(now);
        for event in effects.events {
            match event {
                MessengerEvent::Assigned(assignments) => {
                    let by_shard = assignments.0.into_iter().map(|own| (ShardId(own.shard), own));
                    self.picture.assignments = by_shard.collect();
                    // The data threads report whenever the picture changes.
                    self.report_at = now;
                }
                MessengerEvent::Received(Received(from, status)) => {
                    self.survey.observe(from, status, now);
                }
            }
        }

        let mut sent = effects.messages;
        for message in effects.broadcasts {
            let others = map.hosts.keys().filter(|host| **host != self.picture.me);
            sent.extend(others.map(|host| (*host, message.clone())));
        }
        sent
    }
}

/// The leader of the log of maps.
struct Leader {
    planner: Planner,
    members: Members,
    map: Arc<Map>,
    plan_at: Instant,
    logged_bytes: usize,
}

impl Leader {
    /// Commits maps until the planner has to wait for an election.
    fn plan(&mut self, network: &mut Network<Host>) {
        let now = network.now();
        if now < self.plan_at {
            return;
        }
        self.plan_at = now + STATUS_INTERVAL;
        loop {
            for host in network.nodes() {
                host.picture.map = self.map.clone();
                self.planner.observe(host.picture.me, host.status(), now);
            }
            let Some(next) = self.planner.plan(&self.map, &self.members, now) else { return };
            next.check().expect("the planner proposes valid maps");
            self.logged_bytes += next.command().len();
            self.map = Arc::new(next);
        }
    }

    /// Runs until every member leads a shard with its share of the slots, and votes for all shards.
    fn settle(&mut self, network: &mut Network<Host>, name: &str) {
        let size = self.members.holders.len();
        network.phase(name, |network| {
            self.plan(network);
            let map = &self.map;
            let share = synod_redis_core::SLOTS / size as u16;
            let is_right = |own: &Assignment| {
                own.primary == map.shards[&ShardId(own.shard)].home && own.voters.len() == size
            };
            map.shards.len() == size
                && map.shards.keys().all(|shard| map.slot_count(*shard) >= share)
                && network.nodes().all(|host| host.sees_primaries(is_right))
        });
    }
}

pub fn measure(size: u64) {
    let mut network = Network::new((1..=size).map(NodeId).map(|id| (id, Host::new(id))));
    network.others_batch_ms = OTHERS_BATCH_MS;
    let mut leader = Leader {
        planner: Planner::new(PlannerConfig::default(), Instant::START),
        members: Members { holders: (1..=size).map(NodeId).collect(), ..Members::default() },
        map: Arc::default(),
        plan_at: Instant::START,
        logged_bytes: 0,
    };
    leader.settle(&mut network, "start");
    // The last changes of the start are still being announced.
    network.phase_of("after the start", 1, |network| leader.plan(network));
    network.phase_of("idle", 1, |network| leader.plan(network));
    print_memory(size);

    let newcomer = NodeId(size + 1);
    let version_before = leader.map.version;
    leader.logged_bytes = 0;
    leader.members.holders.insert(newcomer);
    network.add(newcomer, Host::new(newcomer));
    leader.settle(&mut network, "a host joins");
    let maps = leader.map.version - version_before;
    println!("the join logs {maps} maps, with {} kB in all", leader.logged_bytes / 1_000);

    network.crash(newcomer);
    network.phase("it fails, and a replica leads", |network| {
        leader.plan(network);
        network.nodes().all(|host| host.sees_primaries(|own| own.primary != Some(newcomer)))
    });
}
