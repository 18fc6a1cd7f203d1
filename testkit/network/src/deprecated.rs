//! Former names, kept for programs that were written against earlier releases.

use std::io;
use std::net::SocketAddr;

use crate::{DirectedLink, LinkSpeed, Network};

/// The former name of [`LinkSpeed`].
#[deprecated(note = "renamed to `LinkSpeed`")]
pub type Pace = LinkSpeed;

/// The former name of [`DirectedLink`].
#[deprecated(note = "renamed to `DirectedLink`")]
pub type Way = DirectedLink;

impl Network {
    /// The former name of [`forward_to`](Self::forward_to).
    #[deprecated(note = "renamed to `forward_to`")]
    pub fn lead_to(&self, node: usize, to: SocketAddr) -> io::Result<SocketAddr> {
        self.forward_to(node, to)
    }

    /// The former name of [`forward`](Self::forward).
    #[deprecated(note = "renamed to `forward`")]
    pub fn lead(&self, node: usize, at: SocketAddr, to: SocketAddr) -> io::Result<SocketAddr> {
        self.forward(node, at, to)
    }

    /// The former name of [`restore_speed`](Self::restore_speed).
    #[deprecated(note = "renamed to `restore_speed`")]
    pub fn hurry(&self) {
        self.restore_speed();
    }
}
