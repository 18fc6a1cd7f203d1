//! Drives a chunk server's state machines over the simulated network and disk.

use std::cell::RefCell;
use std::fmt;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use synod_engine::NodeId;
use synod_fs_core::Error;
use synod_fs_core::server::audit::{self, Audit};
use synod_fs_core::server::journal::Journal;
use synod_fs_core::server::prepare::{self, Preparation};
use synod_fs_core::server::primaries::{self, Primaries};
use synod_fs_core::server::scrub::{self, Pace, Scrub};
use synod_fs_core::server::{Buffers, Inventory, replicas};
use synod_fs_namespace::chunks::{Fault, Handle, Lease, Mutation, Stamp, Write, WriteError};
use synod_fs_namespace::disks::{DiskAnswer, DiskQuery, Profile, Report};
use synod_fs_namespace::{Answer, Command, Done, Heartbeat, Holdings, Query, Server};

use crate::client::Client;
use crate::disk::SIZES;
use crate::journal::SHAPE;
use crate::master::Indirect;
use crate::network::Label;
use crate::scheduler::Slot;
use crate::world::{World, servers};

/// The pauses of a server's background work.
struct Pauses {
    heartbeat_ms: u64,
    audit_ms: u64,
    scrub_ms: u64,
}

const SEEDED_PAUSES: Pauses = Pauses { heartbeat_ms: 500, audit_ms: 1_000, scrub_ms: 2_000 };
/// Background work is rare in the lab, so that the messages of a request stand out.
const LAB_PAUSES: Pauses = Pauses { heartbeat_ms: 1_500, audit_ms: 10_000, scrub_ms: 15_000 };
const SCRUB_BYTES_PER_S: u64 = 500;
/// Timeout of a request to the master, including its retries.
const MASTER_TIMEOUT: Duration = Duration::from_secs(5);
const PREPARE_TIMEOUT: Duration = Duration::from_millis(500);
/// Timeout of a push, for each server that it has yet to reach.
const PUSH_TIMEOUT: Duration = Duration::from_millis(200);

type Waiter = Rc<Slot<Result<u32, WriteError>>>;

/// The memory of a running chunk server, which a crash loses.
pub(crate) struct ChunkServer {
    pub(crate) id: NodeId,
    pub(crate) world: Rc<World>,
    pub(crate) inventory: RefCell<Inventory>,
    pub(crate) journal: RefCell<Journal>,
    client: Client,
    buffers: RefCell<Buffers>,
    primaries: RefCell<Primaries<Waiter>>,
}

/// Pushes bytes to the server `first`, which forwards them along `onward`.
pub(crate) async fn push(
    world: &Rc<World>,
    first: NodeId,
    onward: Vec<NodeId>,
    buffer: u64,
    bytes: Bytes,
) -> Result<(), WriteError> {
    let timeout = PUSH_TIMEOUT * (1 + onward.len() as u32);
    let serve = move |server: Rc<ChunkServer>| server.receive_push(onward, buffer, bytes);
    let reply = world.call_server(first, Label::new("push"), timeout, serve).await;
    reply.map_err(|fault| WriteError::Server(first, fault))?
}

/// Has the server `id` prepare a mutation.
pub(crate) async fn prepare_on(
    world: &Rc<World>,
    id: NodeId,
    mutation: Mutation,
) -> Result<(), Fault> {
    let label = world.label("prepare", mutation.handle);
    world.call_server(id, label, PREPARE_TIMEOUT, |server| server.prepare(mutation)).await?
}

impl ChunkServer {
    /// Starts the server, unless it is running.
    pub(crate) fn start(world: &Rc<World>, id: NodeId) {
        if world.running.borrow().contains_key(&id) {
            return;
        }
        world.log(format_args!("s{} starts", id.0));
        let seed = world.next_number().into();
        let server = Rc::new(Self {
            id,
            world: world.clone(),
            inventory: RefCell::new(Inventory::new(world.disks.borrow()[&id].handles().collect())),
            client: Client::new(world, Some(id), MASTER_TIMEOUT),
            buffers: RefCell::default(),
            primaries: RefCell::new(Primaries::new(id, SIZES, seed)),
            journal: RefCell::new(Journal::with_rules(SHAPE, seed, world.rules)),
        });
        if world.wants_level_7 {
            server.replay_journal();
            world.tasks.spawn(Some(id), server.clone().make_checkpoints());
        }
        world.tasks.spawn(Some(id), server.clone().send_heartbeats());
        world.tasks.spawn(Some(id), server.clone().audit());
        world.tasks.spawn(Some(id), server.clone().scrub());
        world.running.borrow_mut().insert(id, server);
    }

