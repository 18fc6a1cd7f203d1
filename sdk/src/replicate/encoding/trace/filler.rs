//! A deserializer that makes up a small value, for the parts of a type that a probe must pass, or a random sample.

use std::any::type_name;
use std::cell::RefCell;
use std::fmt::Display;

use serde::de::value::{BorrowedStrDeserializer, U32Deserializer};
use serde::de::{self, DeserializeSeed, Visitor};

use crate::replicate::encoding::reader::like;

/// The text of each attempt, for the types that commonly validate one.
const TEXTS: [&str; 7] = [
    "1",
    "",
    "2000-01-01T00:00:00Z",
    "2000-01-01",
    "a@example.com",
    "https://example.com/",
    "1.0.0",
];
pub(super) const ATTEMPTS: usize = TEXTS.len();
/// Maximum nesting of a value. The first variant of a recursive type may have no end.
const MAX_DEPTH: usize = 32;

pub(super) type Filled<T> = Result<T, Stop>;

/// The end of a run.
#[derive(Debug, thiserror::Error)]
#[error("synod-sdk traces this type, and has no value for it")]
pub(super) enum Stop {
    Missing(&'static str),
    /// The type of this name has called `deserialize_any`.
    Unsupported(&'static str),
    Failed,
}

impl de::Error for Stop {
    fn custom<T: Display>(_: T) -> Self {
        Self::Failed
    }

    fn missing_field(field: &'static str) -> Self {
        Self::Missing(field)
    }
}

#[derive(Clone, Copy)]
pub(super) struct Filler<'a> {
    /// Random numbers for a sample. Without them, or after the last, each value is the plainest.
    choices: Option<&'a RefCell<dyn Iterator<Item = u64> + 'a>>,
    attempt: usize,
    depth: usize,
    /// The number of further items of a collection, or the number of an enum's variants.
    count: usize,
}

impl<'a> Filler<'a> {
    pub(super) fn new(attempt: usize) -> Self {
        Self { choices: None, attempt, depth: 0, count: 0 }
    }

    pub(super) fn choosing(self, choices: &'a RefCell<impl Iterator<Item = u64> + 'a>) -> Self {
        Self { choices: Some(choices), ..self }
    }

    fn choose(self, bound: usize) -> usize {
        let choice = self.choices.and_then(|choices| choices.borrow_mut().next());
        choice.unwrap_or(0) as usize % bound
    }

    /// Mostly 1, which few types reject. Attributes omit 0, and a third value shows swapped fields.
    fn number(self) -> u8 {
        [1, 1, 0, 2][self.choose(4)]
    }

    pub(super) fn fill<'de, S: DeserializeSeed<'de>>(self, seed: S) -> Filled<S::Value> {
        // A conversion of the user may panic at a made-up value, which must not end the program.
        let is_standard = |path: &str| {
            path.split_once("::").is_none_or(|(root, _)| ["alloc", "core", "std"].contains(&root))
        };
        let mut paths =
            type_name::<S::Value>().split(|c: char| !c.is_alphanumeric() && !"_:".contains(c));
        if cfg!(panic = "abort") && !paths.all(is_standard) {
            return Err(Stop::Failed);
        }
        seed.deserialize(self)
    }

    /// The fields of a struct that has only these.
    pub(super) fn fields(self, names: &'a [&'static str]) -> Fields<'a> {
        Fields { filler: self, names }
    }

    fn with(self, count: usize) -> Filled<Self> {
        let deeper = Self { depth: self.depth + 1, count, ..self };
        (self.depth < MAX_DEPTH).then_some(deeper).ok_or(Stop::Failed)
    }
}

macro_rules! values {
    ($filler:ident: $($method:ident: $visit:ident($($value:expr)?);)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Filled<V::Value> {
            let $filler = self;
            let _ = $filler;
            visitor.$visit($($value)?)
        }
    )*};
}

