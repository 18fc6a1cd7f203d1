//! Reads a value with names. The type decides what comes next, and any other value is an error.

use serde::de::value::BorrowedStrDeserializer;
use serde::de::{self, DeserializeSeed, Visitor};

use super::Mismatch;
use super::writer::{ALIAS, tag};

/// Maximum nesting of values, which bounds the stack.
pub(super) const MAX_DEPTH: usize = 256;

/// The treatment of a field that the type lacks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unknown {
    /// For states and requests. A replica that ignored a field would differ from the others.
    Refuse,
    /// For results, so that a client keeps working when they gain a field.
    Skip,
}

type Read<T> = Result<T, Mismatch>;

pub(super) struct Reader<'de> {
    rest: &'de [u8],
    names: Vec<&'de str>,
    depth: usize,
    /// The number of further items in the current list, if that is one of bytes without tags.
    packed: Option<usize>,
    pub(super) unknown: Unknown,
}

pub(super) fn unknown(kind: &str, name: &str) -> Mismatch {
    Mismatch::new(format!(
        "the {kind} `{}` is unknown",
        name.replace(ALIAS, "` or `").escape_debug()
    ))
}

/// The name that a type has for a written one.
fn among(known: &[&'static str], written: &str) -> Option<&'static str> {
    let find = |name: &str| known.iter().copied().find(|known| *known == name);
    find(written).or_else(|| written.split(ALIAS).find_map(find))
}

fn other_type(expected: &str) -> Mismatch {
    Mismatch::new(format!("the value is not {expected}"))
}

impl<'de> Reader<'de> {
    pub(super) fn new(bytes: &'de [u8], unknown: Unknown) -> Self {
        Self { rest: bytes, names: Vec::new(), depth: 0, packed: None, unknown }
    }

    pub(super) fn rest(&self) -> &'de [u8] {
        self.rest
    }

    pub(super) fn finish(&self) -> Read<()> {
        if self.rest.is_empty() { Ok(()) } else { Err(Mismatch::new("bytes follow the value")) }
    }

    #[inline]
    fn take(&mut self, length: usize) -> Read<&'de [u8]> {
        self.rest.split_off(..length).ok_or_else(|| Mismatch::new("the value ends early"))
    }

    #[inline]
    pub(super) fn byte(&mut self) -> Read<u8> {
        Ok(self.take(1)?[0])
    }

    pub(super) fn array<const N: usize>(&mut self) -> Read<[u8; N]> {
        Ok(self.take(N)?.try_into().expect("this many bytes were taken"))
    }

    #[inline]
    pub(super) fn varint(&mut self) -> Read<u128> {
        let mut number = 0;
        for shift in (0..128).step_by(7) {
            let byte = self.byte()?;
            number |= u128::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(number);
            }
        }
        Err(Mismatch::new("a number is too long"))
    }

    pub(super) fn length(&mut self) -> Read<usize> {
        usize::try_from(self.varint()?).map_err(Mismatch::new)
    }

    /// Bytes that follow their length.
    pub(super) fn sized(&mut self) -> Read<&'de [u8]> {
        self.length().and_then(|length| self.take(length))
    }

    #[inline]
    fn tag(&mut self) -> Read<u8> {
        if self.packed.is_some() { Ok(tag::BYTE) } else { self.byte() }
    }

    /// Reads a tag, and returns its position among the permitted ones.
    #[inline]
    pub(super) fn expect(&mut self, tags: &[u8], expected: &str) -> Read<usize> {
        let found = self.tag()?;
        tags.iter().position(|tag| *tag == found).ok_or_else(|| other_type(expected))
    }

    pub(super) fn integer<T: TryFrom<u128> + TryFrom<i128>>(&mut self) -> Read<T> {
        let number = match self.tag()? {
            tag::BYTE => T::try_from(u128::from(self.byte()?)).ok(),
            tag::UNSIGNED => T::try_from(self.varint()?).ok(),
            tag::SIGNED => {
                let zigzag = self.varint()?;
                T::try_from((zigzag >> 1) as i128 ^ -((zigzag & 1) as i128)).ok()
            }
            _ => return Err(other_type("an integer")),
        };
        number.ok_or_else(|| other_type("in the range of its type"))
    }

    pub(super) fn text(&mut self) -> Read<&'de str> {
        self.expect(&[tag::TEXT], "a text")?;
        str::from_utf8(self.sized()?).map_err(Mismatch::new)
    }

    /// The name of the next field. `None` at the end of a struct.
    pub(super) fn name(&mut self) -> Read<Option<&'de str>> {
        let name = match self.length()? {
            0 => return Ok(None),
            1 => {
                let name = str::from_utf8(self.sized()?).map_err(Mismatch::new)?;
                self.names.push(name);
                Some(name)
            }
            number => self.names.get(number - 2).copied(),
        };
        name.map(Some).ok_or_else(|| Mismatch::new("a name is not defined"))
    }

    pub(super) fn variant(&mut self) -> Read<&'de str> {
        self.expect(&[tag::VARIANT], "a variant")?;
        self.name()?.ok_or_else(|| Mismatch::new("a variant has no name"))
    }

    pub(super) fn begin_list(&mut self) -> Read<()> {
        if self.expect(&[tag::LIST, tag::BYTES], "a list or a tuple")? == 1 {
            self.packed = Some(self.length()?);
        }
        Ok(())
    }

    /// Whether the current list or map has another item. If not, it has ended.
    #[inline]
    pub(super) fn has_item(&mut self) -> Read<bool> {
        if let Some(left) = self.packed {
            self.packed = left.checked_sub(1);
            return Ok(left > 0);
        }
        let has_ended = self.rest.first() == Some(&tag::END);
        self.take(has_ended.into())?;
        Ok(!has_ended)
    }

    pub(super) fn nested<T>(&mut self, read: impl FnOnce(&mut Self) -> Read<T>) -> Read<T> {
        if self.depth == MAX_DEPTH {
            return Err(Mismatch::new("the value is nested too deeply"));
        }
        self.depth += 1;
        let result = read(self);
        self.depth -= 1;
        result
    }

    pub(super) fn skip(&mut self) -> Read<()> {
        self.nested(|reader| match reader.tag()? {
            tag::UNIT | tag::FALSE | tag::TRUE | tag::NONE => Ok(()),
            tag::BYTE => reader.take(1).map(drop),
            tag::F32 => reader.take(4).map(drop),
            tag::F64 => reader.take(8).map(drop),
            tag::UNSIGNED | tag::SIGNED => reader.varint().map(drop),
            tag::TEXT | tag::BYTES => reader.sized().map(drop),
            tag::SOME => reader.skip(),
            tag::VARIANT => reader.name().and_then(|_| reader.skip()),
            tag::LIST | tag::MAP => {
                while reader.has_item()? {
                    reader.skip()?;
                }
                Ok(())
            }
            tag::STRUCT => {
                while reader.name()?.is_some() {
                    reader.skip()?;
                }
                Ok(())
            }
            other => Err(Mismatch::new(format!("the tag {other} is unknown"))),
        })
    }

    /// Gives the items of a list or a map to `visit`, which must take all of them.
    fn items<T>(&mut self, visit: impl FnOnce(&mut Items<'_, 'de>) -> Read<T>) -> Read<T> {
        self.nested(|reader| {
            let mut items = Items { reader, has_ended: false };
            let value = visit(&mut items)?;
            if items.has_ended || !reader.has_item()? {
                Ok(value)
            } else {
                Err(Mismatch::new("the value has more items than its type"))
            }
        })
    }
}

