//! The options of senders and receivers beyond [`Sending`](super::Sending) and
//! [`Receiving`](super::Receiving).

use std::num::NonZeroU8;

/// Further options of a sender. Begin with the default, and set fields.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct SendOptions {
    /// The sender's UDP port, to which receivers reply. 0, the default, takes any free port.
    pub port: u16,
    /// The hop limit (TTL) of multicast datagrams. With the default of 1, no router forwards them.
    pub hops: NonZeroU8,
}

impl Default for SendOptions {
    fn default() -> Self {
        Self { port: 0, hops: NonZeroU8::MIN }
    }
}

/// Further options of a receiver. Begin with the default, and set fields.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ReceiveOptions {}
