//! Performs the steps of rounds: as a primary, and as a replica.
//!
//! A round writes a batch of pushed pieces. Every server of the chain syncs it, and then the
//! primary commits it at the master. The writes are acknowledged only after that commit.
//!
//! Next: `Store::prepare` in `store.rs` for the disk. The commit is a command without the bytes: it
//! passes `master.rs` and the replicated log, and ends at `commit` in `namespace/src/writes.rs`.

use std::sync::{Arc, Mutex};
use std::time::Instant;

use synod_engine::NodeId;
use synod_fs_client::wire::{Request, TIMEOUT};
use synod_fs_core::Sizes;
use synod_fs_core::server::prepare::{self, Preparation};
use synod_fs_core::server::primaries::{Input, Output, Primaries, Step};
use synod_fs_namespace::Command;
use synod_fs_namespace::chunks::{Fault, Lease, Mutation, Write, WriteError};
use synod_io::random;
use synod_io::sync::lock;
use tokio::sync::{Semaphore, oneshot};
use tokio::task::JoinSet;

use crate::disk_queue::DiskQueue;
use crate::master_link::MasterLink;
use crate::push::Pushes;
use crate::space::Allowance;

/// Bytes of chunks that are being fetched. Further fetches wait.
const MAX_FETCHING_BYTES: usize = 128 << 20;

/// Receives the outcome of a write.
type Waiter = oneshot::Sender<Result<u32, WriteError>>;

/// The only writer of a server's replicas.
///
/// - A lease has at most one round at a time, which goes on if its clients leave.
/// - A replica is prepared only with all bytes of its mutation. Fetched bytes have a bound.
pub(crate) struct Rounds {
    id: NodeId,
    disk: DiskQueue,
    master: MasterLink,
    pushes: Arc<Pushes>,
    primaries: Mutex<Primaries<Waiter>>,
    fetching: Semaphore,
    started_at: Instant,
}

impl Rounds {
    pub(crate) fn new(
        id: NodeId,
        disk: DiskQueue,
        master: MasterLink,
        pushes: Arc<Pushes>,
    ) -> Arc<Self> {
        Arc::new(Self {
            id,
            disk,
            master,
            pushes,
            primaries: Mutex::new(Primaries::new(id, Sizes::REAL, random::u64())),
            fetching: Semaphore::new(MAX_FETCHING_BYTES),
            started_at: Instant::now(),
        })
    }

    pub(crate) fn expire(&self) {
        lock(&self.primaries).expire(self.now());
    }

    fn now(&self) -> synod_engine::Instant {
        synod_engine::Instant::START + self.started_at.elapsed()
    }

    pub(crate) fn repair(self: &Arc<Self>, lease: Lease) {
        self.drive(lease, Input::Repair);
    }

    pub(crate) async fn write(
        self: &Arc<Self>,
        lease: Lease,
        write: Write,
    ) -> Result<u32, WriteError> {
        let (waiter, outcome) = oneshot::channel();
        self.drive(lease, Input::Write(write, waiter));
        outcome.await.unwrap_or(Err(WriteError::LeaseOver))
    }

    /// Gives an input to the primary of `lease`, and performs its steps until it is idle.
    fn drive(self: &Arc<Self>, lease: Lease, input: Input<Waiter>) {
        if let Some(step) = self.step_primary(&lease, input) {
            synod_io::task::spawn(self.clone().run_rounds(lease, step));
        }
    }

    /// Steps the primary of `lease`, and answers the writes that have ended.
    fn step_primary(&self, lease: &Lease, input: Input<Waiter>) -> Option<Step> {
        let Output { step, outcomes, failure } =
            lock(&self.primaries).step(lease, input, self.now());
        if let Some(error) = failure.filter(|error| error.culprit().is_some()) {
            tracing::warn!(chunk = %lease.handle, %error, "a write or repair has failed");
        }
        // A client that has left learns the outcome from the master.
        outcomes.into_iter().for_each(|(waiter, outcome)| drop(waiter.send(outcome)));
        step
    }

