//! Stages the whole contents of a new file: the chunk servers sync them, and one command then gives
//! them their name. `namespace/src/staging.rs` has the protocol.
//!
//! Staging only saves time. If a step fails without a change, the caller writes its bytes as usual.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use synod_engine::{Instant, NodeId};
use synod_fs_core::client::staging::{Spares, round};
use synod_fs_namespace::chunks::{
    BLOCK_BYTES, Commit, Fault, MAX_PIECE_BYTES, Payload, WriteError,
};
use synod_fs_namespace::inode::{
    InodeAnswer, InodeError, InodeQuery, MAX_CONTENTS_BYTES, Make, Op, Outcome, ReservationId,
};
use synod_fs_namespace::objects::ObjectOp;
use synod_fs_namespace::staging::{Spare, StageRequest, Staged};
use synod_fs_namespace::{Command, Done, InodeId, Response};
use synod_io::random;
use synod_io::sync::lock;
use tokio::task::JoinSet;

use crate::wire::{Request, TIMEOUT};
use crate::write::push;
use crate::{Client, Error, Layout};

/// The longest contents that [`Client::make_whole`] takes.
pub const MAX_BYTES: usize = MAX_PIECE_BYTES as usize;
/// The longest piece that goes to each server within its mutation. A push along the chain would send
/// it only once, but take four more round trips.
const MAX_INLINE_BYTES: u32 = 256 << 10;
/// Time for which a client remembers that it may not stage.
const REFUSAL_TIME: Duration = Duration::from_secs(10);

/// The part of a client's state that belongs to staging.
#[derive(Default)]
pub(crate) struct Staging {
    is_allowed: AtomicBool,
    refused_at: Mutex<Option<Instant>>,
    /// Whether a file was staged before. A program that writes only one must leave no spare behind.
    has_staged: AtomicBool,
    spares: Mutex<Spares>,
}

/// Contents that are durable on their chunk servers. They are freed unless they are committed.
pub struct StagedContents {
    draft: Draft,
    layout: Layout,
    commit: Commit,
}

/// The draft of a spare that is in use.
struct Draft {
    id: InodeId,
    client: Client,
    is_used_up: bool,
}

impl Drop for Draft {
    fn drop(&mut self) {
        // Without this command, the draft and its replicas stay for a minute.
        if let (false, Ok(runtime)) = (self.is_used_up, tokio::runtime::Handle::try_current()) {
            let client = self.client.clone();
            let discard = Op::Object(ObjectOp::Discard(self.id).into());
            runtime.spawn(async move { client.perform(discard).await.ok() });
        }
    }
}

impl Client {
    /// Whether the user may stage, which takes the rights to read and write all files.
    pub async fn may_stage(&self) -> Result<bool, Error> {
        let Staging { is_allowed, refused_at, .. } = self.staging();
        if is_allowed.load(Relaxed) {
            return Ok(true);
        }
        if lock(refused_at).is_some_and(|at| self.links().now() - at < REFUSAL_TIME) {
            return Ok(false);
        }

        let answer = self.query_inode(InodeQuery::MayStage).await?;
        let may_stage = matches!(answer, InodeAnswer::MayStage(true));
        match may_stage {
            true => is_allowed.store(true, Relaxed),
            false => *lock(refused_at) = Some(self.links().now()),
        }
        Ok(may_stage)
    }

    /// Makes a file together with its contents. A small one goes through the master's log into a pack,
    /// and any other is staged.
    ///
    /// # Errors
    /// After [`InodeError::NoRoom`] nothing was changed, and the usual way may work.
    pub async fn make_whole(&self, mut make: Make, contents: Bytes) -> Result<(), Error> {
        if contents.len() <= MAX_CONTENTS_BYTES {
            make.update.contents = (!contents.is_empty()).then_some(contents);
            return self.make(make).await.map(drop);
        }

        let staged = self.stage(make.layout, &[contents]).await?.ok_or(InodeError::NoRoom)?;
        staged.commit(None, Op::Make(make.into())).await.map(drop)
    }

    /// Makes `pieces` durable as the contents of a draft. Returns `None` if they must be written as usual.
    pub async fn stage(
        &self,
        layout: Layout,
        pieces: &[Bytes],
    ) -> Result<Option<StagedContents>, Error> {
        let length: usize = pieces.iter().map(Bytes::len).sum();
        let fits = (1..=layout.chunk_bytes as usize).contains(&length)
            && layout.chunk_bytes >= BLOCK_BYTES
            && pieces.iter().all(|piece| piece.len() <= MAX_BYTES);
        if !fits || !self.may_stage().await? {
            return Ok(None);
        }
        let Some(spare) = self.take_spare(layout).await? else { return Ok(None) };

        let draft = Draft { id: spare.draft, client: self.clone(), is_used_up: false };
        match self.prepare(&spare, pieces).await {
            Ok(commit) => Ok(Some(StagedContents { draft, layout, commit })),
            Err(error) => {
                // The usual write must not wait for the same server again.
                if let Some(culprit) = error.culprit() {
                    self.links().peers().suspect(culprit, self.links().now());
                }
                Ok(None)
            }
        }
    }

