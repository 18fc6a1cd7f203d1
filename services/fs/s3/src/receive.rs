//! Receives the contents of an object or a part, checks their digests, and makes them durable.
//!
//! Next: `client/src/staging.rs` for contents that arrive quickly, `client/src/write.rs` for a stream,
//! and then `Gateway::store` in `write.rs`.

use std::sync::LazyLock;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::{Stream, StreamExt};
use hyper::StatusCode;
use hyper::header::EXPECT;
use s3s::crypto::{Checksum as _, Md5};
use s3s::dto::StreamingBlob;
use s3s::{S3Error, S3Result, StdError, s3_error};
use synod_fs_client::inode::{InodeError, MAX_CONTENTS_BYTES, Op, Outcome};
use synod_fs_client::objects::{Key, ObjectOp, ObjectQuery};
use synod_fs_client::staging::StagedContents;
use synod_fs_client::threads::Threads;
use synod_fs_client::{Error, File, InodeId, Path, Writer};
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::{JoinError, JoinHandle};
use tokio::time::{Instant, timeout, timeout_at};

use crate::api::{Call, Gateway};
use crate::checksums::{Hasher, Sum};
use crate::claims::Claims;
use crate::error::{CommitError, custom, translate, unexpected};
use crate::meter::Meter;

/// The threads that compute the digests of uploads.
static HASHING: LazyLock<Threads> = LazyLock::new(Threads::default);

/// The pieces in which a draft is written, and the smaller ones while memory is short.
const PIECE_BYTES: usize = 4 << 20;
const SMALL_PIECE_BYTES: usize = 256 << 10;
/// The pieces that a transfer holds: one is received, one is pushed, and one is synced.
const PIECES_HELD: usize = 3;
/// Time after which a piece is written although it is not full. A client that pauses thus holds no
/// memory, and is not disconnected when others need some.
const PIECE_TIME: Duration = Duration::from_secs(2);
/// The further pieces that a stream submits at a time while memory is plentiful. They share their syncs.
const EXTRA_PIECES: usize = 5;
/// The longest contents that are staged: a part of MinIO's clients.
const MAX_STAGED_BYTES: usize = 16 << 20;
/// The pieces of staged contents. The digests of one are computed while the next is received.
const STAGED_PIECE_BYTES: usize = 2 << 20;
/// Time within which contents must follow their first bytes to be staged. A slower client is the
/// limit itself, and gains more if its pieces are written as they arrive.
const STAGING_TIME: Duration = Duration::from_millis(100);

/// A file without a name. It is freed when this is dropped, unless it has become an object or a part.
pub(crate) struct Draft {
    pub(crate) id: InodeId,
    file: File,
    gateway: Option<Box<Gateway>>,
}

impl Draft {
    /// Marks the draft as committed, so that dropping it sends no command.
    pub(crate) fn keep(mut self) {
        self.gateway = None;
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        let Some(gateway) = self.gateway.take() else { return };
        let id = self.id;
        // If this fails, the draft expires.
        tokio::spawn(async move { gateway.perform(ObjectOp::Discard(id)).await.ok() });
    }
}

pub(crate) enum Contents {
    /// Bytes that fit in a command.
    Small(Bytes),
    /// Bytes that the chunk servers have synced. They are kept for the case that the master refuses them.
    Staged(StagedContents, Vec<Bytes>),
    Draft(Draft),
}

pub(crate) struct Received {
    pub(crate) contents: Contents,
    pub(crate) etag: String,
    pub(crate) sum: Option<Sum>,
}

pub(crate) fn body_of(body: Option<StreamingBlob>) -> impl Stream<Item = S3Result<Bytes>> + Unpin {
    futures_util::stream::iter(body)
        .flatten()
        .map(|piece| piece.map_err(|error| body_error(&error)))
}

/// The library's errors of a body have private types, so they differ only by their names.
fn body_error(error: &StdError) -> S3Error {
    match format!("{error:?}").as_str() {
        "Sha256Mismatch" => custom(
            "XAmzContentSHA256Mismatch",
            StatusCode::BAD_REQUEST,
            "the contents do not match x-amz-content-sha256",
        ),
        "SignatureMismatch" => {
            s3_error!(SignatureDoesNotMatch, "a chunk of the body has a wrong signature")
        }
        _ => s3_error!(IncompleteBody, "the body cannot be read: {error}"),
    }
}

struct Digests(Md5, Option<Hasher>);

