//! Drives the client's state machines over the simulated network.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use synod_consensus::{Outcome, Refusal};
use synod_engine::{Instant, NodeId};
use synod_fs_core::client::Peers;
use synod_fs_core::client::holders::{self, HolderRead};
use synod_fs_core::client::master::{Failure, MasterCall, Masters};
use synod_fs_core::client::read::{self, PieceRead};
use synod_fs_core::client::write::{self, LeaseCache, Piece, PieceWrite};
use synod_fs_core::server::audit::Locations;
use synod_fs_core::{Error, Sizes};
use synod_fs_namespace::chunks::{Chunk, Fault, Handle, Stamp, WriteError};
use synod_fs_namespace::inode::SessionId;
use synod_fs_namespace::{Answer, Command, Entry, InodeId, Query, Response};

use crate::disk::{CHUNK_BYTES, SIZES};
use crate::lab::MASTER;
use crate::master::{Found, Indirect, Lookup, MASTERS};
use crate::network::{MasterReply, MasterRequest};
use crate::server::{ChunkServer, push};
use crate::world::World;

/// Timeout for one node's answer to a master request, before another node is tried.
const MASTER_TIMEOUT: Duration = Duration::from_millis(300);
const READ_TIMEOUT: Duration = Duration::from_millis(200);
const SUBMIT_TIMEOUT: Duration = Duration::from_secs(1);

/// The client of a user or of a chunk server.
pub(crate) struct Client {
    pub(crate) world: Rc<World>,
    /// The timeout of one operation, including its retries.
    timeout: Duration,
    /// The session to which the commands belong.
    pub(crate) session: Cell<Option<SessionId>>,
    masters: RefCell<Masters<NodeId>>,
    peers: RefCell<Peers>,
}

impl Client {
    pub(crate) fn new(world: &Rc<World>, near: Option<NodeId>, timeout: Duration) -> Self {
        let addresses: &[NodeId] = if world.stage.is_some() { &[MASTER] } else { &MASTERS };
        let mut masters = Masters::new(addresses.into());
        masters.connected(&addresses[0], None);
        let (masters, peers) = (RefCell::new(masters), RefCell::new(Peers::new(near)));
        Self { world: world.clone(), timeout, session: Cell::new(None), masters, peers }
    }

    pub(crate) async fn command(&self, command: Command) -> Result<Response, Error> {
        self.command_until(command, self.deadline()).await
    }

    pub(crate) async fn query(&self, query: Query) -> Result<Answer, Error> {
        match self.master(MasterRequest::Read(Lookup::Query(query)), self.deadline()).await? {
            MasterReply::Read(Outcome::Done(Found::Answer(answer))) => Ok(answer?),
            _ => unreachable!("a query has an answer"),
        }
    }

    pub(crate) async fn locate(&self, handles: Vec<Handle>) -> Result<Locations, Error> {
        match self.master(MasterRequest::Read(Lookup::Locate(handles)), self.deadline()).await? {
            MasterReply::Read(Outcome::Done(Found::Locations(locations))) => Ok(locations),
            _ => unreachable!("a lookup of chunks has locations"),
        }
    }

    /// The place of a chunk's bytes, if it is logged or composite.
    pub(crate) async fn indirect(
        &self,
        handle: Handle,
        stamp: Stamp,
        range: Range<u32>,
    ) -> Option<Indirect> {
        let Found::Indirect(place) = self.look(Lookup::Indirect(handle, stamp, range)).await?
        else {
            return None;
        };
        place
    }

    pub(crate) async fn look(&self, lookup: Lookup) -> Option<Found> {
        match self.master(MasterRequest::Read(lookup), self.deadline()).await.ok()? {
            MasterReply::Read(Outcome::Done(found)) => Some(found),
            _ => unreachable!("a lookup has a result"),
        }
    }

    fn deadline(&self) -> Instant {
        self.world.now() + self.timeout
    }

    async fn command_until(&self, command: Command, deadline: Instant) -> Result<Response, Error> {
        let entry = Entry { now_ms: 0, command }.encode_in(self.session.get());
        match self.master(MasterRequest::Write(entry), deadline).await? {
            MasterReply::Written(Outcome::Done(response)) => Ok(response),
            _ => unreachable!("a command has a response"),
        }
    }

    async fn master(
        &self,
        request: MasterRequest,
        deadline: Instant,
    ) -> Result<MasterReply, Error> {
        let world = &self.world;
        let mut call = MasterCall::new(matches!(request, MasterRequest::Write(_)), deadline);
        loop {
            let node = self.masters.borrow().first()?;
            let timeout = MASTER_TIMEOUT.min(deadline - world.now());
            let failure = match answered(world.call_master(node, request.clone(), timeout).await) {
                Ok(reply) => return Ok(reply),
                Err(failure) => failure,
            };
            let pause = call.failed(&node, failure, world.now(), &mut self.masters.borrow_mut())?;
            world.tasks.sleep(pause).await;
        }
    }

