//! The heartbeats between a primary and its backup, as authenticated datagrams.
//!
//! A heartbeat is a counter and its HMAC-SHA256. Each direction of a logging channel has its own
//! key, which comes from the channel's TLS session. A recorded heartbeat therefore cannot keep a
//! dead peer alive.

use std::net::SocketAddr;

use ring::hmac;
use synod_engine::{NodeId, SmallMap};
use tokio::net::UdpSocket;

use crate::wire::Connection;

const COUNTER_BYTES: usize = 8;
const DATAGRAM_BYTES: usize = COUNTER_BYTES + 32;

pub(super) struct Heartbeats {
    socket: UdpSocket,
    own: NodeId,
    peers: SmallMap<NodeId, Peer>,
}

struct Peer {
    address: SocketAddr,
    outgoing: Direction,
    incoming: Direction,
}

struct Direction {
    key: hmac::Key,
    /// The counter of the last heartbeat.
    count: u64,
}

impl Direction {
    fn new(secret: [u8; 32]) -> Self {
        Self { key: hmac::Key::new(hmac::HMAC_SHA256, &secret), count: 0 }
    }

    fn sign_next(&mut self) -> Vec<u8> {
        self.count += 1;
        let counter = self.count.to_le_bytes();
        [&counter, hmac::sign(&self.key, &counter).as_ref()].concat()
    }

    /// Whether the datagram is authentic, and newer than all before it.
    fn accept(&mut self, datagram: &[u8]) -> bool {
        let Some((counter, tag)) = datagram.split_first_chunk::<COUNTER_BYTES>() else {
            return false;
        };
        let count = u64::from_le_bytes(*counter);
        let is_valid = count > self.count && hmac::verify(&self.key, counter, tag).is_ok();
        if is_valid {
            self.count = count;
        }
        is_valid
    }
}

impl Heartbeats {
    pub(super) fn new(socket: UdpSocket, own: NodeId) -> Self {
        Self { socket, own, peers: SmallMap::new() }
    }

    /// Begins to exchange heartbeats with the peer at the other end of a logging channel.
    pub(super) fn add(&mut self, peer: NodeId, address: SocketAddr, channel: &Connection) {
        let from = |sender: NodeId| {
            Direction::new(
                channel.secret(format!("EXPORTER-synod-vm heartbeat {}", sender.0).as_bytes()),
            )
        };
        self.peers.insert(peer, Peer { address, outgoing: from(self.own), incoming: from(peer) });
    }

    pub(super) fn retain(&mut self, is_kept: impl Fn(NodeId) -> bool) {
        self.peers.retain(|peer, _| is_kept(*peer));
    }

    /// Sends a heartbeat, which may be lost.
    pub(super) fn send(&mut self, to: NodeId) {
        if let Some(peer) = self.peers.get_mut(&to) {
            self.socket.try_send_to(&peer.outgoing.sign_next(), peer.address).ok();
        }
    }

    /// Waits for a valid heartbeat, and returns its sender. Cancel safe.
    pub(super) async fn receive(&mut self) -> NodeId {
        let mut datagram = [0; DATAGRAM_BYTES];
        loop {
            let size = self.socket.recv(&mut datagram).await.unwrap_or(0);
            for (id, peer) in &mut self.peers {
                if peer.incoming.accept(&datagram[..size]) {
                    return *id;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_heartbeat_counts_once_and_only_under_its_own_key() {
        let [mut sender, mut receiver] = [[1; 32]; 2].map(Direction::new);
        let [lost, second] = [(); 2].map(|()| sender.sign_next());
        assert!(!Direction::new([2; 32]).accept(&second));
        assert!(receiver.accept(&second));
        assert!(!receiver.accept(&second) && !receiver.accept(&lost) && !receiver.accept(&[]));

        let mut changed = second;
        changed[0] += 1;
        assert!(!receiver.accept(&changed));
        assert!(receiver.accept(&sender.sign_next()));
    }
}
