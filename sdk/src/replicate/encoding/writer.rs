//! Writes a value with names. Each value begins with a [`tag`].
//!
//! A name is a varint: 0 ends a struct, 1 precedes a new name, and `2 + n` repeats the `n`th name of the value.
//! A name is followed by its aliases, so that an older program reads a renamed field or variant. The writer
//! finds them by following the schema along with the value, because two types may have the same name.

use std::ptr;

use serde::ser::{self, Serialize};

use super::schema::{Member, NO_SHAPE, Note, Schema, Shape, ShapeId};
use super::{Mismatch, NAMED};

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
pub(super) const ALIAS: char = '\0';

type Written = Result<(), Mismatch>;

pub(super) struct Writer<'a> {
    pub(super) out: Vec<u8>,
    /// The names that were written, each with the part whose aliases it had.
    names: Vec<(&'a str, Option<&'a Member>)>,
    schema: &'a Schema,
    /// The shape of the next value.
    next: ShapeId,
    /// The sum of the positions of all variants. The sum distinguishes variants that share a name.
    pub(super) variant_sum: u32,
    /// The first field that the type reads, and whose value was not offered.
    pub(super) lost_field: Option<Mismatch>,
    /// The writer fails in the first field that ends after this offset.
    pub(super) stop_at: usize,
}

#[inline]
fn put_varint(out: &mut Vec<u8>, mut number: u128) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

pub(super) fn zigzag(number: i128) -> u128 {
    (number << 1 ^ number >> 127) as u128
}

impl<'a> Writer<'a> {
    pub(super) fn new(schema: &'a Schema, version: u32) -> Self {
        let mut out = Vec::with_capacity(256);
        out.push(NAMED);
        put_varint(&mut out, version.into());
        Self {
            out,
            names: Vec::new(),
            schema,
            next: 0,
            variant_sum: 0,
            lost_field: None,
            stop_at: usize::MAX,
        }
    }

    /// Appends the body of another value, as if it were the first.
    pub(super) fn append(&mut self, value: &impl Serialize) -> Written {
        self.names.clear();
        self.variant_sum = 0;
        self.value(0, value)
    }

    fn value<T: Serialize + ?Sized>(&mut self, shape: ShapeId, value: &T) -> Written {
        self.next = shape;
        value.serialize(self)
    }

    #[inline]
    pub(super) fn put(&mut self, tag: u8, bytes: &[u8]) -> Written {
        self.out.push(tag);
        self.out.extend_from_slice(bytes);
        Ok(())
    }

    #[inline]
    pub(super) fn number(&mut self, tag: u8, number: u128) -> Written {
        self.out.push(tag);
        put_varint(&mut self.out, number);
        Ok(())
    }

    pub(super) fn sized(&mut self, tag: u8, bytes: &[u8]) -> Written {
        self.out.push(tag);
        put_varint(&mut self.out, bytes.len() as u128);
        self.out.extend_from_slice(bytes);
        Ok(())
    }

    pub(super) fn name(&mut self, name: &'a str, part: Option<&'a Member>) {
        let part = part.filter(|part| part.names.len() > 1);

        // A name that exists at two addresses is merely written twice.
        let is_it = |(known, of): &(&str, Option<&Member>)| {
            ptr::eq(*known, name) && of.map(ptr::from_ref) == part.map(ptr::from_ref)
        };
        if let Some(position) = self.names.iter().position(is_it) {
            return put_varint(&mut self.out, 2 + position as u128);
        }

        self.names.push((name, part));
        self.out.push(1);

        // The own name comes first. A reader may still have an alias as a part of its own.
        let names = part.map_or(&[][..], |part| &part.names);
        let aliases = names.iter().filter(|alias| *alias != name);
        let aliases_length: usize = aliases.clone().map(|alias| 1 + alias.len()).sum();
        put_varint(&mut self.out, (name.len() + aliases_length) as u128);
        self.out.extend_from_slice(name.as_bytes());
        for alias in aliases {
            self.out.push(ALIAS as u8);
            self.out.extend_from_slice(alias.as_bytes());
        }
    }

    pub(super) fn variant(&mut self, name: &'a str, part: Option<&'a Member>) {
        self.out.push(tag::VARIANT);
        self.name(name, part);
    }

    fn enter_variant(&mut self, position: u32, name: &'a str) -> &mut Self {
        let part = find(self.schema.shape(self.next), position as usize, name);
        self.variant(name, part);
        self.variant_sum = self.variant_sum.wrapping_add(position);
        self.next = part.map_or(NO_SHAPE, |part| part.shape);
        self
    }

