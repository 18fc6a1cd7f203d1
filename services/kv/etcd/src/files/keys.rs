//! The keys and leases of a whole store, as a list: for snapshots, and for imports.

use synod_kv_core::Store;
use synod_kv_core::message::Span;
use synod_kv_core::mvcc::{Error, Import, KeyValue, LeaseId, Output, Range, Read};

/// Maximum size of the keys in one step of an import, unless it has only one.
const STEP_BYTES: usize = 512 << 10;
const STEP_LEASES: usize = 4_096;

/// The keys at one revision, and all leases.
pub(crate) struct Listing {
    pub(crate) revision: u64,
    pub(crate) keys: Vec<KeyValue>,
    /// Each lease with its time to live in seconds.
    pub(crate) leases: Vec<(LeaseId, u64)>,
}

impl Listing {
    /// Lists `store`. The values are shared with it.
    pub(crate) fn of(store: &Store) -> Result<Self, Error> {
        let read = |read| store.evaluate(&read).map(|done| done.output);
        let (Output::Range(page), Output::Leases(ids)) =
            (read(Read::Range(Range::new(Span::all())))?, read(Read::Leases)?)
        else {
            unreachable!("each read names its output");
        };
        let mut leases = Vec::new();
        for lease in ids {
            if let Output::Lease(info) = read(Read::Lease { lease, keys: false })? {
                leases.push((lease, info.ttl_s));
            }
        }
        Ok(Self { revision: store.revision(), keys: page.keys, leases })
    }

    /// The steps that load and finish the import with this id. Each step drops its keys here.
    pub(crate) fn into_steps(self, import: u64) -> impl Iterator<Item = Import> {
        let finish = Import::Finish { import, keys: self.keys.len() as u64 };
        let load_leases =
            |leases: &[_]| Import::Load { import, leases: leases.to_vec(), keys: Vec::new() };
        let leases = Vec::from_iter(self.leases.chunks(STEP_LEASES).map(load_leases));

        let mut rest = self.keys.into_iter().peekable();
        let keys = std::iter::from_fn(move || {
            let first = rest.next()?;
            let mut size_bytes = first.size_bytes();
            let mut keys = vec![first];
            while let Some(key) = rest.next_if(|key| size_bytes + key.size_bytes() <= STEP_BYTES) {
                size_bytes += key.size_bytes();
                keys.push(key);
            }
            Some(Import::Load { import, leases: Vec::new(), keys })
        });
        leases.into_iter().chain(keys).chain([finish])
    }
}
