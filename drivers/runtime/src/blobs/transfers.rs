//! The running transfers: at most one to each peer, and one to this node. When the node stops they
//! are aborted, and their threads no longer touch the directory.

use std::io;
use std::net::{Shutdown, TcpStream};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};

use bytes::BytesMut;
use synod_engine::{NodeId, SmallMap};
use synod_io::sync::{lock, wait};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Direction {
    In,
    Out,
}

/// All transfers of a node.
#[derive(Default)]
pub(crate) struct Transfers {
    in_flight: Mutex<InFlight>,
    ended: Condvar,
}

#[derive(Default)]
struct InFlight {
    closed: bool,
    /// The transfers, each with its connection once it is open.
    transfers: SmallMap<(Direction, NodeId), Option<TcpStream>>,
    /// Peers that were asked to fetch a blob, with the channel for their connection.
    asked: SmallMap<NodeId, SyncSender<Fetching>>,
}

/// A connection by which a peer fetches a blob, and what was already read from it.
pub(crate) type Fetching = (synod_tls::Stream, BytesMut);

/// A running transfer. Dropping it ends the transfer.
pub(crate) struct Transfer {
    transfers: Arc<Transfers>,
    key: (Direction, NodeId),
}

impl Transfers {
    /// Registers a transfer. `None` while another runs with the same direction and peer, or after
    /// shutdown.
    pub(crate) fn begin(self: &Arc<Self>, direction: Direction, peer: NodeId) -> Option<Transfer> {
        let key = (direction, peer);
        let mut in_flight = self.lock();
        if in_flight.closed || in_flight.transfers.contains_key(&key) {
            return None;
        }
        in_flight.transfers.insert(key, None);
        Some(Transfer { transfers: self.clone(), key })
    }

    /// Passes a fetching peer's connection to the waiting sender, or closes it if there is none.
    pub(crate) fn fetched(&self, peer: NodeId, stream: synod_tls::Stream, buffer: BytesMut) {
        if let Some(waits) = self.lock().asked.remove(&peer) {
            // If the sender has given up, the connection is closed.
            drop(waits.try_send((stream, buffer)));
        }
    }

    /// Aborts all transfers, forbids new ones, and waits until all are dropped.
    pub(crate) fn end(&self) {
        let mut in_flight = self.lock();
        in_flight.closed = true;
        in_flight.asked.clear();
        for socket in in_flight.transfers.values().flatten() {
            // The socket may be closed already.
            drop(socket.shutdown(Shutdown::Both));
        }
        while !in_flight.transfers.is_empty() {
            in_flight = wait(&self.ended, in_flight);
        }
    }

    fn lock(&self) -> MutexGuard<'_, InFlight> {
        lock(&self.in_flight)
    }
}

impl Transfer {
    /// Returns the channel on which the peer's connection arrives. Call it before asking the peer
    /// to fetch.
    pub(crate) fn is_fetched(&self) -> Receiver<Fetching> {
        let (waits, comes) = sync_channel(1);
        let mut in_flight = self.transfers.lock();
        if !in_flight.closed {
            in_flight.asked.insert(self.key.1, waits);
        }
        comes
    }

    /// Registers the connection, so that shutdown can close it.
    pub(crate) fn uses(&self, socket: &TcpStream) -> io::Result<()> {
        let socket = socket.try_clone()?;
        let mut in_flight = self.transfers.lock();
        if in_flight.closed {
            return Err(io::Error::other("the node stops"));
        }
        in_flight.transfers.insert(self.key, Some(socket));
        Ok(())
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        let mut in_flight = self.transfers.lock();
        in_flight.transfers.remove(&self.key);
        if self.key.0 == Direction::Out {
            in_flight.asked.remove(&self.key.1);
        }
        drop(in_flight);
        self.transfers.ended.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::net::TcpListener;
    use std::thread;

    use super::*;

    #[test]
    fn one_transfer_per_peer_and_direction() {
        let transfers = Arc::new(Transfers::default());
        let first = transfers.begin(Direction::Out, NodeId(2)).unwrap();
        assert!(transfers.begin(Direction::Out, NodeId(2)).is_none());
        assert!(transfers.begin(Direction::Out, NodeId(3)).is_some());
        drop(first);
        assert!(transfers.begin(Direction::Out, NodeId(2)).is_some());
    }

    #[test]
    fn a_stop_aborts_blocked_transfers_and_joins_their_threads() {
        let transfers = Arc::new(Transfers::default());
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let transfer = transfers.begin(Direction::In, NodeId(1)).unwrap();
        transfer.uses(&socket).unwrap();
        let thread = thread::spawn(move || {
            let read = socket.read(&mut [0; 8]);
            drop(transfer);
            read
        });
        transfers.end();
        assert!(transfers.begin(Direction::In, NodeId(1)).is_none());
        assert_eq!(thread.join().unwrap().unwrap(), 0, "the connection was broken");
    }
}
