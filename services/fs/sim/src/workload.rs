//! Users who overwrite one file, append to another, take snapshots and read.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use synod_chunks::Position;
use synod_engine::NodeId;
use synod_fs_core::client::Sessions;
use synod_fs_core::client::write::{LeaseCache, Piece};
use synod_fs_core::{Error, Sizes};
use synod_namespace::{
    Access, Answer, Change, Command, Done, InodeId, Layout, Path, Query, Target,
};

use crate::checker::{CELL_BYTES, CELLS, Floor, Kind, cell};
use crate::client::Client;
use crate::disk::{CHUNK_BYTES, SIZES};
use crate::world::World;

const USERS: u32 = 4;

struct User {
    number: u32,
    world: Rc<World>,
    client: Client,
    sessions: Sessions,
    leases: BTreeMap<InodeId, LeaseCache>,
}

impl World {
    pub(crate) async fn start_workload(self: Rc<Self>) {
        self.checker.borrow_mut().busy_users = USERS;
        let layout = Layout { copies: 3, chunk_bytes: CHUNK_BYTES };
        let create = Change::Create { access: Access::new("", 0), layout, replace: false };
        let mut creator = User::new(&self, 0);
        let table = creator.change("/table", create.clone()).await;
        let log = creator.change("/log", create).await;
        self.checker.borrow_mut().add(table, Kind::Table, Floor::new());
        self.checker.borrow_mut().add(log, Kind::Log, Floor::new());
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
        // Users prefer different servers, so that every replica is read.
        let near = (number > 0).then_some(NodeId(number.into()));
        let timeout = Duration::from_secs([30, 2][world.below(2) as usize]);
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
        let floor = world.checker.borrow().floor(file);
        let Ok(Answer::Chunks((_, mut chunks))) = self.client.query(Query::Chunks(file, 0)).await
        else {
            return;
        };
        let index = world.below(chunks.len().max(2) as u64) as u32;
        let read = self.client.read(file, index, chunks.remove(&index).unwrap_or_default()).await;
        world.log(format_args!("u{} reads index {index} of {file:?}: {read:?}", self.number));
        if let Ok(bytes) = read {
            world.cover(file > log, "snapshot read");
            world.checker.borrow_mut().read(file, index, &bytes, &floor);
        }
    }

    async fn write(&mut self, file: InodeId, target: Target, position: Position) {
        let world = &self.world;
        let (id, value) = (self.sessions.begin(|| world.next_number().into()), world.next_number());
        let piece =
            Piece { id, file, chunk_bytes: CHUNK_BYTES, target, position, bytes: cell(value) };
        let is_pushed = world.below(4) == 3;
        let sizes = if is_pushed { Sizes { inline_bytes: 0, ..SIZES } } else { SIZES };
        let result = self.client.write(piece, sizes, self.leases.entry(file).or_default()).await;
        world.log(format_args!("u{} writes {value} to {file:?}: {result:?}", self.number));
        let mut checker = world.checker.borrow_mut();
        let point = match result {
            Ok(offset) => {
                self.sessions.end(id);
                checker.observed(file, offset as u32, value);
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
    }
}
