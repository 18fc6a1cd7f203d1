//! Writing a file: get a lease, push the bytes along its chain, and ask its primary to put them in order.
//!
//! A write is sent at most once under each lease. After a failure the master revokes that lease and says
//! whether the write took effect, which is why none takes effect twice.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use synod_chunks::{
    Handle, Lease, MAX_INLINE_BYTES, MAX_PIECE_BYTES, Payload, Position, RequestId, Version, Write,
    WriteError,
};
use synod_namespace::{Command, Done, LeaseRequest, Response, Target};
use tokio::task::JoinHandle;

use crate::client::locked;
use crate::retry::Retry;
use crate::wire::{PATIENCE, Push, Request, fault, random, within};
use crate::{Error, File, Refusal};

/// Writes a stream of bytes. They are durable once [`finish`](Self::finish) has returned.
///
/// Pieces take effect in order, and each is pushed while the one before it is being synced. After an error,
/// or a call that was cancelled, all further calls fail.
pub struct Writer {
    file: File,
    /// The file offset at which the buffer begins.
    offset: u64,
    position: fn(u32) -> Position,
    buffer: BytesMut,
    /// The piece under way, and its length.
    previous: Option<(JoinHandle<Result<u64, Error>>, u64)>,
    written_bytes: u64,
    is_broken: bool,
}

impl Writer {
    pub(crate) fn new(file: File, offset: u64, position: fn(u32) -> Position) -> Self {
        Self {
            file,
            offset,
            position,
            buffer: BytesMut::new(),
            previous: None,
            written_bytes: 0,
            is_broken: false,
        }
    }

    /// Adds bytes. Pieces of 8 MiB are sent without being copied.
    pub async fn write(&mut self, mut bytes: Bytes) -> Result<(), Error> {
        self.enter()?;
        let end = self.offset.saturating_add((self.buffer.len() + bytes.len()) as u64);
        if let Err(error) = self.file.split(end) {
            self.settle().await?;
            return Err(error.after(self.written_bytes));
        }
        while !bytes.is_empty() {
            let (_, start) = self.file.split(self.offset)?;
            let full = MAX_PIECE_BYTES.min(self.file.layout.chunk_bytes - start) as usize;
            let part = bytes.split_to(bytes.len().min(full - self.buffer.len()));
            if part.len() == full {
                self.send(part).await?;
            } else {
                self.buffer.extend_from_slice(&part);
            }
            if self.buffer.len() == full {
                let piece = std::mem::replace(&mut self.buffer, BytesMut::with_capacity(full));
                self.send(piece.freeze()).await?;
            }
        }
        self.is_broken = false;
        Ok(())
    }

    /// Writes the rest, and waits until all is durable.
    pub async fn finish(mut self) -> Result<(), Error> {
        self.enter()?;
        let rest = self.buffer.split().freeze();
        if !rest.is_empty() {
            self.send(rest).await?;
        }
        self.settle().await
    }

    /// The writer counts as broken until the call has succeeded.
    fn enter(&mut self) -> Result<(), Error> {
        match std::mem::replace(&mut self.is_broken, true) {
            true => Err(Error::Unknown("an earlier write has failed".into())),
            false => Ok(()),
        }
    }

    async fn send(&mut self, bytes: Bytes) -> Result<(), Error> {
        let (index, start) = self.file.split(self.offset)?;
        let length = bytes.len() as u64;
        self.offset += length;
        let mut piece =
            Piece::new(self.file.clone(), Target::Index(index), (self.position)(start), bytes);
        if self.previous.is_some() {
            piece.stage_ahead().await;
        }
        self.settle().await?;
        self.previous = Some((tokio::spawn(piece.write()), length));
        Ok(())
    }

    async fn settle(&mut self) -> Result<(), Error> {
        let Some((previous, length)) = self.previous.take() else { return Ok(()) };
        let written = previous.await.map_err(|error| Error::Unknown(error.to_string())).flatten();
        written.map_err(|error| error.after(self.written_bytes))?;
        self.written_bytes += length;
        Ok(())
    }
}

/// A lease, and what it was asked for.
#[derive(Clone)]
pub(crate) struct Granted {
    target: Target,
    index: u32,
    lease: Lease,
}

impl Granted {
    fn serves(&self, target: Target) -> bool {
        match target {
            Target::Index(index) => self.index == index,
            Target::LastFrom(index) => {
                matches!(self.target, Target::LastFrom(_)) && self.index >= index
            }
        }
    }
}

/// One atomic write, through all its attempts.
pub(crate) struct Piece {
    file: File,
    id: RequestId,
    target: Target,
    position: Position,
    bytes: Bytes,
    /// The bytes are ready for the primary of this lease.
    staged: Option<(Granted, Payload)>,
    /// The lease that must be revoked before the next attempt.
    failed: Option<(Handle, Version)>,
}

/// The reason why an attempt ends without a successful reply from the primary.
enum Halt {
    /// An earlier attempt took effect at this offset.
    Written(u64),
    /// Another attempt may succeed.
    Again(String),
    Failed(Error),
}

impl Piece {
    pub(crate) fn new(file: File, target: Target, position: Position, bytes: Bytes) -> Self {
        let id = file.client.begin_request();
        Self { file, id, target, position, bytes, staged: None, failed: None }
    }

