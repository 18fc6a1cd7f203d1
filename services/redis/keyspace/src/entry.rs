//! A key with its value and deadline, in one allocation behind a thin pointer.
//!
//! Safe Rust needs a fat pointer or a second allocation for this, which costs 8 to 32 bytes per
//! key and a cache miss per read. All `unsafe` code of the crate is in this file.
//!
//! ```text
//! header (16 bytes) | deadline (8, optional) | Box<Object> (8, optional) | key | inline value
//! ```
//!
//! An inline value is a string, or a [packed](crate::packed) hash or set.
#![allow(unsafe_code)]

use std::alloc::{self, Layout};
use std::cell::Cell;
use std::ptr::NonNull;
use std::slice;

use crate::packed::Packed;
use crate::value::{Fields, Object, Value};

/// Maximum length of a key, and of a field of a hash.
pub const MAX_KEY_BYTES: usize = (1 << 24) - 1;
/// Longer strings are stored as objects, so that a change of the deadline does not copy them.
pub(crate) const MAX_INLINE_BYTES: usize = (1 << 14) - 1;

// The bits of `Header::bits`: key length (24), inline length (14), two flags, usage (24).
const INLINE_SHIFT: u32 = 24;
const HAS_DEADLINE: u64 = 1 << 38;
/// The value is packed if there are inline bytes, and an object otherwise.
const IS_STRUCTURED: u64 = 1 << 39;
const USAGE_SHIFT: u32 = 40;

/// Size of each optional part.
const WORD: usize = 8;

/// The rest of a bucket's chain.
pub(crate) type Link = Option<Entry>;

#[repr(C, align(8))]
struct Header {
    next: Link,
    /// Only the usage bits change after construction. The others determine the layout.
    bits: Cell<u64>,
}

/// Owns an initialised allocation with the layout that its header describes.
pub(crate) struct Entry(NonNull<Header>);

// SAFETY: an entry owns its allocation exclusively, like a `Box`, and all contents are `Send`.
unsafe impl Send for Entry {}

fn has_object(bits: u64) -> bool {
    bits & IS_STRUCTURED != 0 && inline_length(bits) == 0
}

fn object_offset(bits: u64) -> usize {
    size_of::<Header>() + if bits & HAS_DEADLINE == 0 { 0 } else { WORD }
}

fn key_offset(bits: u64) -> usize {
    object_offset(bits) + if has_object(bits) { WORD } else { 0 }
}

fn key_length(bits: u64) -> usize {
    bits as usize & MAX_KEY_BYTES
}

fn inline_length(bits: u64) -> usize {
    (bits >> INLINE_SHIFT) as usize & MAX_INLINE_BYTES
}

fn layout(bits: u64) -> Layout {
    let size = key_offset(bits) + key_length(bits) + inline_length(bits);
    Layout::from_size_align(size, align_of::<Header>()).expect("an entry is smaller than 17 MiB")
}

/// The memory that mimalloc uses for `bytes`. It has four size classes per power of two.
pub(crate) fn allocated(bytes: usize) -> usize {
    match bytes {
        0..=8 => bytes.next_multiple_of(8),
        9..=128 => bytes.next_multiple_of(16),
        129..=65_536 => bytes.next_multiple_of(bytes.next_power_of_two() / 8),
        _ => bytes.next_multiple_of(4096),
    }
}

