//! A connection between the caches of two hosts, and its messages.
//!
//! The caller sends [`LINK_MARK`], its id and a [`Hello`]. Each frame consists of two
//! little-endian `u32` lengths, a [`Message`], and data in the keyspace's format for effects.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use serde::{Deserialize, Serialize};
use synod_engine::NodeId;
use synod_net::Framed;
use synod_redis_core::LINK_MARK;
use synod_redis_core::replication::{Ack, Batch, History, Position, Start};
use synod_redis_core::{MoveId, ShardId};
use synod_tls::Stream;
use tokio::io::{AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::time::timeout;

use crate::host::Host;

/// Usual interval between messages on an idle link.
pub(super) const HEARTBEAT: Duration = Duration::from_millis(200);
/// Time without a byte after which the receiver of the data gives up a link.
pub(super) const SILENCE_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause before the next attempt to connect.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(50);

const LENGTHS_BYTES: usize = 8;
const MAX_MESSAGE_BYTES: usize = 4 << 10;
/// Capacity that a buffer keeps after a large frame, and its largest step of growth.
const BUFFER_BYTES: usize = 256 << 10;

/// The order of the variants is part of the protocol.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Message {
    Hello(Hello),
    /// The answer to a hello that cannot be served now, with the reason.
    Refused(String),
    Start(Start),
    /// A [`Batch`], whose effects are the frame's data.
    Batch {
        history: History,
        offset: u64,
        map_version: u64,
    },
    /// Data outside a stream: a chunk of a full copy, or keys and effects of a move.
    Keys,
    /// All keys have been sent once.
    Copied,
    /// The slots of the move take no more writes, and their last effect has been sent.
    Sealed,
    AckRequest,
    Ack(Ack),
    /// The primary's clock when it sent the following messages, in milliseconds.
    Clock(u64),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Hello {
    /// The caller's peer address in the map. Distinguishes clusters that use the same node ids.
    pub(super) address: String,
    pub(super) purpose: Purpose,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Purpose {
    Follow { shard: ShardId, epoch: u64, position: Option<Position> },
    Import { shard: ShardId, id: MoveId },
}

pub(super) struct Link {
    pub(super) reader: Reader,
    pub(super) writer: Writer,
}

pub(super) struct Reader(Framed<ReadHalf<Stream>>);

/// Collects frames, and sends them with one write.
pub(super) struct Writer {
    stream: WriteHalf<Stream>,
    buffer: Vec<u8>,
}

impl Link {
    pub(super) fn new(stream: Stream) -> Self {
        let (reader, stream) = tokio::io::split(stream);
        Self { reader: Reader(Framed::new(reader)), writer: Writer { stream, buffer: Vec::new() } }
    }

    /// Connects to `peer`, and sends the hello.
    pub(super) async fn open(host: &Host, peer: NodeId, purpose: Purpose) -> io::Result<Self> {
        let picture = host.picture();
        let hosts = &picture.map.hosts;
        let (Some(own), Some(other)) = (hosts.get(&picture.me), hosts.get(&peer)) else {
            return Err(io::Error::other("the map does not list both hosts yet"));
        };
        let stream = timeout(SILENCE_TIMEOUT, host.connector.connect(&other.peer)).await??;
        let mut link = Self::new(stream);
        link.writer.buffer.extend_from_slice(LINK_MARK.as_bytes());
        link.writer.buffer.extend_from_slice(&picture.me.0.to_le_bytes());
        let hello = Hello { address: own.peer.clone(), purpose };
        link.writer.push(&Message::Hello(hello), &[])?;
        link.writer.flush().await?;
        Ok(link)
    }
}

impl Reader {
    /// Receives a frame with data. Fails if no byte arrives for [`SILENCE_TIMEOUT`].
    pub(super) async fn receive(&mut self) -> io::Result<(Message, Vec<u8>)> {
        let buffered = AtomicUsize::new(0);
        loop {
            let before = buffered.load(Ordering::Relaxed);
            let frame = self.0.receive(|buffer| {
                buffered.store(buffer.len(), Ordering::Relaxed);
                parse(buffer, usize::MAX)
            });
            match timeout(SILENCE_TIMEOUT, frame).await {
                Ok(Ok((Message::Refused(why), _))) => return Err(io::Error::other(why)),
                Ok(frame) => return frame,
                Err(_) if buffered.load(Ordering::Relaxed) > before => {}
                Err(elapsed) => return Err(elapsed.into()),
            }
        }
    }

    /// Receives a frame without data.
    pub(super) async fn receive_message(&mut self, limit: Duration) -> io::Result<Message> {
        Ok(timeout(limit, self.0.receive(|buffer| parse(buffer, 0))).await??.0)
    }
}

impl Writer {
    pub(super) fn push(&mut self, message: &Message, data: &[u8]) -> io::Result<()> {
        let data_bytes = u32::try_from(data.len()).map_err(io::Error::other)?;
        let start = self.buffer.len();
        self.buffer.extend_from_slice(&[0; LENGTHS_BYTES]);
        synod_codec::encode(message, &mut self.buffer);
        let message_bytes = (self.buffer.len() - start - LENGTHS_BYTES) as u32;
        self.buffer[start..][..4].copy_from_slice(&message_bytes.to_le_bytes());
        self.buffer[start + 4..][..4].copy_from_slice(&data_bytes.to_le_bytes());
        self.buffer.extend_from_slice(data);
        Ok(())
    }

    pub(super) fn push_batch(&mut self, batch: &Batch) -> io::Result<()> {
        let Batch { history, offset, map_version, .. } = *batch;
        self.push(&Message::Batch { history, offset, map_version }, &batch.effects)
    }

    pub(super) fn pending_bytes(&self) -> usize {
        self.buffer.len()
    }

    pub(super) fn clear(&mut self) {
        self.buffer.clear();
    }

    /// Sends the collected frames, and returns their size.
    pub(super) async fn flush(&mut self) -> io::Result<usize> {
        self.stream.write_all(&self.buffer).await?;
        self.stream.flush().await?;
        let sent = self.buffer.len();
        self.buffer.clear();
        self.buffer.shrink_to(2 * BUFFER_BYTES);
        Ok(sent)
    }
}

/// The error for a message that the protocol does not allow at this point.
pub(super) fn unexpected(message: &Message) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("unexpected message {message:?}"))
}

