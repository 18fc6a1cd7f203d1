//! A user who treats a file as a mount does: it truncates the file, and fills an empty one through
//! the master's log. Nobody else writes the file, so the user knows every byte.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use synod_fs_core::Error;
use synod_fs_core::client::Sessions;
use synod_fs_core::client::staging::Spares;
use synod_fs_core::client::write::{LeaseCache, Piece};
use synod_fs_namespace::chunks::{Position, RequestId};
use synod_fs_namespace::disks::DiskCommand;
use synod_fs_namespace::inode::{Op, Outcome, Update};
use synod_fs_namespace::{
    Access, Answer, Change, Command, Done, InodeId, Layout, Query, Response, Target,
};

use crate::checker::{CELL_BYTES, CELLS, cell};
use crate::client::Client;
use crate::disk::{CHUNK_BYTES, SIZES};
use crate::world::World;

const TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE_MS: u64 = 100;
const CHUNKS: u32 = 2;
pub(crate) const LAYOUT: Layout = Layout { copies: 3, chunk_bytes: CHUNK_BYTES };

pub(crate) struct Editor {
    pub(crate) world: Rc<World>,
    pub(crate) client: Client,
    sessions: Sessions,
    pub(crate) spares: Spares,
}

/// A file with its expected contents.
pub(crate) struct Edited {
    pub(crate) id: InodeId,
    pub(crate) contents: Vec<u8>,
    leases: LeaseCache,
}

impl World {
    pub(crate) async fn edit_files(self: Rc<Self>) {
        while !self.roster.borrow().is_extended {
            self.sleep_ms(10 * PAUSE_MS).await;
        }
        self.checker.borrow_mut().busy_users += 1;
        let mut editor = Editor::new(&self);
        if self.wants_objects {
            editor.make_bucket().await;
            self.tasks.spawn(None, self.clone().pack_files());
        }
        if self.wants_level_7 {
            // A refusal only leaves this run without staging.
            drop(editor.command(|id| Command::Disk(id, DiskCommand::SkipHandles(0))).await);
        }
        if self.wants_level_8 && editor.perform(Op::EnableLevel8).await.is_some() {
            self.start_lockers([editor.create().await.id, editor.create().await.id]);
        }
        if self.wants_level_9 {
            self.start_fenced_mounts(editor.create().await.id, editor.create().await.id);
        }
        let mut file = editor.create().await;
        while !self.is_calm.get() {
            match self.below(8) {
                // After a write with an unknown outcome, the contents are unknown too.
                0..3 if !editor.write(&mut file).await => file = editor.create().await,
                3 => editor.truncate(&mut file).await,
                4 => editor.replace(&mut file).await,
                5 if self.wants_objects => editor.put(&mut file).await,
                6 if self.wants_objects && self.wants_level_6 && !editor.undelete(&file).await => {
                    file = editor.create().await;
                }
                _ => drop(editor.check(&file).await),
            }
            self.sleep_ms(PAUSE_MS).await;
        }
        while editor.check(&file).await.is_err() {
            self.sleep_ms(PAUSE_MS).await;
        }
        self.checker.borrow_mut().busy_users -= 1;
    }
}

impl Edited {
    pub(crate) fn new(id: InodeId, contents: Vec<u8>) -> Self {
        Self { id, contents, leases: LeaseCache::default() }
    }
}

impl Editor {
    pub(crate) fn new(world: &Rc<World>) -> Self {
        Self {
            world: world.clone(),
            client: Client::new(world, None, TIMEOUT),
            sessions: Sessions::default(),
            spares: Spares::default(),
        }
    }

    /// The result of an operation, or `None` if the master has refused it.
    pub(crate) async fn perform(&mut self, op: Op) -> Option<Outcome> {
        let Ok(Done::Inode(Ok(outcome))) = self.command(|id| Command::Inode(id, None, op)).await
        else {
            return None;
        };
        Some(*outcome)
    }

