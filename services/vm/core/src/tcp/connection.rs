//! The state of a connection on the primary: the positions of its client, its socket and the backup.

use alloc::vec::Vec;
use core::mem;

use bytes::{Buf, BytesMut};

use super::flags::{ACK, RST, SYN};
use super::journal::Record;
use super::{Broken, Handshake, Header, Host, Input, KERNEL_SCALE, Segment, Socket};
use crate::{Outbound, StreamId, WINDOW_BYTES};

const WINDOW: u64 = WINDOW_BYTES as u64;
/// The scale of the window that clients see: the smallest that can express [`WINDOW`].
const SCALE: u8 = 3;
/// A client's acknowledgements are logged in steps of this size. A new primary repeats the rest.
const ACKNOWLEDGED_STEP_BYTES: u64 = WINDOW / 8;
/// Maximum number of duplicate acknowledgements that wait for the backup.
const MAX_OWED_ACKS: u8 = 16;
const TICKS_PER_SECOND: u32 = 10;
/// The time for which a SYN-ACK is repeated.
const HANDSHAKE_TICKS: u32 = 10 * TICKS_PER_SECOND;
/// The time for which a connection that the guest has closed may make no progress.
const LINGER_TICKS: u32 = 30 * TICKS_PER_SECOND;

/// The surroundings of a connection during one step.
pub(super) struct Cx<'a, H> {
    pub(super) host: &'a mut H,
    /// The inputs for the guest's log.
    pub(super) inputs: &'a mut Vec<Input>,
    /// The largest segment that this machine accepts, in bytes.
    pub(super) mss: u16,
    pub(super) waits_for_the_backup: bool,
}

/// The reason to remove a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum End {
    /// The client needs no notice.
    Silent,
    Reset,
}

impl From<Broken> for End {
    fn from(_: Broken) -> Self {
        Self::Reset
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// The backup may not have the handshake yet.
    Logging,
    /// The SYN-ACK was sent.
    Offered,
    /// The socket was restored, and the client has sent nothing since.
    Restored,
    Open,
}

/// A connection on the primary. Its `u64` fields are positions.
#[derive(Debug)]
pub(super) struct Connection {
    id: StreamId,
    /// The state of this connection, ahead of the journal. Its `unacknowledged` is not used.
    pub(super) record: Record,
    stage: Stage,
    /// Ticks since the connection last changed its stage or made progress towards its end.
    ticks: u32,

    /// The end of the client's data that the backup has.
    safe: u64,
    /// The highest acknowledgement in a segment of the kernel, and the end of the kernel's window.
    kernel_ack: u64,
    kernel_edge: u64,
    /// The highest acknowledgement that was sent to the client, and the end of that window.
    sent_ack: u64,
    sent_edge: u64,
    /// Number of acknowledgements to send once `safe` has reached `kernel_ack`. A client counts
    /// duplicates to detect a loss.
    owed_acks: u8,

    /// Released data for which the socket had no room yet.
    unsent: BytesMut,
    is_socket_shut: bool,
    /// The end of what the kernel has sent, and the highest acknowledgement that it was given.
    kernel_sent: u64,
    kernel_acknowledged: u64,
    /// The client's highest acknowledgement. After a takeover it may exceed `kernel_sent`.
    acknowledged: u64,
}

/// The position nearest to `near` that has the sequence number `seq`.
fn position(seq: u32, syn: u32, near: u64) -> u64 {
    near.saturating_add_signed((seq.wrapping_sub(sequence(syn, near)) as i32).into())
}

fn sequence(syn: u32, position: u64) -> u32 {
    syn.wrapping_add(position as u32)
}

impl Connection {
    pub(super) fn new(id: StreamId, mut record: Record) -> Self {
        let unsent = Vec::from(mem::take(&mut record.unacknowledged));
        let first_unsent = record.written - unsent.len() as u64;
        Self {
            id,
            stage: Stage::Logging,
            ticks: 0,
            safe: record.received,
            kernel_ack: record.received,
            kernel_edge: record.received + WINDOW,
            sent_ack: record.received,
            sent_edge: record.limit,
            owed_acks: 0,
            unsent: unsent[..].into(),
            is_socket_shut: false,
            kernel_sent: first_unsent,
            kernel_acknowledged: first_unsent,
            acknowledged: record.acknowledged,
            record,
        }
    }

