//! Writes a bbolt database, the file format of etcd, from sorted entries.
//!
//! ```text
//!  meta │ meta │ leaves and branches of each bucket │ the root: a leaf that lists the buckets
//! ```
//!
//! Numbers are little-endian. A page starts with its id (u64), its kind (u16), its number of
//! elements (u16) and the number of further pages that it fills (u32). Elements of 16 bytes follow,
//! and then their keys and values.

const PAGE_BYTES: usize = 4_096;
pub(crate) const HEADER_BYTES: usize = 16;
pub(crate) const ELEMENT_BYTES: usize = 16;
/// Maximum number of children of a branch. The keys of etcd's buckets are short enough for a page.
const MAX_CHILDREN: usize = 100;

pub(crate) const BRANCH: u16 = 1;
pub(crate) const LEAF: u16 = 2;
const META: u16 = 4;
pub(crate) const MAGIC: u32 = 0xED0C_DAED;
pub(crate) const VERSION: u32 = 2;
/// Stands for the page of the free list, which the reader then computes.
const NO_FREE_LIST: u64 = u64::MAX;

/// A key and its value.
pub(crate) type Entry = (Vec<u8>, Vec<u8>);

/// Writes the pages that follow the two meta pages.
pub(crate) struct Writer<'a> {
    sink: &'a mut dyn FnMut(&[u8]) -> Option<()>,
    next_page: u64,
    buckets: Vec<Entry>,
}

impl<'a> Writer<'a> {
    /// The methods return `None` as soon as `sink` does.
    pub(crate) fn new(sink: &'a mut dyn FnMut(&[u8]) -> Option<()>) -> Self {
        Self { sink, next_page: 2, buckets: Vec::new() }
    }

    /// Writes a bucket whose entries are sorted by key.
    pub(crate) fn bucket(
        &mut self,
        name: &str,
        entries: impl Iterator<Item = Entry>,
    ) -> Option<()> {
        let (mut level, mut pending, mut size) = (Vec::new(), Vec::new(), HEADER_BYTES);
        for entry in entries {
            let entry_bytes = ELEMENT_BYTES + entry.0.len() + entry.1.len();
            if !pending.is_empty() && size + entry_bytes > PAGE_BYTES {
                level.push(self.leaf(&std::mem::take(&mut pending), false)?);
                size = HEADER_BYTES;
            }
            size += entry_bytes;
            pending.push(entry);
        }
        level.push(self.leaf(&pending, false)?);
        while level.len() > 1 {
            // Equal shares, because a branch must have at least two children.
            let count = level.len().div_ceil(MAX_CHILDREN);
            let bound = |index| index * level.len() / count;
            let branches =
                (0..count).map(|index| self.branch(&level[bound(index)..bound(index + 1)]));
            level = branches.collect::<Option<_>>()?;
        }
        let (root, sequence) = (level[0].1, 0_u64);
        self.buckets.push((name.into(), [root.to_le_bytes(), sequence.to_le_bytes()].concat()));
        Some(())
    }

    /// Writes the root, and returns the meta pages, which belong at the start of the file.
    pub(crate) fn finish(mut self) -> Option<Vec<u8>> {
        let mut buckets = std::mem::take(&mut self.buckets);
        buckets.sort();
        let (_, root) = self.leaf(&buckets, true)?;
        let meta = |id: u64| {
            let format = [MAGIC, VERSION, PAGE_BYTES as u32, 0].map(u32::to_le_bytes);
            let state = [root, 0, NO_FREE_LIST, self.next_page, id].map(u64::to_le_bytes);
            let fields = [format.as_flattened(), state.as_flattened()].concat();
            page(id, META, 0, &[&fields[..], &fnv1a(&fields).to_le_bytes()].concat())
        };
        Some([meta(0), meta(1)].concat())
    }

    /// Returns the first key and the page's id.
    fn leaf(&mut self, entries: &[Entry], holds_buckets: bool) -> Option<(Vec<u8>, u64)> {
        let (mut elements, mut data) = (Vec::new(), Vec::new());
        for (index, (key, value)) in entries.iter().enumerate() {
            // The offset counts from the element itself.
            let offset = (entries.len() - index) * ELEMENT_BYTES + data.len();
            let fields = [holds_buckets.into(), offset, key.len(), value.len()];
            elements.extend(fields.map(|field| (field as u32).to_le_bytes()).as_flattened());
            data.extend_from_slice(key);
            data.extend_from_slice(value);
        }
        let id = self.write(LEAF, entries.len(), &[elements, data].concat())?;
        Some((entries.first().map(|(key, _)| key.clone()).unwrap_or_default(), id))
    }

    fn branch(&mut self, children: &[(Vec<u8>, u64)]) -> Option<(Vec<u8>, u64)> {
        let (mut elements, mut data) = (Vec::new(), Vec::new());
        for (index, (key, child)) in children.iter().enumerate() {
            let offset = (children.len() - index) * ELEMENT_BYTES + data.len();
            elements.extend(
                [offset, key.len()].map(|field| (field as u32).to_le_bytes()).as_flattened(),
            );
            elements.extend(child.to_le_bytes());
            data.extend_from_slice(key);
        }
        let id = self.write(BRANCH, children.len(), &[elements, data].concat())?;
        Some((children[0].0.clone(), id))
    }

    fn write(&mut self, kind: u16, count: usize, body: &[u8]) -> Option<u64> {
        let (id, bytes) = (self.next_page, page(self.next_page, kind, count, body));
        self.next_page += (bytes.len() / PAGE_BYTES) as u64;
        (self.sink)(&bytes).map(|()| id)
    }
}

fn page(id: u64, kind: u16, count: usize, body: &[u8]) -> Vec<u8> {
    let pages = (HEADER_BYTES + body.len()).div_ceil(PAGE_BYTES);
    let (count, overflow) = ((count as u16).to_le_bytes(), (pages as u32 - 1).to_le_bytes());
    let mut bytes = [&id.to_le_bytes()[..], &kind.to_le_bytes(), &count, &overflow, body].concat();
    bytes.resize(pages * PAGE_BYTES, 0);
    bytes
}

pub(crate) fn fnv1a(bytes: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, step)
}