impl Digests {
    fn with(mut self, bytes: &[u8]) -> Self {
        self.0.update(bytes);
        self.1.iter_mut().for_each(|hasher| hasher.update(bytes));
        self
    }
}

/// Computes the digests of pieces in their order, while the caller goes on.
struct Hashing(JoinHandle<Result<Digests, JoinError>>);

impl Hashing {
    fn new(digests: Digests) -> Self {
        Self(tokio::spawn(async { Ok(digests) }))
    }

    fn with(self, piece: Bytes) -> Self {
        Self(tokio::spawn(async {
            let digests = self.0.await??;
            HASHING.run(move || digests.with(&piece)).await
        }))
    }

    async fn finish(self) -> S3Result<Digests> {
        self.0.await.flatten().map_err(S3Error::internal_error)
    }
}

/// Cuts a stream into pieces, each in memory that is reserved first. While there is none, the stream is
/// not read, and so its sender waits.
struct Pieces<'a, S> {
    stream: S,
    meter: &'a Meter,
    rest: Bytes,
    has_ended: bool,
}

impl<S: Stream<Item = S3Result<Bytes>> + Unpin> Pieces<'_, S> {
    /// Waits for input. Returns `false` at the end of the stream. Cancelling it loses nothing.
    async fn has_more(&mut self) -> S3Result<bool> {
        while self.rest.is_empty() && !self.has_ended {
            let next = self.stream.next().await.transpose()?;
            self.has_ended = next.is_none();
            self.rest = next.unwrap_or_default();
            self.meter.release(self.rest.len());
        }
        Ok(!self.has_ended)
    }

    /// Fills `piece` up to `length` bytes, or to the end of the stream.
    async fn fill(&mut self, piece: &mut BytesMut, length: usize) -> S3Result {
        while piece.len() < length && self.has_more().await? {
            let count = self.rest.len().min(length - piece.len());
            piece.extend_from_slice(&self.rest.split_to(count));
        }
        Ok(())
    }

    /// All of a short stream that should have `length` bytes.
    async fn whole(&mut self, length: usize) -> S3Result<Bytes> {
        let charge = self.meter.buffers.reserve(length).await;
        // A client that pauses holds so little that it need not be disconnected when others wait.
        let _working = self.meter.buffers.working();
        let mut piece = BytesMut::with_capacity(length);
        // The further byte makes the stream end, which checks its signature.
        self.fill(&mut piece, length + 1).await?;
        Ok(charge.attach(piece.freeze()))
    }

    /// Reads a stream that should have `length` bytes, for as long as it is quick and memory is free.
    /// Returns the pieces, which are all if the stream has ended.
    async fn gather(
        &mut self,
        length: usize,
        mut hashing: Hashing,
    ) -> S3Result<(Vec<Bytes>, Hashing)> {
        let mut gathered = Vec::new();
        let mut missing = length;
        self.has_more().await?;
        let _working = self.meter.buffers.working();
        let deadline = Instant::now() + STAGING_TIME;

        // An upload that waited for memory while it holds some could block all others for ever.
        while missing > 0
            && Instant::now() < deadline
            && let wanted = missing.min(STAGED_PIECE_BYTES)
            && let Some(charge) = self.meter.buffers.try_reserve(wanted)
        {
            let mut piece = BytesMut::with_capacity(wanted);
            timeout_at(deadline, self.fill(&mut piece, wanted)).await.unwrap_or(Ok(()))?;
            if piece.is_empty() {
                break;
            }
            missing -= piece.len();
            let piece = charge.attach(piece.freeze());
            hashing = hashing.with(piece.clone());
            gathered.push(piece);
        }
        if missing == 0 {
            // The end of the stream follows its last byte, and checks its signature.
            timeout(PIECE_TIME, self.has_more()).await.unwrap_or(Ok(true))?;
        }
        Ok((gathered, hashing))
    }

    /// The next piece, of at most `length` bytes.
    async fn next(&mut self, mut length: usize) -> S3Result<Bytes> {
        assert!(length > 0, "an empty piece would consume no input");

        // While memory is short, an upload waits for a small piece instead of a large one.
        let charge = match self.meter.buffers.try_reserve(length) {
            Some(charge) => charge,
            None => {
                length = length.min(SMALL_PIECE_BYTES);
                self.meter.buffers.reserve(length).await
            }
        };
        let mut piece = BytesMut::with_capacity(length);
        // The timeout is no failure: the piece is written with the bytes that it has.
        timeout(PIECE_TIME, self.fill(&mut piece, length)).await.unwrap_or(Ok(()))?;
        Ok(charge.attach(piece.freeze()))
    }
}

