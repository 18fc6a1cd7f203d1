//! Forwards data along a chain. Each server forwards bytes as they arrive, and buffers them in
//! memory until the primary's mutation places them.
//!
//! The whole chain reserves memory before the first byte is sent, and a server without free memory
//! refuses. If it waited, two crossing chains could deadlock.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use synod_engine::NodeId;
use synod_fs_chunks::{Fault, WriteError};
use synod_fs_client::wire::{Connection, Push, Request, TIMEOUT, fault, within};
use synod_fs_core::Sizes;
use synod_fs_core::server::Buffers;
use synod_io::sync::lock;
use tokio::sync::OwnedSemaphorePermit;

use crate::server::Node;

/// Pushed bytes, which count against the server's bound until their last user is done.
struct Buffer {
    bytes: Vec<u8>,
    _room: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// The next server of the chain.
struct Next {
    server: NodeId,
    connection: Connection,
    timeout: Duration,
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
            within(TIMEOUT, from.receive_some(&mut bytes, length)).await?;
            if let (Some(Next { server, connection, timeout }), Ok(())) = (&mut next, &outcome) {
                let sent = within(*timeout, connection.send_bytes(&bytes[forwarded..])).await;
                outcome = sent.map_err(blame(*server));
            }
        }
        let bytes = from.receive_bytes(bytes, length, push.checksum).await?;
        if let (Some(next), Ok(())) = (next, &outcome) {
            outcome = self.confirm(next).await;
        }
        if outcome.is_ok() {
            let bytes = Bytes::from_owner(Buffer { bytes, _room });
            lock(&self.buffers).insert(push.buffer, bytes, self.now());
        }
        from.send(&outcome).await
    }

    async fn reserve(
        &self,
        push: &Push,
    ) -> Result<(OwnedSemaphorePermit, Option<Next>), WriteError> {
        let own = |fault| WriteError::Server(self.id, fault);
        Buffers::check(push.length, &push.onward, Sizes::REAL).map_err(own)?;
        let room = self.buffering.clone().try_acquire_many_owned(push.length);
        let room = room.map_err(|_| own(Fault::Busy))?;
        let Some((&server, onward)) = push.onward.split_first() else { return Ok((room, None)) };
        let push = Push { onward: onward.to_vec(), ..*push };
        let timeout = push.timeout();
        let announce = async {
            let mut connection = self.client.links().connect(server).await?;
            let reply: Result<(), WriteError> = connection.call(&Request::Push(push)).await?;
            Ok(reply.map(|()| connection))
        };
        let connection = within(timeout, announce).await.map_err(blame(server))??;
        Ok((room, Some(Next { server, connection, timeout })))
    }

    async fn confirm(
        &self,
        Next { server, mut connection, timeout }: Next,
    ) -> Result<(), WriteError> {
        let reply = within(timeout, connection.receive()).await.map_err(blame(server))?;
        self.client.links().release(server, connection);
        reply
    }
}
