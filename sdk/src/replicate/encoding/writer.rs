//! Writes a value with names. Each value begins with a [`tag`].
//!
//! A name is a varint: 0 ends a struct, 1 precedes a new name, and `2 + n` repeats the `n`th name of the value.
//! In a result, a name includes its aliases. A client would otherwise take a renamed field for a new one.

use serde::ser::{self, Serialize};

use super::Mismatch;

pub(super) mod tag {
    //! The first byte of a value.

    /// Ends a list or a map.
    pub(crate) const END: u8 = 0;
    pub(crate) const UNIT: u8 = 1;
    pub(crate) const FALSE: u8 = 2;
    pub(crate) const TRUE: u8 = 3;
    pub(crate) const BYTE: u8 = 4;
    pub(crate) const UNSIGNED: u8 = 5;
    /// Precedes a varint in zigzag order.
    pub(crate) const SIGNED: u8 = 6;
    pub(crate) const F32: u8 = 7;
    pub(crate) const F64: u8 = 8;
    pub(crate) const TEXT: u8 = 9;
    /// Bytes, and also a list or a tuple of bytes.
    pub(crate) const BYTES: u8 = 10;
    pub(crate) const NONE: u8 = 11;
    pub(crate) const SOME: u8 = 12;
    /// A list or a tuple.
    pub(crate) const LIST: u8 = 13;
    pub(crate) const MAP: u8 = 14;
    pub(crate) const STRUCT: u8 = 15;
    /// Precedes a name and a value.
    pub(crate) const VARIANT: u8 = 16;
}

/// Separates the aliases within a name.
pub(super) const ALIAS: &str = "\0";

type Written = Result<(), Mismatch>;

pub(super) struct Writer<'a> {
    pub(super) out: Vec<u8>,
    names: Vec<&'a str>,
    /// The offsets of the tags of the unfinished lists.
    lists: Vec<usize>,
    /// The names of the unfinished structs.
    structs: Vec<&'a str>,
    /// See [`Schema::aliases`](super::Schema::aliases).
    pub(super) aliases: &'a [(String, String)],
}

pub(super) fn put_varint(out: &mut Vec<u8>, mut number: u128) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

pub(super) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_varint(out, bytes.len() as u128);
    out.extend_from_slice(bytes);
}

pub(super) fn zigzag(number: i128) -> u128 {
    (number << 1 ^ number >> 127) as u128
}

impl<'a> Writer<'a> {
    pub(super) fn new(form: u8, version: u32) -> Self {
        let mut out = Vec::with_capacity(128);
        out.push(form);
        put_varint(&mut out, version.into());
        Self { out, names: Vec::new(), lists: Vec::new(), structs: Vec::new(), aliases: &[] }
    }

    pub(super) fn finish(self) -> Vec<u8> {
        self.out
    }

    pub(super) fn put(&mut self, tag: u8, bytes: &[u8]) -> Written {
        self.out.push(tag);
        self.out.extend_from_slice(bytes);
        Ok(())
    }

    pub(super) fn number(&mut self, tag: u8, number: u128) -> Written {
        self.out.push(tag);
        put_varint(&mut self.out, number);
        Ok(())
    }

    pub(super) fn sized(&mut self, tag: u8, bytes: &[u8]) -> Written {
        self.out.push(tag);
        put_bytes(&mut self.out, bytes);
        Ok(())
    }

    pub(super) fn name(&mut self, name: &'a str) {
        // A name that exists at two addresses is merely written twice.
        match self.names.iter().position(|known| std::ptr::eq(*known, name)) {
            Some(position) => put_varint(&mut self.out, 2 + position as u128),
            None => {
                self.names.push(name);
                self.out.push(1);
                put_bytes(&mut self.out, name.as_bytes());
            }
        }
    }

    fn with_aliases(&self, owner: &str, name: &'a str) -> &'a str {
        let is_it = |(of, names): &&(String, String)| {
            of == owner && names.split(ALIAS).any(|one| one == name)
        };
        self.aliases.iter().find(is_it).map_or(name, |(_, names)| names)
    }

    fn variant_of(&mut self, owner: &str, name: &'a str) -> &mut Self {
        self.variant(self.with_aliases(owner, name))
    }

    pub(super) fn variant(&mut self, name: &'a str) -> &mut Self {
        self.out.push(tag::VARIANT);
        self.name(name);
        self
    }

    pub(super) fn begin_list(&mut self) -> &mut Self {
        self.lists.push(self.out.len());
        self.out.push(tag::LIST);
        self
    }

    pub(super) fn end_list(&mut self) -> Written {
        let start = self.lists.pop().expect("a list ends after it has begun");
        let (pairs, odd) = self.out[start + 1..].as_chunks::<2>();
        if !odd.is_empty() || pairs.iter().any(|[tag, _]| *tag != tag::BYTE) {
            return self.put(tag::END, &[]);
        }

        // With a tag for each item, a `Vec<u8>` would take twice its size.
        let bytes = Vec::from_iter(pairs.iter().map(|[_, byte]| *byte));
        self.out.truncate(start);
        self.sized(tag::BYTES, &bytes)
    }
}

macro_rules! numbers {
    ($tag:ident, $convert:expr, $($method:ident: $type:ty),*) => {$(
        fn $method(self, value: $type) -> Written {
            self.number(tag::$tag, $convert(value.into()))
        }
    )*};
}

impl ser::Serializer for &mut Writer<'_> {
    type Ok = ();
    type Error = Mismatch;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    numbers!(UNSIGNED, std::convert::identity, serialize_u16: u16, serialize_u32: u32, serialize_u64: u64, serialize_u128: u128);
    numbers!(SIGNED, zigzag, serialize_i8: i8, serialize_i16: i16, serialize_i32: i32, serialize_i64: i64, serialize_i128: i128);

