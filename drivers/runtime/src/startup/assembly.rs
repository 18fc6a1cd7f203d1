//! Builds a node's parts from its recovered directory and starts them: the core with its
//! connections, the sync thread, the apply threads and the disk monitor.
//!
//! The core's thread exits last. It stops the others, unlocks the directory, and publishes the stop
//! reason.
//!
//! Next: [`crate::startup::threads`], the other threads; [`crate::startup::service`], which sets up a state machine.

use std::any::Any;
use std::collections::VecDeque;
use std::io;
use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use prometheus_client::registry::Registry;
use synod_consensus::{Contact, Index};
use synod_engine::{Incarnation, Position, Random, SmallMap, SmallSet};
use tokio::runtime::Runtime;
use tokio::sync::{Notify, watch};
use tracing::{error, info};

use crate::api::groups::{GroupSlot, Groups};
use crate::apply::pool::{ApplyLane, Pool};
use crate::apply::snapshots::Snapshots;
use crate::clock::Clock;
use crate::compare::worker::{Job, Worker};
use crate::compare::{Comparisons, Trust};
use crate::core::Core;
use crate::core::effects::{GroupState, Shared};
use crate::core::followers::{Followers, Freshness};
use crate::core::group::Group;
use crate::core::inbox::{Arrivals, Inbox, Stop};
use crate::core::incarnations::{Admissions, Incarnations};
use crate::core::links::Dial;
use crate::core::stall::Stall;
use crate::core::verdict::Checks;
use crate::founding::{Founding, agreement};
use crate::host::timers::Wheel;
use crate::metrics::Metrics;
use crate::requests::queue::{Published, RequestSignal};
use crate::requests::user::Common;
use crate::resources::disk::DiskMonitor;
use crate::resources::memory::MemoryQuota;
use crate::resources::pressure::LogSizer;
use crate::resources::queue_budget::QueueBudget;
use crate::startup::recovery::{Recovered, Recovery};
use crate::startup::service::{Gating, NodeResources};
use crate::startup::threads::{Workers, run_core, spawn};
use crate::storage::commit_marks::{CommitMark, CommitMarks};
use crate::storage::directory::Home;
use crate::storage::known_peers::KnownPeers;
use crate::storage::old_log::{Counted, OldLog};
use crate::storage::scrub::ScrubThread;
use crate::storage::sync::Journal;
use crate::transport::contacts::Contacts;
use crate::transport::endpoints::HeldAddresses;
use crate::transport::peers::{Peers, address_hints};
use crate::transport::{Net, dial, listen};
use crate::{
    AnyNode, AnySeed, Disk, Endpoints, Identity, Limits, Lock, NodeConfig, NodeControl, NodeStatus,
    Reserved, StartError,
};

pub(crate) struct NodeParts {
    registry: Registry,
    metrics: Arc<Metrics>,
    runtime: Runtime,
    listeners: Vec<TcpListener>,
    recovery: Recovery,
    journal: Journal,
    net: Arc<Net>,
    inbox: Arc<Inbox>,
    wake: Arc<Notify>,
    random: Random,
}

impl NodeParts {
    pub(crate) fn build(
        config: &NodeConfig,
        identity: Identity,
        founding: Founding,
        groups: Groups,
        recovery: Recovery,
        seeds: &[AnySeed],
        endpoints: Endpoints,
    ) -> Result<Self, StartError> {
        let io = |error| StartError::Io { path: config.dir.clone(), error };
        let Endpoints { listen, peers, advertised, http, resolver, connector, round_trip, .. } =
            endpoints;
        let (address, client_address) = advertised
            .or_else(|| Some((listen.first()?.address().to_string(), String::new())))
            .unwrap_or_default();
        let own = Contact { incarnation: identity.incarnation, address, client_address };

        let mut registry = Registry::default();
        let metrics = Metrics::new(&mut registry, &groups).with_services(&mut registry, seeds);
        let metrics = Arc::new(metrics);
        let runtime = synod_io::task::runtime().map_err(io)?;
        let wake = Arc::new(Notify::new());
        let inbox = Arc::new(Inbox::new(wake.clone(), config.limits.max_inbox_bytes));

        let peers =
            Peers::new(config.node, address_hints(config, peers), config.limits.max_outbox_bytes);

        let net = Arc::new(Net {
            me: config.node,
            budget: config.budget().cloned().unwrap_or_default(),
            groups,
            decoders: seeds.iter().map(|seed| seed.log.decoder()).collect(),
            admissions: Admissions::new(seeds.iter().map(incarnations).collect()),
            known_peers: KnownPeers::new(config.dir.clone(), identity.clone()),
            identity,
            founding,
            store: recovery.store.clone(),
            scrub: Arc::default(),
            peers,
            contacts: Arc::new(Contacts::new(config.node, own, http).sharing(endpoints.maximum)),
            is_fixed: endpoints.is_fixed,
            resolver,
            connector,
            shared_ports: std::sync::OnceLock::new(),
            round_trip,
            inbox: inbox.clone(),
            metrics: metrics.clone(),
            limits: config.limits.clone(),
            newest_version: config.peer_version,
            oldest_session_version: crate::PeerVersion::OLDEST.0.into(),
            transfers: Arc::default(),
            sessions: AtomicU64::new(1),
            disk_low: AtomicBool::new(false),
            stopped: Arc::default(),
            process: (synod_io::random::u64() as u32).max(1),
            duplicates: Arc::default(),
        });

        let random = Random::new(synod_io::random::u64());
        let listeners = listen.into_iter().map(Reserved::listen).collect::<Result<_, _>>();
        let listeners = listeners.map_err(io)?;

        // Three batches rotate: one is filled, one waits, and one is synced.
        let batch = || recovery.log.batch();
        let journal = Journal::new(batch(), vec![batch(), batch()]);
        Ok(Self {
            registry,
            metrics,
            runtime,
            listeners,
            recovery,
            journal,
            net,
            inbox,
            wake,
            random,
        })
    }

