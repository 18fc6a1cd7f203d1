//! Forwards data along a chain. Each server forwards bytes as they arrive, and buffers them in
//! memory until the primary's mutation places them.
//!
//! The whole chain reserves memory before the first byte is sent, and a server without free memory
//! refuses. If it waited, two crossing chains could deadlock.
//!
//! Next: `rounds.rs`, which writes the buffered bytes.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use synod_codec::Hash;
use synod_engine::NodeId;
use synod_fs_client::wire::{Connection, Push, Request, TIMEOUT, fault, within};
use synod_fs_core::Sizes;
use synod_fs_core::server::Buffers;
use synod_fs_namespace::chunks::{Fault, Mutation, WriteError};
use synod_io::sync::lock;

use crate::buffer::{Buffer, BufferPool};
use crate::master_link::MasterLink;

/// The next server of the chain.
struct Next {
    server: NodeId,
    connection: Connection,
    timeout: Duration,
}

fn blame(server: NodeId) -> impl Fn(io::Error) -> WriteError {
    move |error| WriteError::Server(server, fault(error))
}

/// The bytes that were pushed to one server.
///
/// - Their memory is bounded, and a push that finds none is refused.
/// - Bytes are kept only if their checksum is right and the rest of the chain has them too.
/// - One mutation uses them up. Without one, they expire.
pub(crate) struct Pushes {
    id: NodeId,
    pool: Arc<BufferPool>,
    buffers: Mutex<Buffers>,
    started_at: Instant,
}

impl Pushes {
    pub(crate) fn new(id: NodeId, max_bytes: usize) -> Self {
        Self {
            id,
            pool: BufferPool::new(max_bytes),
            buffers: Mutex::default(),
            started_at: Instant::now(),
        }
    }

    /// The edits of `mutation`, each with its bytes.
    pub(crate) fn take_edits(&self, mutation: &Mutation) -> Result<Vec<(u32, Bytes)>, Fault> {
        lock(&self.buffers).take_edits(mutation)
    }

    pub(crate) fn expire(&self) {
        lock(&self.buffers).expire(self.now());
        self.pool.expire(Instant::now());
    }

    pub(crate) async fn receive(
        &self,
        push: Push,
        from: &mut Connection,
        link: &MasterLink,
    ) -> io::Result<()> {
        let reserved = self.reserve(&push, link).await;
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
            outcome = next.confirm(link).await;
        }
        if outcome.is_ok() {
            self.keep(push.buffer, buffer);
        }
        from.send(&outcome).await
    }

    fn keep(&self, name: u64, buffer: Buffer) {
        let bytes = self.pool.share(buffer);
        lock(&self.buffers).insert(name, bytes, self.now());
    }

    fn now(&self) -> synod_engine::Instant {
        synod_engine::Instant::START + self.started_at.elapsed()
    }

    async fn reserve(
        &self,
        push: &Push,
        link: &MasterLink,
    ) -> Result<(Buffer, Option<Next>), WriteError> {
        let own = |fault| WriteError::Server(self.id, fault);
        if link.is_out_of_service() {
            return Err(own(Fault::Io("the node does not serve".into())));
        }
        Buffers::check(push.length, &push.onward, Sizes::REAL).map_err(own)?;
        let buffer = self.pool.take(push.length).ok_or_else(|| own(Fault::Busy))?;
        let Some((&server, onward)) = push.onward.split_first() else { return Ok((buffer, None)) };
        let push = Push { onward: onward.to_vec(), ..*push };
        let timeout = push.timeout();
        let announce = async {
            let mut connection = link.links().connect(server).await?;
            let reply: Result<(), WriteError> = connection.call(&Request::Push(push)).await?;
            Ok(reply.map(|()| connection))
        };
        let connection = within(timeout, announce).await.map_err(blame(server))??;
        Ok((buffer, Some(Next { server, connection, timeout })))
    }
}

impl Next {
    async fn confirm(self, link: &MasterLink) -> Result<(), WriteError> {
        let Self { server, mut connection, timeout } = self;
        let reply = within(timeout, connection.receive()).await.map_err(blame(server))?;
        link.links().release(server, connection);
        reply
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use synod_fs_namespace::chunks::{Payload, Stamp, Version};

    use super::*;
    use crate::journal::tests::empty;

    /// The first write to chunk 1.
    pub(crate) fn mutation(payload: Payload) -> Mutation {
        let (base, stamp) = (empty(1), Stamp { version: Version(1), serial: 1, nonce: 7 });
        Mutation { handle: base.handle, base, stamp, edits: vec![(0, payload)], verify: false }
    }

    #[test]
    fn pushed_bytes_hold_their_memory_until_one_mutation_has_used_them() {
        let pushes = Pushes::new(NodeId(1), 100);
        pushes.keep(5, pushes.pool.take(100).unwrap());
        assert!(pushes.pool.take(1).is_none());

        let mutation = mutation(Payload::Pushed { buffer: 5, length: 100 });
        assert_eq!(pushes.take_edits(&mutation).unwrap()[0].1.len(), 100);
        assert_eq!(pushes.take_edits(&mutation), Err(Fault::Busy));
        assert!(pushes.pool.take(100).is_some());
    }
}