/// A piece that keeps its turn until the writer drops it.
struct Writing {
    piece: Bytes,
    _turn: Option<OwnedSemaphorePermit>,
}

impl AsRef<[u8]> for Writing {
    fn as_ref(&self) -> &[u8] {
        &self.piece
    }
}

impl Gateway {
    /// Makes a draft, unless an object of this size cannot get the key.
    pub(crate) async fn draft(&self, key: &Key, size: u64) -> S3Result<Draft> {
        let intent = Some((key.clone(), size));
        let made = self.perform(ObjectOp::Draft(self.settings.layout(), intent)).await?;
        let stat = made.stats.first().ok_or_else(unexpected)?;
        let file = self.client.file(&Path::root(), stat).map_err(translate)?;
        Ok(Draft { id: stat.status.id, file, gateway: Some(Box::new(self.clone())) })
    }

    /// Performs the operation that `op` builds for a draft with these contents.
    pub(crate) async fn perform_with(
        &self,
        call: &mut Call,
        key: &Key,
        contents: Contents,
        op: impl Fn(&Call, InodeId) -> S3Result<ObjectOp>,
    ) -> Result<Outcome, CommitError> {
        let draft = match contents {
            Contents::Draft(draft) => draft,
            Contents::Small(bytes) => self.draft_of(key, vec![bytes]).await?,
            Contents::Staged(staged, pieces) => {
                self.may_still_write(&mut call.requester, key).await?;
                let op = Op::Object(op(call, staged.draft())?.into());
                match staged.commit(None, op).await {
                    Err(Error::Inode(InodeError::NoRoom)) => self.draft_of(key, pieces).await?,
                    outcome => return Ok(outcome?),
                }
            }
        };

        // An upload can take long, and the right to write may have been withdrawn meanwhile.
        self.may_still_write(&mut call.requester, key).await?;

        // After a failure the draft is dropped, and so discarded. That is safe even if the outcome
        // is unknown: the master does not discard a draft that has become an object.
        let outcome = self.client.perform(Op::Object(op(call, draft.id)?.into())).await?;
        draft.keep();
        Ok(outcome)
    }

    /// Makes a draft whose few bytes pass through the master's log into a pack, if the log has room.
    pub(crate) async fn packed_draft(&self, key: &Key, bytes: Bytes) -> S3Result<Draft> {
        let draft = self.draft(key, bytes.len() as u64).await?;
        let _turn = self.writes.acquire().await;
        draft.file.clone().packing().write(0, bytes).await.map_err(translate)?;
        Ok(draft)
    }

    async fn draft_of(&self, key: &Key, pieces: Vec<Bytes>) -> S3Result<Draft> {
        let draft = self.draft(key, pieces.iter().map(|piece| piece.len() as u64).sum()).await?;
        let mut writer = draft.file.writer(0).overlapping(pieces.len());
        for piece in pieces {
            self.write_piece(&mut writer, piece).await?;
        }
        writer.finish().await.map_err(translate)?;
        Ok(draft)
    }

    async fn write_piece(&self, writer: &mut Writer, piece: Bytes) -> S3Result {
        // Excess pieces wait here, because the timeout of a write runs once the writer has it.
        let _turn = self.writes.clone().acquire_owned().await.ok();
        writer
            .write_unbuffered(Bytes::from_owner(Writing { piece, _turn }))
            .await
            .map_err(translate)
    }