    /// Repeats a command until the master has answered.
    pub(crate) async fn command(&mut self, command: impl FnOnce(RequestId) -> Command) -> Response {
        let id = self.sessions.begin(|| self.world.next_number().into());
        let command = command(id);
        loop {
            if let Ok(response) = self.client.command(command.clone()).await {
                self.world.log(format_args!("the editor sends {command:?}: {response:?}"));
                self.sessions.end(id);
                return response;
            }
        }
    }

    async fn create(&mut self) -> Edited {
        let path = format!("/{}", self.world.next_number()).parse().expect("the path is valid");
        let create = Change::Create { access: Access::new("", 0), layout: LAYOUT, replace: false };
        let response = self.command(|id| Command::Change(id, path, create)).await;
        let Ok(Done::Changed(id)) = response else { panic!("{response:?}") };
        Edited::new(id, Vec::new())
    }

    /// Returns whether the master has accepted the update.
    async fn update(&mut self, file: InodeId, set: impl FnOnce(&mut Update)) -> bool {
        let mut update = Box::<Update>::default();
        set(&mut update);
        self.perform(Op::Update(file.into(), update)).await.is_some()
    }

    async fn truncate(&mut self, file: &mut Edited) {
        let size = self.world.below((CHUNKS * CHUNK_BYTES).into());
        if self.update(file.id, |update| update.size = Some(size)).await {
            self.world.cover((size as usize) < file.contents.len(), "file truncated");
            file.contents.resize(size as usize, 0);
        }
    }

    async fn replace(&mut self, file: &mut Edited) {
        if !self.update(file.id, |update| update.size = Some(0)).await {
            return;
        }
        file.contents.clear();
        let contents =
            cell(self.world.next_number()).repeat(1 + self.world.below(CELLS.into()) as usize);
        let id = file.id;
        let is_stored = match self.world.wants_level_7 && self.world.below(3) > 0 {
            true => {
                self.stage(&contents, |_| Op::Update(id.into(), Box::default())).await.is_some()
            }
            false => {
                self.update(id, |update| update.contents = Some(contents.clone().into())).await
            }
        };
        if is_stored {
            file.contents = contents;
        }
    }

    /// Returns whether the outcome is known.
    async fn write(&mut self, file: &mut Edited) -> bool {
        let bytes = cell(self.world.next_number());
        let index = self.world.below(CHUNKS.into()) as u32;
        let offset = self.world.below(CELLS.into()) as u32 * CELL_BYTES;
        !matches!(self.write_at(file, index, offset, bytes).await, Err(Error::Unknown(_)))
    }

    pub(crate) async fn write_at(
        &mut self,
        file: &mut Edited,
        index: u32,
        offset: u32,
        bytes: Bytes,
    ) -> Result<(), Error> {
        let world = &self.world;
        let id = self.sessions.begin(|| world.next_number().into());
        let (target, position) = (Target::Index(index), Position::At(offset));
        let piece = Piece {
            id,
            file: file.id,
            chunk_bytes: CHUNK_BYTES,
            target,
            position,
            bytes: bytes.clone(),
        };
        let result = self.client.write(piece, SIZES, &mut file.leases).await;
        world.log(format_args!("the editor writes {bytes:?} to {:?}: {result:?}", file.id));
        let offset = result?;
        self.sessions.end(id);
        let range = offset as usize..offset as usize + bytes.len();
        file.contents.resize(file.contents.len().max(range.end), 0);
        file.contents[range].copy_from_slice(&bytes);
        Ok(())
    }

    async fn check(&self, file: &Edited) -> Result<(), Error> {
        let Answer::Chunks((length, mut chunks)) =
            self.client.query(Query::Chunks(file.id, 0)).await?
        else {
            unreachable!("a query has the answer of its name")
        };
        let mut found = Vec::new();
        for index in 0..CHUNKS {
            let chunk = chunks.remove(&index).unwrap_or_default();
            found.extend(self.client.read(file.id, index, chunk).await?);
        }
        let mut expected = file.contents.clone();
        expected.resize(found.len(), 0);
        let is_equal = length == file.contents.len() as u64 && found == expected;
        self.world.checker.borrow_mut().require(
            is_equal,
            "An Edited File Reads As Written",
            || format!("{:?} has {length} bytes: {:?}", file.id, Bytes::from(found.clone())),
        );
        Ok(())
    }
}
