//! Mounts that lock the same files, take delegations, lose answers and stall beyond their sessions.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use synod_engine::Instant;
use synod_fs_core::Error;
use synod_fs_core::client::locks::{FileLocks, Step};
use synod_fs_namespace::chunks::RequestId;
use synod_fs_namespace::inode::{
    InodeAnswer, InodeQuery, Lock, LockFamily, LockMode, Op, Outcome, Renewal, SessionId,
};
use synod_fs_namespace::{Answer, Command, Done, InodeId, Query};

use crate::client::Client;
use crate::world::World;

const MOUNTS: usize = 2;
const ROUNDS: u32 = 80;
const SESSION_TIMEOUT_MS: u32 = 2_000;
/// Short, so that some outcomes stay unknown.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
const PAUSE_MS: u64 = 200;
/// Longer than the master keeps a session.
const STALL_MS: u64 = 8_000;

/// By session, the time until which it lasts for certain, and the locks that its programs were granted.
type Granted = BTreeMap<SessionId, (Instant, BTreeMap<InodeId, Vec<Lock>>)>;

struct Locker {
    world: Rc<World>,
    client: Client,
    session: SessionId,
    files: BTreeMap<InodeId, FileLocks>,
    granted: Rc<RefCell<Granted>>,
}

impl World {
    pub(crate) fn start_lockers(self: &Rc<Self>, files: [InodeId; MOUNTS]) {
        let granted = Rc::<RefCell<Granted>>::default();
        for favourite in files {
            let session = SessionId(0);
            let new = |file| (file, FileLocks::with_rules(file, session, self.rules));
            let locker = Locker {
                world: self.clone(),
                client: Client::new(self, None, REQUEST_TIMEOUT),
                session,
                files: files.map(new).into(),
                granted: granted.clone(),
            };
            self.checker.borrow_mut().busy_users += 1;
            self.tasks.spawn(None, locker.work(favourite, files));
        }
    }
}

impl Locker {
    /// Mostly locks its `favourite`, so that this file is delegated when the other mount wants it.
    async fn work(mut self, favourite: InodeId, files: [InodeId; MOUNTS]) {
        let world = self.world.clone();
        let mut may_stall = true;
        // The rounds go on after the faults, under which few sessions last long enough.
        for _ in 0..ROUNDS {
            self.renew().await;
            self.return_recalled().await;
            let stalls = may_stall && self.locks(favourite).has_delegation() && world.below(8) == 0;
            may_stall &= !stalls;
            world.sleep_ms(if stalls { STALL_MS } else { PAUSE_MS }).await;

            let any = files[world.below(MOUNTS as u64) as usize];
            let file = if world.below(8) == 0 { any } else { favourite };
            for _ in 0..3 {
                self.lock(file).await;
            }
        }
        world.checker.borrow_mut().busy_users -= 1;
    }

    fn alive(&self) -> Option<SessionId> {
        let until = self.granted.borrow().get(&self.session)?.0;
        (self.world.now() < until).then_some(self.session)
    }

    async fn perform(&self, op: Op) -> Result<Outcome, Error> {
        let id = RequestId { session: self.world.next_number().into(), number: 0 };
        let response = self.client.command(Command::Inode(id, None, op.clone())).await;
        self.world.log(format_args!("a mount sends {op:?}: {response:?}"));
        match response?? {
            Done::Inode(outcome) => Ok(*outcome?),
            _ => Err(Error::Unavailable("the file is being recalled".into())),
        }
    }

    async fn renew(&mut self) {
        let is_first = self.alive().is_none();
        if is_first {
            self.granted.borrow_mut().remove(&self.session);
            self.session = SessionId(self.world.next_number().into());
        }
        let until = self.world.now() + Duration::from_millis(SESSION_TIMEOUT_MS.into());
        let session = self.session;
        let renewal =
            Renewal { session, timeout_ms: SESSION_TIMEOUT_MS, open: None, seen: u64::MAX };
        if self.perform(Op::Renew(renewal)).await.is_ok() && (is_first || self.alive().is_some()) {
            self.granted.borrow_mut().entry(session).or_insert((until, BTreeMap::new())).0 = until;
        }
    }

    fn locks(&mut self, file: InodeId) -> &mut FileLocks {
        self.files.get_mut(&file).expect("each mount has all files")
    }

    async fn return_recalled(&mut self) {
        let query = Query::Inode(InodeQuery::Recalls(self.session));
        let Ok(Answer::Inode(Ok(answer))) = self.client.query(query).await else { return };
        let InodeAnswer::Recalls(recalls) = *answer else {
            unreachable!("a query has the answer of its name")
        };
        for (file, delegation) in recalls {
            self.locks(file).recalled(delegation);
            let Some(op) = self.locks(file).give_back() else { continue };
            let result = self.perform(op.clone()).await;
            self.world.cover(result.is_ok(), "delegation recalled");
            // After a failure, the next round finds the recall again.
            drop(self.locks(file).answered(&op, result));
        }
    }

    async fn lock(&mut self, file: InodeId) {
        let world = self.world.clone();
        let first = world.below(4);
        let lock = Lock {
            session: self.session,
            owner: world.below(2),
            family: LockFamily::Posix,
            mode: [LockMode::Free, LockMode::Shared, LockMode::Exclusive][world.below(3) as usize],
            first,
            last: first + world.below(3),
            pid: 0,
        };
        loop {
            let alive = self.alive();
            let op = match self.locks(file).set(lock, alive, world.next_number().into()) {
                Step::Send(op) => op,
                Step::Done(Ok(())) => {
                    world.cover(true, "lock granted under a delegation");
                    return self.check_grant(file, lock);
                }
                Step::Done(Err(_)) => return,
            };
            let result = self.perform(op.clone()).await;
            match self.locks(file).answered(&op, result) {
                None => {}
                // An answer can outlast its session. The mount then refuses all reads and writes.
                Some(Ok(())) if self.alive().is_some() => return self.check_grant(file, lock),
                // The request may change the lock at any later time, so the mount abandons its session.
                Some(Err(Error::Unknown(_))) if matches!(op, Op::Lock(..)) => {
                    return drop(self.granted.borrow_mut().remove(&self.session));
                }
                // A program cannot rely on a lock that it has tried to unlock.
                Some(_) if lock.mode == LockMode::Free => return self.check_grant(file, lock),
                Some(_) => return,
            }
        }
    }

    fn check_grant(&self, file: InodeId, lock: Lock) {
        let mut granted = self.granted.borrow_mut();
        let alive = granted.values().filter(|(until, _)| self.world.now() < *until);
        let conflict =
            alive.filter_map(|(_, files)| files.get(&file)).find_map(|held| lock.conflict_in(held));
        self.world.checker.borrow_mut().require(
            conflict.is_none(),
            "Locks Exclude Each Other",
            || format!("{lock:?} was granted on {file:?} beside {conflict:?}"),
        );

        if let Some((_, files)) = granted.get_mut(&self.session) {
            let held = files.entry(file).or_default();
            *held = lock.applied_to(held);
        }
    }
}
