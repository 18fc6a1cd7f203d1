//! What a sender of files and its receivers say to each other, a frame in each datagram.
//!
//! ```text
//!   sender ──▶ Offer, Ask, Pulse, End, blocks ──▶ receivers (multicast, or a copy to each)
//!   sender ◀── Join, Lack, Progress, Done ◀────── each receiver
//! ```
//!
//! Who speaks is told by what is said, not by where it comes from: there may be relays on the way.

use serde::{Deserialize, Serialize};
use synod_codec::frame;

use super::bits::Bits;

/// What one datagram has of a file where Ethernet's 1,500 bytes pass, with the headers of IPv6 and UDP.
pub(crate) const MAX_BLOCK_BYTES: u16 = 1_412;

/// The same, of a datagram that passes everywhere.
pub(crate) const SAFE_BLOCK_BYTES: u16 = 1_192;

/// What a datagram with a block has besides: the frame, and who, when and which.
pub(crate) const BLOCK_OVERHEAD_BYTES: usize = frame::OVERHEAD_BYTES + 8 + 8 + 4;

/// How many blocks are asked about at once: the answer, a bit for each, fits a datagram.
pub(crate) const SECTION: usize = 8_192;

/// Kinds of frames.
const BLOCK: u8 = 20;
const FROM_SENDER: u8 = 21;
const FROM_RECEIVER: u8 = 22;

/// What a sender says to all, or to one who did not answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum FromSender {
    /// There is something to be had.
    Offer(Offer),
    /// Which blocks of this section are lacking? It was sent so many times.
    Ask { section: u32, round: u32 },
    /// Are you there?
    Pulse,
    /// That was all.
    End,
}

/// What is sent, in numbers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Offer {
    /// Length of the list of files, which comes first.
    pub(crate) list_bytes: u64,
    /// Its checksum.
    pub(crate) list_checksum: u64,
    /// How many blocks the files have.
    pub(crate) blocks: u32,
    /// How long each is, but for the last ones of the list and of each file.
    pub(crate) block_bytes: u16,
}

/// What a receiver has heard of blocks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Tally {
    /// How many the sender had sent by then.
    pub(crate) sent: u64,
    /// How many arrived.
    pub(crate) arrived: u64,
}

/// What a receiver says to the sender.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum FromReceiver {
    /// It wants all of it.
    Join {
        /// For people.
        name: String,
        /// How many datagrams can wait there until they are taken in.
        room: u32,
        /// Whether it hears what is sent to the group.
        hears_group: bool,
    },
    /// What it lacks of a section, a bit for each block; nothing if it has all.
    Lack { section: u32, round: u32, missing: Vec<u8> },
    /// It is there, and has come so far.
    Progress,
    /// It needs nothing more: how many files are whole there, and what was wrong with the others.
    Done { whole: u32, failed: u32, why: String },
}

/// The id of a receiver process. The upper half identifies its folder and survives a restart. The lower half is random.
pub(crate) fn receiver_id(folder_hash: u64, random: u64) -> u64 {
    folder_hash << 32 | random >> 32
}

/// Whether two receiver ids belong to the same folder.
pub(crate) fn is_same_folder(one: u64, other: u64) -> bool {
    one >> 32 == other >> 32
}

/// A datagram, understood.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Heard<'a> {
    Block { transfer: u64, stamp: u64, block: u32, bytes: &'a [u8] },
    FromSender { transfer: u64, stamp: u64, said: FromSender },
    FromReceiver { transfer: u64, receiver: u64, tally: Tally, said: FromReceiver },
}