macro_rules! integers {
    ($($method:ident: $visit:ident),*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Read<V::Value> {
            visitor.$visit(self.integer()?)
        }
    )*};
}

/// Defines methods that do what another does.
macro_rules! like {
    ($($method:ident($($type:ty),*) => $other:ident;)*) => {$(
        fn $method<V: Visitor<'de>>(self, $(_: $type,)* visitor: V) -> Result<V::Value, Self::Error> {
            self.$other(visitor)
        }
    )*};
}
pub(super) use like;

impl<'de> de::Deserializer<'de> for &mut Reader<'de> {
    type Error = Mismatch;

    integers!(deserialize_u8: visit_u8, deserialize_u16: visit_u16, deserialize_u32: visit_u32);
    integers!(deserialize_i8: visit_i8, deserialize_i16: visit_i16, deserialize_i32: visit_i32);
    integers!(deserialize_u64: visit_u64, deserialize_u128: visit_u128);
    integers!(deserialize_i64: visit_i64, deserialize_i128: visit_i128);
    like! {
        deserialize_string() => deserialize_str;
        deserialize_byte_buf() => deserialize_bytes;
        deserialize_unit_struct(&str) => deserialize_unit;
        deserialize_tuple(usize) => deserialize_seq;
        deserialize_tuple_struct(&str, usize) => deserialize_seq;
        deserialize_identifier() => deserialize_any;
        deserialize_ignored_any() => deserialize_any;
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    // Types that need this would drop unknown fields unseen, or take one variant for another.
    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Read<V::Value> {
        Err(Mismatch::new(super::UNSUPPORTED))
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Read<V::Value> {
        visitor.visit_bool(self.expect(&[tag::FALSE, tag::TRUE], "a bool")? == 1)
    }

    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Read<V::Value> {
        self.expect(&[tag::F32], "an f32")?;
        visitor.visit_f32(f32::from_le_bytes(self.array()?))
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Read<V::Value> {
        self.expect(&[tag::F64], "an f64")?;
        visitor.visit_f64(f64::from_le_bytes(self.array()?))
    }

    fn deserialize_char<V: Visitor<'de>>(self, visitor: V) -> Read<V::Value> {
        visitor.visit_char(self.text()?.parse().map_err(Mismatch::new)?)
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Read<V::Value> {
        visitor.visit_borrowed_str(self.text()?)
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Read<V::Value> {
        self.expect(&[tag::BYTES], "a string of bytes")?;
        visitor.visit_borrowed_bytes(self.sized()?)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Read<V::Value> {
        match self.expect(&[tag::NONE, tag::SOME], "an option")? {
            0 => visitor.visit_none(),
            _ => self.nested(|reader| visitor.visit_some(reader)),
        }
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Read<V::Value> {
        self.expect(&[tag::UNIT], "empty").and_then(|_| visitor.visit_unit())
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Read<V::Value> {
        self.nested(|reader| visitor.visit_newtype_struct(reader))
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Read<V::Value> {
        self.begin_list()?;
        self.items(|items| visitor.visit_seq(items))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Read<V::Value> {
        self.expect(&[tag::MAP], "a map")?;
        self.items(|items| visitor.visit_map(items))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        known: &'static [&'static str],
        visitor: V,
    ) -> Read<V::Value> {
        let read = self.expect(&[tag::STRUCT], "a struct").and_then(|_| {
            self.nested(|reader| visitor.visit_map(Fields { reader, name, known, field: "" }))
        });
        read.map_err(|error| error.within(|| name))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        known: &'static [&'static str],
        visitor: V,
    ) -> Read<V::Value> {
        // The check comes first, because `#[serde(other)]` would accept any name.
        let variant = self
            .variant()
            .and_then(|variant| among(known, variant).ok_or_else(|| unknown("variant", variant)));
        let variant = variant.map_err(|error| error.within(|| name))?;
        let read = self.nested(|reader| visitor.visit_enum(Variant { reader, name: variant }));
        read.map_err(|error| error.within(|| format!("{name}::{variant}")))
    }
}

struct Items<'a, 'de> {
    reader: &'a mut Reader<'de>,
    has_ended: bool,
}

impl<'de> de::SeqAccess<'de> for Items<'_, 'de> {
    type Error = Mismatch;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Read<Option<S::Value>> {
        self.has_ended = self.has_ended || !self.reader.has_item()?;
        if self.has_ended { Ok(None) } else { seed.deserialize(&mut *self.reader).map(Some) }
    }

    fn size_hint(&self) -> Option<usize> {
        self.reader.packed.map(|left| left.min(self.reader.rest.len()))
    }
}

impl<'de> de::MapAccess<'de> for Items<'_, 'de> {
    type Error = Mismatch;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Read<Option<S::Value>> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Read<S::Value> {
        seed.deserialize(&mut *self.reader)
    }
}

struct Fields<'a, 'de> {
    reader: &'a mut Reader<'de>,
    name: &'static str,
    known: &'static [&'static str],
    /// The field whose value comes next.
    field: &'de str,
}

impl<'de> de::MapAccess<'de> for Fields<'_, 'de> {
    type Error = Mismatch;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Read<Option<S::Value>> {
        while let Some(field) = self.reader.name()? {
            if let Some(field) = among(self.known, field) {
                self.field = field;
                return seed.deserialize(BorrowedStrDeserializer::new(field)).map(Some);
            }
            match self.reader.unknown {
                Unknown::Refuse => return Err(unknown("field", field)),
                Unknown::Skip => self.reader.skip()?,
            }
        }
        Ok(None)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Read<S::Value> {
        let read = seed.deserialize(&mut *self.reader);
        read.map_err(|error| error.within(|| format!("{}.{}", self.name, self.field)))
    }
}

struct Variant<'a, 'de> {
    reader: &'a mut Reader<'de>,
    name: &'static str,
}

impl<'de> de::EnumAccess<'de> for Variant<'_, 'de> {
    type Error = Mismatch;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Read<(S::Value, Self)> {
        Ok((seed.deserialize(BorrowedStrDeserializer::new(self.name))?, self))
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'_, 'de> {
    type Error = Mismatch;

    fn unit_variant(self) -> Read<()> {
        de::Deserialize::deserialize(self.reader)
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Read<S::Value> {
        seed.deserialize(self.reader)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Read<V::Value> {
        de::Deserializer::deserialize_seq(self.reader, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        known: &'static [&'static str],
        visitor: V,
    ) -> Read<V::Value> {
        de::Deserializer::deserialize_struct(self.reader, self.name, known, visitor)
    }
}
