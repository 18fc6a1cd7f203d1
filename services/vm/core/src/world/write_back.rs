//! Sends the disk's changes to the *folder writer*, the process that has the host's folders.
//!
//! A call that syncs waits until the writer has the changes on its disk. The host's folder thus
//! passes through the states that the guest synced, in order, which is what a database relies on.
//! The changes are outputs, so the output rule applies to them.
//!
//! The guest does not depend on the writer. If the writer fails or falls silent, syncs only make
//! the log durable, and the changes stay dirty until a writer reports that it is ready.

use alloc::string::String;
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_codec::{decode, encode, to_vec};

use super::World;
use crate::{Inbound, Need, Outbound, Piece, StreamId, WINDOW_BYTES, WriterReply};

/// The silence after which the guest stops waiting for the writer. A busy writer replies every
/// second.
const WRITER_TIMEOUT_NS: u64 = 5_000_000_000;
const PIECE_BYTES: usize = WINDOW_BYTES as usize;
/// Maximum number of bytes that are sent and not yet received.
const IN_FLIGHT_BYTES: usize = 4 * PIECE_BYTES;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct WriteBack {
    /// Whether a transfer must begin.
    is_due: bool,
    /// Whether the guest has ended. The final transfer has no timeout.
    is_final: bool,
    is_writer_absent: bool,
    /// Whether the host has missed a sync. The next transfer then replaces files atomically,
    /// because patches are safe only in the order of the guest's syncs.
    pub(super) is_host_behind: bool,
    transfer: Option<Transfer>,
    /// Whether the log must reach the disk before later outputs are released.
    pub(super) must_sync_log: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Transfer {
    id: u64,
    bytes: Bytes,
    sent_bytes: usize,
    received_bytes: usize,
    /// The paths that the changes remove.
    removed: Vec<(usize, String)>,
    /// The monotonic time of the start, or of the writer's last reply.
    heard_ns: u64,
}

impl WriteBack {
    fn abort(&mut self) {
        self.is_host_behind |= self.transfer.take().is_some();
    }

    fn lose_writer(&mut self) {
        self.abort();
        self.is_writer_absent = true;
    }

    /// Spares the guest the writer's timeout when its relay is known to be silent.
    pub(super) fn set_unattended(&mut self, is_unattended: bool) {
        if is_unattended && !self.is_final {
            self.lose_writer();
        } else if self.is_writer_absent {
            self.retry();
        }
    }

    /// Sends all that the host has missed to a writer that is new, or ready again.
    pub(super) fn retry(&mut self) {
        self.abort();
        self.is_writer_absent = false;
        self.is_due |= self.is_host_behind;
    }
}

impl World {
    /// Schedules a transfer if the call that has just run has synced.
    pub(super) fn schedule_sync(&mut self) {
        if mem::take(&mut self.disk.is_sync_due) && self.disk.is_dirty() && !self.disk.is_format_1()
        {
            self.write_back.is_due = true;
            // A new entry gives the transfer a unique id, and the time for its timeout.
            self.attempt.has_entry = false;
        }
    }

    pub(super) fn schedule_final_transfer(&mut self) {
        self.write_back.abort();
        self.write_back.is_final = true;
        self.write_back.is_due = self.disk.has_folders();
    }

    /// Advances the transfer that is due or under way. Succeeds when there is none.
    pub(super) fn write_back(&mut self) -> Result<(), Need> {
        if self.write_back.is_due {
            if !self.attempt.has_entry {
                return Err(Need::Now);
            }
            self.begin_transfer();
        }
        let Some(transfer) = &self.write_back.transfer else { return Ok(()) };
        let deadline_ns = transfer.heard_ns.saturating_add(WRITER_TIMEOUT_NS);
        let until_ns = (!self.write_back.is_final).then_some(deadline_ns);
        if until_ns.is_some_and(|until_ns| until_ns <= self.time.monotonic_ns) {
            self.write_back.lose_writer();
            return Ok(());
        }
        while let Some(piece) = self.next_piece() {
            self.emit(Outbound::Data(StreamId::CHANGES, to_vec(&piece).into()));
        }
        Err(Need::Input { until_ns })
    }

    fn begin_transfer(&mut self) {
        let state = &mut self.write_back;
        (state.is_due, state.must_sync_log) = (false, true);
        if state.is_writer_absent && !state.is_final {
            state.is_host_behind = true;
            return;
        }
        let (changes, mut bytes) = (self.disk.changes(!state.is_host_behind), Vec::new());
        encode(&changes, &mut bytes);
        state.transfer = Some(Transfer {
            id: self.position.entries,
            bytes: bytes.into(),
            sent_bytes: 0,
            received_bytes: 0,
            removed: self.disk.note_sent(&changes.unwrap_or_default()),
            heard_ns: self.time.monotonic_ns,
        });
    }

    fn next_piece(&mut self) -> Option<Piece> {
        let transfer = self.write_back.transfer.as_mut()?;
        let (start, size_bytes) = (transfer.sent_bytes, transfer.bytes.len());
        if start == size_bytes || start >= transfer.received_bytes.saturating_add(IN_FLIGHT_BYTES) {
            return None;
        }
        transfer.sent_bytes = size_bytes.min(start + PIECE_BYTES);
        Some(Piece {
            transfer: transfer.id,
            is_final: self.write_back.is_final,
            size_bytes: size_bytes as u64,
            offset: start as u64,
            data: transfer.bytes.slice(start..transfer.sent_bytes),
        })
    }

    /// Handles an input on [`StreamId::CHANGES`]. `Broken` means that there is no writer.
    pub(super) fn receive_from_writer(&mut self, input: &Inbound) {
        match input {
            Inbound::Data(_, data) => {
                if let Ok(reply) = decode(data) {
                    self.on_reply(reply);
                }
            }
            Inbound::Broken(_) => self.write_back.lose_writer(),
            _ => {}
        }
    }

    fn on_reply(&mut self, reply: WriterReply) {
        let state = &mut self.write_back;
        if let Some(transfer) = &mut state.transfer {
            transfer.heard_ns = self.time.monotonic_ns;
        }
        match (reply, &mut state.transfer) {
            (WriterReply::Received(id, bytes), Some(transfer)) if id == transfer.id => {
                transfer.received_bytes = bytes as usize;
            }
            (WriterReply::Written(id), Some(transfer)) if id == transfer.id => {
                self.disk.confirm(&transfer.removed);
                (state.transfer, state.is_host_behind) = (None, false);
            }
            (WriterReply::Mismatch(id), Some(transfer)) if id == transfer.id => state.retry(),
            (WriterReply::Failed(id), Some(transfer)) if id == transfer.id => state.lose_writer(),
            (WriterReply::Failed(_), _) => {}
            // A late reply shows that a silent writer is back.
            (WriterReply::Ready, _) | (_, None) => state.retry(),
            (_, Some(_)) => {}
        }
    }
}
