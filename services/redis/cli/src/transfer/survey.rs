//! The types and sizes of all keys. The check reports them, and the later steps size their batches by them.

use std::collections::{BTreeMap, HashMap};
use std::hash::BuildHasher;

use synod_redis_client::reply;

use super::lifetime::Lifetime;
use super::link::{Error, Link, MAX_REPLY_BYTES, Pipeline, Result};
use super::pieces::{self, Kind, MAX_KEY_BYTES, MAX_VALUE_BYTES, Shape};
use super::report::{Gap, shown};

/// The size of keys from which each one is remembered. That takes under 40 MB for 30 GB of keys.
const NOTED_BYTES: usize = 32 << 10;
/// The size of the keys of one round trip. A larger key travels in pieces.
const BATCH_BYTES: usize = 1 << 20;
/// The number of elements from which a server estimates a key's size. Redis serves no other client
/// while it visits them, so 0, which means all, would stall it at a huge key.
const SAMPLES: &[u8] = b"1000";

#[derive(Default)]
pub(super) struct Survey {
    pub keys: u64,
    /// The memory that the keys take in their server.
    pub bytes: u64,
    pub has_hidden_sizes: bool,
    /// The number of keys that synod cannot store, and one of them, for each reason.
    pub unfit: BTreeMap<Gap, (u64, String)>,
    /// The sizes from `NOTED_BYTES` on, by the hash of the key. A collision only makes a batch smaller.
    noted: HashMap<u64, usize>,
    /// The reason for each key that synod cannot store, by the same hash.
    unfit_keys: HashMap<u64, Gap>,
    /// The size of the largest key that is not noted.
    usual_bytes: usize,
}

/// A key's size, if the server shows it, and the reason why synod cannot store the key.
pub(super) type Measure = (Option<usize>, Option<(Gap, String)>);

/// Measures keys. Reads only the values that are large enough for an element that is too large.
pub(super) async fn measure(link: &mut Link<'_>, keys: &[&[u8]]) -> Result<Vec<Measure>> {
    let mut pipeline = Pipeline::default();
    for key in keys {
        pipeline.push(&[b"TYPE", key]);
        pipeline.push(&[b"MEMORY", b"USAGE", key, b"SAMPLES", SAMPLES]);
    }
    let replies = link.exchange(&pipeline, MAX_REPLY_BYTES).await?;
    // The copy works without `TYPE`, but not if the user has no right to the key itself.
    if replies.iter().step_by(2).any(|kind| kind.starts_with(b"-")) {
        Lifetime::read(link, keys).await?;
    }

    let mut measures = Vec::with_capacity(keys.len());
    for (index, key) in keys.iter().enumerate() {
        let (kind, size) = (replies.get(2 * index), replies.get(2 * index + 1));
        let bytes = (!size.starts_with(b"-")).then(|| reply::integer(size).unwrap_or(0) as usize);
        let may_be_unfit =
            key.len() > MAX_KEY_BYTES || Kind::of(kind).is_none() || bytes > Some(MAX_VALUE_BYTES);
        let shape = if may_be_unfit && !kind.starts_with(b"-") {
            pieces::shape_with_elements(link, key).await
        } else {
            Ok(Shape::Missing)
        };
        measures.push(match shape {
            Ok(Shape::Unfit(gap, why)) => (Some(BATCH_BYTES + 1), Some((gap, why))),
            Err(error @ Error::Failed(_)) => return Err(error),
            _ => (bytes, None),
        });
    }
    Ok(measures)
}

impl Survey {
    fn hash(&self, database: u64, key: &[u8]) -> u64 {
        self.noted.hasher().hash_one((database, key))
    }

    /// The reason why synod cannot store the key.
    pub(super) fn gap_of(&self, database: u64, key: &[u8]) -> Option<Gap> {
        self.unfit_keys.get(&self.hash(database, key)).copied()
    }

    pub(super) fn add(&mut self, database: u64, key: &[u8], (bytes, unfit): Measure) {
        self.keys += 1;
        self.has_hidden_sizes |= bytes.is_none();
        match unfit {
            Some((gap, why)) => {
                let example = || (0, format!("{}, which {why}", shown(database, key)));
                self.unfit.entry(gap).or_insert_with(example).0 += 1;
                self.unfit_keys.insert(self.hash(database, key), gap);
            }
            None => self.bytes += bytes.unwrap_or(0) as u64,
        }

        match bytes.unwrap_or(NOTED_BYTES - 1) {
            bytes @ ..NOTED_BYTES => self.usual_bytes = self.usual_bytes.max(bytes),
            bytes => {
                let noted = self.noted.entry(self.hash(database, key)).or_default();
                *noted = bytes.max(*noted);
            }
        }
    }

    /// Divides keys into batches, and those that travel in pieces.
    pub(super) fn divide<'k>(
        &self,
        database: u64,
        keys: &[&'k [u8]],
    ) -> (Vec<Vec<&'k [u8]>>, Vec<&'k [u8]>) {
        let mut batches = Vec::<Vec<_>>::new();
        let mut large = Vec::new();
        let mut room_bytes = 0;
        for &key in keys {
            let noted = self.noted.get(&self.hash(database, key));
            let bytes = noted.copied().unwrap_or(self.usual_bytes).max(key.len());
            match batches.last_mut() {
                _ if bytes > BATCH_BYTES => large.push(key),
                Some(batch) if bytes <= room_bytes => {
                    batch.push(key);
                    room_bytes -= bytes;
                }
                _ => {
                    batches.push(vec![key]);
                    room_bytes = BATCH_BYTES - bytes;
                }
            }
        }
        (batches, large)
    }
}