    /// Starts the threads. `seeds` is in index order.
    pub(crate) fn start(
        mut self,
        config: &NodeConfig,
        identity: Identity,
        lock: Lock,
        addresses: HeldAddresses,
        seeds: Vec<AnySeed>,
    ) -> Result<AnyNode, StartError> {
        let io = |error| StartError::Io { path: config.dir.clone(), error };
        let listener = self.listeners.first().expect("a node listens somewhere");
        let peer_address = listener.local_addr().map_err(io)?;

        // The disk is measured before the core runs, so that a low disk refuses the first write
        // too.
        let watch = self.watch(config).map_err(io)?;
        let disk = watch.measure_state(Disk::Ample);
        let mut metrics = std::mem::take(&mut self.registry);
        let runtime = self.runtime.handle().clone();
        agreement::start(&self.net, &self.runtime).map_err(io)?;
        self.connections().map_err(io)?;

        let net = self.net.clone();
        let inbox = self.inbox.clone();
        let comparisons = Comparisons::new(&config.dir, &net, &seeds, &mut metrics).map_err(io)?;
        let (jobs, worker) = Worker::new(net.clone());
        let resources = self.resources(&config.limits, &seeds, &comparisons, jobs.clone());
        let mut built = self.build_groups(seeds, identity.incarnation, disk, &resources);
        let handles = net.groups.iter().zip(std::mem::take(&mut built.handles)).collect();
        let (core_runtime, core, workers) =
            self.assemble(config, comparisons, watch, disk, built, resources).map_err(io)?;
        let workers = workers.compare(jobs, worker).map_err(io)?;

        let founding = net.founding.clone();
        let weak_net = Arc::downgrade(&net);
        let (stop_reason, stopped) = watch::channel(None);
        let thread = spawn("synod-core", move || {
            let stop = run_core(&core_runtime, Box::pin(core.run()));
            net.stop();
            core_runtime.shutdown_background();
            drop(addresses);

            // Stop all writers before the directory is unlocked.
            net.transfers.end();
            net.known_peers.close();
            net.founding.close();
            workers.end(stop.backlog());
            drop(lock);

            // The reason is published last, so that its receiver can reopen the directory at once.
            match &stop {
                Stop::Damaged(why) | Stop::Fatal(why) => error!("stopped: {why}"),
                Stop::Gracefully | Stop::Abruptly => info!("stopped"),
            }
            stop_reason.send_replace(Some(stop.into()));
        });

        Ok(AnyNode {
            metrics,
            handles,
            identity,
            founding,
            peer_address,
            runtime,
            stopped,
            inbox,
            net: weak_net,
            thread: Some(thread.map_err(io)?),
        })
    }