    fn is_human_readable(&self) -> bool {
        false
    }

    fn serialize_bool(self, value: bool) -> Written {
        self.put(if value { tag::TRUE } else { tag::FALSE }, &[])
    }

    fn serialize_u8(self, value: u8) -> Written {
        self.put(tag::BYTE, &[value])
    }

    fn serialize_f32(self, value: f32) -> Written {
        self.put(tag::F32, &value.to_le_bytes())
    }

    fn serialize_f64(self, value: f64) -> Written {
        self.put(tag::F64, &value.to_le_bytes())
    }

    fn serialize_char(self, value: char) -> Written {
        self.serialize_str(value.encode_utf8(&mut [0; 4]))
    }

    fn serialize_str(self, value: &str) -> Written {
        self.sized(tag::TEXT, value.as_bytes())
    }

    fn serialize_bytes(self, value: &[u8]) -> Written {
        self.sized(tag::BYTES, value)
    }

    fn serialize_none(self) -> Written {
        self.put(tag::NONE, &[])
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Written {
        self.put(tag::SOME, &[]).and_then(|()| value.serialize(self))
    }

    fn serialize_unit(self) -> Written {
        self.put(tag::UNIT, &[])
    }

    fn serialize_unit_struct(self, _: &str) -> Written {
        self.serialize_unit()
    }

    fn serialize_unit_variant(self, owner: &str, _: u32, name: &'static str) -> Written {
        self.variant_of(owner, name).serialize_unit()
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &str, value: &T) -> Written {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        owner: &str,
        _: u32,
        name: &'static str,
        value: &T,
    ) -> Written {
        value.serialize(self.variant_of(owner, name))
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Self, Mismatch> {
        Ok(self.begin_list())
    }

    fn serialize_tuple(self, _: usize) -> Result<Self, Mismatch> {
        Ok(self.begin_list())
    }

    fn serialize_tuple_struct(self, _: &str, _: usize) -> Result<Self, Mismatch> {
        Ok(self.begin_list())
    }

    fn serialize_tuple_variant(
        self,
        owner: &str,
        _: u32,
        name: &'static str,
        _: usize,
    ) -> Result<Self, Mismatch> {
        Ok(self.variant_of(owner, name).begin_list())
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Self, Mismatch> {
        self.put(tag::MAP, &[]).map(|()| self)
    }

    fn serialize_struct(self, name: &'static str, _: usize) -> Result<Self, Mismatch> {
        self.structs.push(name);
        self.put(tag::STRUCT, &[]).map(|()| self)
    }

    fn serialize_struct_variant(
        self,
        owner: &str,
        _: u32,
        name: &'static str,
        length: usize,
    ) -> Result<Self, Mismatch> {
        self.variant_of(owner, name).serialize_struct(name, length)
    }
}

macro_rules! lists {
    ($($trait:ident: $method:ident),*) => {$(
        impl ser::$trait for &mut Writer<'_> {
            type Ok = ();
            type Error = Mismatch;

            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Written {
                value.serialize(&mut **self)
            }

            fn end(self) -> Written {
                self.end_list()
            }
        }
    )*};
}
lists!(SerializeSeq: serialize_element, SerializeTuple: serialize_element);
lists!(SerializeTupleStruct: serialize_field, SerializeTupleVariant: serialize_field);

macro_rules! structs {
    ($($trait:ident),*) => {$(
        impl ser::$trait for &mut Writer<'_> {
            type Ok = ();
            type Error = Mismatch;

            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Written {
                let owner = self.structs.last().expect("a field is within a struct");
                self.name(self.with_aliases(owner, name));
                value.serialize(&mut **self)
            }

            fn end(self) -> Written {
                self.structs.pop();
                self.put(tag::END, &[])
            }
        }
    )*};
}
structs!(SerializeStruct, SerializeStructVariant);

impl ser::SerializeMap for &mut Writer<'_> {
    type Ok = ();
    type Error = Mismatch;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Written {
        key.serialize(&mut **self)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Written {
        value.serialize(&mut **self)
    }

    fn end(self) -> Written {
        self.put(tag::END, &[])
    }
}
