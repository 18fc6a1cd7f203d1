//! Batching of one turn's datagrams. Those for one destination are sent in few system calls,
//! because segmentation by the kernel costs much less than sending each.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use super::Socket;

/// The pending datagrams, batched by destination.
#[derive(Default)]
pub(crate) struct Outbox {
    batches: BTreeMap<SocketAddr, Batch>,
    /// Number of datagrams that the socket accepted.
    pub(crate) sent: u64,
}

/// Datagrams of `each` bytes; the last may be shorter.
struct Batch {
    bytes: Vec<u8>,
    each: usize,
}

impl Outbox {
    /// Adds a non-empty datagram. The order of datagrams to one destination is kept.
    pub(crate) fn add(&mut self, socket: &Socket, to: SocketAddr, datagram: &[u8]) {
        if let Some(Batch { bytes, each }) = self.batches.get_mut(&to)
            && datagram.len() <= *each
            && bytes.len() % *each == 0
            && bytes.len() / *each < socket.batch(*each)
        {
            return bytes.extend_from_slice(datagram);
        }
        let next = Batch { bytes: datagram.to_vec(), each: datagram.len() };
        self.sent += self.batches.insert(to, next).map_or(0, |full| full.send(socket, to));
    }

    /// Sends all pending datagrams.
    pub(crate) fn flush(&mut self, socket: &Socket) {
        while let Some((to, batch)) = self.batches.pop_first() {
            self.sent += batch.send(socket, to);
        }
    }
}

impl Batch {
    /// Sends the batch and returns the number of datagrams sent. A failed send is treated as loss.
    fn send(self, socket: &Socket, to: SocketAddr) -> u64 {
        match socket.send(to, &self.bytes, self.each) {
            Ok(true) => self.bytes.len().div_ceil(self.each) as u64,
            Ok(false) | Err(_) => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn datagrams_of_any_lengths_arrive_as_they_were_and_in_order() {
        let bind = || Socket::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let (from, mut to, mut outbox) = (bind(), bind(), Outbox::default());
        let lengths = [5, 5, 3, 3, 9, 4, 9, 1].into_iter().chain([7; 70]);
        let all: Vec<_> = lengths.zip(0..).map(|(length, number)| vec![number; length]).collect();
        all.iter().for_each(|datagram| outbox.add(&from, to.address().unwrap(), datagram));
        outbox.flush(&from);
        assert_eq!(outbox.sent, all.len() as u64);
        let mut received = Vec::new();
        while received.len() < all.len() {
            to.readable().await.unwrap();
            to.receive(|_, datagrams| received.extend(datagrams.map(<[u8]>::to_vec))).unwrap();
        }
        assert_eq!(received, all);
    }
}