    /// Receives contents that are not yet visible under any key, and checks them against `claims`.
    pub(crate) async fn receive(
        &self,
        call: &Call,
        key: &Key,
        stream: impl Stream<Item = S3Result<Bytes>> + Unpin,
        claims: &Claims,
    ) -> S3Result<Received> {
        let mut pieces =
            Pieces { stream, meter: &call.arrival.meter, rest: Bytes::new(), has_ended: false };
        let digests = Digests(Md5::new(), claims.algorithm.map(Hasher::new));

        let stated_bytes = claims.length.map(|length| length as usize);
        let (contents, size, Digests(md5, hasher)) = match stated_bytes {
            Some(length @ ..=MAX_CONTENTS_BYTES) => {
                let bytes = pieces.whole(length).await?;
                let size = bytes.len() as u64;
                let digests = digests.with(&bytes);
                (Contents::Small(bytes), size, digests)
            }
            Some(length @ ..=MAX_STAGED_BYTES)
                if length <= self.settings.layout().chunk_bytes as usize
                    && self.client.may_stage().await.map_err(translate)? =>
            {
                // A refusal comes before a client that waits for `100 Continue` sends its body.
                if call.headers.contains_key(EXPECT) {
                    self.query(ObjectQuery::Admits(key.clone(), length as u64)).await?;
                }
                self.stage(key, pieces, Hashing::new(digests), length).await?
            }
            _ => self.stream(key, Vec::new(), pieces, Hashing::new(digests), stated_bytes).await?,
        };

        let md5 = md5.finalize();
        let sum = claims.algorithm.zip(hasher).map(|(algorithm, hasher)| Sum {
            algorithm,
            value: hasher.finish(),
            of_parts: None,
        });
        // After a mismatch the draft is dropped, so damaged contents never get a key.
        claims.check(call, size, &md5, sum.as_ref())?;
        Ok(Received { contents, etag: hex::encode(md5), sum })
    }

    /// Stages the contents if they arrive quickly, and otherwise streams them.
    async fn stage(
        &self,
        key: &Key,
        mut pieces: Pieces<'_, impl Stream<Item = S3Result<Bytes>> + Unpin>,
        hashing: Hashing,
        length: usize,
    ) -> S3Result<(Contents, u64, Digests)> {
        let Ok(share) = self.memory.try_acquire_many(length as u32) else {
            return self.stream(key, Vec::new(), pieces, hashing, Some(length)).await;
        };
        let (gathered, hashing) = pieces.gather(length, hashing).await?;
        if pieces.has_ended {
            let _working = pieces.meter.buffers.working();
            let _turn = self.writes.acquire().await;
            let staged = self.client.stage(self.settings.layout(), &gathered).await;
            if let Some(staged) = staged.map_err(translate)? {
                let size = gathered.iter().map(|piece| piece.len() as u64).sum();
                return Ok((Contents::Staged(staged, gathered), size, hashing.finish().await?));
            }
        }
        drop(share);
        self.stream(key, gathered, pieces, hashing, Some(length)).await
    }

    /// Writes the `gathered` pieces, which `hashing` has, and then all others to a draft.
    async fn stream(
        &self,
        key: &Key,
        gathered: Vec<Bytes>,
        mut pieces: Pieces<'_, impl Stream<Item = S3Result<Bytes>> + Unpin>,
        mut hashing: Hashing,
        length: Option<usize>,
    ) -> S3Result<(Contents, u64, Digests)> {
        // A piece waits for the client only briefly, so any longer delay is that of the file system.
        let _working = pieces.meter.buffers.working();
        // A refusal comes before a client that waits for `100 Continue` sends its body.
        let draft = self.draft(key, length.unwrap_or(0) as u64).await?;

        // Large pieces need fewer syncs, but a share of the memory that all transfers use. The
        // shares are held until this function returns.
        let length = length.unwrap_or(usize::MAX);
        let share = self.memory.try_acquire_many(length.min(PIECES_HELD * PIECE_BYTES) as u32);
        let piece_bytes = if share.is_ok() { PIECE_BYTES } else { SMALL_PIECE_BYTES };
        let extra_bytes = length.min(EXTRA_PIECES * PIECE_BYTES);
        let extra = (self.memory.available_permits() >= 4 * extra_bytes)
            .then(|| self.memory.try_acquire_many(extra_bytes as u32).ok())
            .flatten();

        let mut writer =
            draft.file.writer(0).overlapping(1 + extra.as_ref().map_or(0, |_| EXTRA_PIECES));
        let mut size = 0;
        for piece in gathered {
            size += piece.len();
            self.write_piece(&mut writer, piece).await?;
        }
        while pieces.has_more().await? {
            // A body may be longer than it claims, which the caller reports.
            let expected_bytes = length.saturating_sub(size).max(pieces.rest.len());
            let piece = pieces.next(piece_bytes.min(expected_bytes)).await?;
            size += piece.len();

            // The digests of one piece are computed while it is written and the next is received.
            hashing = Hashing::new(hashing.finish().await?).with(piece.clone());
            self.write_piece(&mut writer, piece).await?;
        }

        // The draft must be durable on its chunk servers before a command gives it a key.
        writer.finish().await.map_err(translate)?;
        Ok((Contents::Draft(draft), size as u64, hashing.finish().await?))
    }
}