    /// Builds the resources that all state machines share.
    fn resources(
        &self,
        limits: &Limits,
        seeds: &[AnySeed],
        comparisons: &Comparisons,
        compare_jobs: mpsc::Sender<Job>,
    ) -> NodeResources {
        let quota = |seed: &AnySeed| {
            let name = seed.names.clone().map_or(seed.group.to_string(), |(service, _)| service);
            MemoryQuota::new(self.net.me, seed.group, self.net.budget.account(&name))
        };
        let count = self.net.groups.len();
        NodeResources {
            common: Common {
                inbox: self.inbox.clone(),
                metrics: self.metrics.clone(),
                unanswered: Arc::new(QueueBudget::new(limits.max_unanswered_requests, count)),
            },
            signal: Arc::new(RequestSignal::new(limits, count, self.wake.clone())),
            memory: seeds.iter().map(|seed| seed.log.status().map(|_| quota(seed))).collect(),
            store: self.recovery.store.clone(),
            log_activity: self.recovery.log.activity(),
            stopped: self.net.stopped.clone(),
            duplicates: self.net.duplicates.clone(),
            contacts: self.net.contacts.clone(),
            control: Arc::new(NodeControl {
                inbox: self.inbox.clone(),
                scrub: self.net.scrub.clone(),
                board: comparisons.board.clone(),
                founding: self.net.founding.clone(),
                disk_watches: Arc::default(),
            }),
            compare_jobs,
        }
    }

    fn build_groups(
        &mut self,
        seeds: Vec<AnySeed>,
        incarnation: Incarnation,
        disk: Disk,
        resources: &NodeResources,
    ) -> BuiltGroups {
        let mut built = BuiltGroups::default();
        let recovered = std::mem::take(&mut self.recovery.groups);
        for (slot, (seed, recovered)) in seeds.into_iter().zip(recovered).enumerate() {
            let gating = Gating { gate: seed.gate, is_exempt: seed.is_exempt };
            let AnySeed { group, log, service, follows, keeps_leadership, has_secrets, .. } = seed;
            let follows = follows.and_then(|other| self.net.groups.slot(other));
            built.followers.extend(follows.map(|other| (GroupSlot(slot), other)));
            let before = recovered.before();
            let decoder = log.decoder();
            built.counted.push(Counted { group, before, decoder });

            let status = log.status().map(|log| {
                self.metrics.update_gauges(GroupSlot(slot), None, &log);
                NodeStatus { log, incarnation, disk, peers: Vec::new(), lease: None }
            });
            let is_on_disk = service.is_on_disk();
            let opened = service.open(GroupSlot(slot), status.clone(), gating, resources);
            built.lanes.push(opened.lane);
            built.handles.push(opened.handle);
            let (group_state, position) = self.group_state(
                GroupSlot(slot),
                recovered,
                status.as_ref(),
                opened.published_state,
            );
            let group_state = GroupState {
                follows: follows.is_some(),
                keeps_leadership,
                is_on_disk,
                ..group_state
            };

            // A group without members can only address the configured peers.
            let others = match group_state.members.is_empty() {
                true => self.net.peers.configured().collect(),
                false => Vec::new(),
            };
            let name = Some(group).filter(|_| self.net.groups.len() > 1);
            let log = log.host(self.net.me, others, name, has_secrets, self.random.fork());
            built.groups.push(Group::new(log, opened.user, group_state, status, position));
        }
        built
    }

    /// Builds the core's state for the group at `slot`. Also returns the position of its last
    /// record.
    fn group_state(
        &self,
        slot: GroupSlot,
        Recovered { ledger, position, is_behind, .. }: Recovered,
        status: Option<&NodeStatus>,
        published_state: Option<Arc<Published>>,
    ) -> (GroupState, u64) {
        let members = status.map(|status| status.log.members.clone()).unwrap_or_default();
        let group_state = GroupState {
            group: self.net.groups.name(slot),
            slot,
            blobs: ledger,
            published_state,
            incarnations: Incarnations::of(&members),
            members,
            strange: SmallSet::new(),
            leader: None,
            committed: Index::ZERO,
            is_behind,
            trust: Trust::Trusted,
            is_urgent: false,
            follows: false,
            keeps_leadership: false,
            is_on_disk: false,
            freshness: Freshness::default(),
        };
        (group_state, position)
    }

