//! The messages between a file sender and its receivers, one frame per datagram.
//!
//! ```text
//!   sender ──▶ Offer, Query, Keepalive, End, blocks, parity ──▶ receivers (multicast, or a copy to each)
//!   sender ◀── Join, Needs, Progress, Working, Done ◀────────── each receiver
//!
//!   sender ──▶ Announce, End, blocks, parity ─────────────────▶ receivers of a one-way transfer
//! ```
//!
//! Peers are identified by ids in the message, not by source address, because there may be relays
//! on the path.
//!
//! A peer drops frame kinds and enum variants that it does not know, so new variants go at the end.
//! Control messages carry [`FEATURES`] in the frame's `group` field.

use serde::{Deserialize, Serialize};
use synod_codec::frame;

use super::parity::Piece;

/// The block size that fits Ethernet's 1,500 bytes with the headers of IPv6 and UDP.
pub(crate) const MAX_BLOCK_BYTES: u16 = 1_412;

/// The block size that passes any network unfragmented.
pub(crate) const SAFE_BLOCK_BYTES: u16 = 1_192;

/// The overhead of a block datagram: frame, transfer id, stamp and block number.
pub(crate) const BLOCK_OVERHEAD_BYTES: usize = frame::OVERHEAD_BYTES + 8 + 8 + 4;

/// Number of blocks in a section, the unit of status queries. The reply has a bit per block and
/// fits a datagram.
pub(crate) const SECTION: usize = 8_192;

/// Number of blocks after which a receiver reports its counts without being asked.
pub(crate) const PROGRESS_BLOCKS: u64 = 64;

/// The number of a test block. No transfer has such a block, so receivers count and discard it.
const PROBE_BLOCK: u32 = u32::MAX;

/// Kinds of frames.
const BLOCK: u8 = 20;
const FROM_SENDER: u8 = 21;
const FROM_RECEIVER: u8 = 22;
const PARITY: u8 = 23;

/// The feature bits of 0.1.5 and later: 1 for parity with `Needs`, and 2 for `Working`.
const FEATURES: u32 = 1 | 2;

/// Whether a peer with these feature bits has all that this program uses.
pub(crate) fn is_supported(features: u32) -> bool {
    features & FEATURES == FEATURES
}

/// A control message from the sender, to all receivers or to one that did not answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum FromSender {
    /// Announces a transfer.
    Offer(Offer),
    /// Asks which blocks of a section are missing, after `round` rounds of sending it.
    Query {
        section: u32,
        round: u32,
    },
    /// A keepalive, which the receiver answers.
    Keepalive,
    End,
    /// Announces a one-way transfer, in which receivers send nothing.
    Announce(Offer),
}

/// The dimensions of a transfer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Offer {
    /// Length of the list of files, which comes first.
    pub(crate) list_bytes: u64,
    pub(crate) list_checksum: u64,
    /// Total number of blocks in the files.
    pub(crate) blocks: u32,
    /// The size of each block, except the last of the list and of each file.
    pub(crate) block_bytes: u16,
}

/// A receiver's block counters, for flow control and loss estimates.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct BlockCounts {
    /// The number of blocks sent, according to the latest stamp received.
    pub(crate) sent: u64,
    /// The number of blocks received.
    pub(crate) arrived: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum FromReceiver {
    /// Requests the offered files.
    Join {
        name: String,
        /// The capacity of the receiver's socket buffer, in datagrams.
        room: u32,
        /// Whether IP multicast reaches the receiver.
        gets_multicast: bool,
    },
    /// No supported receiver sends this. It keeps the numbers of the following variants.
    Retired,
    /// A keepalive that carries only the block counts.
    Progress,
    /// The receiver has finished, with the numbers of complete and failed files and the first
    /// failure.
    Done { whole: u32, failed: u32, why: String },
    /// The missing blocks of a section, one bit per block, or empty if none is missing. `needs` has the
    /// number of further pieces that complete each stripe, or 0 if the receiver takes no parity for it.
    Needs { section: u32, round: u32, missing: Vec<u8>, needs: Vec<u16> },
    /// Like `Progress`. `steps` changes whenever the receiver's disk or output has done some work.
    Working { steps: u64 },
}

/// The id of a receiver process. The upper half identifies its folder and survives a restart. The lower half is random.
pub(crate) fn receiver_id(folder_hash: u64, random: u64) -> u64 {
    folder_hash << 32 | random >> 32
}

/// Whether two receiver ids belong to the same folder.
pub(crate) fn is_same_folder(one: u64, other: u64) -> bool {
    one >> 32 == other >> 32
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Datagram<'a> {
    Piece {
        transfer: u64,
        stamp: u64,
        piece: Piece,
        bytes: &'a [u8],
    },
    FromSender {
        transfer: u64,
        stamp: u64,
        features: u32,
        content: FromSender,
    },
    FromReceiver {
        transfer: u64,
        receiver: u64,
        counts: BlockCounts,
        features: u32,
        content: FromReceiver,
    },
}

