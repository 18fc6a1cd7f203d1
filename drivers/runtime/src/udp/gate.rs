//! Applies the group's key to batches of datagrams. Without a key, those of the process's own user
//! pass without a copy, and those of strangers are dropped.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::slice::Chunks;
use std::time::Instant;

use synod_key::{Guard, KeyFile};

use super::{Socket, Source};

/// Maximum number of sources whose multicast datagrams are known to wait in the guard.
const MAX_WAITING_SOURCES: usize = 64;

/// Refuses an address beyond loopback, unless there is a key or the process is `insecure`.
pub fn check_listen(key: Option<&KeyFile>, address: SocketAddr) -> io::Result<()> {
    synod_key::check_listen(key, address).map_err(|why| {
        io::Error::new(io::ErrorKind::InvalidInput, format!("{why}; nothing was changed"))
    })
}

/// The boundary between a process's sockets and its protocol.
pub struct Gate {
    pub guard: Guard,
    /// The address of the unicast socket that is being read.
    pub(super) own: SocketAddr,
    /// Sources whose last multicast datagram was not delivered. The guard releases such datagrams
    /// when an answer arrives by unicast, but they must still count as multicast.
    waiting_sources: VecDeque<SocketAddr>,
    /// The batch that is being sealed or opened.
    batch: Vec<u8>,
}

impl Gate {
    pub fn new(guard: Guard, own: SocketAddr) -> Self {
        Self { guard, own, waiting_sources: VecDeque::new(), batch: Vec::new() }
    }

    /// Seals datagrams of `each` bytes for one destination. Returns them with their new length.
    pub fn seal<'a>(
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

    /// Opens received datagrams, and calls `take` with the contents of each. Returns the number of
    /// datagrams that were not delivered.
    pub fn open(
        &mut self,
        from: SocketAddr,
        mut all: Chunks<'_, u8>,
        by_group: bool,
        mut take: impl FnMut(Source, &[u8]),
    ) -> usize {
        let Self { guard, own, waiting_sources, .. } = self;
        let now = Instant::now();
        // An empty datagram has no chunk.
        let first = all.next().unwrap_or_default();
        let count = 1 + all.len();
        if !guard.admits(*own, from, first, now) {
            return count;
        }

        let mut delivered = 0;
        for datagram in std::iter::once(first).chain(all) {
            guard.open(from, datagram, now, |address, plain| {
                let is_multicast = by_group || waiting_sources.contains(&address);
                take(Source { address, is_multicast }, plain);
                delivered += 1;
            });
        }

        if by_group {
            waiting_sources.retain(|source| *source != from);
            if delivered == 0 {
                waiting_sources.truncate(MAX_WAITING_SOURCES - 1);
                waiting_sources.push_front(from);
            }
        }
        count.saturating_sub(delivered)
    }

    /// Like `open`, but keeps datagrams of one source and length together, so that they can be
    /// written to disk in one call.
    pub fn open_together(
        &mut self,
        from: SocketAddr,
        all: Chunks<'_, u8>,
        by_group: bool,
        mut take: impl FnMut(Source, Chunks<'_, u8>),
    ) {
        let mut batch_source = Source { address: from, is_multicast: by_group };
        if self.guard.overhead() == 0 {
            let first = all.clone().next().unwrap_or_default();
            if self.guard.admits(self.own, from, first, Instant::now()) {
                take(batch_source, all);
            }
            return;
        }

        let mut flush = |batch: &mut Vec<u8>, source: Source, each: usize| {
            if !batch.is_empty() {
                take(source, batch.chunks(each));
                batch.clear();
            }
        };
        let mut batch = std::mem::take(&mut self.batch);
        let mut each = 0;
        batch.clear();
        self.open(from, all, by_group, |source, plain| {
            if (source, plain.len()) != (batch_source, each) {
                flush(&mut batch, batch_source, each);
                (batch_source, each) = (source, plain.len());
            }
            batch.extend_from_slice(plain);
        });
        flush(&mut batch, batch_source, each);
        self.batch = batch;
    }

    /// Sends the guard's own datagrams. Must follow `open`, with a socket that receives unicast.
    pub fn reply(&mut self, socket: &Socket) {
        while let Some((to, datagram)) = self.guard.take_reply() {
            // A failed send is treated like a lost datagram.
            socket.send(to, &datagram, datagram.len()).ok();
        }
    }
}