impl<'de> de::Deserializer<'de> for Filler<'_> {
    type Error = Stop;

    values! { filler:
        deserialize_unit: visit_unit();
        deserialize_bool: visit_bool(filler.choose(2) == 1);
        deserialize_u8: visit_u8(filler.number());
        deserialize_u16: visit_u16(filler.number().into());
        deserialize_u32: visit_u32(filler.number().into());
        deserialize_u64: visit_u64(filler.number().into());
        deserialize_u128: visit_u128(filler.number().into());
        deserialize_i8: visit_i8(filler.number().cast_signed());
        deserialize_i16: visit_i16(filler.number().into());
        deserialize_i32: visit_i32(filler.number().into());
        deserialize_i64: visit_i64(filler.number().into());
        deserialize_i128: visit_i128(filler.number().into());
        deserialize_f32: visit_f32(filler.number().into());
        deserialize_f64: visit_f64(filler.number().into());
        deserialize_char: visit_char('1');
        deserialize_str: visit_borrowed_str(TEXTS[filler.attempt]);
        // A UUID has 16 bytes, and many hashes have 32.
        deserialize_bytes: visit_borrowed_bytes(&[0; 32][..16 << (filler.attempt % 2)]);
        deserialize_seq: visit_seq(filler.with(filler.choose(2))?);
        deserialize_map: visit_map(Self { count: filler.choose(2), ..filler });
    }
    like! {
        deserialize_ignored_any() => deserialize_unit;
        deserialize_unit_struct(&str) => deserialize_unit;
        deserialize_string() => deserialize_str;
        deserialize_identifier() => deserialize_str;
        deserialize_byte_buf() => deserialize_bytes;
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    // A visitor that takes the unit is judged when the sample is read back.
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Filled<V::Value> {
        visitor.visit_unit().map_err(|_: Stop| Stop::Unsupported(type_name::<V::Value>()))
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Filled<V::Value> {
        if self.choose(2) == 0 { visitor.visit_none() } else { visitor.visit_some(self.with(0)?) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Filled<V::Value> {
        visitor.visit_newtype_struct(self.with(0)?)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Filled<V::Value> {
        visitor.visit_seq(self.with(length)?)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &str,
        length: usize,
        visitor: V,
    ) -> Filled<V::Value> {
        self.deserialize_tuple(length, visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Filled<V::Value> {
        // An enum with `tag` and `content` lists its variants only if it is read by names.
        if fields.len() == 2 && self.choose(2) == 1 {
            return visitor.visit_map(self.with(0)?.fields(fields));
        }
        self.deserialize_tuple(fields.len(), visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &str,
        variants: &[&str],
        visitor: V,
    ) -> Filled<V::Value> {
        visitor.visit_enum(self.with(variants.len())?)
    }
}

impl<'de> de::SeqAccess<'de> for Filler<'_> {
    type Error = Stop;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Filled<Option<S::Value>> {
        let Some(left) = self.count.checked_sub(1) else { return Ok(None) };
        self.count = left;
        seed.deserialize(*self).map(Some)
    }
}

impl<'de> de::MapAccess<'de> for Filler<'_> {
    type Error = Stop;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Filled<Option<S::Value>> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Filled<S::Value> {
        seed.deserialize(self.with(0)?)
    }
}

impl<'de> de::EnumAccess<'de> for Filler<'_> {
    type Error = Stop;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Filled<(S::Value, Self)> {
        let choice = self.attempt + self.choose(1 << 16);
        let position = choice.checked_rem(self.count).ok_or(Stop::Failed)?;
        Ok((seed.deserialize(U32Deserializer::new(position as u32))?, self))
    }
}

impl<'de> de::VariantAccess<'de> for Filler<'_> {
    type Error = Stop;

    fn unit_variant(self) -> Filled<()> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Filled<S::Value> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Filled<V::Value> {
        visitor.visit_seq(self.with(length)?)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: &[&str], visitor: V) -> Filled<V::Value> {
        visitor.visit_seq(self.with(fields.len())?)
    }
}

pub(super) struct Fields<'a> {
    filler: Filler<'a>,
    names: &'a [&'static str],
}

impl<'de> de::MapAccess<'de> for Fields<'_> {
    type Error = Stop;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Filled<Option<S::Value>> {
        let name = self.names.split_off_first();
        name.map(|name| seed.deserialize(BorrowedStrDeserializer::new(name))).transpose()
    }

    // A field that is missing further inside is not one of this struct.
    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Filled<S::Value> {
        match self.filler.fill(seed) {
            Err(Stop::Missing(_)) => Err(Stop::Failed),
            filled => filled,
        }
    }
}
