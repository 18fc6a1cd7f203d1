//! Runs the rounds that a [`Primary`] decides on, and does a replica's part in them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use synod_chunks::{
    CHUNK_BYTES, Chunk, Fault, Lease, MAX_INLINE_BYTES, Mutation, Payload, Primary, Round, Version,
    Write, WriteError,
};
use synod_engine::NodeId;
use synod_files::wire::{PATIENCE, Request, random};
use synod_namespace::{Command, Done, MAX_COPIES, Response};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use crate::locked;
use crate::server::Node;

/// Idle time after which a primary is dropped. Its clients then get a new lease.
const KEEP: Duration = Duration::from_secs(20);
const FETCH_PIECE_BYTES: u32 = 1 << 20;

type Waiter = oneshot::Sender<Result<u32, WriteError>>;

/// The leases of which this node is the primary, and when each was used last.
#[derive(Default)]
pub(crate) struct Primaries(Mutex<BTreeMap<Version, (Primary<Waiter>, Instant)>>);

impl Primaries {
    /// Gives an input to the primary of `lease`, answers the writes that have ended, and begins a round.
    fn step(&self, lease: &Lease, input: impl FnOnce(&mut Primary<Waiter>)) -> Option<Round> {
        let mut primaries = locked(&self.0);
        let take_up = || (Primary::new(lease.clone(), random() as u32), Instant::now());
        let (primary, used_at) = primaries.entry(lease.version).or_insert_with(take_up);
        *used_at = Instant::now();
        input(primary);
        let round = primary.begin();
        // A client that has left learns the outcome from the master.
        primary.outcomes().for_each(|(waiter, outcome)| drop(waiter.send(outcome)));
        round
    }

    pub(crate) fn expire(&self) {
        locked(&self.0)
            .retain(|_, (primary, used_at)| primary.is_busy() || used_at.elapsed() < KEEP);
    }
}

impl Node {
    pub(crate) async fn write(
        self: &Arc<Self>,
        lease: Lease,
        write: Write,
    ) -> Result<u32, WriteError> {
        let is_own =
            lease.chain.first() == Some(&self.id) && lease.chain.len() <= MAX_COPIES.into();
        let is_too_long = matches!(write.payload, Payload::Inline(_))
            && write.payload.length() > MAX_INLINE_BYTES;
        if !is_own || is_too_long {
            return Err(WriteError::Server(self.id, Fault::Invalid));
        }
        let (waiter, outcome) = oneshot::channel();
        self.drive(lease, |primary| primary.submit(write, waiter));
        outcome.await.unwrap_or(Err(WriteError::LeaseOver))
    }

    /// Gives an input to the primary of `lease`, and runs its rounds until it is idle.
    pub(crate) fn drive(self: &Arc<Self>, lease: Lease, input: impl FnOnce(&mut Primary<Waiter>)) {
        if let Some(round) = self.primaries.step(&lease, input) {
            tokio::spawn(self.clone().run_all(lease, round));
        }
    }

    async fn run_all(self: Arc<Self>, lease: Lease, first: Round) {
        let mut next = Some(first);
        while let Some(round) = next {
            let result = self.run(round, &lease.chain).await;
            if let Some(error) = result.as_ref().err().filter(|error| error.culprit().is_some()) {
                tracing::warn!(chunk = %lease.handle, %error, "a write or repair has failed");
            }
            next = self.primaries.step(&lease, |primary| primary.finish(result));
        }
    }

    async fn run(self: &Arc<Self>, round: Round, chain: &[NodeId]) -> Result<(), WriteError> {
        let mut replicas = JoinSet::new();
        for &server in chain {
            let (node, mutation) = (self.clone(), round.mutation.clone());
            replicas.spawn(async move {
                let prepared = match server == node.id {
                    true => node.prepare(mutation).await,
                    false => node
                        .client
                        .links()
                        .call(server, &Request::Prepare(mutation), 2 * PATIENCE)
                        .await
                        .flatten(),
                };
                prepared.map_err(|fault| WriteError::Server(server, fault))
            });
        }
        replicas.join_all().await.into_iter().collect::<Result<(), _>>()?;
        let commit = Request::Command(Command::Commit(round.commit));
        match self.client.links().master::<Response>(&commit, PATIENCE).await {
            Ok(Ok(Done::Committed(_))) => Ok(()),
            Ok(_) => Err(WriteError::LeaseOver),
            // A primary that is cut off from the master must not get the next lease, too.
            Err(error) => Err(WriteError::Server(self.id, Fault::Io(error.to_string()))),
        }
    }

    pub(crate) async fn prepare(&self, mutation: Mutation) -> Result<(), Fault> {
        if mutation.base.length > CHUNK_BYTES {
            return Err(Fault::Invalid);
        }
        let edits = mutation
            .edits
            .iter()
            .map(|(offset, payload)| Ok((*offset, self.buffers.take(payload)?)));
        let edits: Vec<_> = edits.collect::<Result<_, Fault>>()?;
        let attempt = |fetched| {
            let (mutation, edits) = (mutation.clone(), edits.clone());
            self.on_disk(move |store| store.prepare(&mutation, &edits, fetched))
        };
        match attempt(None).await {
            Err(fault) if fault.needs_copy() => {
                // Check for space first, to save the transfer if the disk is full.
                let length = u64::from(mutation.base.length);
                self.on_disk(move |store| store.space.book(length).map(drop)).await?;
                let _memory = self.fetching.acquire_many(mutation.base.length).await;
                attempt(Some(self.fetch(&mutation.base).await?)).await
            }
            prepared => prepared,
        }
    }

    async fn fetch(&self, chunk: &Chunk) -> Result<Bytes, Fault> {
        let mut contents = Vec::with_capacity(chunk.length as usize);
        for start in (0..chunk.length).step_by(FETCH_PIECE_BYTES as usize) {
            let piece =
                self.client.links().read(chunk, start..chunk.length.min(start + FETCH_PIECE_BYTES));
            contents.extend_from_slice(&piece.await.map_err(|_| Fault::NoSource)?);
        }
        Ok(contents.into())
    }
}
