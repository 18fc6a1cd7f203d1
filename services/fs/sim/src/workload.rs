//! Users who overwrite one file, append to another, take snapshots and read.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use synod_engine::NodeId;
use synod_fs_core::client::Sessions;
use synod_fs_core::client::write::{LeaseCache, Piece};
use synod_fs_core::{Error, Sizes};
use synod_fs_namespace::chunks::Position;
use synod_fs_namespace::{
    Access, Answer, Change, Command, Done, InodeId, Layout, Path, Query, Target,
};

use crate::checker::{CELL_BYTES, CELLS, Floor, Kind, cell, value_of};
use crate::client::Client;
use crate::disk::{CHUNK_BYTES, SIZES};
use crate::world::World;

const USERS: u32 = 4;

pub(crate) struct User {
    number: u32,
    world: Rc<World>,
    client: Client,
    sessions: Sessions,
    leases: BTreeMap<InodeId, LeaseCache>,
}

impl World {
    pub(crate) async fn start_workload(self: Rc<Self>) {
        self.checker.borrow_mut().busy_users = USERS;
        let mut creator = User::new(&self, 0);
        let table = creator.create("/table", Kind::Table).await;
        let log = creator.create("/log", Kind::Log).await;
        self.tasks.spawn(None, self.clone().edit_files());
        for number in 0..USERS {
            self.tasks.spawn(None, User::new(&self, number).work(table, log));
        }
    }
}

fn path(text: &str) -> Path {
    text.parse().expect("the workload's paths are valid")
}

impl User {
    fn new(world: &Rc<World>, number: u32) -> Self {
        Self::with_timeout(world, number, Duration::from_secs([30, 2][world.below(2) as usize]))
    }

    pub(crate) fn with_timeout(world: &Rc<World>, number: u32, timeout: Duration) -> Self {
        // Users prefer different servers, so that every replica is read.
        let near = (number > 0).then_some(NodeId(number.into()));
        let (client, sessions) = (Client::new(world, near, timeout), Sessions::default());
        Self { number, world: world.clone(), client, sessions, leases: BTreeMap::new() }
    }

    async fn work(mut self, table: InodeId, log: InodeId) {
        let world = self.world.clone();
        while !world.is_calm.get() {
            match world.below(30) {
                0..12 => self.read(table, log).await,
                12..21 => {
                    // Each user has cells of its own, in blocks that it shares with others.
                    let own = self.number + USERS * world.below((2 * CELLS / USERS).into()) as u32;
                    let position = Position::At(own % CELLS * CELL_BYTES);
                    self.write(table, Target::Index(own / CELLS), position).await;
                }
                21..29 => {
                    self.write(log, Target::LastFrom(0), Position::EndWithin(CHUNK_BYTES)).await;
                }
                _ => self.take_snapshot(table).await,
            }
        }
        world.checker.borrow_mut().busy_users -= 1;
    }

    pub(crate) async fn create(&mut self, at: &str, kind: Kind) -> InodeId {
        let layout = Layout { copies: 3, chunk_bytes: CHUNK_BYTES };
        let create = Change::Create { access: Access::new("", 0), layout, replace: false };
        let file = self.change(at, create).await;
        self.world.checker.borrow_mut().add(file, kind, Floor::new());
        file
    }

    /// Repeats a change of the tree until the master has answered.
    async fn change(&mut self, at: &str, change: Change) -> InodeId {
        let id = self.sessions.begin(|| self.world.next_number().into());
        let command = Command::Change(id, path(at), change);
        loop {
            if let Ok(response) = self.client.command(command.clone()).await {
                let Ok(Done::Changed(inode)) = response else {
                    panic!("{command:?}: {response:?}")
                };
                self.sessions.end(id);
                return inode;
            }
        }
    }

    async fn take_snapshot(&mut self, table: InodeId) {
        let before = self.world.checker.borrow().floor(table);
        let name = format!("/{}", self.world.next_number());
        let copy = self.change("/table", Change::Snapshot(path(&name))).await;
        self.world.log(format_args!("u{} has taken the snapshot {copy:?}", self.number));
        if self.world.below(5) < 2 {
            self.change(&name, Change::Delete { recursive: false }).await;
        } else {
            let ceiling = self.world.next_number();
            self.world.checker.borrow_mut().add(copy, Kind::Snapshot { ceiling }, before);
        }
    }

    async fn read(&self, table: InodeId, log: InodeId) {
        let world = &self.world;
        let files: Vec<InodeId> = world.checker.borrow().files().chain([table; 2]).collect();
        let file = files[world.below(files.len() as u64) as usize];
        let choose = |chunks: usize| world.below(chunks.max(2) as u64) as u32;
        let is_read = self.read_chosen(file, choose).await.is_ok();
        world.cover(is_read && file > log, "snapshot read");
    }

    /// Reads and checks a whole chunk. `choose` gets the number of chunks, and returns an index.
    pub(crate) async fn read_chosen(
        &self,
        file: InodeId,
        choose: impl FnOnce(usize) -> u32,
    ) -> Result<Bytes, Error> {
        let (world, floor) = (&self.world, self.world.checker.borrow().floor(file));
        let Answer::Chunks((_, mut chunks)) = self.client.query(Query::Chunks(file, 0)).await?
        else {
            unreachable!("a query has the answer of its name")
        };
        let index = choose(chunks.len());
        let read = self.client.read(file, index, chunks.remove(&index).unwrap_or_default()).await;
        world.log(format_args!("u{} reads index {index} of {file:?}: {read:?}", self.number));
        read.inspect(|bytes| world.checker.borrow_mut().read(file, index, bytes, &floor))
    }

    async fn write(&mut self, file: InodeId, target: Target, position: Position) {
        let world = &self.world;
        let (id, value) = (self.sessions.begin(|| world.next_number().into()), world.next_number());
        let piece =
            Piece { id, file, chunk_bytes: CHUNK_BYTES, target, position, bytes: cell(value) };
        // The checker has recorded the outcome.
        drop(self.submit(piece, self.world.below(4) == 3).await);
    }

    /// Writes `value` to the first cell of a chunk.
    pub(crate) async fn overwrite(
        &mut self,
        file: InodeId,
        index: u32,
        value: u32,
        is_pushed: bool,
    ) -> Result<(), Error> {
        let id = self.sessions.begin(|| self.world.next_number().into());
        let (target, position, bytes) = (Target::Index(index), Position::At(0), cell(value));
        self.submit(
            Piece { id, file, chunk_bytes: CHUNK_BYTES, target, position, bytes },
            is_pushed,
        )
        .await
    }

    async fn submit(&mut self, piece: Piece, is_pushed: bool) -> Result<(), Error> {
        let (world, id, file, value) = (&self.world, piece.id, piece.file, value_of(&piece.bytes));
        let sizes = if is_pushed { Sizes { inline_bytes: 0, ..SIZES } } else { SIZES };
        let result = self.client.write(piece, sizes, self.leases.entry(file).or_default()).await;
        world.log(format_args!("u{} writes {value} to {file:?}: {result:?}", self.number));
        let mut checker = world.checker.borrow_mut();
        let point = match &result {
            Ok(offset) => {
                self.sessions.end(id);
                checker.observed(file, *offset as u32, value);
                "write acknowledged"
            }
            Err(Error::Unknown(_)) => {
                checker.left_in_doubt(value);
                "write left in doubt"
            }
            Err(_) => {
                checker.failed(file, value);
                "write failed without effect"
            }
        };
        world.cover(true, point);
        result.map(drop)
    }
}