    /// Returns the offset for [`end_list`](Self::end_list).
    pub(super) fn begin_list(&mut self) -> usize {
        self.out.push(tag::LIST);
        self.out.len() - 1
    }

    pub(super) fn end_list(&mut self, start: usize) -> Written {
        let (pairs, odd) = self.out[start + 1..].as_chunks::<2>();
        if !odd.is_empty() || pairs.iter().any(|[tag, _]| *tag != tag::BYTE) {
            return self.put(tag::END, &[]);
        }

        // With a tag for each item, a `Vec<u8>` would take twice its size.
        let bytes = Vec::from_iter(pairs.iter().map(|[_, byte]| *byte));
        self.out.truncate(start);
        self.sized(tag::BYTES, &bytes)
    }

    #[inline]
    fn begin(&mut self, tag: u8) -> Result<Parts<'_, 'a>, Mismatch> {
        let start = self.out.len();
        self.out.push(tag);
        let id = self.next;
        Ok(Parts { shape: self.schema.shape(id), id, start, count: 0, missed: None, writer: self })
    }

    /// Begins a tuple struct or a tuple variant, of which `length` items will be written.
    fn begin_tuple(&mut self, name: &str, length: usize) -> Result<Parts<'_, 'a>, Mismatch> {
        // Items have no names, so the next one would be read in the place of an omitted one.
        if matches!(self.schema.shape(self.next), Shape::Tuple(items) if length < items.len()) {
            let lost = Mismatch::new("a field without a name is read, but not always written");
            self.lost_field.get_or_insert(lost.within(|| name));
        }
        self.begin(tag::LIST)
    }
}

/// The field or variant of this name, which is usually at `position`.
fn find<'a>(shape: &'a Shape, position: usize, name: &str) -> Option<&'a Member> {
    let (Shape::Struct(_, parts) | Shape::Enum(_, parts)) = shape else { return None };
    let is_it = |part: &&Member| part.names.iter().any(|own| own == name);
    parts.get(position).filter(is_it).or_else(|| parts.iter().find(is_it))
}

/// An unfinished list, map or struct.
pub(super) struct Parts<'w, 'a> {
    writer: &'w mut Writer<'a>,
    id: ShapeId,
    shape: &'a Shape,
    /// The offset of the tag.
    start: usize,
    /// The number of items so far. Of a struct, it counts the fields of the schema, also omitted ones.
    count: usize,
    /// The position of the first field that did not come in its turn.
    missed: Option<usize>,
}

impl<'a> Parts<'_, 'a> {
    fn item<T: Serialize + ?Sized>(&mut self, value: &T) -> Written {
        let shape = match self.shape {
            Shape::List(item) => *item,
            Shape::Tuple(items) => items.get(self.count).copied().unwrap_or(NO_SHAPE),
            Shape::Map(key, value) => *[key, value][self.count % 2],
            _ => NO_SHAPE,
        };
        self.count += 1;
        self.writer.value(shape, value)
    }

    #[inline]
    fn count_field(&mut self, name: &str) -> Option<&'a Member> {
        let Shape::Struct(_, fields) = self.shape else { return None };
        let field = find(self.shape, self.count, name)?;
        if !ptr::eq(field, fields.as_ptr().wrapping_add(self.count)) {
            self.missed.get_or_insert(self.count);
        }
        self.count += 1;
        Some(field)
    }

    fn field<T: Serialize + ?Sized>(&mut self, name: &'a str, value: &T) -> Written {
        let field = self.count_field(name);
        self.writer.name(name, field);
        self.writer.value(field.map_or(NO_SHAPE, |field| field.shape), value)?;
        match self.shape {
            Shape::Struct(owner, _) if self.writer.out.len() > self.writer.stop_at => {
                Err(Mismatch::new("the writer stops here").within(|| format!("{owner}.{name}")))
            }
            _ => Ok(()),
        }
    }

    fn end_struct(self) -> Written {
        // A field with `skip_serializing` is read as its default, and no comparison of what is written
        // shows that. Hand-written types may omit a default without calling `skip_field`.
        if let Shape::Struct(owner, fields) = self.shape
            && self.count < fields.len()
            && self.writer.schema.has(self.id, Note::Derived)
        {
            let name = fields[self.missed.unwrap_or(self.count)].name();
            let lost = Mismatch::new(format!(
                "the field `{name}` is read, but never written by that name"
            ));
            self.writer.lost_field.get_or_insert(lost.within(|| owner));
        }
        self.writer.put(tag::END, &[])
    }
}

