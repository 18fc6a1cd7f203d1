//! A chained hash table that grows and shrinks by one bucket at a time (linear hashing).
//!
//! The table holds the keys of a slot, or the fields of a collection. It has one to two buckets per
//! entry, and is never rehashed as a whole.

use std::hash::{BuildHasher as _, Hasher as _};

use crate::entry::{Entry, Link, allocated};

/// Buckets per allocation. Arrays that grow beyond this would leave the allocator's pages of each
/// size mostly empty, because the tables of all slots grow together.
const CHUNK: usize = 32;

/// Collections with at most this many fields keep the order of insertion, as small ones do in Redis.
const ORDERED_FIELDS: usize = 32;
/// Nearly all chains are at most this long.
const USUAL_CHAIN: usize = 4;

/// The keyed hash function of a keyspace.
#[derive(Clone, Debug)]
pub(crate) struct Hasher(ahash::RandomState);

impl Hasher {
    pub(crate) fn new(seed: [u64; 4]) -> Self {
        Self(ahash::RandomState::with_seeds(seed[0], seed[1], seed[2], seed[3]))
    }

    pub(crate) fn hash(&self, key: &[u8]) -> u32 {
        let mut hasher = self.0.build_hasher();
        hasher.write(key);
        hasher.finish() as u32
    }
}

#[derive(Default)]
pub(crate) struct Table {
    /// The first [`CHUNK`] buckets.
    first: Vec<Link>,
    #[expect(clippy::vec_box, reason = "growing the table must not copy its buckets")]
    rest: Vec<Box<[Link; CHUNK]>>,
    buckets: usize,
    len: usize,
    entry_bytes: usize,
}

impl Table {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The memory of the buckets and the entries.
    pub(crate) fn bytes(&self) -> usize {
        let link = size_of::<Link>();
        let chunks = self.rest.len() * (CHUNK + 1) * link;
        self.entry_bytes + allocated(self.first.capacity() * link) + chunks
    }

    fn index(&self, hash: u32) -> usize {
        let mask = self.buckets.next_power_of_two() - 1;
        let index = hash as usize & mask;
        if index < self.buckets { index } else { index & (mask >> 1) }
    }

    fn chain(&self, index: usize) -> impl Iterator<Item = &Entry> {
        let head = match index.checked_sub(CHUNK) {
            None => self.first.get(index).and_then(Option::as_ref),
            Some(index) => self.rest[index / CHUNK][index % CHUNK].as_ref(),
        };
        std::iter::successors(head, |entry| entry.next())
    }

    fn bucket_mut(&mut self, index: usize) -> &mut Link {
        match index.checked_sub(CHUNK) {
            None => &mut self.first[index],
            Some(index) => &mut self.rest[index / CHUNK][index % CHUNK],
        }
    }

    /// The link that holds `key`, or else the empty link at the end of the key's chain.
    fn link_mut(&mut self, hash: u32, key: &[u8]) -> &mut Link {
        if self.buckets == 0 {
            self.add_bucket();
        }
        let mut link = self.bucket_mut(self.index(hash));
        while link.as_ref().is_some_and(|entry| entry.key() != key) {
            link = link.as_mut().expect("the condition saw an entry").next_mut();
        }
        link
    }

    #[inline]
    pub(crate) fn get(&self, hash: u32, key: &[u8]) -> Option<&Entry> {
        // `chain` would read ahead to the entry after the match.
        let mut entry = self.chain(self.index(hash)).next()?;
        while entry.key() != key {
            entry = entry.next()?;
        }
        Some(entry)
    }

    /// The value of a collection's field.
    pub(crate) fn field(&self, hasher: &Hasher, name: &[u8]) -> Option<&[u8]> {
        self.get(hasher.hash(name), name).map(Entry::field_value)
    }

    /// Writes or deletes a collection's field. Returns the old one.
    pub(crate) fn put_field(&mut self, hasher: &Hasher, name: &[u8], value: Option<&[u8]>) -> Link {
        let new = value.map(|value| Entry::text(name, value, None));
        let place = (hasher.hash(name), name);
        self.update(hasher, place, ORDERED_FIELDS, |entry| std::mem::replace(entry, new))
    }

    /// A random entry, each about equally often. `below` draws a number below its argument.
    pub(crate) fn random(&self, below: impl Fn(usize) -> usize) -> &Entry {
        assert!(self.len > 0, "no table is empty");
        loop {
            // Drawing a position that a short chain may lack keeps its entries from being preferred.
            let index = below(self.buckets);
            let position = below(self.chain(index).count().max(USUAL_CHAIN));
            if let Some(entry) = self.chain(index).nth(position) {
                return entry;
            }
        }
    }

