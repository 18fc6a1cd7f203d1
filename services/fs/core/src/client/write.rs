//! Writes a piece of a file: gets a lease, pushes the bytes along its chain, and submits the write
//! to its primary.
//!
//! A write is submitted at most once under each lease. After a failure the master revokes that lease
//! and reports whether the write took effect. No write therefore takes effect twice.

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use synod_engine::{Instant, NodeId};
use synod_fs_namespace::chunks::{
    Handle, Lease, Payload, Position, RequestId, Version, Write, WriteError,
};
use synod_fs_namespace::inode::InodeError;
use synod_fs_namespace::{Done, Error as Refusal, InodeId, LeaseRequest, Response, Target};

use super::Peers;
use super::backoff::Backoff;
use crate::{Error, Sizes};

/// The bytes of one atomic write, and their destination.
#[derive(Clone)]
pub struct Piece {
    pub id: RequestId,
    pub file: InodeId,
    pub chunk_bytes: u32,
    /// The chunk to write.
    pub target: Target,
    /// The position in that chunk.
    pub position: Position,
    /// The bytes to write.
    pub bytes: Bytes,
}

/// The result of the last [`Step`].
pub enum Input {
    /// The write begins, or a pause has ended.
    Ready,
    /// The master's response.
    Leased(Result<Response, Error>),
    /// The name of the buffer in which the whole chain has the bytes.
    Pushed(Result<u64, WriteError>),
    /// The primary's reply. A timeout is a [fault](WriteError::Server) of the primary.
    Submitted(Result<u32, WriteError>),
}

/// The driver's next action.
pub enum Step {
    /// Send this request to the master.
    Lease(LeaseRequest),
    /// Push the bytes to this server, which forwards them along the others.
    Push(NodeId, Vec<NodeId>, Bytes),
    /// Send the write to the primary of the lease. Earlier steps change no file.
    Submit(Lease, Write),
    Pause(Duration),
    /// The write has ended, with the file offset at which it took effect.
    Done(Result<u64, Error>),
}

/// The lease that an open file used last, which spares the next write a request to the master.
#[derive(Default)]
pub struct LeaseCache(Option<Granted>);

/// A lease, and the chunk for which it was requested.
#[derive(Clone)]
struct Granted {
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

/// The write of one [`Piece`], through all its attempts.
pub struct PieceWrite {
    piece: Piece,
    inline_bytes: u32,
    backoff: Backoff,
    /// The lease of the current attempt.
    granted: Option<Granted>,
    /// The lease that must be revoked before the next attempt.
    failed: Option<(Handle, Version)>,
}

impl PieceWrite {
    /// A write that makes no new attempt after `deadline`.
    pub fn new(piece: Piece, sizes: Sizes, deadline: Instant) -> Self {
        let (inline_bytes, backoff) = (sizes.inline_bytes, Backoff::until(deadline));
        Self { piece, inline_bytes, backoff, granted: None, failed: None }
    }

    /// Moves the deadline, for a write that has waited for the one before it.
    pub fn set_deadline(&mut self, deadline: Instant) {
        self.backoff = Backoff::until(deadline);
    }

    /// Handles one input.
    ///
    /// # Panics
    /// If the input does not answer the last step.
    pub fn step(
        &mut self,
        input: Input,
        now: Instant,
        peers: &mut Peers,
        cache: &mut LeaseCache,
    ) -> Step {
        let Piece { id, file, target, .. } = self.piece;
        match input {
            Input::Ready => match &cache.0 {
                Some(granted) if self.failed.is_none() && granted.serves(target) => {
                    self.stage(granted.clone(), peers)
                }
                _ => {
                    let (failed, avoid) = (self.failed, peers.suspects(now));
                    Step::Lease(LeaseRequest { id, file, target, failed, avoid })
                }
            },
            Input::Leased(Ok(response)) => self.leased(response, now, peers, cache),
            Input::Leased(Err(Error::Unknown(why) | Error::Unavailable(why))) => {
                self.retry(why, now)
            }
            Input::Leased(Err(error)) => Step::Done(Err(error)),
            Input::Pushed(Ok(buffer)) => {
                self.submit(Payload::Pushed { buffer, length: self.piece.bytes.len() as u32 })
            }
            Input::Pushed(Err(busy)) if busy.culprit().is_none() => {
                self.retry(busy.to_string(), now)
            }
            Input::Submitted(Ok(offset)) => {
                let start = u64::from(self.granted().index) * u64::from(self.piece.chunk_bytes);
                Step::Done(Ok(start + u64::from(offset)))
            }
            Input::Submitted(Err(WriteError::NoRoom)) => self.next_chunk(now),
            Input::Pushed(Err(error)) | Input::Submitted(Err(error)) => {
                if let Some(culprit) = error.culprit() {
                    peers.suspect(culprit, now);
                }
                let Lease { handle, version, .. } = self.granted().lease;
                self.failed = Some((handle, version));
                cache.0.take_if(|granted| granted.lease.version == version);
                self.retry(error.to_string(), now)
            }
        }
    }

    fn leased(
        &mut self,
        response: Response,
        now: Instant,
        peers: &Peers,
        cache: &mut LeaseCache,
    ) -> Step {
        self.failed = None;
        match response {
            Ok(Done::Leased(index, lease)) if !lease.chain.is_empty() => {
                let granted = Granted { target: self.piece.target, index, lease: *lease };
                self.stage(cache.0.insert(granted).clone(), peers)
            }
            Ok(Done::Written(offset)) => Step::Done(Ok(offset)),
            Ok(Done::Inode(Err(error))) => Step::Done(Err(error.into())),
            Ok(Done::SessionEnded) => Step::Done(Err(InodeError::SessionEnded.into())),
            Ok(_) => Step::Done(Err(Error::unexpected())),
            Err(temporary @ (Refusal::TooFewServers | Refusal::NoHolder)) => {
                self.retry(temporary.to_string(), now)
            }
            Err(refusal) => Step::Done(Err(refusal.into())),
        }
    }

    /// Begins an attempt under `granted`.
    fn stage(&mut self, granted: Granted, peers: &Peers) -> Step {
        let (chain, bytes) = (&self.granted.insert(granted).lease.chain, self.piece.bytes.clone());
        if bytes.len() <= self.inline_bytes as usize {
            return self.submit(Payload::Inline(bytes));
        }
        let mut onward = peers.push_order(chain);
        Step::Push(onward.remove(0), onward, bytes)
    }

    fn submit(&self, payload: Payload) -> Step {
        let Piece { id, position, .. } = self.piece;
        Step::Submit(self.granted().lease.clone(), Write { id, position, payload })
    }

    /// Moves an append past a chunk in which it does not fit. The rest of that chunk is padding.
    fn next_chunk(&mut self, now: Instant) -> Step {
        match (self.piece.target, self.granted().index.checked_add(1)) {
            (Target::Index(_), _) => Step::Done(Err(Error::Conflict)),
            (Target::LastFrom(_), None) => Step::Done(Err(Error::OffsetTooLarge)),
            (Target::LastFrom(_), Some(next)) => {
                self.piece.target = Target::LastFrom(next);
                self.retry("other clients fill each chunk first".into(), now)
            }
        }
    }

    fn retry(&mut self, why: String, now: Instant) -> Step {
        match self.backoff.next_pause(now) {
            Some(pause) => Step::Pause(pause),
            None => Step::Done(Err(Error::out_of_time(self.failed.is_some(), why))),
        }
    }

    fn granted(&self) -> &Granted {
        self.granted.as_ref().expect("a write is pushed and submitted only under a lease")
    }
}
