//! Forwards data along a chain. Each server forwards bytes as they arrive, and buffers them in
//! memory until the primary's mutation places them.
//!
//! The whole chain reserves memory before the first byte is sent, and a server without free memory
//! refuses. If it waited, two crossing chains could deadlock.
//!
//! Next: `rounds.rs`, which writes the buffered bytes.

use std::io;
use std::time::Duration;

use synod_codec::Hash;
use synod_engine::NodeId;
use synod_fs_client::wire::{Connection, Push, Request, TIMEOUT, fault, within};
use synod_fs_core::Sizes;
use synod_fs_core::server::Buffers;
use synod_fs_namespace::chunks::{Fault, WriteError};
use synod_io::sync::lock;

use crate::buffer::Buffer;
use crate::server::Node;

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
        let Ok((mut buffer, mut next)) = reserved else { return Ok(()) };

        let bytes = buffer.bytes_mut();
        let mut received = 0;
        let mut hash = Hash::default();
        let mut outcome = Ok(());
        // If the next server fails, the rest is still received, so that the sender learns which
        // server failed.
        while received < bytes.len() {
            let count = within(TIMEOUT, from.receive_into(&mut bytes[received..])).await?;
            let part = &bytes[received..][..count];
            received += count;
            // The part is still in the processor's cache now.
            hash.update(part);
            if let (Some(Next { server, connection, timeout }), Ok(())) = (&mut next, &outcome) {
                let sent = within(*timeout, connection.send_bytes(part)).await;
                outcome = sent.map_err(blame(*server));
            }
        }
        if hash.finish() != push.checksum {
            return Err(io::Error::other("pushed bytes were damaged on their way"));
        }

        if let (Some(next), Ok(())) = (next, &outcome) {
            outcome = self.confirm(next).await;
        }
        if outcome.is_ok() {
            let bytes = self.buffering.share(buffer);
            lock(&self.buffers).insert(push.buffer, bytes, self.now());
        }
        from.send(&outcome).await
    }

    async fn reserve(&self, push: &Push) -> Result<(Buffer, Option<Next>), WriteError> {
        let own = |fault| WriteError::Server(self.id, fault);
        if self.is_out_of_service() {
            return Err(own(Fault::Io("the node does not serve".into())));
        }
        Buffers::check(push.length, &push.onward, Sizes::REAL).map_err(own)?;
        let buffer = self.buffering.take(push.length).ok_or_else(|| own(Fault::Busy))?;
        let Some((&server, onward)) = push.onward.split_first() else { return Ok((buffer, None)) };
        let push = Push { onward: onward.to_vec(), ..*push };
        let timeout = push.timeout();
        let announce = async {
            let mut connection = self.client.links().connect(server).await?;
            let reply: Result<(), WriteError> = connection.call(&Request::Push(push)).await?;
            Ok(reply.map(|()| connection))
        };
        let connection = within(timeout, announce).await.map_err(blame(server))??;
        Ok((buffer, Some(Next { server, connection, timeout })))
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