    /// Writes the piece. Returns the file offset at which it took effect.
    pub(crate) async fn write(mut self) -> Result<u64, Error> {
        let mut retry = Retry::within(self.file.client.timeout());
        loop {
            match self.attempt(&retry).await {
                Ok(offset) | Err(Halt::Written(offset)) => {
                    self.file.client.end_request(self.id);
                    return Ok(offset);
                }
                Err(Halt::Again(_)) if retry.again().await => {}
                Err(Halt::Again(why)) => {
                    return Err(Error::out_of_time(self.failed.is_some(), why));
                }
                Err(Halt::Failed(error)) => return Err(error),
            }
        }
    }

    /// Whatever fails here is tried again, and reported, by [`write`](Self::write).
    async fn stage_ahead(&mut self) {
        self.staged = self.stage(&Retry::within(self.file.client.timeout())).await.ok();
    }

    async fn attempt(&mut self, retry: &Retry) -> Result<u64, Halt> {
        let (Granted { index, lease, .. }, payload) = match self.staged.take() {
            Some(staged) => staged,
            None => self.stage(retry).await?,
        };
        let (primary, write) =
            (lease.chain[0], Write { id: self.id, position: self.position, payload });
        let request = Request::Write(lease.clone(), write).within(self.file.path.as_deref());
        let reply =
            self.file.client.links().call(primary, &request, retry.left(3 * PATIENCE)).await;
        let outcome: Result<u32, _> =
            reply.unwrap_or_else(|fault| Err(WriteError::Server(primary, fault)));
        match (outcome, self.target) {
            (Ok(offset), _) => Ok(self.file.start(index) + u64::from(offset)),
            (Err(WriteError::NoRoom), Target::Index(_)) => Err(Halt::Failed(Error::Conflict)),
            (Err(WriteError::NoRoom), Target::LastFrom(_)) => {
                let next = index.checked_add(1).ok_or(Halt::Failed(Error::OffsetTooLarge))?;
                self.target = Target::LastFrom(next);
                Err(Halt::Again("other clients fill each chunk first".into()))
            }
            (Err(error), _) => Err(self.give_up(&lease, &error)),
        }
    }

    async fn stage(&mut self, retry: &Retry) -> Result<(Granted, Payload), Halt> {
        let granted = self.lease(retry).await?;
        match self.push(&granted.lease, retry).await {
            Ok(payload) => Ok((granted, payload)),
            Err(error) if error.culprit().is_some() => Err(self.give_up(&granted.lease, &error)),
            Err(busy) => Err(Halt::Again(busy.to_string())),
        }
    }

    fn give_up(&mut self, lease: &Lease, error: &WriteError) -> Halt {
        if let Some(culprit) = error.culprit() {
            self.file.client.links().suspect(culprit);
        }
        self.failed = Some((lease.handle, lease.version));
        locked(&self.file.granted).take_if(|granted| granted.lease.version == lease.version);
        Halt::Again(error.to_string())
    }

    async fn lease(&mut self, retry: &Retry) -> Result<Granted, Halt> {
        let Self { id, target, failed, ref file, .. } = *self;
        let cached = locked(&file.granted).clone();
        if let Some(granted) = cached.filter(|it| failed.is_none() && it.serves(target)) {
            return Ok(granted);
        }
        let links = file.client.links();
        let request = LeaseRequest { id, file: file.id, target, failed, avoid: links.suspects() };
        let request = Request::Command(Command::Lease(request)).within(file.path.as_deref());
        let response: Response = match links.master(&request, retry.left(Duration::MAX)).await {
            Ok(response) => response,
            Err(Error::Unknown(why) | Error::Unavailable(why)) => return Err(Halt::Again(why)),
            Err(error) => return Err(Halt::Failed(error)),
        };
        self.failed = None;
        match response {
            Ok(Done::Leased(index, lease)) if !lease.chain.is_empty() => {
                Ok(locked(&file.granted).insert(Granted { target, index, lease: *lease }).clone())
            }
            Ok(Done::Written(offset)) => Err(Halt::Written(offset)),
            Ok(_) => Err(Halt::Failed(Error::unexpected())),
            Err(passing @ (Refusal::TooFewServers | Refusal::NoHolder)) => {
                Err(Halt::Again(passing.to_string()))
            }
            Err(refusal) => Err(Halt::Failed(refusal.into())),
        }
    }

    async fn push(&self, lease: &Lease, retry: &Retry) -> Result<Payload, WriteError> {
        let (links, length) = (self.file.client.links(), self.bytes.len() as u32);
        if length <= MAX_INLINE_BYTES {
            return Ok(Payload::Inline(self.bytes.clone()));
        }
        let mut onward = lease.chain.clone();
        let first =
            onward.remove(onward.iter().position(|it| Some(*it) == links.near).unwrap_or(0));
        let (buffer, checksum) = (random(), synod_codec::hash(&self.bytes));
        let push = Push { buffer, length, checksum, onward };
        let patience = push.patience();
        let exchange = async {
            let mut connection = links.connect(first).await?;
            let mut reply: Result<(), WriteError> =
                within(patience, connection.call(&Request::Push(push))).await?;
            if reply.is_ok() {
                // A slow link is no failure, as long as it moves.
                for part in self.bytes.chunks(1 << 20) {
                    within(patience, connection.send_bytes(part)).await?;
                }
                reply = within(patience, connection.receive()).await?;
            }
            links.release(first, connection);
            Ok(reply)
        };
        let reply = within(retry.left(Duration::MAX), exchange).await;
        reply.map_err(|error| WriteError::Server(first, fault(error)))??;
        Ok(Payload::Pushed { buffer, length })
    }
}