/// Decodes a datagram. `None` if it is not a valid file transfer message.
pub(crate) fn read(datagram: &[u8]) -> Option<Datagram<'_>> {
    let (kind, group, payload) = frame::exactly(datagram)?;
    match kind {
        BLOCK => {
            let (transfer, rest) = payload.split_first_chunk()?;
            let (stamp, rest) = rest.split_first_chunk()?;
            let (block, bytes) = rest.split_first_chunk()?;
            let (transfer, stamp) = (u64::from_le_bytes(*transfer), u64::from_le_bytes(*stamp));
            let piece = Piece::Block(u32::from_le_bytes(*block));
            let is_block = bytes.len() <= usize::from(MAX_BLOCK_BYTES);
            is_block.then_some(Datagram::Piece { transfer, stamp, piece, bytes })
        }
        PARITY => {
            let (transfer, rest) = payload.split_first_chunk()?;
            let (stamp, bytes) = rest.split_first_chunk()?;
            let (transfer, stamp) = (u64::from_le_bytes(*transfer), u64::from_le_bytes(*stamp));
            Some(Datagram::Piece { transfer, stamp, piece: Piece::Parity(group), bytes })
        }
        FROM_SENDER => {
            let (transfer, stamp, content) = synod_codec::decode(payload).ok()?;
            Some(Datagram::FromSender { transfer, stamp, features: group, content })
        }
        FROM_RECEIVER => {
            let (transfer, receiver, counts, content) = synod_codec::decode(payload).ok()?;
            Some(Datagram::FromReceiver { transfer, receiver, counts, features: group, content })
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

/// Appends a datagram with a parity block to `out`. Its number goes into the frame's `group` field,
/// so that the datagram is as long as one with a full block.
pub(crate) fn write_parity(
    transfer: u64,
    stamp: u64,
    number: u32,
    shard: &[u8],
    out: &mut Vec<u8>,
) {
    frame::write(PARITY, number, out, |out| {
        out.extend_from_slice(&transfer.to_le_bytes());
        out.extend_from_slice(&stamp.to_le_bytes());
        out.extend_from_slice(shard);
    });
}

/// Encodes a test block, which shows whether blocks of this size reach a receiver.
pub(crate) fn probe(transfer: u64, block_bytes: usize) -> Vec<u8> {
    let mut out = Vec::new();
    let Ok(()) = write_block(transfer, 0, PROBE_BLOCK, &mut out, |out| {
        out.resize(out.len() + block_bytes, 0);
        Ok::<_, std::convert::Infallible>(())
    });
    out
}

/// Encodes a sender's message as a datagram. `stamp` is the number of blocks sent so far.
pub(crate) fn from_sender(transfer: u64, stamp: u64, content: &FromSender) -> Vec<u8> {
    let mut out = Vec::new();
    frame::write(FROM_SENDER, FEATURES, &mut out, |out| {
        synod_codec::encode(&(transfer, stamp, content), out);
    });
    out
}

pub(crate) fn from_receiver(
    transfer: u64,
    receiver: u64,
    counts: BlockCounts,
    content: &FromReceiver,
) -> Vec<u8> {
    let mut out = Vec::new();
    frame::write(FROM_RECEIVER, FEATURES, &mut out, |out| {
        synod_codec::encode(&(transfer, receiver, counts, content), out);
    });
    out
}

#[cfg(test)]
mod tests {
    use synod_runtime::udp::MAX_DATAGRAM_BYTES;

    use super::*;
    use crate::files::bits::Bits;
    use crate::files::parity::{LENGTH_BYTES, STRIPE};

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
        let (transfer, stamp, piece) = (u64::MAX, 5, Piece::Block(u32::MAX));
        assert_eq!(read(&out), Some(Datagram::Piece { transfer, stamp, piece, bytes: &bytes }));
        assert_eq!(read(&out[..out.len() - 1]), None);

        let (mut parity, shard) = (Vec::new(), [7; MAX_BLOCK_BYTES as usize + LENGTH_BYTES]);
        write_parity(transfer, stamp, 9, &shard, &mut parity);
        assert_eq!(parity.len(), out.len());
        let piece = Piece::Parity(9);
        assert_eq!(read(&parity), Some(Datagram::Piece { transfer, stamp, piece, bytes: &shard }));

        let content = FromReceiver::Needs {
            section: u32::MAX,
            round: u32::MAX,
            missing: Bits::all(SECTION).to_report(),
            needs: vec![STRIPE as u16; SECTION / STRIPE],
        };
        let counts = BlockCounts { sent: u64::MAX, arrived: u64::MAX };
        let datagram = from_receiver(u64::MAX, u64::MAX, counts, &content);
        assert!(datagram.len() <= 1_200, "{}", datagram.len());
        let receiver = u64::MAX;
        assert_eq!(
            read(&datagram),
            Some(Datagram::FromReceiver {
                transfer,
                receiver,
                counts,
                features: FEATURES,
                content
            })
        );
    }
}