    async fn run_rounds(self: Arc<Self>, lease: Lease, first: Step) {
        let mut next = Some(first);
        while let Some(step) = next {
            let input = match step {
                Step::Prepare(mutation) => {
                    // The servers sync in parallel. All must succeed, because the commit makes the
                    // whole chain the chunk's holders.
                    let mut replies = JoinSet::new();
                    for &server in &lease.chain {
                        let prepared = self.clone().prepare_on(server, mutation.clone());
                        replies.spawn(async move { (server, prepared.await) });
                    }
                    Input::Prepared(replies.join_all().await)
                }
                Step::Commit(commit) => {
                    let command = Command::Commit(commit);
                    let request = Request::Command(command.clone());
                    let locally = async { self.master.local()?.command(command).await.ok() };
                    Input::Committed(self.master.ask(&request, locally).await)
                }
            };
            next = self.step_primary(&lease, input);
        }
    }

    async fn prepare_on(self: Arc<Self>, server: NodeId, mutation: Mutation) -> Result<(), Fault> {
        if server == self.id {
            return self.prepare(mutation).await;
        }
        self.master.links().call(server, &Request::Prepare(mutation), 2 * TIMEOUT).await?
    }

    pub(crate) async fn prepare(&self, mutation: Mutation) -> Result<(), Fault> {
        use prepare::{Input, Step};
        let edits = self.pushes.take_edits(&mutation)?;

        // A new chunk has no base to fetch, so its turn never waits for another server.
        let length: usize = edits.iter().map(|(_, bytes)| bytes.len()).sum();
        let is_new = mutation.base.length == 0;
        let _turn = if is_new { self.disk.store().journal().take_turn(length).await } else { None };

        let mut preparation = Preparation::new(&mutation, Sizes::REAL);
        let mut input = Input::Start;
        let mut _memory = None;
        loop {
            input = match preparation.step(input) {
                Step::Write(fetched) => {
                    let write = |allowance| {
                        let mutation = mutation.clone();
                        let edits = edits.clone();
                        let fetched = fetched.clone();
                        self.disk.run(move |store| {
                            store
                                .watch
                                .timed(|| store.prepare(&mutation, &edits, fetched, allowance))
                                .inspect(|()| store.watch.note_progress())
                        })
                    };
                    Input::Written(match (write(Allowance::Room).await, self.master.local()) {
                        (Err(Fault::Full), Some(master))
                            if master.may_overdraw(mutation.handle).await =>
                        {
                            write(Allowance::Overdraft).await
                        }
                        (written, _) => written,
                    })
                }
                Step::Reserve(bytes) => {
                    let room =
                        self.disk.run(move |store| store.space.book(bytes.into()).map(drop)).await;
                    if room.is_ok() {
                        _memory = self.fetching.acquire_many(bytes).await.ok();
                    }
                    Input::Reserved(room)
                }
                Step::Fetch(range) => {
                    Input::Fetched(self.master.links().read(&mutation.base, range).await)
                }
                Step::Done(result) => return result,
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use synod_fs_namespace::chunks::Payload;

    use super::*;
    use crate::disk_queue::tests::open;
    use crate::master_link::tests::alone;
    use crate::push::tests::mutation;

    #[tokio::test]
    async fn a_replica_is_written_only_with_all_bytes_of_its_mutation() {
        let dir = tempfile::tempdir().unwrap();
        let (id, disk) = (NodeId(1), open(dir.path()));
        let rounds = Rounds::new(id, disk.clone(), alone(), Arc::new(Pushes::new(id, 0)));
        let unpushed = mutation(Payload::Pushed { buffer: 5, length: 3 });
        let read = || disk.store().read(unpushed.handle, unpushed.stamp, 0..3);
        assert_eq!(rounds.prepare(unpushed.clone()).await, Err(Fault::Busy));
        assert!(read().is_err());

        rounds.prepare(mutation(Payload::Inline("abc".into()))).await.unwrap();
        assert_eq!(read().unwrap(), "abc");
    }
}
