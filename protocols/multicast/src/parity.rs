//! Parity packets: under high loss, a member rebuilds a missing packet instead of waiting a round
//! trip for it.
//!
//! Each member measures its loss and reports it in its status. While some member's loss is high, a
//! sender follows each block of packets with their XOR. One parity packet can repair a different
//! loss at each member. A member that lacks two packets of a block requests them as usual, so
//! correctness does not depend on parity, and parity packets are not stored.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::RangeInclusive;

use synod_engine::Context;

use crate::repair::Source;
use crate::{Message, Multicast, Packet, Rules};

/// The shortest block adds half to the traffic of a burst.
const MIN_BLOCK_PACKETS: u8 = 2;

const MAX_BLOCK_PACKETS: u8 = 16;

/// Approximate number of recent packets over which loss is measured.
const SAMPLE_PACKETS: u32 = 256;

/// An estimate of the share of incoming packets that are lost.
#[derive(Clone, Copy, Default, Hash, Debug)]
pub(crate) struct Loss {
    needed: u32,
    arrived: u32,
}

impl Loss {
    /// Counts a packet. An original that comes after its repair was late, not lost, and makes up for that repair.
    pub(crate) fn count(&mut self, source: Source, is_new: bool) {
        self.needed += u32::from(is_new);
        self.arrived += u32::from(source == Source::Original);
        if self.needed.max(self.arrived) >= SAMPLE_PACKETS {
            self.needed /= 2;
            self.arrived /= 2;
        }
    }

    pub(crate) fn percent(self) -> u8 {
        (self.needed.saturating_sub(self.arrived) * 100 / self.needed.max(1)) as u8
    }
}

impl<R: Rules> Multicast<R> {
    /// The number of packets per parity packet, or `None` if loss is low. Chosen so that the member
    /// with the highest loss loses one packet in every second block.
    pub(crate) fn block_packets(&self) -> Option<u64> {
        let worst = self.group.loss_percent.iter().copied().max()?;
        let is_high = worst.min(100) > self.config.parity_above_percent;
        is_high.then(|| (50 / worst).clamp(MIN_BLOCK_PACKETS, MAX_BLOCK_PACKETS).into())
    }

    /// Sends the parity of this node's packets from `first` to the newest.
    pub(crate) fn send_parity(&mut self, context: &mut Context<'_, Self>, first: u64) {
        let (view, last) = (self.group.id, self.group.sent());
        let mut sum = Vec::new();
        for number in first..=last {
            add(&mut sum, self.group.mine().get(number).expect("the packet was sent in this step"));
        }
        self.counts.parities += 1;
        let more = (last - first) as u8;
        context.send_others_now(Message::Parity { view, first, more, sum: sum.into() });
    }

    /// Rebuilds a packet of a block, if it is the only one missing.
    pub(crate) fn rebuild(
        &mut self,
        context: &mut Context<'_, Self>,
        of: usize,
        block: RangeInclusive<u64>,
        sum: &[u8],
    ) {
        let stream = &self.group.streams[of];
        let mut absent = block.clone().filter(|number| stream.get(*number).is_none());
        let (Some(missing), None) = (absent.next(), absent.next()) else { return };
        let mut sum = sum.to_vec();
        for packet in block.filter_map(|number| stream.get(number)) {
            add(&mut sum, packet);
        }
        if let Some(packet) = read(&sum).filter(|packet| packet.number == missing) {
            self.take(context, of, Arc::new(packet), Source::Parity);
        }
    }
}

/// Adds a packet to a sum, or takes it out again. Its length comes first, since shorter packets are padded.
fn add(sum: &mut Vec<u8>, packet: &Packet) {
    let mut bytes = alloc::vec![0; 2];
    synod_codec::encode(packet, &mut bytes);
    let length = (bytes.len() - 2) as u16;
    bytes[..2].copy_from_slice(&length.to_le_bytes());
    sum.resize(sum.len().max(bytes.len()), 0);
    sum.iter_mut().zip(bytes).for_each(|(sum, byte)| *sum ^= byte);
}

/// Decodes the one packet that remains in a sum.
fn read(sum: &[u8]) -> Option<Packet> {
    let (length, rest) = sum.split_first_chunk()?;
    synod_codec::decode(rest.get(..usize::from(u16::from_le_bytes(*length)))?).ok()
}
