//! The slow link in the runs of the mix `slow-member`.

use std::fmt;

use synod_engine::{NodeId, Random};
use synod_sim::{LinkDirection, LinkLimits};

/// The link of the one member that is slow.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SlowLink {
    pub(crate) node: NodeId,
    pub(crate) directions: &'static [LinkDirection],
    pub(crate) limits: LinkLimits,
}

impl SlowLink {
    /// Draws one of `nodes`, one direction or both, one of `rates` in bytes per second, and a queue
    /// of 2 to 64 kB.
    pub(crate) fn draw(random: &mut Random, nodes: u64, rates: &[u64]) -> Self {
        let node = NodeId(random.between(1, nodes));
        let directions = [0..2, 0..1, 1..2][random.below(3) as usize].clone();
        let mut limits = LinkLimits::new(rates[random.below(rates.len() as u64) as usize]);
        limits.queue_bytes = 2_000 << random.below(6);
        Self { node, directions: &LinkDirection::BOTH[directions], limits }
    }

    /// Draws another one of `nodes`.
    pub(crate) fn draw_healthy(&self, random: &mut Random, nodes: u64) -> NodeId {
        NodeId((self.node.0 + random.below(nodes - 1)) % nodes + 1)
    }
}

impl fmt::Display for SlowLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, directions, limits } = self;
        let LinkLimits { bytes_per_second, queue_bytes, max_datagram_bytes, .. } = *limits;
        write!(
            f,
            "{node} has {bytes_per_second} bytes/s {directions:?}, a queue of {queue_bytes}"
        )?;
        match max_datagram_bytes {
            usize::MAX => Ok(()),
            bytes => write!(f, " and datagrams of {bytes}"),
        }
    }
}