    /// Continues a connection whose record the backup has: a new one, or one of an earlier primary.
    pub(super) fn start(&mut self, cx: &mut Cx<'_, impl Host>) -> Result<(), End> {
        if self.record.is_connected {
            self.open(cx, Stage::Restored)?;
            self.probe(cx);
        } else {
            self.stage = Stage::Offered;
            self.offer(cx);
        }
        Ok(())
    }

    fn open(&mut self, cx: &mut Cx<'_, impl Host>, stage: Stage) -> Result<(), Broken> {
        let handshake = self.record.handshake;
        let send_next = sequence(handshake.guest_syn, self.kernel_sent);
        let receive_next = sequence(handshake.client_syn, self.record.received);
        (self.stage, self.ticks) = (stage, 0);
        cx.host.open(self.id, &Socket { handshake, send_next, receive_next })
    }

    /// Handles a segment from the client.
    pub(super) fn on_client(
        &mut self,
        cx: &mut Cx<'_, impl Host>,
        segment: &Segment,
        frame: &mut [u8],
    ) -> Result<(), End> {
        let (header, Handshake { client_syn, guest_syn, .. }) =
            (&segment.header, self.record.handshake);
        let seq = position(header.seq, client_syn, self.record.received);
        let ack = position(header.ack, guest_syn, self.acknowledged);
        match self.stage {
            Stage::Logging => return Ok(()),
            _ if header.has(RST) && (self.sent_ack..=self.record.received).contains(&seq) => {
                return Err(End::Silent);
            }
            Stage::Offered if header.has(SYN) && header.seq != client_syn => {
                return Err(End::Silent);
            }
            Stage::Offered if header.has(SYN) => self.offer(cx),
            Stage::Offered if header.flags & (ACK | RST) == ACK && ack == 1 => {
                self.open(cx, Stage::Open)?;
                self.record.is_connected = true;
                cx.inputs.push(Input::Connected(self.id));
            }
            Stage::Offered | Stage::Restored | Stage::Open => {}
        }
        let data_end = seq + segment.data.len() as u64;
        let is_near = seq + 2 * WINDOW > self.record.received && seq <= self.record.limit + 1;
        let is_known =
            header.has(ACK) && ack <= self.record.written + u64::from(self.record.is_shut);
        if self.stage == Stage::Offered || !header.has(SYN) && !is_near {
            return Ok(());
        }
        if header.has(SYN | RST) || !segment.data.is_empty() && data_end > self.record.limit {
            // A client that has lost the connection answers with an exact reset (RFC 5961).
            self.owe_ack();
            return Ok(());
        }
        if !is_known {
            return Ok(());
        }
        self.on_acknowledged(cx, ack);
        if ack > self.kernel_sent {
            // An earlier primary sent more than this kernel has. The kernel would ignore the segment.
            segment.rewrite(frame, sequence(guest_syn, self.kernel_sent), header.window);
        }
        self.kernel_acknowledged = self.kernel_acknowledged.max(ack.min(self.kernel_sent));
        cx.host.inject(frame);
        if segment.length() > 0 {
            self.read(cx, seq + segment.length())?;
        }
        Ok(())
    }

    fn on_acknowledged(&mut self, cx: &mut Cx<'_, impl Host>, ack: u64) {
        // The client ignored earlier acknowledgements if their sequence numbers were too old.
        let was_ignored = ack > self.acknowledged.max(self.kernel_sent);
        if mem::replace(&mut self.stage, Stage::Open) == Stage::Restored || was_ignored {
            self.owed_acks = self.owed_acks.max(1);
        }
        if ack > self.acknowledged {
            (self.acknowledged, self.ticks) = (ack, 0);
            if ack >= self.record.acknowledged + ACKNOWLEDGED_STEP_BYTES || self.is_delivered() {
                self.record.acknowledged = ack;
                cx.inputs.push(Input::Acknowledged(self.id, ack));
            }
        }
    }

