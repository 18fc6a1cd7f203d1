//! Programs that change one file under the lock of another, as SQLite changes its journal. Their
//! mounts stall beyond their sessions, and may or may not learn of that before the next change.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use synod_fs_core::client::fence::Fence;
use synod_fs_core::client::write::{LeaseCache, Piece};
use synod_fs_namespace::chunks::{Position, RequestId};
use synod_fs_namespace::inode::{Lock, LockFamily, LockMode, Op, Renewal, SessionId, Update};
use synod_fs_namespace::{Command, Done, InodeId, Target};

use crate::checker::cell;
use crate::client::Client;
use crate::disk::{CHUNK_BYTES, SIZES};
use crate::world::World;

const MOUNTS: u32 = 2;
const ROUNDS: u32 = 12;
const SESSION_TIMEOUT_MS: u32 = 2_000;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
const PAUSE_MS: u64 = 1_000;
/// Longer than the master keeps a session.
const STALL_MS: u64 = 8_000;
/// The process that locks, and its child.
const PARENT: u32 = 1;
const CHILD: u32 = 2;
/// The open file and the lock owner.
const HANDLE: u64 = 1;

struct Mount {
    world: Rc<World>,
    client: Client,
    /// The session that the mount believes to have.
    session: Option<SessionId>,
    fence: Fence,
    leases: LeaseCache,
    /// The same on all mounts, since locks of different families do not conflict.
    family: LockFamily,
    locked: InodeId,
    guarded: InodeId,
    /// The chunk of `guarded` that this mount writes. The other mount leaves its lease alone.
    index: u32,
    /// The latest step at which any mount has asked for the lock and then got it.
    last_taken: Rc<Cell<u32>>,
}

impl World {
    pub(crate) fn start_fenced_mounts(self: &Rc<Self>, locked: InodeId, guarded: InodeId) {
        let last_taken = Rc::<Cell<u32>>::default();
        let family = [LockFamily::Posix, LockFamily::Flock][self.below(2) as usize];
        for index in 0..MOUNTS {
            let mount = Mount {
                world: self.clone(),
                client: Client::new(self, None, REQUEST_TIMEOUT),
                session: None,
                fence: Fence::with_rules(self.rules),
                leases: LeaseCache::default(),
                family,
                locked,
                guarded,
                index,
                last_taken: last_taken.clone(),
            };
            self.checker.borrow_mut().busy_users += 1;
            self.tasks.spawn(None, mount.work());
        }
    }
}

impl Mount {
    async fn work(mut self) {
        for _ in 0..ROUNDS {
            self.renew().await;
            if let Some(session) = self.session {
                self.transact(session).await;
            }
            self.world.sleep_ms(PAUSE_MS).await;
        }
        self.world.checker.borrow_mut().busy_users -= 1;
    }

    fn request_id(&self) -> RequestId {
        RequestId { session: self.world.next_number().into(), number: 0 }
    }

    /// The master's answer, if there is one.
    async fn send(&self, session: Option<SessionId>, op: Op) -> Option<Done> {
        self.client.session.set(session);
        let response =
            self.client.command(Command::Inode(self.request_id(), None, op.clone())).await;
        self.world.log(format_args!("a mount sends {op:?} in {session:?}: {response:?}"));
        response.ok()?.ok()
    }

    /// Begins a new session unless the master confirms the present one.
    async fn renew(&mut self) {
        for known in [self.session.take(), None] {
            let session = known.unwrap_or_else(|| SessionId(self.world.next_number().into()));
            let renewal =
                Renewal { session, timeout_ms: SESSION_TIMEOUT_MS, open: None, seen: u64::MAX };
            if let Some(Done::Inode(Ok(_))) = self.send(known, Op::Renew(renewal)).await {
                self.session = Some(session);
                if known.is_none() {
                    self.leases = LeaseCache::default();
                }
                return;
            }
        }
    }

    /// Locks, makes two changes, and closes the locked file.
    async fn transact(&mut self, session: SessionId) {
        let world = self.world.clone();
        let family = self.family;
        let mode = LockMode::Exclusive;
        let lock = Lock { session, owner: HANDLE, family, mode, first: 0, last: 0, pid: PARENT };
        let free = Lock { mode: LockMode::Free, ..lock };

        let asked_at = world.next_number();
        let answer = self.send(Some(session), Op::Lock(self.locked.into(), lock)).await;
        let Some(Done::Inode(Ok(_))) = answer else {
            // A request without an answer may take the lock at any time, so its session is given up.
            self.session.take_if(|_| answer.is_none());
            return;
        };
        self.last_taken.set(self.last_taken.get().max(asked_at));
        let granted_at = world.next_number();
        self.fence.set(self.locked, HANDLE, lock, Some(session));

        let process = if family == LockFamily::Flock { CHILD } else { PARENT };
        self.change(process, granted_at).await;
        if world.below(2) == 0 {
            world.sleep_ms(STALL_MS).await;
        }
        if world.below(2) == 0 {
            self.renew().await;
        }
        if self.session != Some(session) {
            // A program that meets an error unlocks, and then cleans up.
            self.fence.set(self.locked, HANDLE, free, self.session);
        }
        self.change(process, granted_at).await;

        self.fence.released(HANDLE);
        if self.send(None, Op::Lock(self.locked.into(), free)).await.is_none() {
            // A late unlock must not free a later lock.
            self.session = None;
        }
    }

    /// Changes the guarded file, by a command or through the chunk servers.
    async fn change(&mut self, process: u32, granted_at: u32) {
        let world = self.world.clone();
        let Some(current) = self.session else { return };
        let held = self.fence.session_of(current, |holder| holder == process, |_| true);
        if held.is_some_and(|held| held != current) {
            return world.cover(true, "change stopped by the mount's fence");
        }

        // A lock that was asked for after this one was granted proves that this one is lost.
        let is_lost = self.last_taken.get() > granted_at;
        let is_done = if world.below(3) == 0 {
            let mut update = Update::default();
            update.mode = Some(0o600);
            let done =
                self.send(Some(current), Op::Update(self.guarded.into(), update.into())).await;
            world.cover(done == Some(Done::SessionEnded), "change of an ended session refused");
            matches!(done, Some(Done::Inode(Ok(_))))
        } else {
            let piece = Piece {
                id: self.request_id(),
                file: self.guarded,
                chunk_bytes: CHUNK_BYTES,
                target: Target::Index(self.index),
                position: Position::At(0),
                bytes: cell(granted_at),
            };
            self.client.session.set(Some(current));
            self.client.write(piece, SIZES, &mut self.leases).await.is_ok()
        };

        world.cover(is_done, "change made under a lock");
        world.checker.borrow_mut().require(
            !(is_done && is_lost),
            "A Lost Lock Changes Nothing",
            || format!("process {process} has changed {:?} in {current:?}", self.guarded),
        );
    }
}
