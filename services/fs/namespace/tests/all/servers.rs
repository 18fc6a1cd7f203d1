//! Chunk servers: the real [`Primary`] and [`Replica`], driven as `synod-fs` drives them.
//!
//! Any of them may lose power, also all at once. One has a bad disk too: bits flip, and it returns with
//! an empty or an old directory.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;
use synod_chunks::{
    Chunk, Fault, Handle, Lease, Mutation, Payload, Primary, Replica, Round, Version, WriteError,
};
use synod_engine::NodeId;
use synod_namespace::{Answer, Command, Done, Heartbeat, Holdings, Query, Server};

use crate::disk::{CHUNK_BYTES, ChunkFile};
use crate::world::{Then, World};

const BAD_DISK: NodeId = NodeId(1);

type Waiter = Then<Result<u32, WriteError>>;

#[derive(Default)]
pub(crate) struct ChunkServer {
    pub(crate) is_down: bool,
    pub(crate) files: BTreeMap<Handle, ChunkFile>,
    backup: BTreeMap<Handle, ChunkFile>,
    life: u32,
    has_audited: bool,
    primaries: BTreeMap<Version, Primary<Waiter>>,
    damaged: BTreeSet<Handle>,
}

pub(crate) fn silent(server: NodeId) -> WriteError {
    WriteError::Server(server, Fault::Io("no answer".into()))
}

impl World {
    fn server(&mut self, id: NodeId) -> &mut ChunkServer {
        self.servers.get_mut(&id).unwrap()
    }

    pub(crate) fn start_servers(&mut self) {
        (1..=self.servers.len() as u64).for_each(|id| self.do_chores(NodeId(id)));
        self.make_mischief();
    }

    fn make_mischief(&mut self) {
        if self.is_calm {
            return;
        }
        let (count, bad) = (self.servers.len() as u64, self.servers.get_mut(&BAD_DISK).unwrap());
        let any = NodeId(1 + self.dice.below(count));
        match self.dice.below(20) {
            0 => (1..=count).for_each(|id| self.crash(NodeId(id))),
            1..5 => self.crash(any),
            5..8 => {
                bad.files = std::mem::take(&mut bad.backup);
                self.crash(BAD_DISK);
            }
            8..14 => bad.backup = bad.files.clone(),
            _ => bad.files.values_mut().for_each(|file| file.flip_a_bit(&mut self.dice)),
        }
        self.after(1_000, Self::make_mischief);
    }

    pub(crate) fn crash(&mut self, id: NodeId) {
        let ChunkServer { mut files, backup, life, .. } = std::mem::take(self.server(id));
        files.values_mut().for_each(|file| file.crash(&mut self.dice));
        *self.server(id) =
            ChunkServer { is_down: true, files, backup, life: life + 1, ..ChunkServer::default() };
        let time_ms = [1, 300, 4_000][self.dice.below(3) as usize];
        self.after(time_ms, move |world| world.server(id).is_down = false);
    }

    fn do_chores(&mut self, id: NodeId) {
        if self.servers[&id].is_down {
            return self.after(500, move |world| world.do_chores(id));
        }
        if self.dice.chance(300_000) {
            self.query(Query::Holdings(id, Handle::default()), move |world, answer| {
                let Ok(Answer::Holdings(holdings)) = answer else { unreachable!() };
                world.audit(id, &holdings);
            });
        }
        let rack = (id.0 % 2).to_string();
        let server =
            Server { address: String::new(), rack, is_up: true, is_full: false, is_alone: false };
        let damaged = self.servers[&id].damaged.iter().copied().collect();
        self.query(
            Query::Repairs(id, Heartbeat { server, range: Handle(0)..Handle(u64::MAX), damaged }),
            move |world, answer| {
                let Ok(Answer::Repairs(leases)) = answer else { unreachable!() };
                leases.into_iter().for_each(|lease| world.drive(lease, |_| {}));
                world.after(500, move |world| world.do_chores(id));
            },
        );
    }

    fn audit(&mut self, id: NodeId, holdings: &Holdings) {
        holdings.held.iter().for_each(|chunk| drop(self.serve_read(id, chunk)));
        let server = self.servers.get_mut(&id).unwrap();
        server.damaged.retain(|handle| !holdings.disowns(*handle));
        if !std::mem::replace(&mut server.has_audited, true) {
            return self.offer(id, holdings);
        }
        let garbage = server.files.extract_if(.., |handle, file| {
            holdings.disowns(*handle)
                && Replica::open(file, self.rules).unwrap().is_garbage(holdings.horizon)
        });
        self.points.extend(garbage.map(|_| "garbage collected"));
    }

    /// Offers both states of every unlisted replica. The master must take only the current one.
    fn offer(&mut self, id: NodeId, holdings: &Holdings) {
        let (files, mut replicas) = (&mut self.servers.get_mut(&id).unwrap().files, Vec::new());
        for (handle, file) in files.iter_mut().filter(|(handle, _)| holdings.disowns(**handle)) {
            let replica = Replica::open(file, self.rules).unwrap();
            let stamps = self.stamps[handle].iter().filter(|stamp| replica.has(**stamp));
            replicas.extend(stamps.map(|stamp| (*handle, *stamp)));
        }
        if !replicas.is_empty() {
            self.command(Command::Adopt(id, replicas), |world, response| {
                world.points.extend(response.is_ok().then_some("replicas offered"));
            });
        }
    }

    pub(crate) fn on_disk(&self, id: NodeId, chunk: &Chunk) -> Result<Bytes, Fault> {
        let mut file = self.servers[&id].files.get(&chunk.handle).ok_or(Fault::Stale)?.clone();
        Replica::open(&mut file, self.rules)?.read(chunk.stamp, 0..CHUNK_BYTES)
    }