/// The error with which a task ends its link after the picture has changed.
pub(super) fn superseded() -> io::Error {
    io::Error::other("the link is no longer needed")
}

/// Takes one frame from the buffer. The buffer grows with the bytes that arrive, and not with the
/// length that a header claims.
fn parse(buffer: &mut BytesMut, max_data_bytes: usize) -> io::Result<Option<(Message, Vec<u8>)>> {
    let Some(mut lengths) = buffer.get(..LENGTHS_BYTES) else { return Ok(None) };
    let (message_bytes, data_bytes) =
        (lengths.get_u32_le() as usize, lengths.get_u32_le() as usize);
    if message_bytes > MAX_MESSAGE_BYTES || data_bytes > max_data_bytes {
        return Err(io::Error::other("the frame is too long"));
    }
    let data_start = LENGTHS_BYTES + message_bytes;
    let end = data_start + data_bytes;
    if buffer.len() < end {
        buffer.reserve(BUFFER_BYTES.min(end - buffer.len()));
        return Ok(None);
    }
    let message = synod_codec::decode(&buffer[LENGTHS_BYTES..data_start]);
    let data = buffer[data_start..end].to_vec();
    buffer.advance(end);
    if end > BUFFER_BYTES {
        *buffer = BytesMut::from(&buffer[..]);
    }
    Ok(Some((message.map_err(io::Error::other)?, data)))
}
