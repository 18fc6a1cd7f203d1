//! The running transfers: at most one to each peer, and one to this node. When the node stops they
//! are aborted, and their threads no longer touch the directory.

use std::collections::BTreeMap;
use std::io;
use std::net::{Shutdown, TcpStream};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use bytes::BytesMut;
use synod_engine::NodeId;

/// The direction of a transfer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Direction {
    In,
    Out,
}

/// All transfers of a node.
#[derive(Default)]
pub(crate) struct Transfers {
    under_way: Mutex<UnderWay>,
    ended: Condvar,
}

#[derive(Default)]
struct UnderWay {
    closed: bool,
    /// The transfers, each with its connection once it is open.
    transfers: BTreeMap<(Direction, NodeId), Option<TcpStream>>,
    /// Peers that were asked to fetch a blob, with the channel for their connection.
    asked: BTreeMap<NodeId, SyncSender<Fetching>>,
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
        let mut under_way = self.lock();
        if under_way.closed || under_way.transfers.contains_key(&key) {
            return None;
        }
        under_way.transfers.insert(key, None);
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
        let mut under_way = self.lock();
        under_way.closed = true;
        under_way.asked.clear();
        for socket in under_way.transfers.values().flatten() {
            // The socket may be closed already.
            drop(socket.shutdown(Shutdown::Both));
        }
        while !under_way.transfers.is_empty() {
            under_way = self.ended.wait(under_way).unwrap_or_else(PoisonError::into_inner);
        }
    }

    fn lock(&self) -> MutexGuard<'_, UnderWay> {
        self.under_way.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Transfer {
    /// Returns the channel on which the peer's connection arrives. Call it before asking the peer
    /// to fetch.
    pub(crate) fn is_fetched(&self) -> Receiver<Fetching> {
        let (waits, comes) = sync_channel(1);
        let mut under_way = self.transfers.lock();
        if !under_way.closed {
            under_way.asked.insert(self.key.1, waits);
        }
        comes
    }

    /// Registers the connection, so that shutdown can close it.
    pub(crate) fn uses(&self, socket: &TcpStream) -> io::Result<()> {
        let socket = socket.try_clone()?;
        let mut under_way = self.transfers.lock();
        if under_way.closed {
            return Err(io::Error::other("the node stops"));
        }
        under_way.transfers.insert(self.key, Some(socket));
        Ok(())
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        let mut under_way = self.transfers.lock();
        under_way.transfers.remove(&self.key);
        if self.key.0 == Direction::Out {
            under_way.asked.remove(&self.key.1);
        }
        drop(under_way);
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
    fn one_of_a_kind_at_a_time() {
        let transfers = Arc::new(Transfers::default());
        let first = transfers.begin(Direction::Out, NodeId(2)).unwrap();
        assert!(transfers.begin(Direction::Out, NodeId(2)).is_none());
        assert!(transfers.begin(Direction::Out, NodeId(3)).is_some());
        drop(first);
        assert!(transfers.begin(Direction::Out, NodeId(2)).is_some());
    }

    #[test]
    fn the_end_breaks_what_waits_for_a_silent_peer_and_waits_for_its_thread() {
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