    fn serve_read(&mut self, id: NodeId, chunk: &Chunk) -> Option<Bytes> {
        let read = self.on_disk(id, chunk).inspect_err(|fault| {
            self.server(id).damaged.insert(chunk.handle);
            self.points.push(if *fault == Fault::Stale {
                "stale replica refused"
            } else {
                "damaged replica refused"
            });
        });
        read.ok()
    }

    /// Asks one holder after another.
    pub(crate) fn fetch(&mut self, mut chunk: Chunk, then: Then<Option<Bytes>>) {
        if chunk.holders.is_empty() {
            return then(self, None);
        }
        let holder = chunk.holders.remove(self.dice.below(chunk.holders.len() as u64) as usize);
        let wanted = chunk.clone();
        let serve = move |world: &mut Self, reply: Then<_>| {
            let read = world.serve_read(holder, &wanted);
            reply(world, read);
        };
        self.call((holder, 200), serve, |world, read| match read.flatten() {
            Some(bytes) => then(world, Some(bytes)),
            None => world.fetch(chunk, then),
        });
    }

    pub(crate) fn drive(&mut self, lease: Lease, input: impl FnOnce(&mut Primary<Waiter>)) {
        let (id, nonce) = (lease.chain[0], self.number());
        let primary = self
            .server(id)
            .primaries
            .entry(lease.version)
            .or_insert_with(|| Primary::new(lease.clone(), nonce));
        input(primary);
        let (round, outcomes) = (primary.begin(), primary.outcomes().collect::<Vec<_>>());
        outcomes.into_iter().for_each(|(waiter, outcome)| waiter(self, outcome));
        if let Some(round) = round {
            self.run(lease, round);
        }
    }

    fn run(&mut self, lease: Lease, Round { mutation, commit }: Round) {
        let id = lease.chain[0];
        assert!(lease.chain.len() >= 2, "a commit would leave a single copy: {lease:?}");
        self.points.extend((commit.writes.len() > 1).then_some("writes share a round"));
        self.stamps.entry(mutation.handle).or_default().push(mutation.stamp);
        let (life, chain) = (self.servers[&id].life, lease.chain.clone());
        let finish = move |world: &mut Self, result| {
            if world.servers[&id].life == life {
                world.drive(lease, |primary| primary.finish(result));
            }
        };
        self.prepare_all(
            &chain,
            &mutation,
            Box::new(|world, prepared| match prepared {
                Ok(()) => world.command(Command::Commit(commit), |world, response| {
                    let is_moved = matches!(response, Ok(Done::Moved(_)));
                    world.points.extend(is_moved.then_some("chunk moved with its stamp"));
                    let is_committed = matches!(response, Ok(Done::Committed(_)));
                    finish(world, is_committed.then_some(()).ok_or(WriteError::LeaseOver));
                }),
                failed => finish(world, failed),
            }),
        );
    }

    fn prepare_all(
        &mut self,
        chain: &[NodeId],
        mutation: &Mutation,
        then: Then<Result<(), WriteError>>,
    ) {
        let round = Rc::new((RefCell::new(Vec::new()), then));
        for &server in chain {
            let (mutation, round) = (mutation.clone(), round.clone());
            let serve = move |world: &mut Self, reply| world.prepare(server, mutation, reply);
            self.call((server, 500), serve, move |world, reply| {
                let reply = reply.map(|it| it.map_err(|fault| WriteError::Server(server, fault)));
                round.0.borrow_mut().push(reply.unwrap_or(Err(silent(server))));
                if let Some((replies, then)) = Rc::into_inner(round) {
                    then(world, replies.take().into_iter().collect());
                }
            });
        }
    }

    fn prepare(&mut self, id: NodeId, mutation: Mutation, reply: Then<Result<(), Fault>>) {
        match self.write_to_disk(id, &mutation, None) {
            Err(fault) if fault.needs_copy() => {}
            prepared => return reply(self, prepared),
        }
        self.fetch(
            mutation.base.clone(),
            Box::new(move |world, fetched| {
                let Some(contents) = fetched else { return reply(world, Err(Fault::NoSource)) };
                world.points.push(
                    match (mutation.edits.is_empty(), mutation.handle == mutation.base.handle) {
                        (true, _) => "replica repaired",
                        (false, true) => "replica replaced during a write",
                        (false, false) => "chunk copied on write",
                    },
                );
                let contents = contents.slice(..mutation.base.length as usize);
                let prepared = world.write_to_disk(id, &mutation, Some(contents));
                reply(world, prepared);
            }),
        );
    }

    fn write_to_disk(
        &mut self,
        id: NodeId,
        mutation: &Mutation,
        fetched: Option<Bytes>,
    ) -> Result<(), Fault> {
        let (rules, loses_power) = (self.rules, self.mishap(5_000));
        let file = self.server(id).files.entry(mutation.handle).or_default();
        if let Some(contents) = fetched {
            Replica::open(&mut *file, rules)?.admits(mutation)?;
            *file = ChunkFile::default();
            Replica::create(&mut *file, rules, mutation.base.stamp, contents)?;
        }
        let edits = mutation.edits.iter().map(|(offset, payload)| {
            let Payload::Inline(bytes) = payload else { unreachable!("these writes are small") };
            (*offset, bytes.clone())
        });
        file.loses_power = loses_power;
        let prepared = Replica::open(file, rules)?.prepare(mutation, &edits.collect::<Vec<_>>());
        self.points.extend((prepared == Err(Fault::Fenced)).then_some("mutation fenced"));
        if loses_power {
            self.points.push("power lost during a write");
            self.crash(id);
        } else if prepared.is_ok() && mutation.verify {
            self.server(id).damaged.remove(&mutation.handle);
        }
        prepared
    }
}