macro_rules! numbers {
    ($tag:ident, $convert:expr, $($method:ident: $type:ty),*) => {$(
        fn $method(self, value: $type) -> Written {
            self.number(tag::$tag, $convert(value.into()))
        }
    )*};
}

impl<'w, 'a> ser::Serializer for &'w mut Writer<'a> {
    type Ok = ();
    type Error = Mismatch;
    type SerializeSeq = Parts<'w, 'a>;
    type SerializeTuple = Parts<'w, 'a>;
    type SerializeTupleStruct = Parts<'w, 'a>;
    type SerializeTupleVariant = Parts<'w, 'a>;
    type SerializeMap = Parts<'w, 'a>;
    type SerializeStruct = Parts<'w, 'a>;
    type SerializeStructVariant = Parts<'w, 'a>;

    numbers!(UNSIGNED, std::convert::identity, serialize_u16: u16, serialize_u32: u32, serialize_u64: u64, serialize_u128: u128);
    numbers!(SIGNED, zigzag, serialize_i8: i8, serialize_i16: i16, serialize_i32: i32, serialize_i64: i64, serialize_i128: i128);

    fn is_human_readable(&self) -> bool {
        false
    }

    fn serialize_bool(self, value: bool) -> Written {
        self.put(if value { tag::TRUE } else { tag::FALSE }, &[])
    }

    #[inline]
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
        self.out.push(tag::SOME);
        match self.schema.shape(self.next) {
            Shape::Option(inner) => self.value(*inner, value),
            _ => self.value(NO_SHAPE, value),
        }
    }

    fn serialize_unit(self) -> Written {
        self.put(tag::UNIT, &[])
    }

    fn serialize_unit_struct(self, _: &str) -> Written {
        self.serialize_unit()
    }

    fn serialize_unit_variant(self, _: &str, position: u32, name: &'static str) -> Written {
        self.enter_variant(position, name).serialize_unit()
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &str, value: &T) -> Written {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &str,
        position: u32,
        name: &'static str,
        value: &T,
    ) -> Written {
        value.serialize(self.enter_variant(position, name))
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Parts<'w, 'a>, Mismatch> {
        self.begin(tag::LIST)
    }

    fn serialize_tuple(self, _: usize) -> Result<Parts<'w, 'a>, Mismatch> {
        self.begin(tag::LIST)
    }

    fn serialize_tuple_struct(self, name: &str, length: usize) -> Result<Parts<'w, 'a>, Mismatch> {
        self.begin_tuple(name, length)
    }

    fn serialize_tuple_variant(
        self,
        _: &str,
        position: u32,
        name: &'static str,
        length: usize,
    ) -> Result<Parts<'w, 'a>, Mismatch> {
        self.enter_variant(position, name).begin_tuple(name, length)
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Parts<'w, 'a>, Mismatch> {
        self.begin(tag::MAP)
    }

    fn serialize_struct(self, _: &str, _: usize) -> Result<Parts<'w, 'a>, Mismatch> {
        self.begin(tag::STRUCT)
    }

    fn serialize_struct_variant(
        self,
        _: &str,
        position: u32,
        name: &'static str,
        _: usize,
    ) -> Result<Parts<'w, 'a>, Mismatch> {
        self.enter_variant(position, name).begin(tag::STRUCT)
    }
}

macro_rules! lists {
    ($($trait:ident: $method:ident),*) => {$(
        impl ser::$trait for Parts<'_, '_> {
            type Ok = ();
            type Error = Mismatch;

            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Written {
                self.item(value)
            }

            fn end(self) -> Written {
                self.writer.end_list(self.start)
            }
        }
    )*};
}
lists!(SerializeSeq: serialize_element, SerializeTuple: serialize_element);
lists!(SerializeTupleStruct: serialize_field, SerializeTupleVariant: serialize_field);

macro_rules! structs {
    ($($trait:ident),*) => {$(
        impl ser::$trait for Parts<'_, '_> {
            type Ok = ();
            type Error = Mismatch;

            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Written {
                self.field(name, value)
            }

            fn skip_field(&mut self, name: &'static str) -> Written {
                self.count_field(name);
                Ok(())
            }

            fn end(self) -> Written {
                self.end_struct()
            }
        }
    )*};
}
structs!(SerializeStruct, SerializeStructVariant);

impl ser::SerializeMap for Parts<'_, '_> {
    type Ok = ();
    type Error = Mismatch;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Written {
        self.item(key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Written {
        self.item(value)
    }

    fn end(self) -> Written {
        self.writer.put(tag::END, &[])
    }
}