enum Content<'a> {
    Text(&'a [u8]),
    Packed(Packed<'a>),
    Object(Box<Object>),
}

impl Entry {
    pub(crate) fn text(key: &[u8], text: &[u8], deadline_ms: Option<u64>) -> Self {
        if text.len() > MAX_INLINE_BYTES {
            return Self::object(key, Object::Text(text.to_vec()), deadline_ms);
        }
        Self::new(key, Content::Text(text), deadline_ms)
    }

    pub(crate) fn object(key: &[u8], object: Object, deadline_ms: Option<u64>) -> Self {
        Self::new(key, Content::Object(Box::new(object)), deadline_ms)
    }

    pub(crate) fn packed(key: &[u8], packed: Packed<'_>, deadline_ms: Option<u64>) -> Self {
        Self::new(key, Content::Packed(packed), deadline_ms)
    }

    fn new(key: &[u8], content: Content<'_>, deadline: Option<u64>) -> Self {
        let (flag, inline, object) = match content {
            Content::Text(text) => (0, text, None),
            Content::Packed(packed) => (IS_STRUCTURED, packed.0, None),
            Content::Object(object) => (IS_STRUCTURED, &[][..], Some(object)),
        };
        assert!(key.len() <= MAX_KEY_BYTES && inline.len() <= MAX_INLINE_BYTES);
        let bits = key.len() as u64
            | (inline.len() as u64) << INLINE_SHIFT
            | deadline.map_or(0, |_| HAS_DEADLINE)
            | flag;
        assert_eq!(has_object(bits), object.is_some(), "a packed value has a header");
        // SAFETY: the layout is not empty. Each part is written at its offset within the layout,
        // and the offsets of the header, the deadline and the box are multiples of 8.
        unsafe {
            let Some(start) = NonNull::new(alloc::alloc(layout(bits))) else {
                alloc::handle_alloc_error(layout(bits))
            };
            start.cast().write(Header { next: None, bits: Cell::new(bits) });
            if let Some(deadline) = deadline {
                start.add(size_of::<Header>()).cast().write(deadline);
            }
            if let Some(object) = object {
                start.add(object_offset(bits)).cast().write(object);
            }
            let bytes = start.add(key_offset(bits)).as_ptr();
            bytes.copy_from_nonoverlapping(key.as_ptr(), key.len());
            bytes.add(key.len()).copy_from_nonoverlapping(inline.as_ptr(), inline.len());
            Self(start.cast())
        }
    }

    fn header(&self) -> &Header {
        // SAFETY: the header is initialised, and lives as long as `self`.
        unsafe { self.0.as_ref() }
    }

    fn bits(&self) -> u64 {
        self.header().bits.get()
    }

    /// A pointer to the part at `offset`. Creating it is safe; the caller justifies its use.
    fn part<T>(&self, offset: usize) -> *mut T {
        self.0.as_ptr().wrapping_byte_add(offset).cast()
    }

    pub(crate) fn next(&self) -> Option<&Self> {
        self.header().next.as_ref()
    }

    pub(crate) fn next_mut(&mut self) -> &mut Link {
        // SAFETY: the header is initialised, and `self` is borrowed exclusively.
        unsafe { &mut self.0.as_mut().next }
    }

    pub(crate) fn key(&self) -> &[u8] {
        let bits = self.bits();
        // SAFETY: `new` wrote the key there.
        unsafe { slice::from_raw_parts(self.part(key_offset(bits)), key_length(bits)) }
    }

    fn inline(&self) -> &[u8] {
        let bits = self.bits();
        let start = self.part(key_offset(bits) + key_length(bits));
        // SAFETY: `new` wrote the inline value there.
        unsafe { slice::from_raw_parts(start, inline_length(bits)) }
    }

    pub(crate) fn deadline_ms(&self) -> Option<u64> {
        // SAFETY: the flag shows that `new` wrote a deadline there.
        (self.bits() & HAS_DEADLINE != 0).then(|| unsafe { *self.part(size_of::<Header>()) })
    }

    fn object_pointer(&self) -> Option<*mut Box<Object>> {
        has_object(self.bits()).then(|| self.part(object_offset(self.bits())))
    }

    fn object_ref(&self) -> Option<&Object> {
        // SAFETY: the flag shows that `new` wrote a box there.
        self.object_pointer().map(|object| unsafe { &**object })
    }

    pub(crate) fn object_mut(&mut self) -> Option<&mut Object> {
        // SAFETY: the flag shows that `new` wrote a box there, and `self` is borrowed exclusively.
        self.object_pointer().map(|object| unsafe { &mut **object })
    }

    /// Moves the object out, and leaves an empty string in its place.
    pub(crate) fn take_object(&mut self) -> Option<Object> {
        self.object_mut().map(|object| std::mem::replace(object, Object::Text(Vec::new())))
    }

    pub(crate) fn as_packed(&self) -> Option<Packed<'_>> {
        let bits = self.bits();
        (bits & IS_STRUCTURED != 0 && !has_object(bits)).then(|| Packed(self.inline()))
    }

    #[inline]
    pub(crate) fn value(&self) -> Value<'_> {
        match self.as_packed() {
            Some(packed) if packed.is_hash() => Value::Hash(Fields::Packed(packed)),
            Some(packed) => Value::Set(Fields::Packed(packed)),
            None => self.object_ref().map_or_else(|| Value::Text(self.inline()), Object::value),
        }
    }

    /// The value of a hash's field, which is always a string.
    pub(crate) fn field_value(&self) -> &[u8] {
        if let Value::Text(text) = self.value() { text } else { &[] }
    }

    /// A new entry that takes over this entry's value.
    pub(crate) fn rebuild(&mut self, key: &[u8], deadline_ms: Option<u64>) -> Self {
        let content = match self.take_object() {
            Some(object) => Content::Object(Box::new(object)),
            None => self.as_packed().map_or(Content::Text(self.inline()), Content::Packed),
        };
        Self::new(key, content, deadline_ms)
    }

    /// A key exists for the whole millisecond of its deadline, so rounding never shortens it.
    pub(crate) fn is_expired(&self, now_ms: u64) -> bool {
        self.deadline_ms().is_some_and(|deadline_ms| deadline_ms < now_ms)
    }

    /// 24 bits in which the eviction policy records the use of the key.
    pub(crate) fn usage(&self) -> u32 {
        (self.bits() >> USAGE_SHIFT) as u32
    }

    pub(crate) fn set_usage(&self, usage: u32) {
        let layout_bits = self.bits() & ((1 << USAGE_SHIFT) - 1);
        self.header().bits.set(layout_bits | u64::from(usage) << USAGE_SHIFT);
    }

    /// The memory of the entry and its value. Takes constant time.
    pub(crate) fn bytes(&self) -> usize {
        let contents = self.object_ref().map(Object::bytes);
        allocated(layout(self.bits()).size())
            + contents.map_or(0, |bytes| bytes + allocated(size_of::<Object>()))
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        let layout = layout(self.bits());
        // SAFETY: the box and the header are initialised and dropped once. The layout is the one
        // that `new` allocated, because the bits that determine it never change.
        unsafe {
            if let Some(object) = self.object_pointer() {
                object.drop_in_place();
            }
            self.0.drop_in_place();
            alloc::dealloc(self.0.as_ptr().cast(), layout);
        }
    }
}