    fn pauses(&self) -> &'static Pauses {
        if self.world.stage.is_some() { &LAB_PAUSES } else { &SEEDED_PAUSES }
    }

    pub(crate) fn narrate(&self, action: fmt::Arguments<'_>) {
        self.world.narrate(format_args!("Server {} {action}", self.id.0));
    }

    /// Answers the read of a client or of another server.
    pub(crate) fn serve_read(
        &self,
        handle: Handle,
        stamp: Stamp,
        range: Range<u32>,
    ) -> Result<Bytes, Fault> {
        let (result, chunk) = (self.read(handle, stamp, range), self.world.chunk_name(handle));
        match &result {
            Ok(_) => self.narrate(format_args!("sent its copy of {chunk}")),
            Err(fault) => self.narrate(format_args!("refused a read of {chunk} because {fault}")),
        }
        result
    }

    /// Reads a chunk that began in the master's state, and may have moved to disks since.
    pub(crate) async fn read_indirect(
        &self,
        handle: Handle,
        stamp: Stamp,
        range: Range<u32>,
    ) -> Result<Bytes, Fault> {
        match self.client.indirect(handle, stamp, range.clone()).await {
            None => replicas::read_if_current(self, handle, stamp, range),
            Some(Indirect::Logged(bytes)) => {
                self.world.cover(true, "logged chunk read");
                Ok(bytes)
            }
            Some(Indirect::Composite(reads)) => {
                let mut bytes = Vec::new();
                for (source, range) in reads {
                    bytes.extend(Box::pin(self.client.read_chunk(&source, range)).await?);
                }
                self.world.cover(true, "composite chunk read");
                bytes.resize(range.len(), 0);
                Ok(bytes.into())
            }
        }
    }

    fn read(&self, handle: Handle, stamp: Stamp, range: Range<u32>) -> Result<Bytes, Fault> {
        replicas::read(self, handle, stamp, range)
    }

    async fn receive_push(
        self: Rc<Self>,
        onward: Vec<NodeId>,
        buffer: u64,
        bytes: Bytes,
    ) -> Result<(), WriteError> {
        Buffers::check(bytes.len() as u32, &onward, SIZES)
            .map_err(|fault| WriteError::Server(self.id, fault))?;
        if let Some((&next, rest)) = onward.split_first() {
            Box::pin(push(&self.world, next, rest.to_vec(), buffer, bytes.clone())).await?;
            self.world.cover(true, "bytes forwarded along a chain");
        }
        self.narrate(format_args!("kept the bytes of a write in its memory"));
        self.buffers.borrow_mut().insert(buffer, bytes, self.world.now());
        Ok(())
    }

    pub(crate) async fn write(
        self: Rc<Self>,
        lease: Lease,
        write: Write,
    ) -> Result<u32, WriteError> {
        let waiter = self.world.tasks.slot();
        self.drive(lease, primaries::Input::Write(write, waiter.clone()));
        self.world.tasks.wait(&waiter, Duration::MAX).await.expect("the wait has no timeout")
    }

    /// Gives an input to the primary of `lease`, and starts its next step.
    fn drive(self: &Rc<Self>, lease: Lease, input: primaries::Input<Waiter>) {
        self.world.checker.borrow_mut().leased(&lease);
        let output = self.primaries.borrow_mut().step(&lease, input, self.world.now());
        output.outcomes.into_iter().for_each(|(waiter, outcome)| waiter.fill(outcome));
        if let Some(step) = output.step {
            self.world.tasks.spawn(Some(self.id), self.clone().perform(lease, step));
        }
    }

    async fn perform(self: Rc<Self>, lease: Lease, step: primaries::Step) {
        let world = &self.world;
        let input = match step {
            primaries::Step::Prepare(mutation) => {
                let (chain, chunk) = (servers(&lease.chain), world.chunk_name(lease.handle));
                let change = if mutation.edits.is_empty() { "repair of" } else { "write to" };
                self.narrate(format_args!("began a {change} {chunk} on {chain}"));
                let start = |&id| {
                    (
                        id,
                        world
                            .tasks
                            .spawn(Some(self.id), self.clone().prepare_on(id, mutation.clone())),
                    )
                };
                let mut replies = Vec::new();
                for (id, task) in lease.chain.iter().map(start).collect::<Vec<_>>() {
                    let reply = world.tasks.wait(&task, Duration::MAX).await;
                    replies.push((id, reply.expect("the wait has no timeout")));
                }
                if let Some((id, Err(fault))) = replies.iter().find(|(_, reply)| reply.is_err()) {
                    self.narrate(format_args!("gave up because of server {} ({fault})", id.0));
                }
                primaries::Input::Prepared(replies)
            }
            primaries::Step::Commit(commit) => {
                let (stamp, chain) = (commit.stamp, &lease.chain);
                world.cover(commit.writes.len() > 1, "writes share a round");
                self.narrate(format_args!(
                    "asked the master to commit, since all copies are ready"
                ));
                let response = self.client.command(Command::Commit(commit)).await;
                world.log(format_args!(
                    "s{} commits {stamp:?} on {chain:?}: {response:?}",
                    self.id.0
                ));
                world.cover(
                    matches!(response, Ok(Ok(Done::Moved(_)))),
                    "chunk moved with its stamp",
                );
                primaries::Input::Committed(response)
            }
        };
        self.drive(lease, input);
    }

    async fn prepare_on(self: Rc<Self>, id: NodeId, mutation: Mutation) -> Result<(), Fault> {
        if id == self.id {
            return self.prepare(mutation).await;
        }
        prepare_on(&self.world, id, mutation).await
    }

    async fn prepare(self: Rc<Self>, mutation: Mutation) -> Result<(), Fault> {
        let edits = self.buffers.borrow_mut().take_edits(&mutation)?;
        let (mut preparation, mut input) =
            (Preparation::new(&mutation, SIZES), prepare::Input::Start);
        loop {
            input = match preparation.step(input) {
                prepare::Step::Write(fetched) => {
                    prepare::Input::Written(self.write_to_disk(&mutation, &edits, fetched).await)
                }
                prepare::Step::Reserve(_) => prepare::Input::Reserved(Ok(())),
                prepare::Step::Fetch(range) => {
                    prepare::Input::Fetched(self.client.read_chunk(&mutation.base, range).await)
                }
                prepare::Step::Done(result) => return result,
            };
        }
    }

    async fn write_to_disk(
        &self,
        mutation: &Mutation,
        edits: &[(u32, Bytes)],
        fetched: Option<Bytes>,
    ) -> Result<(), Fault> {
        let (world, Mutation { handle, stamp, base, .. }) = (&self.world, mutation);
        let copy = match (edits.is_empty(), *handle == base.handle) {
            (true, _) => "replica repaired",
            (false, true) => "replica replaced during a write",
            (false, false) => "chunk copied on write",
        };
        let (is_copy, loses_power) = (fetched.is_some(), world.may_cut_power(self.id));
        let result = replicas::prepare(self, mutation, edits, fetched);
        let how = if is_copy { "copies and prepares" } else { "prepares" };
        world.log(format_args!("s{} {how} {stamp:?} of chunk {}: {result:?}", self.id.0, handle.0));
        let (chunk, version) = (world.chunk_name(*handle), stamp.serial);
        match &result {
            Ok(()) if !edits.is_empty() => {
                self.narrate(format_args!(
                    "stored version {version} of {chunk} beside the old one"
                ));
            }
            Ok(()) if is_copy => self.narrate(format_args!("stored a new copy of {chunk}")),
            Ok(()) => self.narrate(format_args!("checked its copy of {chunk}")),
            Err(fault) if fault.needs_copy() && !is_copy => {
                self.narrate(format_args!("had no usable copy of {chunk}, and began to fetch one"));
            }
            Err(fault) => self.narrate(format_args!("could not prepare {chunk} because {fault}")),
        }
        world.cover(is_copy && result.is_ok(), copy);
        world.cover(result == Err(Fault::Fenced), "mutation fenced");
        if loses_power {
            world.tasks.sleep(Duration::MAX).await;
        }
        result
    }

    async fn send_heartbeats(self: Rc<Self>) {
        let (address, rack) = (String::new(), (self.id.0 % 2).to_string());
        let server = Server { address, rack, is_up: true, is_full: false, is_alone: false };
        loop {
            self.buffers.borrow_mut().expire(self.world.now());
            self.primaries.borrow_mut().expire(self.world.now());
            let heartbeat = self.inventory.borrow_mut().heartbeat(server.clone());
            if let Some(leases) = self.fetch_repairs(heartbeat).await {
                leases.into_iter().for_each(|lease| self.drive(lease, primaries::Input::Repair));
            }
            self.world.sleep_ms(self.pauses().heartbeat_ms).await;
        }
    }

    /// Sends a report once the feature level allows it, and the older heartbeat until the master agrees.
    async fn fetch_repairs(&self, heartbeat: Heartbeat) -> Option<Vec<Lease>> {
        if self.world.roster.borrow().is_extended {
            // Neighbours share a host, and capacities differ, so that chunks move for both reasons.
            let capacity_bytes = (2 + self.id.0 % 3) << 20;
            let profile = Profile::new(&(self.id.0 / 2).to_string(), capacity_bytes);
            let report = Report::new(self.id, heartbeat.clone(), profile, capacity_bytes, 0);
            match self.client.query(Query::Disk(DiskQuery::Report(Box::new(report)))).await {
                Ok(Answer::Disk(DiskAnswer::Report(receipt))) => {
                    self.world.cover(true, "report accepted");
                    return Some(receipt.repairs);
                }
                Err(Error::Refused(synod_fs_namespace::Error::NotFound)) => {}
                _ => return None,
            }
        }
        match self.client.query(Query::Repairs(self.id, heartbeat)).await {
            Ok(Answer::Repairs(leases)) => Some(leases),
            _ => None,
        }
    }

    async fn holdings(&self, from: Handle) -> Holdings {
        loop {
            if let Ok(Answer::Holdings(holdings)) =
                self.client.query(Query::Holdings(self.id, from)).await
            {
                return holdings;
            }
        }
    }

    async fn audit(self: Rc<Self>) {
        use audit::{Input, Step};
        let (mut audit, mut input) = (Audit::new(self.id), Input::Ready);
        loop {
            let step = audit.step(input, &mut self.inventory.borrow_mut());
            input = match step {
                Step::Holdings(from) => Input::Holdings(self.holdings(from).await),
                Step::Check(chunks) => {
                    chunks
                        .iter()
                        .for_each(|chunk| drop(self.read(chunk.handle, chunk.stamp, 0..0)));
                    Input::Checked
                }
                Step::Locate(handles) => {
                    self.client.locate(handles).await.map_or(Input::Failed, Input::Located)
                }
                Step::Probe(chunk) => {
                    Input::Probed(self.client.read_chunk(&chunk, 0..chunk.length).await.map(drop))
                }
                Step::Delete(garbage, horizon) => {
                    garbage
                        .into_iter()
                        .for_each(|handle| replicas::delete(&*self, handle, horizon));
                    Input::Deleted
                }
                Step::Filter(mut chunks) => {
                    chunks.retain(|chunk| replicas::is_current(&*self, chunk));
                    Input::Filtered(chunks)
                }
                Step::Offer(command) => {
                    let is_accepted = matches!(self.client.command(command).await, Ok(Ok(_)));
                    self.world.cover(is_accepted, "replicas offered");
                    if is_accepted { Input::Offered } else { Input::Failed }
                }
                Step::Pause => {
                    self.world.sleep_ms(self.pauses().audit_ms).await;
                    Input::Ready
                }
            };
        }
    }

    async fn scrub(self: Rc<Self>) {
        use scrub::{Input, Step};
        let pause = Duration::from_millis(self.pauses().scrub_ms);
        let pace = Pace { bytes_per_s: SCRUB_BYTES_PER_S, pause };
        let mut scrub = Scrub::new(pace, SIZES, &self.inventory.borrow(), self.world.below(100));
        let mut input = Input::Start;
        loop {
            let step = scrub.step(input, &self.inventory.borrow());
            input = match step {
                Step::Holdings(from) => Input::Holdings(self.holdings(from).await),
                Step::Read(handle, stamp, range) => {
                    let read = self.read(handle, stamp, range);
                    self.world.cover(read == Err(Fault::Damaged), "damage found by the scrub");
                    Input::Read(read.is_ok())
                }
                Step::Pause(pause) => {
                    self.world.tasks.sleep(pause).await;
                    Input::Ready
                }
            };
        }
    }
}
