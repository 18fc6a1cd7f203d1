//! A simulated node around the engine: its disk, its clock, and its access to the log of rings.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use synod_engine::{Input, NodeId, SmallMap, TaskId, Token};
use synod_sim::{App, AppContext, Caller, ClientId};
use synod_store_core::{
    Backlog, Batch, Command, Config, Disk, DiskIncarnation, Done, Error, Event, Fault, Members,
    Replica, Request, Ring, Space, Store, TimedAnswer, TimedCall, Visitor,
};

/// The engine, with all rules or without some: one type for both is compiled once.
pub(crate) type Node = Store;

pub(crate) const ALWAYS_PPM: u32 = 1_000_000;

/// The state that survives crashes, and the settings that a scenario may change at any time.
pub(crate) struct World {
    pub(crate) config: Config,
    pub(crate) disks: SmallMap<NodeId, Memory>,
    /// The log's last ring.
    pub(crate) ring: Ring,
    /// `None` while the log has no majority.
    pub(crate) members: Option<Members>,
    pub(crate) clocks_ahead: SmallMap<NodeId, Duration>,
    /// The longest that a batch waits for its disk, and then for the sync. With zero, a batch
    /// changes the disk in the step that starts it.
    pub(crate) sync: Duration,
    /// The nodes whose syncs take exactly this long, unless nothing has changed.
    pub(crate) exact_syncs: SmallMap<NodeId, Duration>,
    /// Probability that a sync fails, in parts per million.
    pub(crate) failing_ppm: u32,
    /// Probability that a batch releases rows before its sync, in parts per million. A server does so
    /// from feature level 7, unless it is busy and its disk is fast.
    pub(crate) early_ppm: u32,
}

pub(crate) type Shared = Rc<RefCell<World>>;

impl World {
    /// The world of `nodes` nodes. The first `holders` are the store's founding members.
    pub(crate) fn shared(config: Config, nodes: u64, holders: u64) -> Shared {
        let [holders, others] =
            [1..=holders, holders + 1..=nodes].map(|ids| ids.map(NodeId).collect());
        let (members, sync) = (Some(Members { holders, others }), Duration::from_millis(1));
        let (disks, ring, clocks_ahead, exact_syncs) = Default::default();
        let world = Self {
            config,
            disks,
            ring,
            members,
            clocks_ahead,
            sync,
            exact_syncs,
            failing_ppm: 0,
            early_ppm: ALWAYS_PPM,
        };
        Rc::new(RefCell::new(world))
    }

    /// Opens a copy of a node's disk.
    pub(crate) fn inspect(&self, node: NodeId) -> Replica<Memory> {
        let copy = self.disks.get(&node).map(Memory::backup).unwrap_or_default();
        Replica::open(Config { node, ..self.config }, copy, DiskIncarnation(node.0))
            .expect("the disk is its own")
    }
}

/// A disk. Clones are the same one.
#[derive(Clone, Default, Debug)]
pub(crate) struct Memory(Rc<RefCell<DiskState>>);

#[derive(Clone, Default, Debug)]
struct DiskState {
    map: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The value that each change since the last sync has replaced.
    undo: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    /// The number of changes so far.
    changes: usize,
    fails: bool,
    backlog: Backlog,
    room_bytes: Option<u64>,
    /// The number of entries that were looked up or visited by a scan.
    entries_read: Cell<u64>,
}

impl DiskState {
    fn set(&mut self, key: Vec<u8>, value: Option<Vec<u8>>) -> Option<Vec<u8>> {
        match value {
            Some(value) => self.map.insert(key, value),
            None => self.map.remove(&key),
        }
    }
}

impl Memory {
    pub(crate) fn backup(&self) -> Self {
        Self(Rc::new((*self.0).clone()))
    }

    #[cfg(test)]
    pub(crate) fn size_bytes(&self) -> usize {
        self.0.borrow().map.iter().map(|(key, value)| key.len() + value.len()).sum()
    }

    #[cfg(test)]
    pub(crate) fn format(&self) -> u8 {
        self.0.borrow().map[&b"f"[..]][0]
    }

    #[cfg(test)]
    pub(crate) fn entries_read(&self) -> u64 {
        self.0.borrow().entries_read.get()
    }

