//! Pushed bytes, which wait in memory until a mutation places them in a chunk.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use synod_engine::{Instant, NodeId};
use synod_fs_namespace::MAX_COPIES;
use synod_fs_namespace::chunks::{Fault, MAX_PIECE_BYTES, Mutation, Payload};

use crate::Sizes;

/// Time for which pushed bytes wait for their mutation.
const RETENTION: Duration = Duration::from_secs(10);

/// The pushed bytes of one server, by buffer name. The driver bounds their memory.
#[derive(Default)]
pub struct Buffers(BTreeMap<u64, (Bytes, Instant)>);

impl Buffers {
    /// Checks the bounds of a push of `length` bytes that is to be forwarded along `onward`.
    pub fn check(length: u32, onward: &[NodeId], sizes: Sizes) -> Result<(), Fault> {
        let is_valid = (sizes.inline_bytes..=MAX_PIECE_BYTES).contains(&length)
            && onward.len() < MAX_COPIES.into();
        if is_valid { Ok(()) } else { Err(Fault::Invalid) }
    }

    /// Keeps bytes that the rest of the chain has too.
    pub fn insert(&mut self, buffer: u64, bytes: Bytes, now: Instant) {
        self.0.insert(buffer, (bytes, now));
    }

    /// The edits of `mutation`, each with its bytes. Their buffers are used up.
    pub fn take_edits(&mut self, mutation: &Mutation) -> Result<Vec<(u32, Bytes)>, Fault> {
        mutation.edits.iter().map(|(offset, payload)| Ok((*offset, self.take(payload)?))).collect()
    }

    /// Drops the bytes whose mutation has not arrived in time.
    pub fn expire(&mut self, now: Instant) {
        self.0.retain(|_, (_, pushed_at)| now - *pushed_at < RETENTION);
    }

    fn take(&mut self, payload: &Payload) -> Result<Bytes, Fault> {
        match payload {
            Payload::Inline(bytes) => Ok(bytes.clone()),
            Payload::Pushed { buffer, length } => {
                let (bytes, _) = self.0.remove(buffer).ok_or(Fault::Busy)?;
                if bytes.len() == *length as usize { Ok(bytes) } else { Err(Fault::Invalid) }
            }
        }
    }
}
