//! Bounds the memory that a value from a client takes once it is decoded.
//!
//! A string takes its own length. But an element of a list can take two bytes in a message and a
//! hundred in memory. Every element has a tag, a length or a number, so those bytes are counted.

use core::cell::Cell;

use postcard::Deserializer;
use postcard::de_flavors::{Flavor, Slice};
use serde::de::DeserializeOwned;

use crate::Malformed;

/// Checks that an encoded `T` has at most `max_bytes` outside its strings and byte strings. Decodes
/// no further than that, and leaves other faults to [`decode`](crate::decode).
/// Fails with [`Malformed`] if the value has more.
pub fn check_density<T: DeserializeOwned>(bytes: &[u8], max_bytes: usize) -> Result<(), Malformed> {
    if bytes.len() <= max_bytes {
        return Ok(());
    }
    let count = Cell::new(0);
    let input = Counting { input: Slice::new(bytes), count: &count, max_bytes };
    T::deserialize(&mut Deserializer::from_flavor(input)).ok();
    if count.get() > max_bytes {
        return Err(Malformed("the request has too many elements".into()));
    }
    Ok(())
}

struct Counting<'de> {
    input: Slice<'de>,
    count: &'de Cell<usize>,
    max_bytes: usize,
}

impl<'de> Flavor<'de> for Counting<'de> {
    type Remainder = ();
    type Source = &'de [u8];

    fn pop(&mut self) -> postcard::Result<u8> {
        self.count.set(self.count.get() + 1);
        if self.count.get() > self.max_bytes {
            return Err(postcard::Error::DeserializeUnexpectedEnd);
        }
        self.input.pop()
    }

    fn size_hint(&self) -> Option<usize> {
        self.input.size_hint()
    }

    fn try_take_n(&mut self, count: usize) -> postcard::Result<&'de [u8]> {
        self.input.try_take_n(count)
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}