    async fn take_spare(&self, layout: Layout) -> Result<Option<Spare>, Error> {
        let now = self.links().now();
        let suspects = self.links().peers().suspects(now);
        if let Some(spare) = lock(&self.staging().spares).take(layout, &suspects, now) {
            return Ok(Some(spare));
        }
        match self.send_stage(None, None, Some(layout)).await {
            Ok(Ok(Done::Staged(_, spare))) => Ok(spare.map(|spare| *spare)),
            // A spare that nobody uses expires, so an unknown outcome changes no file.
            Err(Error::Unknown(why) | Error::Unavailable(why)) => Err(Error::Unavailable(why)),
            Ok(_) | Err(_) => Ok(None),
        }
    }

    /// Pushes the pieces along the spare's chain, and has each of its servers sync them.
    async fn prepare(&self, spare: &Spare, pieces: &[Bytes]) -> Result<Commit, WriteError> {
        let chain = &spare.lease.chain;
        let mut pushes = JoinSet::new();
        for (index, piece) in pieces.iter().cloned().enumerate() {
            let pushed = self.clone().payload(chain.clone(), piece);
            pushes.spawn(async move { (index, pushed.await) });
        }
        let pushed = BTreeMap::from_iter(pushes.join_all().await);
        let failures = pushed.values().filter_map(|pushed| pushed.as_ref().err());
        let failure = failures.max_by_key(|failure| failure.culprit()).cloned();
        let payloads = Vec::from_iter(pushed.into_values().flatten());

        // A busy chain still gets the mutation. Only that frees the buffers of the other pieces, for
        // which the usual write would wait.
        match failure {
            Some(failure) if failure.culprit().is_some() || payloads.is_empty() => {
                return Err(failure);
            }
            Some(_) | None => {}
        }

        // The servers sync in parallel. All must succeed, because the commit makes them the holders.
        let (mutation, commit) = round(spare, payloads, random::u64() as u32);
        let timeout = self.timeout().min(2 * TIMEOUT);
        let mut replies = JoinSet::new();
        for &server in chain {
            let client = self.clone();
            let request = Request::Prepare(mutation.clone());
            replies.spawn(async move {
                let reply: Result<Result<(), Fault>, Fault> =
                    client.links().call(server, &request, timeout).await;
                reply.flatten().map_err(|fault| WriteError::Server(server, fault))
            });
        }
        replies.join_all().await.into_iter().collect::<Result<(), _>>()?;
        failure.map_or(Ok(commit), Err)
    }

    async fn payload(self, chain: Vec<NodeId>, piece: Bytes) -> Result<Payload, WriteError> {
        let length = piece.len() as u32;
        if length <= MAX_INLINE_BYTES {
            return Ok(Payload::Inline(piece));
        }
        let mut onward = self.links().peers().push_order(&chain);
        let first = onward.remove(0);
        let buffer = push(self.links(), first, onward, piece, self.timeout()).await?;
        Ok(Payload::Pushed { buffer, length })
    }

    async fn send_stage(
        &self,
        reservation: Option<ReservationId>,
        staged: Option<Staged>,
        next: Option<Layout>,
    ) -> Result<Response, Error> {
        let avoid = self.links().peers().suspects(self.links().now());
        let id = self.begin_request();
        let op = Op::Stage(StageRequest { staged, next, avoid }.into());
        let request = Request::Command(Command::Inode(id, reservation, op));
        let response = self.command(&request, self.timeout()).await;

        match response {
            Ok(_) => self.end_request(id),
            // The user has lost a right, and may still have those for the usual way.
            Err(Error::Denied(_)) => self.staging().is_allowed.store(false, Relaxed),
            Err(_) => {}
        }
        response
    }
}

impl StagedContents {
    /// The draft that a put or a part must name.
    pub fn draft(&self) -> InodeId {
        self.draft.id
    }

    /// Commits the contents together with `op`.
    ///
    /// # Errors
    /// After [`InodeError::NoRoom`] nothing was changed, and the usual way may work.
    pub async fn commit(
        self,
        reservation: Option<ReservationId>,
        op: Op,
    ) -> Result<Outcome, Error> {
        let Self { mut draft, layout, commit } = self;
        let client = draft.client.clone();
        let Staging { has_staged, spares, .. } = client.staging();
        let next = has_staged.swap(true, Relaxed).then_some(layout);
        let staged = Staged { draft: draft.id, commit, destination: op.try_into()? };

        let (outcome, spare) = match client.send_stage(reservation, Some(staged), next).await {
            Ok(Ok(Done::Staged(outcome, spare))) => (outcome, spare),
            // The server has refused before the log. The usual way explains that, or gets around it.
            Ok(_) | Err(Error::Denied(_)) => return Err(InodeError::NoRoom.into()),
            Err(error) => return Err(error),
        };
        draft.is_used_up = true;

        let mut spares = lock(spares);
        if outcome == Err(InodeError::NoRoom) {
            spares.clear();
        }
        if let Some(spare) = spare {
            spares.keep(*spare, layout, client.links().now());
        }
        Ok(*outcome?)
    }
}
