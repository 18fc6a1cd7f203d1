//! The logic of a chunk server of the file system, without sockets, files or clocks.
//!
//! A file is split into chunks, and each chunk has a [`Replica`] on several servers. To change a
//! chunk, the master grants a [`Lease`] to a chain of servers, of which the first is the
//! [`Primary`].
//!
//! ```text
//!  client ── Write ──▶ primary ── Mutation ──▶ every replica of the chain: prepared, synced
//!                         └────── Commit ────▶ master: the chunk has this Stamp now
//! ```
//!
//! Unlike in GFS, a write takes effect in the master's log, not on the replicas. A replica keeps
//! the prepared contents beside the committed ones, and every request names the stamp that it
//! needs.
//!
//! 1. A stamp is committed only after every replica of the chain has synced it.
//! 2. A stamp is committed only under the newest lease, and only on top of the committed stamp.
//! 3. A replica prepares stamps in rising order, and never touches the base that they build on. By
//!    2, a prepared stamp that it discards for a higher one can no longer be committed.
//! 4. A replica serves the requested stamp, or a later one that it knows to be committed.
//!
//! As a result, no acknowledged write is lost while one holder has its disk, and a failed write
//! leaves no trace. None of this depends on timing. The master is `synod-fs-namespace`.
//! `synod-fs-core` has the state machines that use both crates.

mod message;
mod primary;
pub mod record;
mod replica;

pub use message::{
    Chunk, Commit, Fault, Handle, Lease, Mutation, Payload, Position, RequestId, Stamp, Version,
    Write, WriteError,
};
pub use primary::{Primary, Round};
pub use replica::{Medium, Replica};

/// The size of a chunk, unless its file was created with a smaller one.
pub const CHUNK_BYTES: u32 = 64 << 20;
/// Size in bytes of the block that one checksum covers.
pub const BLOCK_BYTES: u32 = 64 << 10;
/// The largest single write or read. Clients cut larger ones into pieces.
pub const MAX_PIECE_BYTES: u32 = 8 << 20;
/// Writes up to this size travel in their request; larger ones are pushed along the chain first.
pub const MAX_INLINE_BYTES: u32 = 16 << 10;

synod_engine::rules! {
    /// The safety rules of the file system.
    pub trait Rules {
        /// A replica that has missed a write serves no reads.
        fn stale_replica_is_refused;
        /// A new master voids its predecessor's lease on a chunk when it grants another.
        fn one_lease_across_masters;
        /// A snapshot revokes the leases on the chunks that it shares.
        fn snapshot_revokes_leases;
        /// A replica syncs a mutation before it acknowledges it.
        fn mutation_is_synced;
        /// A chunk server frees the records of its journal only after it has synced their chunks.
        fn checkpoint_syncs_chunks;
        /// A write that leaves a gap in a chunk that was cut in place goes to a copy of the chunk.
        fn cut_bytes_stay_cut;
        /// The master refuses a put or delete of an object whose condition does not hold.
        fn put_checks_its_condition;
        /// A request for a lock waits until another mount has returned its delegation of the file.
        fn lock_recalls_delegation;
        /// A mount grants a lock under a delegation only while its session is certain to last.
        fn delegation_ends_with_session;
        /// A process that has lost a lock changes no file until it has closed the locked one.
        fn lost_lock_fences_process;
        /// The master refuses the commands of a session that has ended.
        fn ended_session_is_refused;
        /// The end of a session revokes the leases under which it writes.
        fn leases_end_with_session;
    }
}