/// Reads a datagram; `None` if it is none of these.
pub(crate) fn read(datagram: &[u8]) -> Option<Heard<'_>> {
    let (kind, _, payload) = frame::exactly(datagram)?;
    match kind {
        BLOCK => {
            let (transfer, rest) = payload.split_first_chunk()?;
            let (stamp, rest) = rest.split_first_chunk()?;
            let (block, bytes) = rest.split_first_chunk()?;
            let (transfer, stamp) = (u64::from_le_bytes(*transfer), u64::from_le_bytes(*stamp));
            let block = u32::from_le_bytes(*block);
            let is_block = bytes.len() <= usize::from(MAX_BLOCK_BYTES);
            is_block.then_some(Heard::Block { transfer, stamp, block, bytes })
        }
        FROM_SENDER => {
            let (transfer, stamp, said) = synod_codec::decode(payload).ok()?;
            Some(Heard::FromSender { transfer, stamp, said })
        }
        FROM_RECEIVER => {
            let (transfer, receiver, tally, said) = synod_codec::decode(payload).ok()?;
            Some(Heard::FromReceiver { transfer, receiver, tally, said })
        }
        _ => None,
    }
}

/// Appends a datagram with a block to `out`; `fill` appends its bytes.
pub(crate) fn write_block<E>(
    transfer: u64,
    stamp: u64,
    block: u32,
    out: &mut Vec<u8>,
    fill: impl FnOnce(&mut Vec<u8>) -> Result<(), E>,
) -> Result<(), E> {
    let start = frame::begin(BLOCK, 0, out);
    out.extend_from_slice(&transfer.to_le_bytes());
    out.extend_from_slice(&stamp.to_le_bytes());
    out.extend_from_slice(&block.to_le_bytes());
    fill(out)?;
    frame::end(start, out);
    Ok(())
}

/// What a sender says, as a datagram. `stamp` counts the blocks that it had sent before.
pub(crate) fn from_sender(transfer: u64, stamp: u64, said: &FromSender) -> Vec<u8> {
    let mut out = Vec::new();
    frame::write(FROM_SENDER, 0, &mut out, |out| {
        synod_codec::encode(&(transfer, stamp, said), out);
    });
    out
}

/// What a receiver says, as a datagram.
pub(crate) fn from_receiver(
    transfer: u64,
    receiver: u64,
    tally: Tally,
    said: &FromReceiver,
) -> Vec<u8> {
    let mut out = Vec::new();
    frame::write(FROM_RECEIVER, 0, &mut out, |out| {
        synod_codec::encode(&(transfer, receiver, tally, said), out);
    });
    out
}

impl FromReceiver {
    /// What is lacking of a section.
    pub(crate) fn lack(section: u32, round: u32, lacking: &Bits) -> Self {
        let missing = if lacking.count() == 0 { Vec::new() } else { lacking.to_bytes() };
        Self::Lack { section, round, missing }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::socket::MAX_DATAGRAM_BYTES;

    #[test]
    fn the_longest_datagrams_fit_a_packet_and_come_back() {
        let (mut out, bytes) = (Vec::new(), [7; MAX_BLOCK_BYTES as usize]);
        let fill = |out: &mut Vec<u8>| {
            out.extend_from_slice(&bytes);
            Ok::<_, ()>(())
        };
        write_block(u64::MAX, 5, u32::MAX, &mut out, fill).unwrap();
        assert_eq!(out.len(), bytes.len() + BLOCK_OVERHEAD_BYTES);
        assert!(out.len() <= 1_500 - 48);
        assert!(usize::from(SAFE_BLOCK_BYTES) + BLOCK_OVERHEAD_BYTES <= MAX_DATAGRAM_BYTES);
        let (transfer, stamp, block) = (u64::MAX, 5, u32::MAX);
        assert_eq!(read(&out), Some(Heard::Block { transfer, stamp, block, bytes: &bytes }));
        assert_eq!(read(&out[..out.len() - 1]), None);

        let said = FromReceiver::lack(u32::MAX, u32::MAX, &Bits::all(SECTION));
        let tally = Tally { sent: u64::MAX, arrived: u64::MAX };
        let datagram = from_receiver(u64::MAX, u64::MAX, tally, &said);
        assert!(datagram.len() <= MAX_DATAGRAM_BYTES, "{}", datagram.len());
        let receiver = u64::MAX;
        assert_eq!(read(&datagram), Some(Heard::FromReceiver { transfer, receiver, tally, said }));
    }
}
