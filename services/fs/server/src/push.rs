//! Forwards data along a chain. Each server forwards bytes as they arrive, and buffers them in
//! memory until the primary's mutation places them.
//!
//! The whole chain reserves memory before the first byte is sent, and a server without free memory
//! refuses. If it waited, two crossing chains could deadlock.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use synod_chunks::{Fault, MAX_INLINE_BYTES, MAX_PIECE_BYTES, Payload, WriteError};
use synod_engine::NodeId;
use synod_files::wire::{Connection, PATIENCE, Push, Request, fault, within};
use synod_namespace::MAX_COPIES;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::locked;
use crate::server::Node;

const MAX_BUFFERED_BYTES: usize = 256 << 20;
/// Time for which pushed bytes wait for their mutation.
const KEEP: Duration = Duration::from_secs(10);

pub(crate) struct Buffers {
    room: Arc<Semaphore>,
    waiting: Mutex<BTreeMap<u64, (Bytes, Instant)>>,
}

/// Counts against the bound until the last user of the bytes is done.
struct Buffer {
    bytes: Vec<u8>,
    _room: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Default for Buffers {
    fn default() -> Self {
        Self { room: Arc::new(Semaphore::new(MAX_BUFFERED_BYTES)), waiting: Mutex::default() }
    }
}

impl Buffers {
    pub(crate) fn take(&self, payload: &Payload) -> Result<Bytes, Fault> {
        match payload {
            Payload::Inline(bytes) => Ok(bytes.clone()),
            Payload::Pushed { buffer, length } => {
                let (bytes, _) = locked(&self.waiting).remove(buffer).ok_or(Fault::Busy)?;
                if bytes.len() == *length as usize { Ok(bytes) } else { Err(Fault::Invalid) }
            }
        }
    }

    pub(crate) fn expire(&self) {
        locked(&self.waiting).retain(|_, (_, since)| since.elapsed() < KEEP);
    }
}

/// The next server of the chain.
struct Next {
    server: NodeId,
    connection: Connection,
    patience: Duration,
}

fn blame(server: NodeId) -> impl Fn(io::Error) -> WriteError {
    move |error| WriteError::Server(server, fault(error))
}

impl Node {
    pub(crate) async fn receive_push(&self, push: Push, from: &mut Connection) -> io::Result<()> {
        let reserved = self.reserve(&push).await;
        from.send(&reserved.as_ref().map(|_| ())).await?;
        let Ok((_room, mut next)) = reserved else { return Ok(()) };
        let length = push.length as usize;
        let (mut bytes, mut outcome) = (Vec::with_capacity(length), Ok(()));
        // If the next server fails, the rest is still received, so that the sender learns which
        // server failed.
        while bytes.len() < length {
            let forwarded = bytes.len();
            within(PATIENCE, from.receive_some(&mut bytes, length)).await?;
            if let (Some(Next { server, connection, patience }), Ok(())) = (&mut next, &outcome) {
                let sent = within(*patience, connection.send_bytes(&bytes[forwarded..])).await;
                outcome = sent.map_err(blame(*server));
            }
        }
        let bytes = from.receive_bytes(bytes, length, push.checksum).await?;
        if let (Some(next), Ok(())) = (next, &outcome) {
            outcome = self.confirm(next).await;
        }
        if outcome.is_ok() {
            let bytes = Bytes::from_owner(Buffer { bytes, _room });
            locked(&self.buffers.waiting).insert(push.buffer, (bytes, Instant::now()));
        }
        from.send(&outcome).await
    }

    async fn reserve(
        &self,
        push: &Push,
    ) -> Result<(OwnedSemaphorePermit, Option<Next>), WriteError> {
        let own = |fault| WriteError::Server(self.id, fault);
        if !(MAX_INLINE_BYTES..=MAX_PIECE_BYTES).contains(&push.length)
            || push.onward.len() >= MAX_COPIES.into()
        {
            return Err(own(Fault::Invalid));
        }
        let room = self.buffers.room.clone().try_acquire_many_owned(push.length);
        let room = room.map_err(|_| own(Fault::Busy))?;
        let Some((&server, onward)) = push.onward.split_first() else { return Ok((room, None)) };
        let push = Push { onward: onward.to_vec(), ..*push };
        let patience = push.patience();
        let announce = async {
            let mut connection = self.client.links().connect(server).await?;
            let reply: Result<(), WriteError> = connection.call(&Request::Push(push)).await?;
            Ok(reply.map(|()| connection))
        };
        let connection = within(patience, announce).await.map_err(blame(server))??;
        Ok((room, Some(Next { server, connection, patience })))
    }

    async fn confirm(
        &self,
        Next { server, mut connection, patience }: Next,
    ) -> Result<(), WriteError> {
        let reply = within(patience, connection.receive()).await.map_err(blame(server))?;
        self.client.links().release(server, connection);
        reply
    }
}
