//! Clients that overwrite one file, append to another, take snapshots and read, as `synod-files` does.

use std::collections::BTreeMap;

use synod_chunks::{Handle, Lease, Payload, Position, RequestId, Version, Write, WriteError};
use synod_engine::NodeId;
use synod_namespace::{
    Access, Answer, Change, Command, Done, InodeId, Layout, LeaseRequest, Query, Target,
};

use crate::disk::CHUNK_BYTES;
use crate::judge::{CELL_BYTES, CELLS, Kind, cell};
use crate::servers::silent;
use crate::world::World;

const CLIENTS: u32 = 4;

struct Client {
    number: u32,
    table: InodeId,
    log: InodeId,
    leases: BTreeMap<InodeId, (u32, Lease)>,
}

struct Piece {
    client: Client,
    file: InodeId,
    target: Target,
    write: Write,
}

impl World {
    pub(crate) fn start_clients(&mut self) {
        let layout = Layout { copies: 3, chunk_bytes: CHUNK_BYTES };
        let create = Change::Create { access: Access::new("", 0), layout, replace: false };
        self.judge.busy_clients = CLIENTS;
        self.change("/table", create.clone(), |world, table| {
            world.change("/log", create, move |world, log| {
                world.judge.add(table, Kind::Table, BTreeMap::new());
                world.judge.add(log, Kind::Log, BTreeMap::new());
                (0..CLIENTS).for_each(|number| {
                    world.act(Client { number, table, log, leases: BTreeMap::new() });
                });
            });
        });
    }

    fn change(
        &mut self,
        path: &str,
        change: Change,
        then: impl FnOnce(&mut Self, InodeId) + 'static,
    ) {
        let id = RequestId { session: self.number().into(), number: 0 };
        self.command(Command::Change(id, path.parse().unwrap(), change), |world, response| {
            let Ok(Done::Changed(inode)) = response else { panic!("{response:?}") };
            then(world, inode);
        });
    }

    fn act(&mut self, client: Client) {
        if self.is_calm {
            self.judge.busy_clients -= 1;
            return;
        }
        match self.dice.below(30) {
            0 => self.take_snapshot(client),
            1..10 => {
                // Each client has cells of its own, in blocks that it shares with others.
                let own =
                    client.number + CLIENTS * self.dice.below((2 * CELLS / CLIENTS).into()) as u32;
                self.write(
                    client.table,
                    Target::Index(own / CELLS),
                    Position::At(own % CELLS * CELL_BYTES),
                    client,
                );
            }
            10..18 => self.write(
                client.log,
                Target::LastFrom(0),
                Position::EndWithin(CHUNK_BYTES),
                client,
            ),
            _ => self.read(client),
        }
    }

    fn take_snapshot(&mut self, client: Client) {
        let (before, path) = (self.judge.floor(client.table), format!("/{}", self.number()));
        self.change("/table", Change::Snapshot(path.parse().unwrap()), move |world, copy| {
            if world.dice.chance(400_000) {
                return world.change(&path, Change::Delete { recursive: false }, |world, _| {
                    world.act(client);
                });
            }
            let ceiling = world.number();
            world.judge.add(copy, Kind::Snapshot { ceiling }, before);
            world.act(client);
        });
    }

    fn read(&mut self, client: Client) {
        let files: Vec<InodeId> = self.judge.files().chain([client.table; 2]).collect();
        let file = files[self.dice.below(files.len() as u64) as usize];
        let floor = self.judge.floor(file);
        self.query(Query::Chunks(file, 0), move |world, answer| {
            let Ok(Answer::Chunks((_, mut chunks))) = answer else { panic!("{answer:?}") };
            let index = world.dice.below(chunks.len().max(2) as u64) as u32;
            let Some(chunk) = chunks.remove(&index) else {
                world.judge.read(file, index, &[0; CHUNK_BYTES as usize], &floor);
                return world.act(client);
            };
            world.fetch(
                chunk,
                Box::new(move |world, bytes| {
                    if let Some(bytes) = bytes {
                        world.points.extend((file > client.log).then_some("snapshot read"));
                        world.judge.read(file, index, &bytes, &floor);
                    }
                    world.act(client);
                }),
            );
        });
    }

    fn write(&mut self, file: InodeId, target: Target, position: Position, client: Client) {
        let value = self.number();
        let id = RequestId { session: u64::MAX - u64::from(client.number), number: value.into() };
        let cached = client.leases.get(&file).cloned();
        let piece = Piece {
            client,
            file,
            target,
            write: Write { id, position, payload: Payload::Inline(cell(value)) },
        };
        match cached
            .filter(|(index, _)| target == Target::Index(*index) || file == piece.client.log)
        {
            Some((index, lease)) => self.submit(piece, index, lease),
            None => self.lease(piece, None, None),
        }
    }

    fn lease(&mut self, piece: Piece, failed: Option<(Handle, Version)>, culprit: Option<NodeId>) {
        let (id, avoid) = (piece.write.id, culprit.into_iter().collect());
        let request = LeaseRequest { id, file: piece.file, target: piece.target, failed, avoid };
        self.command(Command::Lease(request), |world, response| match response {
            Ok(Done::Leased(index, lease)) => world.submit(piece, index, *lease),
            Ok(Done::Written(offset)) => {
                world.written(piece, offset as u32, "write found done by the master");
            }
            _ => world.after(300, |world| world.lease(piece, None, None)),
        });
    }

    fn submit(&mut self, mut piece: Piece, index: u32, lease: Lease) {
        piece.client.leases.insert(piece.file, (index, lease.clone()));
        let (primary, name, write) =
            (lease.chain[0], (lease.handle, lease.version), piece.write.clone());
        let serve =
            |world: &mut Self, reply| world.drive(lease, |primary| primary.submit(write, reply));
        self.call((primary, 1_000), serve, move |world, reply| {
            match reply.unwrap_or(Err(silent(primary))) {
                Ok(offset) => {
                    world.written(piece, index * CHUNK_BYTES + offset, "write acknowledged");
                }
                Err(WriteError::NoRoom) => {
                    world.points.push("chunk padded");
                    world.lease(Piece { target: Target::LastFrom(index + 1), ..piece }, None, None);
                }
                Err(error) => {
                    let pause_ms = world.dice.below(200);
                    world.after(pause_ms, move |world| {
                        world.lease(piece, Some(name), error.culprit());
                    });
                }
            }
        });
    }

    fn written(&mut self, piece: Piece, offset: u32, point: &'static str) {
        self.points.push(point);
        self.judge.acknowledged(piece.file, offset, piece.write.id.number as u32);
        self.act(piece.client);
    }
}
