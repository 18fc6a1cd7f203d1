//! Jute, ZooKeeper's encoding: big-endian numbers, and lengths before buffers, texts and lists.

use alloc::vec::Vec;

use crate::Error;

/// Decodes values from the front of a slice. Every failure is [`Error::Marshalling`].
#[derive(Clone, Copy, Debug)]
pub struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    pub fn take(&mut self, count: usize) -> Result<&'a [u8], Error> {
        self.0.split_off(..count).ok_or(Error::Marshalling)
    }

    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        self.take(N)?.try_into().map_err(|_| Error::Marshalling)
    }

    pub fn int(&mut self) -> Result<i32, Error> {
        self.array().map(i32::from_be_bytes)
    }

    pub fn long(&mut self) -> Result<i64, Error> {
        self.array().map(i64::from_be_bytes)
    }

    pub fn unsigned(&mut self) -> Result<u64, Error> {
        self.array().map(u64::from_be_bytes)
    }

    pub fn boolean(&mut self) -> Result<bool, Error> {
        Ok(self.array::<1>()? != [0])
    }

    /// A length of -1 means null, which clients distinguish from an empty buffer.
    pub fn buffer(&mut self) -> Result<Option<&'a [u8]>, Error> {
        match self.int()? {
            -1 => Ok(None),
            length => self.take(length.try_into().map_err(|_| Error::Marshalling)?).map(Some),
        }
    }

    /// A buffer in which null counts as empty.
    pub fn bytes(&mut self) -> Result<&'a [u8], Error> {
        self.buffer().map(Option::unwrap_or_default)
    }

    /// Invalid UTF-8 becomes a replacement character, which no valid path contains.
    pub fn text(&mut self) -> Result<&'a str, Error> {
        Ok(str::from_utf8(self.bytes()?).unwrap_or("/\u{fffd}"))
    }

    /// A null list counts as empty. The announced length reserves no memory.
    pub fn list<T>(
        &mut self,
        mut item: impl FnMut(&mut Self) -> Result<T, Error>,
    ) -> Result<Vec<T>, Error> {
        (0..self.int()?).map(|_| item(self)).collect()
    }
}

/// Appends values to a buffer.
pub trait Writer: Sized {
    /// Appends bytes without a length.
    fn raw(&mut self, bytes: &[u8]) -> &mut Self;

    /// Appends the output of `write`, preceded by its length.
    fn frame(&mut self, write: impl FnOnce(&mut Self)) -> &mut Self;

    fn list<I: IntoIterator>(
        &mut self,
        items: I,
        write: impl FnMut(&mut Self, I::Item),
    ) -> &mut Self;

    fn int(&mut self, value: i32) -> &mut Self {
        self.raw(&value.to_be_bytes())
    }

    fn long(&mut self, value: i64) -> &mut Self {
        self.raw(&value.to_be_bytes())
    }

    fn unsigned(&mut self, value: u64) -> &mut Self {
        self.raw(&value.to_be_bytes())
    }

    fn boolean(&mut self, value: bool) -> &mut Self {
        self.raw(&[value.into()])
    }

    fn buffer(&mut self, bytes: Option<&[u8]>) -> &mut Self {
        match bytes {
            Some(bytes) => self.bytes(bytes),
            None => self.int(-1),
        }
    }

    fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.int(bytes.len() as i32).raw(bytes)
    }

    fn text(&mut self, text: &str) -> &mut Self {
        self.bytes(text.as_bytes())
    }

    fn texts<'a>(&mut self, texts: impl IntoIterator<Item = &'a str>) -> &mut Self {
        self.list(texts, |out, text| {
            out.text(text);
        })
    }
}

impl Writer for Vec<u8> {
    fn raw(&mut self, bytes: &[u8]) -> &mut Self {
        self.extend_from_slice(bytes);
        self
    }

    fn frame(&mut self, write: impl FnOnce(&mut Self)) -> &mut Self {
        let start = self.len();
        write(self.int(0));
        let length = (self.len() - start - 4) as i32;
        self[start..start + 4].copy_from_slice(&length.to_be_bytes());
        self
    }

    fn list<I: IntoIterator>(
        &mut self,
        items: I,
        mut write: impl FnMut(&mut Self, I::Item),
    ) -> &mut Self {
        let start = self.len();
        self.int(0);
        let mut count: i32 = 0;
        for item in items {
            write(self, item);
            count += 1;
        }
        self[start..start + 4].copy_from_slice(&count.to_be_bytes());
        self
    }
}