    /// Lets `change` insert, modify, replace or remove the entry of `key`.
    ///
    /// A table of up to `ordered` entries has one bucket, and so keeps the order of insertion.
    #[inline]
    pub(crate) fn update<R>(
        &mut self,
        hasher: &Hasher,
        (hash, key): (u32, &[u8]),
        ordered: usize,
        change: impl FnOnce(&mut Option<Entry>) -> R,
    ) -> R {
        let link = self.link_mut(hash, key);
        let mut entry = link.take();
        let next = entry.as_mut().and_then(|entry| entry.next_mut().take());
        let before = entry.as_ref().map(Entry::bytes);
        let result = change(&mut entry);
        let after = entry.as_ref().map(Entry::bytes);
        *link = match entry {
            Some(mut entry) => {
                *entry.next_mut() = next;
                Some(entry)
            }
            None => next,
        };
        self.entry_bytes = self.entry_bytes + after.unwrap_or(0) - before.unwrap_or(0);
        self.len = self.len + usize::from(after.is_some()) - usize::from(before.is_some());
        while self.len > self.buckets.max(ordered) {
            self.split(hasher);
        }
        while self.buckets > (2 * self.len).max(1) {
            self.merge();
        }
        result
    }

    fn add_bucket(&mut self) {
        if self.buckets < CHUNK {
            // Doubling would waste up to 8 bytes per key.
            if self.first.len() == self.first.capacity() {
                let bytes = allocated((self.buckets + 4) * size_of::<Link>());
                self.first.reserve_exact((bytes / size_of::<Link>()).min(CHUNK) - self.buckets);
            }
            self.first.push(None);
        } else if self.buckets.is_multiple_of(CHUNK) {
            self.rest.push(Box::new([const { None }; CHUNK]));
        }
        self.buckets += 1;
    }

    /// Removes the last bucket, and returns its chain.
    fn remove_bucket(&mut self) -> Link {
        self.buckets -= 1;
        let chain = self.bucket_mut(self.buckets).take();
        if self.buckets < CHUNK {
            self.first.pop();
            if self.first.len() < self.first.capacity() / 4 {
                self.first.shrink_to_fit();
            }
        } else if self.buckets.is_multiple_of(CHUNK) {
            self.rest.pop();
        }
        chain
    }

    fn split(&mut self, hasher: &Hasher) {
        let parent = self.buckets - (1 << self.buckets.ilog2());
        self.add_bucket();
        let chain = self.bucket_mut(parent).take();
        self.distribute(chain, |table, entry| table.index(hasher.hash(entry.key())));
    }

    fn merge(&mut self) {
        let chain = self.remove_bucket();
        let parent = self.buckets - (1 << self.buckets.ilog2());
        self.distribute(chain, |_, _| parent);
    }

    fn distribute(&mut self, mut chain: Link, index: impl Fn(&Self, &Entry) -> usize) {
        while let Some(mut entry) = chain {
            let bucket = self.bucket_mut(index(self, &entry));
            chain = std::mem::replace(entry.next_mut(), bucket.take());
            *bucket = Some(entry);
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Entry> {
        (0..self.buckets).flat_map(|index| self.chain(index))
    }

    /// The entries of the bucket at `cursor`, and the next cursor. A scan starts and ends at 0.
    ///
    /// Buckets are visited in the order of their bit-reversed hashes, which does not depend on the
    /// table's size. A scan therefore visits every entry that exists throughout. It visits an
    /// entry twice only if the table shrinks.
    pub(crate) fn scan(&self, cursor: u32) -> (impl Iterator<Item = &Entry>, u32) {
        let half = self.buckets.next_power_of_two() / 2;
        let low_mask = half.saturating_sub(1);
        let is_split = (cursor as usize & low_mask) + half < self.buckets;
        let mask = if is_split { low_mask | half } else { low_mask } as u32;
        let next = (cursor | !mask).reverse_bits().wrapping_add(1).reverse_bits();
        (self.chain(self.index(cursor)), next)
    }

    /// Takes the entries of the last bucket, or `None` at the end. Afterwards the table may only
    /// be drained further or dropped.
    pub(crate) fn drain_bucket(&mut self) -> Option<Link> {
        (self.buckets > 0).then(|| self.remove_bucket())
    }
}
