//! Sends datagrams without ever making probes wait for facts.
//!
//! The kernel keeps a datagram for a vanished host in the socket's send buffer until address
//! resolution fails, which takes seconds. Facts therefore use only the first half of that buffer.

use std::collections::VecDeque;
use std::io;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use socket2::{SockAddr, Socket};

/// Capacity of the queue. Beyond it the oldest facts are dropped, and anti-entropy repairs that.
const MAX_QUEUED: usize = 1024;

/// The datagrams with facts that wait for room.
#[derive(Default)]
pub(crate) struct Outbox(VecDeque<(SockAddr, Vec<u8>)>);

impl Outbox {
    pub(crate) fn push(&mut self, to: SockAddr, datagram: Vec<u8>) {
        if self.0.len() == MAX_QUEUED {
            self.0.pop_front();
        }
        self.0.push_back((to, datagram));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Sends while there is room, and reports each datagram that is refused to `unsent`.
    /// Fails with [`io::ErrorKind::WouldBlock`] if datagrams remain.
    pub(crate) fn send(
        &mut self,
        socket: &Socket,
        mut unsent: impl FnMut(&SockAddr, io::Error),
    ) -> io::Result<()> {
        while let Some((to, datagram)) = self.0.front() {
            if !has_room(socket) {
                return Err(io::ErrorKind::WouldBlock.into());
            }
            if let Err(error) = socket.send_to(datagram, to) {
                unsent(to, error);
            }
            self.0.pop_front();
        }
        Ok(())
    }
}

/// Linux reports a UDP socket as writable while less than half of its buffer is used, although it
/// accepts datagrams until all of it is.
fn has_room(socket: &Socket) -> bool {
    let mut sockets = [PollFd::new(socket, PollFlags::OUT)];
    // After a failed poll, no event would wake the task again. So the datagram is tried.
    poll(&mut sockets, Some(&Timespec::default())) != Ok(0)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::os::unix::net::UnixDatagram;

    use socket2::{Domain, Type};

    use super::*;

    /// Unread datagrams of a Unix socket count against the sender's buffer, like those for a vanished host.
    #[test]
    fn facts_that_nobody_takes_leave_room_for_probes() {
        let folder = tempfile::tempdir().unwrap();
        let path = |number: usize| folder.path().join(number.to_string());
        let address = |number| SockAddr::unix(path(number)).unwrap();
        let peers: Vec<_> = (0..=50).map(|it| UnixDatagram::bind(path(it)).unwrap()).collect();
        let socket = Socket::new(Domain::UNIX, Type::DGRAM, None).unwrap();
        socket.set_nonblocking(true).unwrap();
        socket.set_send_buffer_size(64 << 10).unwrap();

        let mut outbox = Outbox::default();
        (0..2 * MAX_QUEUED).for_each(|it| outbox.push(address(it % 50), vec![0; 1200]));
        assert_eq!(outbox.0.len(), MAX_QUEUED);
        let sent = outbox.send(&socket, |_, error| panic!("{error}"));
        assert_eq!(sent.unwrap_err().kind(), io::ErrorKind::WouldBlock);
        assert!(outbox.0.len() < MAX_QUEUED);
        socket.send_to(b"ack", &address(50)).unwrap();

        drop(peers);
        outbox.send(&socket, |_, _| {}).unwrap();
        assert!(outbox.is_empty());
    }
}