    /// Makes the core, and starts the threads that work for it.
    fn assemble(
        mut self,
        config: &NodeConfig,
        comparisons: Comparisons,
        watch: DiskMonitor,
        disk: Disk,
        BuiltGroups { groups, lanes, counted, followers, .. }: BuiltGroups,
        resources: NodeResources,
    ) -> io::Result<(Runtime, Core, Workers)> {
        let limits = &config.limits;
        let count = groups.len();
        let pool = Arc::new(Pool::new(lanes, limits.max_unapplied, self.inbox.clone()));
        let marks = self.marks(config, self.net.identity.incarnation, &groups);
        let scrub_thread = self.scrub_thread();
        let log = self.recovery.log;
        let reader = log.reader();
        let old_log = Arc::new(OldLog::default());

        let journal = self.journal;
        let inbox = self.inbox.clone();
        let metrics = self.metrics.clone();
        let sizer = LogSizer::new(config, self.net.budget.clone(), inbox.clone());
        let workers = Workers::start(journal.handover(), log, sizer, pool.clone(), inbox, metrics)?;

        // At most one thread serves a group, so more threads than groups would be idle.
        let workers = workers.apply(limits.apply_threads.clamp(1, count))?;
        let workers = workers.watch(watch, marks, disk)?;
        let workers = workers.read(old_log.clone(), reader, counted, scrub_thread)?;

        let shared = Shared {
            journal,
            persisted: Position::default(),
            links: SmallMap::new(),
            // All memberships are new to the core.
            regrouped: (0..count).map(GroupSlot).collect(),
            is_leader_news: false,
            net: self.net,
            pool,
            snapshots: Snapshots::default(),
            old_log,
            unanswered: resources.common.unanswered,
            metrics: self.metrics.clone(),
        };
        shared.disk_low(disk == Disk::Low);

        let dial = dialler(shared.net.clone(), self.random.fork());
        let core = Core {
            groups,
            shared,
            inbox: self.inbox,
            signal: resources.signal,
            wake: self.wake,
            limits: limits.clone(),
            metrics: self.metrics,
            disk,
            free: disk,
            log_full: false,
            next_handover: synod_engine::Instant::START,
            clock: Clock::start(),
            taken: Arrivals::default(),
            calling: VecDeque::new(),
            dirty: Vec::new(),
            with_output: Vec::new(),
            asked: Vec::new(),
            wheel: Wheel::new(count),
            stall: Stall::new(Duration::from_millis(limits.stall_handover_ms)),
            checks: Checks::default(),
            awaited: VecDeque::new(),
            durable: Position::default(),
            was_applying: false,
            unpublished: VecDeque::new(),
            departing: VecDeque::new(),
            dial,
            followers: Followers::new(followers),
            comparisons,
        };
        Ok((self.runtime, core, workers))
    }

    fn scrub_thread(&mut self) -> ScrubThread {
        ScrubThread {
            scrub: self.net.scrub.clone(),
            log: self.recovery.log.scrubber(),
            store: self.recovery.store.clone(),
            inbox: self.inbox.clone(),
            budget: self.net.budget.clone(),
        }
    }

    fn marks(
        &self,
        config: &NodeConfig,
        incarnation: Incarnation,
        groups: &[Group],
    ) -> CommitMarks {
        let running = groups.iter().map(|group| (group.own.group, group.mark.clone()));

        // The file is rewritten as a whole, so it must include the groups that are switched off.
        let absent = self.recovery.marks.iter().map(|(&group, &(committed, position))| {
            (group, Arc::new(CommitMark::new(committed, position)))
        });
        let horizon = self.recovery.log.horizon();
        CommitMarks::new(&config.dir, incarnation, running.chain(absent).collect(), horizon)
    }

    fn watch(&self, config: &NodeConfig) -> io::Result<DiskMonitor> {
        Ok(DiskMonitor {
            dir: config.dir.clone(),
            home: Home::of(&config.dir)?,
            free: config.free_space.clone(),
            budget: self.net.budget.clone(),
            store: self.recovery.store.clone(),
            limits: config.limits.clone(),
            inbox: self.inbox.clone(),
            metrics: self.metrics.clone(),
        })
    }

    fn connections(&mut self) -> io::Result<()> {
        let _guard = self.runtime.enter();
        for listener in self.listeners.drain(..) {
            listener.set_nonblocking(true)?;
            let listener = tokio::net::TcpListener::from_std(listener)?;
            synod_io::task::spawn(listen::run(self.net.clone(), listener));
        }
        Ok(())
    }
}

/// The incarnations that a replayed group names.
fn incarnations(seed: &AnySeed) -> Incarnations {
    seed.log.status().map(|log| Incarnations::of(&log.members)).unwrap_or_default()
}

/// The function that starts the task which keeps a peer connected.
fn dialler(net: Arc<Net>, mut random: Random) -> Dial {
    Box::new(move |peer| {
        synod_io::task::spawn(dial::maintain(net.clone(), peer, random.fork()));
    })
}

/// The groups built from the seeds, in index order.
#[derive(Default)]
struct BuiltGroups {
    groups: Vec<Group>,
    lanes: Vec<Arc<dyn ApplyLane>>,
    handles: Vec<Box<dyn Any + Send + Sync>>,
    counted: Vec<Counted>,
    /// Pairs of a following group and the group that it follows.
    followers: Vec<(GroupSlot, GroupSlot)>,
}