    fn count_read(&self) {
        self.0.borrow().entries_read.update(|count| count + 1);
    }

    #[cfg(test)]
    pub(crate) fn set_backlog(&self, backlog: Backlog) {
        self.0.borrow_mut().backlog = backlog;
    }

    #[cfg(test)]
    pub(crate) fn set_room(&self, room_bytes: u64) {
        self.0.borrow_mut().room_bytes = Some(room_bytes);
    }

    /// Ends a sync that began after the first `changes`.
    fn sync_first(&self, changes: usize) {
        let mut state = self.0.borrow_mut();
        let synced = state.undo.len().saturating_sub(state.changes - changes);
        state.undo.drain(..synced);
    }

    /// Loses some of the last changes that were not synced.
    fn crash(&self, rng: &mut synod_sim::Rng) {
        let unsynced = self.0.borrow().undo.len();
        self.lose(rng.below(unsynced as u64 + 1) as usize);
    }

    /// Loses up to so many of the last changes that were not synced, and keeps the others.
    pub(crate) fn lose(&self, lost: usize) {
        let mut state = self.0.borrow_mut();
        let undo = std::mem::take(&mut state.undo);
        for (key, old) in undo.into_iter().rev().take(lost) {
            state.set(key, old);
        }
    }
}

impl Disk for Memory {
    fn get(&self, key: &[u8]) -> Result<Option<impl AsRef<[u8]>>, Fault> {
        self.count_read();
        Ok(self.0.borrow().map.get(key).cloned())
    }

    fn scan(&self, range: Range<Vec<u8>>, visit: &mut Visitor<'_>) -> Result<(), Fault> {
        for (key, value) in self.0.borrow().map.range(range) {
            self.count_read();
            if !visit(key, value)? {
                break;
            }
        }
        Ok(())
    }

    fn set(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), Fault> {
        let mut state = self.0.borrow_mut();
        let old = state.set(key.into(), value.map(Vec::from));
        state.undo.push((key.into(), old));
        state.changes += 1;
        Ok(())
    }

    fn sync(&mut self) -> Result<(), Fault> {
        let mut state = self.0.borrow_mut();
        if state.fails {
            return Err(Fault::Full);
        }
        state.undo.clear();
        Ok(())
    }

    fn backlog(&mut self) -> Backlog {
        self.0.borrow().backlog
    }
}

pub(crate) struct Machine {
    world: Shared,
    pub(crate) replica: Option<Replica<Memory>>,
    batch: Option<(TaskId, Batch)>,
    /// The results that wait for a sync, the oldest first.
    unsynced: VecDeque<(TaskId, Option<Done>)>,
    /// The numbers of results and of the disk's changes that the running sync covers.
    syncing: Option<(usize, usize)>,
    /// The number of changes that the last sync has covered.
    synced_changes: usize,
}

type Context<'a> = AppContext<'a, Node, Machine>;

/// The ids of the node's timers.
const REPORT: u64 = 0;
const WORK: u64 = 1;
const SYNCED: u64 = 2;

impl Machine {
    fn report_surroundings(&self, context: &mut Context<'_>) {
        let world = self.world.borrow();
        let wall =
            context.now() + world.clocks_ahead.get(&context.node()).copied().unwrap_or_default();
        let (wall_us, is_disk_low) = (wall.as_micros() as u64, context.disk_is_full());
        context.request(Token(0), Request::Surroundings { wall_us, is_disk_low });
        // The ring arrives late, and any nodes may believe that they lead at the same time.
        if let Some(members) = &world.members {
            match context.rng().below(3) {
                0 => context.request(Token(0), Request::Ring(world.ring.clone())),
                1 => context.request(Token(0), Request::Lead(members.clone())),
                _ => {}
            }
        }
        context.alarm(Duration::from_millis(world.config.tick_ms), REPORT);
    }