    /// Whether the client has acknowledged the guest's FIN.
    fn is_delivered(&self) -> bool {
        self.acknowledged > self.record.written
    }

    /// Logs what the socket has received, at least up to `until` if it is there.
    fn read(&mut self, cx: &mut Cx<'_, impl Host>, until: u64) -> Result<(), End> {
        while self.record.received < until
            && !self.record.has_client_ended
            && let Some(data) = cx.host.read(self.id)?
        {
            if self.record.is_closed && self.is_delivered() && !data.is_empty() {
                return Err(End::Reset);
            }
            self.record.received += data.len().max(1) as u64;
            self.record.has_client_ended = data.is_empty();
            cx.inputs.push(if data.is_empty() {
                Input::End(self.id)
            } else {
                Input::Data(self.id, data)
            });
            if !cx.waits_for_the_backup {
                self.safe = self.record.received;
            }
        }
        Ok(())
    }

    /// Handles a segment from the kernel.
    pub(super) fn on_kernel(
        &mut self,
        cx: &mut Cx<'_, impl Host>,
        segment: &Segment,
        frame: &mut [u8],
    ) -> Result<(), End> {
        let (header, Handshake { client_syn, guest_syn, .. }) =
            (&segment.header, self.record.handshake);
        let seq = position(header.seq, guest_syn, self.kernel_sent);
        let ack = position(header.ack, client_syn, self.kernel_ack);
        // A segment of an earlier connection between the same ports may still be in the device.
        let is_own = seq + 1 >= self.kernel_acknowledged.saturating_sub(2 * WINDOW)
            && seq <= self.record.written + 1
            && ack <= self.record.limit + 1;
        if header.has(RST | SYN) || !is_own || !matches!(self.stage, Stage::Restored | Stage::Open)
        {
            return Ok(());
        }
        self.record.handshake.client.mac = header.to.mac;
        self.kernel_edge = ack + (u64::from(header.window) << KERNEL_SCALE);
        if ack > self.kernel_ack {
            (self.kernel_ack, self.owed_acks) = (ack, 0);
            self.read(cx, ack)?;
        }
        let is_probe = seq < self.kernel_acknowledged;
        if segment.length() == 0 && !is_probe {
            self.owe_ack();
            return Ok(());
        }
        let end = seq + segment.length();
        self.kernel_sent = self.kernel_sent.max(end);
        segment.rewrite(frame, sequence(client_syn, self.safe), self.window());
        cx.host.transmit(frame);
        if end > self.acknowledged {
            self.note_sent_ack();
        }
        Ok(())
    }

    /// Handles a logged input of this connection that the backup now has.
    pub(super) fn on_stable(
        &mut self,
        cx: &mut Cx<'_, impl Host>,
        input: &Input,
    ) -> Result<(), End> {
        match input {
            Input::Handshake(..) => return self.start(cx),
            Input::Data(_, data) if cx.waits_for_the_backup => self.safe += data.len() as u64,
            Input::End(_) if cx.waits_for_the_backup => self.safe += 1,
            _ => {}
        }
        Ok(())
    }

    /// Handles an output that the output rule has released.
    pub(super) fn on_output(&mut self, output: &Outbound) {
        self.record.send(output);
        match output {
            Outbound::Data(_, data) => self.unsent.extend_from_slice(data),
            Outbound::Close(_) => self.ticks = 0,
            _ => {}
        }
    }

    /// Writes released data, and then the FIN, to the socket.
    pub(super) fn write(&mut self, cx: &mut Cx<'_, impl Host>) -> Result<(), End> {
        if !self.unsent.is_empty() {
            let size = cx.host.write(self.id, &self.unsent)?;
            self.unsent.advance(size);
        }
        if self.unsent.is_empty()
            && self.record.is_shut
            && !mem::replace(&mut self.is_socket_shut, true)
        {
            cx.host.shutdown(self.id);
        }
        Ok(())
    }

