//! A model of one end of a TCP connection, for clients and for kernels.
//!
//! The model is as strict as Linux where a takeover depends on it. It ignores a segment that lies
//! outside its window or acknowledges unsent data, and it never sends acknowledged bytes again.

use std::collections::VecDeque;
use std::mem;
use std::time::Duration;

use synod_vm_core::WINDOW_BYTES;
use synod_vm_core::tcp::flags::{ACK, FIN, RST, SYN};
use synod_vm_core::tcp::{Header, KERNEL_SCALE, Socket, Station};

/// Large segments keep the number of events small.
pub(super) const MSS: u16 = 8_000;
const MAX_IN_FLIGHT_BYTES: u32 = 6 * MSS as u32;
const RETRANSMIT_AFTER: Duration = Duration::from_millis(40);

#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum State {
    #[default]
    Connecting,
    Established,
    Reset,
}

#[derive(Default)]
pub(super) struct Tcp {
    pub(super) state: State,
    local: Station,
    remote: Station,
    /// The sequence number of the first byte that the peer has not acknowledged.
    pub(super) unacknowledged: u32,
    /// The start of the next segment and the end of all sent data, as offsets from `unacknowledged`.
    sent: u32,
    max_sent: u32,
    /// The bytes from `unacknowledged` on.
    pub(super) queue: VecDeque<u8>,
    pub(super) is_shut: bool,
    is_fin_acknowledged: bool,
    peer_window: u32,
    peer_scale: u8,
    deadline: Option<Duration>,
    /// The sequence number of the next byte to receive.
    expected: u32,
    pub(super) unread: Vec<u8>,
    pub(super) has_fin: bool,
    capacity: u32,
    scale: Option<u8>,
    owes_ack: bool,
}

/// The distance from `from` to `to` in sequence space.
pub(super) fn distance(from: u32, to: u32) -> i64 {
    (to.wrapping_sub(from) as i32).into()
}

impl Tcp {
    pub(super) fn connect(local: Station, remote: Station, syn: u32, scale: Option<u8>) -> Self {
        Self { local, remote, unacknowledged: syn, capacity: 60_000, scale, ..Self::default() }
    }

    pub(super) fn restore(socket: &Socket) -> Self {
        Self {
            state: State::Established,
            local: socket.handshake.guest,
            remote: socket.handshake.client,
            unacknowledged: socket.send_next,
            peer_scale: socket.handshake.client_scale.unwrap_or(0),
            expected: socket.receive_next,
            capacity: WINDOW_BYTES,
            scale: Some(KERNEL_SCALE),
            ..Self::default()
        }
    }

    fn window(&self) -> u32 {
        self.capacity - self.unread.len() as u32
    }

    pub(super) fn receive(&mut self, header: &Header, data: &[u8]) {
        if self.state == State::Connecting && header.ack == self.unacknowledged.wrapping_add(1) {
            self.state = if header.has(SYN) { State::Established } else { State::Reset };
            (self.unacknowledged, self.expected) = (header.ack, header.seq.wrapping_add(1));
            (self.peer_window, self.peer_scale) = (header.window.into(), header.scale.unwrap_or(0));
            self.deadline = None;
        }
        let start = distance(self.expected, header.seq);
        let length = data.len() as i64 + i64::from(header.has(FIN));
        if header.has(RST) && start == 0 {
            self.state = State::Reset;
        }
        if self.state != State::Established || header.has(RST) {
            return;
        }
        let is_in_window = start + length.max(1) > 0 && start <= self.window().into();
        let acknowledged = distance(self.unacknowledged, header.ack);
        self.owes_ack |= length > 0 || !is_in_window;
        if !is_in_window || header.has(SYN) || acknowledged > self.max_sent.into() {
            return;
        }
        if let Ok(acknowledged) = u32::try_from(acknowledged) {
            self.is_fin_acknowledged |= acknowledged as usize > self.queue.len();
            self.queue.drain(..self.queue.len().min(acknowledged as usize));
            (self.sent, self.max_sent) =
                (self.sent.saturating_sub(acknowledged), self.max_sent - acknowledged);
            (self.unacknowledged, self.peer_window) =
                (header.ack, u32::from(header.window) << self.peer_scale);
            self.deadline.take_if(|_| acknowledged > 0);
        }
        if start <= 0 && !self.has_fin {
            let new = &data[-start as usize..];
            let size = new.len().min(self.window() as usize);
            self.unread.extend(&new[..size]);
            self.has_fin = header.has(FIN) && size == new.len();
            self.expected = self.expected.wrapping_add(size as u32 + u32::from(self.has_fin));
        }
    }

    /// Returns the frames that are due.
    pub(super) fn send(&mut self, now: Duration) -> Vec<Vec<u8>> {
        let has_timed_out = self.deadline.take_if(|deadline| now >= *deadline).is_some();
        let end = self.queue.len() as u32 + u32::from(self.is_shut && !self.is_fin_acknowledged);
        let mut frames = Vec::new();
        match self.state {
            State::Connecting if self.deadline.is_none() => {
                let (mss, scale) = (Some(MSS), self.scale);
                frames.push(Header { mss, scale, ..self.header(0, SYN) }.encode(&[]));
            }
            State::Established => {
                if has_timed_out {
                    self.sent = 0;
                }
                if has_timed_out && self.peer_window == 0 {
                    frames.push(self.header(u32::MAX, ACK).encode(&[]));
                }
                let until = end.min(self.peer_window).min(MAX_IN_FLIGHT_BYTES);
                while self.sent < until {
                    frames.push(self.next_segment(until));
                }
                if mem::take(&mut self.owes_ack) {
                    frames.push(self.header(self.max_sent, ACK).encode(&[]));
                }
            }
            State::Connecting | State::Reset => {}
        }
        if end > 0 || self.state == State::Connecting {
            self.deadline.get_or_insert(now + RETRANSMIT_AFTER);
        }
        frames
    }

    fn next_segment(&mut self, until: u32) -> Vec<u8> {
        let (start, end) = (self.sent, until.min(self.sent + u32::from(MSS)));
        let data_end = self.queue.len().min(end as usize);
        let header = self.header(start, if end as usize > data_end { ACK | FIN } else { ACK });
        (self.sent, self.max_sent, self.owes_ack) = (end, self.max_sent.max(end), false);
        header.encode(&self.queue.make_contiguous()[start as usize..data_end])
    }

    fn header(&self, offset: u32, flags: u8) -> Header {
        let window = (self.window() >> self.scale.unwrap_or(0)) as u16;
        let (seq, ack) = (self.unacknowledged.wrapping_add(offset), self.expected);
        Header { from: self.local, to: self.remote, seq, ack, flags, window, ..Header::default() }
    }
}