    fn work(&mut self, context: &mut Context<'_>) {
        let (id, batch) = self.batch.take().expect("the alarm was set for a batch");
        let (mut world, node) = (self.world.borrow_mut(), context.node());
        let disk = world.disks.entry(node).or_default().clone();
        disk.0.borrow_mut().fails = context.rng().chance(world.failing_ppm);
        let room_bytes = disk.0.borrow().room_bytes;
        let replica = self.replica.get_or_insert_with(|| {
            disk.crash(context.rng());
            let fresh = DiskIncarnation((context.now().as_nanos() as u64) << 8 | node.0);
            Replica::open(Config { node, ..world.config }, disk, fresh)
                .expect("the disk is its own")
        });
        replica.set_space(room_bytes.map_or(Space::UNLIMITED, |room| Space::new(room, true)));
        let releases_early = context.rng().chance(world.early_ppm);
        drop(world);

        let result = if releases_early { replica.run_unsynced(batch) } else { replica.run(batch) };
        let mut output = result.ok();
        match &mut output {
            None => self.fail(context),
            Some(done) if releases_early => {
                context.submit(Input::TaskDone { id, output: Some(done.take_preview()) });
            }
            Some(_) => {}
        }
        self.unsynced.push_back((id, output));
        self.begin_sync(context);
    }

    /// Closes the replica. Opening it again loses unsynced changes, which may have spread.
    fn fail(&mut self, context: &mut Context<'_>) {
        context.reached("a batch was torn");
        self.replica = None;
        self.unsynced.iter_mut().for_each(|(_, output)| *output = None);
    }

    fn begin_sync(&mut self, context: &mut Context<'_>) {
        if self.syncing.is_some() || self.unsynced.is_empty() {
            return;
        }
        let world = self.world.borrow();
        let disk = world.disks[&context.node()].0.borrow();
        self.syncing = Some((self.unsynced.len(), disk.changes));
        let time = match world.exact_syncs.get(&context.node()) {
            Some(_) if disk.changes == self.synced_changes => Duration::ZERO,
            Some(time) => *time,
            None => context.rng().duration(Duration::ZERO, world.sync),
        };
        self.synced_changes = disk.changes;
        context.alarm(time, SYNCED);
    }

    fn end_sync(&mut self, context: &mut Context<'_>) {
        let (results, changes) = self.syncing.take().expect("the alarm was set for a sync");
        let failing_ppm = self.world.borrow().failing_ppm;
        if context.rng().chance(failing_ppm) {
            self.fail(context);
        } else if self.unsynced[results - 1].1.is_some() {
            self.world.borrow().disks[&context.node()].sync_first(changes);
        }
        for (id, output) in self.unsynced.drain(..results) {
            context.submit(Input::TaskDone { id, output });
        }
        self.begin_sync(context);
    }
}

impl App<Node> for Machine {
    type Config = Shared;
    type Call = TimedCall;
    type Answer = Result<TimedAnswer, Error>;

    fn start(world: &Shared, context: &mut Context<'_>) -> Self {
        context.alarm(Duration::ZERO, REPORT);
        Self {
            world: world.clone(),
            replica: None,
            batch: None,
            unsynced: VecDeque::new(),
            syncing: None,
            synced_changes: 0,
        }
    }

    fn event(&mut self, context: &mut Context<'_>, event: Event) {
        match event {
            Event::Answered(Token(token), answer) => {
                context
                    .answer(Caller { client: ClientId(token as u32), call: token >> 32 }, answer);
            }
            Event::Propose(_) if self.world.borrow().members.is_none() => {}
            Event::Propose(ring) => {
                let log = &mut self.world.borrow_mut().ring;
                let has_moved = log.is_moving() && !ring.is_moving();
                if log.obey(Command::Follow(ring)).is_ok() && has_moved {
                    context.reached("data moved");
                }
            }
            Event::Status(..) => {}
        }
    }

    fn task(&mut self, context: &mut Context<'_>, id: TaskId, batch: Batch) {
        assert!(self.batch.replace((id, batch)).is_none(), "one batch at a time");
        if self.world.borrow().sync.is_zero() {
            return self.work(context);
        }
        let wait = context.rng().duration(Duration::from_micros(1), self.world.borrow().sync);
        context.alarm(wait, WORK);
    }

    fn call(&mut self, context: &mut Context<'_>, caller: Caller, call: TimedCall) {
        context.request(Token(caller.call << 32 | u64::from(caller.client.0)), Request::Call(call));
    }

    fn alarm(&mut self, context: &mut Context<'_>, tag: u64) {
        match tag {
            REPORT => self.report_surroundings(context),
            WORK => self.work(context),
            _ => self.end_sync(context),
        }
    }
}