    /// Sends the acknowledgements and window updates that no data segment has carried.
    pub(super) fn acknowledge(&mut self, cx: &mut Cx<'_, impl Host>) -> Result<(), End> {
        let is_due = self.sent_ack < self.safe.min(self.kernel_ack);
        let known_window = self.sent_edge.saturating_sub(self.safe);
        let has_opened = self.edge().saturating_sub(self.safe) > 2 * known_window;
        let owed = if self.safe >= self.kernel_ack { mem::take(&mut self.owed_acks) } else { 0 };
        for _ in 0..owed.max((is_due || has_opened).into()) {
            cx.host.transmit(&self.header(self.next(), ACK).encode(&[]));
            self.note_sent_ack();
        }
        let is_finished = self.record.has_client_ended && self.sent_ack == self.record.received;
        if is_finished && self.is_delivered() { Err(End::Silent) } else { Ok(()) }
    }

    pub(super) fn tick(&mut self, cx: &mut Cx<'_, impl Host>) -> Result<(), End> {
        self.ticks += u32::from(self.stage != Stage::Logging);
        let is_second = self.ticks.is_multiple_of(TICKS_PER_SECOND);
        match self.stage {
            Stage::Logging => return Ok(()),
            Stage::Offered if self.ticks >= HANDSHAKE_TICKS => return Err(End::Silent),
            Stage::Offered if is_second => self.offer(cx),
            // The kernel's own probes begin after a second.
            Stage::Restored if self.ticks < TICKS_PER_SECOND => self.probe(cx),
            Stage::Offered | Stage::Restored | Stage::Open => {}
        }
        if self.record.is_closed && self.ticks >= LINGER_TICKS {
            return Err(if self.is_delivered() { End::Silent } else { End::Reset });
        }
        if self.record.is_connected && is_second && cx.host.has_failed(self.id) {
            return Err(End::Reset);
        }
        self.write(cx)
    }

    /// Discards the socket.
    pub(super) fn close(&self, host: &mut impl Host) {
        host.close(self.id);
        if self.is_socket_shut && self.record.has_client_ended {
            // The kernel may be in TIME-WAIT, which would block the next socket with these ports.
            let Handshake { client, guest, client_syn, .. } = self.record.handshake;
            let seq = sequence(client_syn, self.record.received);
            host.inject(
                &Header { from: client, to: guest, seq, flags: RST, ..Header::default() }
                    .encode(&[]),
            );
        }
    }

    pub(super) fn reset(&self) -> Header {
        self.header(self.next(), RST | ACK)
    }

    fn owe_ack(&mut self) {
        self.owed_acks = MAX_OWED_ACKS.min(self.owed_acks + 1);
    }

    fn note_sent_ack(&mut self) {
        (self.sent_ack, self.sent_edge) = (self.safe, self.edge());
    }

    /// The position of a segment without data.
    fn next(&self) -> u64 {
        self.kernel_sent.max(self.acknowledged)
    }

    /// The end of the window that the client may fill.
    fn edge(&self) -> u64 {
        self.kernel_edge.min(self.record.limit)
    }

    fn window(&self) -> u16 {
        let scale = if self.record.handshake.client_scale.is_some() { SCALE } else { 0 };
        u16::try_from(self.edge().saturating_sub(self.safe) >> scale).unwrap_or(u16::MAX)
    }

    fn header(&self, position: u64, flags: u8) -> Header {
        let Handshake { client, guest, client_syn, guest_syn, .. } = self.record.handshake;
        let (seq, ack) = (sequence(guest_syn, position), sequence(client_syn, self.safe));
        Header {
            from: guest,
            to: client,
            seq,
            ack,
            flags,
            window: self.window(),
            ..Header::default()
        }
    }

    /// Sends the SYN-ACK. Its window is never scaled.
    fn offer(&self, cx: &mut Cx<'_, impl Host>) {
        let (mss, scale) = (Some(cx.mss), self.record.handshake.client_scale.map(|_| SCALE));
        cx.host.transmit(
            &Header { window: u16::MAX, mss, scale, ..self.header(0, SYN | ACK) }.encode(&[]),
        );
    }

    /// Sends a segment with an old sequence number. The client answers with its position and window.
    fn probe(&self, cx: &mut Cx<'_, impl Host>) {
        cx.host.transmit(&self.header(self.acknowledged - 1, ACK).encode(&[]));
    }
}