    pub(crate) async fn read_chunk(
        &self,
        chunk: &Chunk,
        range: Range<u32>,
    ) -> Result<Bytes, Fault> {
        let (world, &Chunk { handle, stamp, .. }) = (&self.world, chunk);
        let mut read = HolderRead::new(&chunk.holders, range.clone(), SIZES);
        let mut input = holders::Input::Start;
        loop {
            let step = read.step(input, world.now(), &mut self.peers.borrow_mut());
            input = match step {
                holders::Step::Read(id, part) => {
                    world.cover(part.start > range.start, "chunk read block by block");
                    let label = world.label("read", handle);
                    let reply =
                        world.call_server(id, label, READ_TIMEOUT, move |server| async move {
                            if stamp.is_logged() {
                                return server.read_indirect(handle, stamp, part).await;
                            }
                            server.serve_read(handle, stamp, part)
                        });
                    let reply = reply.await.inspect_err(|_| {
                        world.narrate(format_args!("A read got no answer from server {}", id.0));
                    });
                    holders::Input::Read(id, reply.flatten())
                }
                holders::Step::Done(result) => return result,
            };
        }
    }

    /// Reads all of `chunk`, which the master has listed at `index` of `file`.
    pub(crate) async fn read(
        &self,
        file: InodeId,
        index: u32,
        chunk: Chunk,
    ) -> Result<Bytes, Error> {
        let offset = u64::from(index * CHUNK_BYTES);
        let mut read = PieceRead::new(chunk, offset, 0..CHUNK_BYTES, self.deadline());
        let mut input = read::Input::Ready;
        loop {
            input = match read.step(input, self.world.now()) {
                read::Step::Read(chunk, range) => {
                    read::Input::Read(self.read_chunk(&chunk, range).await)
                }
                read::Step::Locate => {
                    self.world.cover(true, "chunk located again");
                    let answer = self.query(Query::Chunks(file, index)).await;
                    read::Input::Located(answer.map(|answer| {
                        let Answer::Chunks((_, mut chunks)) = answer else { return None };
                        chunks.remove(&index)
                    }))
                }
                read::Step::Pause(pause) => {
                    self.world.tasks.sleep(pause).await;
                    read::Input::Ready
                }
                read::Step::Done(result) => return result,
            };
        }
    }

    /// Returns the file offset at which the piece took effect.
    pub(crate) async fn write(
        &self,
        piece: Piece,
        sizes: Sizes,
        cache: &mut LeaseCache,
    ) -> Result<u64, Error> {
        let (world, deadline) = (&self.world, self.deadline());
        let (mut write, mut input) = (PieceWrite::new(piece, sizes, deadline), write::Input::Ready);
        loop {
            let is_from_master = matches!(input, write::Input::Leased(_));
            let step = write.step(input, world.now(), &mut self.peers.borrow_mut(), cache);
            input = match step {
                write::Step::Lease(request) => write::Input::Leased(
                    self.command_until(Command::Lease(request), deadline).await,
                ),
                write::Step::Push(first, onward, bytes) => {
                    let buffer = world.next_number().into();
                    let pushed = push(world, first, onward, buffer, bytes).await;
                    write::Input::Pushed(pushed.map(|()| buffer))
                }
                write::Step::Submit(lease, write) => {
                    let timeout = SUBMIT_TIMEOUT.min(deadline - world.now());
                    let primary = lease.chain[0];
                    let label = world.label("write", lease.handle);
                    let serve = |server: Rc<ChunkServer>| server.write(lease, write);
                    let reply = world.call_server(primary, label, timeout, serve);
                    let reply = reply.await.map_err(|fault| WriteError::Server(primary, fault));
                    world.cover(reply == Ok(Err(WriteError::NoRoom)), "chunk padded");
                    write::Input::Submitted(reply.flatten())
                }
                write::Step::Pause(pause) => {
                    world.tasks.sleep(pause).await;
                    write::Input::Ready
                }
                write::Step::Done(result) => {
                    world.cover(result.is_ok() && is_from_master, "write found done by the master");
                    return result;
                }
            };
        }
    }
}

/// Passes a reply that has the master's answer, and classifies all others.
fn answered(reply: Option<MasterReply>) -> Result<MasterReply, Failure<NodeId>> {
    use synod_fs_namespace::Error::AskLeader;
    match reply.ok_or(Failure::Unknown)? {
        MasterReply::Read(Outcome::Done(Found::Answer(Err(AskLeader)))) => {
            Err(Failure::NotLeader(None))
        }
        done @ (MasterReply::Written(Outcome::Done(_)) | MasterReply::Read(Outcome::Done(_))) => {
            Ok(done)
        }
        MasterReply::Written(Outcome::Refused(refusal))
        | MasterReply::Read(Outcome::Refused(refusal)) => Err(match refusal {
            Refusal::NotLeader { leader } => Failure::NotLeader(leader),
            refusal => Failure::Refused(refusal.to_string()),
        }),
        _ => Err(Failure::Unknown),
    }
}
