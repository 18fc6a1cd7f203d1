//! Writing a file: cuts the bytes into pieces, and performs the steps of each piece's write.
//!
//! `PieceWrite` in `services/fs/core/src/client/write.rs` chooses the steps. A piece needs a lease on
//! its chunk from the master. The lease names a chain of chunk servers, of which the first is the
//! primary. The piece is pushed to the memory of the chain, and is then submitted to the primary.
//!
//! Next: `server/src/push.rs` for the bytes, and `server/src/rounds.rs` for the submission.

use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use synod_engine::{Instant, NodeId};
use synod_fs_core::Sizes;
use synod_fs_core::client::write::{Input, Piece, PieceWrite, Step};
use synod_fs_namespace::chunks::{Lease, MAX_PIECE_BYTES, Position, RequestId, Write, WriteError};
use synod_fs_namespace::{Command, Target};
use synod_io::random;
use synod_io::sync::lock;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::wire::{Push, Request, TIMEOUT, fault, within};
use crate::{Error, File, Links};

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
    /// The submitted pieces, oldest first, each with its length.
    submitted: VecDeque<(JoinHandle<Result<u64, Error>>, u64)>,
    max_submitted: usize,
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
            submitted: VecDeque::new(),
            max_submitted: 1,
            written_bytes: 0,
            is_broken: false,
        }
    }

    /// Submits up to this many pieces at a time, which then share their syncs and commits. A failure
    /// can leave gaps, so this is for a file that is discarded after one.
    #[doc(hidden)]
    #[must_use]
    pub fn overlapping(self, pieces: usize) -> Self {
        Self { max_submitted: pieces.max(1), ..self }
    }

    /// Adds bytes. Pieces of 8 MiB are sent without being copied.
    pub async fn write(&mut self, mut bytes: Bytes) -> Result<(), Error> {
        self.enter()?;
        let end = self.offset.saturating_add((self.buffer.len() + bytes.len()) as u64);
        if let Err(error) = self.file.split(end) {
            self.settle(0).await?;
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

    /// Like `write`, but sends all bytes now, without copying them.
    pub async fn write_unbuffered(&mut self, mut bytes: Bytes) -> Result<(), Error> {
        self.enter()?;
        let buffered = self.buffer.split().freeze();
        if !buffered.is_empty() {
            self.send(buffered).await?;
        }
        while !bytes.is_empty() {
            let (_, start) = self.file.split(self.offset)?;
            let room = MAX_PIECE_BYTES.min(self.file.layout.chunk_bytes - start) as usize;
            self.send(bytes.split_to(bytes.len().min(room))).await?;
        }
        self.is_broken = false;
        Ok(())
    }

    /// Writes the rest, and waits until all is durable.
    pub async fn finish(mut self) -> Result<(), Error> {
        self.enter()?;
        let rest = self.buffer.split().freeze();
        if !rest.is_empty() {
            let is_packed = self.offset == 0 && self.file.pack(&rest).await?;
            if !is_packed {
                self.send(rest).await?;
            }
        }
        self.settle(0).await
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
        assert!(
            u64::from(start) + length <= u64::from(self.file.layout.chunk_bytes),
            "a piece lies within one chunk"
        );
        self.offset += length;
        let mut piece = PendingWrite::new(
            self.file.clone(),
            Target::Index(index),
            (self.position)(start),
            bytes,
        );

        // The push overlaps with the sync of the previous piece. By default the submission waits for
        // that piece, so that a failure leaves no gap in the file.
        if !self.submitted.is_empty() || self.max_submitted > 1 {
            piece.stage_ahead().await;
        }
        // The first commit of a chunk revokes the lease of the chunk before it.
        self.settle(if start == 0 { 0 } else { self.max_submitted - 1 }).await?;
        self.submitted.push_back((tokio::spawn(piece.finish()), length));
        Ok(())
    }

    /// Waits until at most `left` pieces are under way.
    async fn settle(&mut self, left: usize) -> Result<(), Error> {
        while self.submitted.len() > left
            && let Some((piece, length)) = self.submitted.pop_front()
        {
            let written = piece.await.map_err(|error| Error::Unknown(error.to_string())).flatten();
            written.map_err(|error| error.after(self.written_bytes))?;
            self.written_bytes += length;
        }
        Ok(())
    }
}

/// Drives the write of one piece.
pub(crate) struct PendingWrite {
    file: File,
    id: RequestId,
    machine: PieceWrite,
    deadline: Instant,
    /// The submission, if the bytes were pushed ahead of time.
    staged: Option<Step>,
}

impl PendingWrite {
    pub(crate) fn new(file: File, target: Target, position: Position, bytes: Bytes) -> Self {
        // The master would refuse contents after this write.
        file.may_pack.store(false, Relaxed);
        let id = file.client.begin_request();
        let chunk_bytes = file.layout.chunk_bytes;
        let piece = Piece { id, file: file.id, chunk_bytes, target, position, bytes };
        let deadline = file.client.deadline();
        let machine = PieceWrite::new(piece, Sizes::REAL, deadline);
        Self { file, id, machine, deadline, staged: None }
    }

    /// Gets a lease and pushes the bytes. [`finish`](Self::finish) repeats a step that fails here.
    async fn stage_ahead(&mut self) {
        let mut step = self.step(Input::Ready);
        while let Step::Lease(_) | Step::Push(..) = step {
            step = self.perform(step).await;
        }
        self.staged = matches!(step, Step::Submit(..)).then_some(step);
    }

    /// Writes the piece. Returns the file offset at which it took effect.
    pub(crate) async fn finish(mut self) -> Result<u64, Error> {
        // The wait for the previous piece does not count against this one's timeout.
        self.deadline = self.file.client.deadline();
        self.machine.set_deadline(self.deadline);
        let mut step = self.staged.take().unwrap_or_else(|| self.step(Input::Ready));
        loop {
            if let Step::Done(result) = step {
                return result.inspect(|_| self.file.client.end_request(self.id));
            }
            step = self.perform(step).await;
        }
    }

    fn step(&mut self, input: Input) -> Step {
        let links = self.file.client.links();
        self.machine.step(input, links.now(), &mut links.peers(), &mut lock(&self.file.lease))
    }

    /// Performs a step, and returns the next.
    async fn perform(&mut self, step: Step) -> Step {
        let input = match step {
            Step::Lease(request) => {
                let request = self.within_file(Request::Command(Command::Lease(request)));
                Input::Leased(self.file.client.command(&request, self.time_left()).await)
            }
            Step::Push(first, onward, bytes) => {
                let links = self.file.client.links();
                Input::Pushed(push(links, first, onward, bytes, self.time_left()).await)
            }
            Step::Submit(lease, write) => match self.file.client.check_fence().await {
                Ok(()) => Input::Submitted(self.submit(lease, write).await),
                Err(error) => return Step::Done(Err(error)),
            },
            Step::Pause(pause) => {
                sleep(pause).await;
                Input::Ready
            }
            Step::Done(_) => return step,
        };
        self.step(input)
    }

    async fn submit(&self, lease: Lease, write: Write) -> Result<u32, WriteError> {
        let primary = lease.chain[0];
        let timeout = self.time_left().min(3 * TIMEOUT);
        let request = self.within_file(Request::Write(lease, write));
        let reply = self.file.client.links().call(primary, &request, timeout).await;
        reply.map_err(|fault| WriteError::Server(primary, fault))?
    }

    fn within_file(&self, request: Request) -> Request {
        request.within(self.file.path.as_deref())
    }

    fn time_left(&self) -> Duration {
        self.deadline - self.file.client.links().now()
    }
}

/// Pushes bytes to the server `first`, which forwards them along `onward`. Returns the name of the buffer.
pub(crate) async fn push(
    links: &Links,
    first: NodeId,
    onward: Vec<NodeId>,
    bytes: Bytes,
    time_left: Duration,
) -> Result<u64, WriteError> {
    let buffer = random::u64();
    let length = bytes.len() as u32;
    let checksum = synod_codec::hash(&bytes);
    let push = Push { buffer, length, checksum, onward };
    let timeout = push.timeout();
    let exchange = async {
        let mut connection = links.connect(first).await?;
        // The first reply means that the whole chain has reserved memory, and the second that it
        // has the bytes.
        let mut reply: Result<(), WriteError> =
            within(timeout, connection.call(&Request::Push(push))).await?;
        if reply.is_ok() {
            // A slow link is no failure, as long as it moves.
            for part in bytes.chunks(1 << 20) {
                within(timeout, connection.send_bytes(part)).await?;
            }
            reply = within(timeout, connection.receive()).await?;
        }
        links.release(first, connection);
        Ok(reply)
    };
    let reply = within(time_left, exchange).await;
    reply.map_err(|error| WriteError::Server(first, fault(error)))?.map(|()| buffer)
}
