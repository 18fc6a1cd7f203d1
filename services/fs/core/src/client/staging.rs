//! Stages the contents of a new file under a [`Spare`], so that it waits for two syncs in sequence:
//! that of its bytes, and that of one command.
//!
//! Nothing is repeated here. After any failure the caller still has the bytes, and writes them as usual.

use alloc::vec::Vec;
use core::time::Duration;

use synod_engine::{Instant, NodeId};
use synod_fs_namespace::Layout;
use synod_fs_namespace::chunks::{Commit, Mutation, Payload, Stamp};
use synod_fs_namespace::staging::Spare;

/// Time for which a spare is used. Its lease lasts three times as long.
const RETENTION: Duration = Duration::from_secs(20);
/// Retention of a chain that lacks a copy. A server that has returned must get new chunks at once.
const SHORT_CHAIN_RETENTION: Duration = Duration::from_secs(1);

/// The unused spares of one client, each with its layout and the end of its retention. There are at
/// most as many as the client had uploads at a time.
#[derive(Default)]
pub struct Spares(Vec<(Spare, Layout, Instant)>);

impl Spares {
    /// Keeps a spare for a later file.
    pub fn keep(&mut self, spare: Spare, layout: Layout, now: Instant) {
        let is_short = spare.lease.chain.len() < layout.copies.into();
        let retention = if is_short { SHORT_CHAIN_RETENTION } else { RETENTION };
        self.0.push((spare, layout, now + retention));
    }

    /// Takes the newest spare of this layout. No spare with one of the `suspects` is ever returned.
    pub fn take(&mut self, layout: Layout, suspects: &[NodeId], now: Instant) -> Option<Spare> {
        self.0.retain(|(spare, _, until)| {
            now < *until && !spare.lease.chain.iter().any(|server| suspects.contains(server))
        });
        let index = self.0.iter().rposition(|(_, other, _)| *other == layout)?;
        Some(self.0.remove(index).0)
    }

    /// Forgets all spares, after the master has refused one. It revokes leases together.
    pub fn clear(&mut self) {
        self.0.clear();
    }
}

/// The one round under a spare: the mutation for each server of its chain, and the commit that may
/// follow once all have prepared it. `nonce` is drawn at random.
pub fn round(spare: &Spare, payloads: Vec<Payload>, nonce: u32) -> (Mutation, Commit) {
    let lease = &spare.lease;
    let handle = lease.handle;
    let stamp = Stamp { version: lease.version, serial: 1, nonce };

    let mut length = 0;
    let mut edits = Vec::new();
    for payload in payloads {
        let offset = length;
        length += payload.length();
        edits.push((offset, payload));
    }
    let mutation = Mutation { handle, base: lease.base.clone(), stamp, edits, verify: false };
    (mutation, Commit { handle, stamp, length, writes: Vec::new() })
}
