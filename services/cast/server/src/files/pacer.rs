//! The rate limit of a sender, as a pure state machine.

use std::time::Duration;

/// The lowest rate limit, in bits per second. Blocks are then more than a second apart.
pub(crate) const MIN_BITS_PER_SECOND: u64 = 10_000;

/// The unused time that a sender may make up for in one burst. Timers are up to 2 ms late.
const MAX_BURST: Duration = Duration::from_millis(4);

/// Spaces datagrams so that they stay within a rate.
#[derive(Clone, Debug)]
pub(crate) struct Pacer {
    bits_per_second: u64,
    /// The size of a datagram with a full block.
    block_datagram_bytes: usize,
    /// The bytes that are added to each datagram on the wire.
    header_bytes: usize,
    /// The time at which everything that was sent has had its share of the rate.
    free_at: Duration,
    /// The time that control messages have taken since the last block.
    control_time: Duration,
}

impl Pacer {
    pub(crate) fn new(
        bits_per_second: u64,
        block_datagram_bytes: usize,
        header_bytes: usize,
    ) -> Self {
        assert!(bits_per_second >= MIN_BITS_PER_SECOND, "the options were checked");
        Self {
            bits_per_second,
            block_datagram_bytes,
            header_bytes,
            free_at: Duration::ZERO,
            control_time: Duration::ZERO,
        }
    }

    /// A pacer that gives each piece this time, whatever its size. See `sent_pieces`.
    pub(crate) fn of_pieces(piece_time: Duration) -> Self {
        // Each piece counts as one megabit.
        let bits_per_second = (1e6 / piece_time.as_secs_f64().max(1e-9)) as u64;
        Self::new(bits_per_second.max(MIN_BITS_PER_SECOND), 125_000, 0)
    }

    /// Records that this many pieces were sent, each of which counts as a full block.
    pub(crate) fn sent_pieces(&mut self, now: Duration, pieces: usize) {
        self.charge(now, self.block_time() * pieces as u32);
    }

    fn time_for(&self, bytes: usize, datagrams: usize) -> Duration {
        let bits = (bytes + datagrams * self.header_bytes) as u64 * 8;
        Duration::from_nanos((bits * 1_000_000_000).div_ceil(self.bits_per_second))
    }

    /// The time that one full block takes.
    pub(crate) fn block_time(&self) -> Duration {
        self.time_for(self.block_datagram_bytes, 1)
    }

    /// The number of blocks that may be sent now.
    pub(crate) fn allowed(&self, now: Duration) -> usize {
        let Some(unused) = now.checked_sub(self.free_at) else { return 0 };
        1 + unused.min(MAX_BURST).div_duration_f64(self.block_time()) as usize
    }

    /// The time until a block may be sent. `None` if one may be sent now.
    pub(crate) fn wait(&self, now: Duration) -> Option<Duration> {
        (now < self.free_at).then(|| self.free_at - now)
    }

    /// Records that a batch of blocks with this many bytes was sent to one destination.
    pub(crate) fn sent_blocks(&mut self, now: Duration, bytes: usize) {
        self.control_time = Duration::ZERO;
        self.charge(now, self.time_for(bytes, bytes.div_ceil(self.block_datagram_bytes)));
    }

    /// Records that a control message was sent.
    pub(crate) fn sent_control(&mut self, now: Duration, bytes: usize) {
        // Control messages never wait, since receivers would time out. They delay each block by at
        // most its own time, or many receivers at a low rate would stop the blocks for ever.
        let time = self.time_for(bytes, 1).min(self.block_time() - self.control_time);
        self.control_time += time;
        self.charge(now, time);
    }

    fn charge(&mut self, now: Duration, time: Duration) {
        self.free_at = self.free_at.max(now.saturating_sub(MAX_BURST)) + time;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The bits of blocks and of control messages that are sent in the second minute of a sender
    /// that was idle in the first, and wakes every 2 ms.
    fn bits_sent(bits_per_second: u64, control_bytes: usize) -> (u64, u64) {
        let mut pacer = Pacer::new(bits_per_second, 1_000, 250);
        let (mut block_bits, mut control_bits) = (0, 0);
        for now in (60_000..120_000).step_by(2).map(Duration::from_millis) {
            let blocks = pacer.allowed(now);
            if blocks > 0 {
                pacer.sent_blocks(now, blocks * 1_000);
                block_bits += blocks as u64 * 10_000;
            }
            if control_bytes > 0 {
                pacer.sent_control(now, control_bytes);
                control_bits += (control_bytes as u64 + 250) * 8;
            }
        }
        (block_bits, control_bits)
    }

    #[test]
    fn the_rate_is_reached_and_not_exceeded_with_headers_and_control_messages() {
        for (rate, control_bytes) in [(10_000, 0), (1_000_000, 0), (10_000_000, 50), (1 << 30, 0)] {
            let (blocks, control) = bits_sent(rate, control_bytes);
            let share = (blocks + control) as f64 / (rate * 60) as f64;
            assert!((0.99..1.02).contains(&share), "{rate}: {share}");
        }
    }

    #[test]
    fn control_messages_leave_half_of_the_rate_to_blocks() {
        assert!(bits_sent(100_000, 50).0 >= 100_000 * 60 * 49 / 100);
    }
}
