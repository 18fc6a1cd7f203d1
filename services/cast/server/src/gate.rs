//! Applies the group's key to batches of datagrams. Without a key, those of the process's own user
//! pass without a copy, and those of strangers are dropped.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::slice::Chunks;
use std::time::Instant;

use synod_key::{Guard, KeyFile};

use crate::socket::Socket;

/// Maximum number of sources whose multicast datagrams are known to wait in the guard.
const MAX_WAITING_SOURCES: usize = 64;

/// Refuses an address beyond loopback, unless there is a key or the process is `insecure`.
pub(crate) fn check_listen(key: Option<&KeyFile>, address: SocketAddr) -> io::Result<()> {
    synod_key::check_listen(key, address).map_err(|why| {
        io::Error::new(io::ErrorKind::InvalidInput, format!("{why}; nothing was changed"))
    })
}

/// The boundary between a process's sockets and its protocol.
pub(crate) struct Gate {
    pub(crate) guard: Guard,
    /// The address of the process's unicast socket.
    own: SocketAddr,
    /// Sources whose last multicast datagram was not delivered. The guard releases such datagrams
    /// when an answer arrives by unicast, but they must still count as multicast.
    waiting_sources: VecDeque<SocketAddr>,
    /// The batch that is being sealed or opened.
    batch: Vec<u8>,
}

impl Gate {
    pub(crate) fn new(guard: Guard, own: SocketAddr) -> Self {
        Self { guard, own, waiting_sources: VecDeque::new(), batch: Vec::new() }
    }

    /// Seals datagrams of `each` bytes for one destination. Returns them with their new length.
    pub(crate) fn seal<'a>(
        &'a mut self,
        to: SocketAddr,
        datagrams: &'a [u8],
        each: usize,
    ) -> (&'a [u8], usize) {
        if self.guard.overhead() == 0 {
            return (datagrams, each);
        }
        let now = Instant::now();
        self.batch.clear();
        for datagram in datagrams.chunks(each) {
            self.guard.seal(to, datagram, &mut self.batch, now);
        }
        (&self.batch, each + self.guard.overhead())
    }

    /// Opens a received batch. Calls `take` with the source, the contents, and whether they came by
    /// multicast. Returns the number of datagrams that were not delivered.
    pub(crate) fn open(
        &mut self,
        from: SocketAddr,
        all: Chunks<'_, u8>,
        by_group: bool,
        mut take: impl FnMut(SocketAddr, Chunks<'_, u8>, bool),
    ) -> usize {
        if self.guard.overhead() == 0 {
            let first = all.clone().next().unwrap_or_default();
            if !self.guard.admits(self.own, from, first, Instant::now()) {
                return all.len();
            }
            take(from, all, by_group);
            return 0;
        }

        // Consecutive blocks are written to disk in one call, so the batch is put together again.
        let Self { guard, waiting_sources, batch, .. } = self;
        let (now, count) = (Instant::now(), all.len());
        let mut flush = |batch: &mut Vec<u8>, source: SocketAddr, each: usize| {
            if !batch.is_empty() {
                take(source, batch.chunks(each), by_group || waiting_sources.contains(&source));
                batch.clear();
            }
        };
        let (mut batch_source, mut each, mut delivered) = (from, 0, 0);
        batch.clear();
        for datagram in all {
            guard.open(from, datagram, now, |source, plain| {
                if (source, plain.len()) != (batch_source, each) {
                    flush(batch, batch_source, each);
                    (batch_source, each) = (source, plain.len());
                }
                batch.extend_from_slice(plain);
                delivered += 1;
            });
        }
        flush(batch, batch_source, each);

        if by_group {
            waiting_sources.retain(|source| *source != from);
            if delivered == 0 {
                waiting_sources.truncate(MAX_WAITING_SOURCES - 1);
                waiting_sources.push_front(from);
            }
        }
        count.saturating_sub(delivered)
    }

    /// Sends the guard's own datagrams. Must follow `open`, with a socket that receives unicast.
    pub(crate) fn reply(&mut self, socket: &Socket) {
        while let Some((to, datagram)) = self.guard.take_reply() {
            // A failed send is treated like a lost datagram.
            socket.send(to, &datagram, datagram.len()).ok();
        }
    }
}
