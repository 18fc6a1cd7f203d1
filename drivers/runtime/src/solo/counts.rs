//! The datagram counters of a solo node.

/// Datagram counts since the node started.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Counts {
    /// Delivered to the engine.
    pub received: u64,
    /// Received and dropped, because too much waits for the disk.
    pub dropped: u64,
    /// Received and refused: no frames, of another cluster, for another node.
    pub garbage: u64,
    /// Received and refused: the sender's or receiver's incarnation is not the recorded one.
    pub strange: u64,
}
