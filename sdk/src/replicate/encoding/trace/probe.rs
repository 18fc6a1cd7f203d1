//! A deserializer that follows one path into a type, and notes the request at its end.

use std::any::type_name;
use std::cell::RefCell;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::marker::PhantomData;
use std::mem::discriminant;

use serde::de::value::{BorrowedStrDeserializer, U64Deserializer};
use serde::de::{self, Deserialize, DeserializeSeed, Visitor};

use super::filler::{Filled, Filler, Stop};
use crate::replicate::encoding::schema::Shape;
use crate::replicate::encoding::{Mismatch, UNSUPPORTED};

pub(super) type Names = &'static [&'static str];

/// The kind of value that a type asks for.
#[derive(Clone, PartialEq)]
pub(super) enum Request {
    Leaf(Shape),
    Option,
    Newtype,
    List,
    Map,
    Tuple(usize),
    Struct(&'static str, Names),
    Enum(&'static str, Names),
}

/// The findings of one run.
#[derive(Default)]
pub(super) struct Notes {
    pub(super) request: Option<Request>,
    /// The types of the visitor and of its value, which identify a shape.
    pub(super) visitor: Option<[&'static str; 2]>,
    /// The identity of the last field or variant on the path. Aliases share it.
    pub(super) part: Option<u64>,
    /// The first field that the struct at the end has missed.
    pub(super) missing: Option<&'static str>,
    /// The name of the last type on the path.
    pub(super) holder: &'static str,
    /// The last field or variant on the path: the name of its type, a separator, and its own name.
    pub(super) place: Option<[&'static str; 3]>,
    /// The reason why the value at the end cannot be read.
    pub(super) unsupported: Option<Mismatch>,
}

#[derive(Clone, Copy)]
pub(super) struct Probe<'a> {
    /// The position of the next part within each value.
    pub(super) path: &'a [usize],
    pub(super) supplied: Option<&'a [&'static str]>,
    pub(super) attempt: usize,
    pub(super) notes: &'a RefCell<Notes>,
    /// The name of the variant whose fields come next.
    pub(super) variant: Option<&'static str>,
}

impl<'a, 'de> Probe<'a> {
    /// Notes the request if the path ends here. Otherwise returns the next step.
    fn step<V: Visitor<'de>>(self, request: Request) -> Filled<Step<'a>> {
        if let Some((position, path)) = self.path.split_first() {
            let inner = Self { path, variant: None, ..self };
            return Ok(Step { inner, position: *position, name: None });
        }

        // The visitors of an enum's variants all have the same name.
        let visitor = [type_name::<V>(), type_name::<V::Value>()];
        let mut notes = self.notes.borrow_mut();
        notes.visitor = self.variant.is_none().then_some(visitor);
        notes.request = Some(request);
        Err(Stop::Failed)
    }

    fn enter<S: DeserializeSeed<'de>>(self, seed: S) -> Filled<S::Value> {
        self.notes.borrow_mut().holder = type_name::<S::Value>();
        seed.deserialize(self)
    }

    /// Reads the name of a field or a variant, and notes its identity if it has one.
    fn identify<K: Deserialize<'de>>(self, name: &'de str) -> Filled<K> {
        let key = K::deserialize(BorrowedStrDeserializer::new(name))?;

        // A derived key is an enum with one variant for a part and all its aliases. It differs from a text
        // or a number in that the first two positions select different variants.
        let at = |position| {
            K::deserialize(U64Deserializer::<Stop>::new(position))
                .ok()
                .map(|key| discriminant(&key))
        };
        let is_enum = at(0).is_some() && at(0) != at(1);
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        self.notes.borrow_mut().part = is_enum.then(|| hasher.hash_one(discriminant(&key)));
        Ok(key)
    }
}

macro_rules! leaves {
    ($($method:ident($($type:ty),*): $shape:expr;)*) => {$(
        fn $method<V: Visitor<'de>>(self, $(_: $type,)* _: V) -> Filled<V::Value> {
            self.step::<V>(Request::Leaf($shape)).and(Err(Stop::Failed))
        }
    )*};
}

impl<'de> de::Deserializer<'de> for Probe<'_> {
    type Error = Stop;

    leaves! {
        deserialize_ignored_any(): Shape::Opaque;
        deserialize_unit(): Shape::Unit;
        deserialize_unit_struct(&str): Shape::Unit;
        deserialize_bool(): Shape::Bool;
        deserialize_u8(): Shape::Integer { bits: 8, is_signed: false };
        deserialize_u16(): Shape::Integer { bits: 16, is_signed: false };
        deserialize_u32(): Shape::Integer { bits: 32, is_signed: false };
        deserialize_u64(): Shape::Integer { bits: 64, is_signed: false };
        deserialize_u128(): Shape::Integer { bits: 128, is_signed: false };
        deserialize_i8(): Shape::Integer { bits: 8, is_signed: true };
        deserialize_i16(): Shape::Integer { bits: 16, is_signed: true };
        deserialize_i32(): Shape::Integer { bits: 32, is_signed: true };
        deserialize_i64(): Shape::Integer { bits: 64, is_signed: true };
        deserialize_i128(): Shape::Integer { bits: 128, is_signed: true };
        deserialize_f32(): Shape::F32;
        deserialize_f64(): Shape::F64;
        deserialize_char(): Shape::Char;
        deserialize_str(): Shape::Text;
        deserialize_string(): Shape::Text;
        deserialize_bytes(): Shape::Bytes;
        deserialize_byte_buf(): Shape::Bytes;
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Filled<V::Value> {
        let Notes { holder, place, .. } = *self.notes.borrow();
        let what = format!("`{holder}` cannot be read: {UNSUPPORTED}");
        let place = place.map(|place| place.concat());
        self.notes.borrow_mut().unsupported = Some(Mismatch::at(place, what));
        self.deserialize_ignored_any(visitor)
    }

    // A struct with `flatten` asks for a map with such keys.
    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Filled<V::Value> {
        self.deserialize_any(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Filled<V::Value> {
        visitor.visit_some(self.step::<V>(Request::Option)?.inner)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Filled<V::Value> {
        visitor.visit_newtype_struct(self.step::<V>(Request::Newtype)?.inner)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Filled<V::Value> {
        visitor.visit_seq(self.step::<V>(Request::List)?)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Filled<V::Value> {
        visitor.visit_seq(self.step::<V>(Request::Tuple(length))?)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &str,
        length: usize,
        visitor: V,
    ) -> Filled<V::Value> {
        self.deserialize_tuple(length, visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Filled<V::Value> {
        visitor.visit_map(self.step::<V>(Request::Map)?)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: Names,
        visitor: V,
    ) -> Filled<V::Value> {
        let request = Request::Struct(name, fields);
        if let ([], Some(supplied)) = (self.path, self.supplied) {
            let filled = visitor.visit_map(Filler::new(self.attempt).fields(supplied));
            let mut notes = self.notes.borrow_mut();
            match filled {
                Ok(_) => notes.request = Some(request),
                Err(Stop::Missing(field)) => {
                    notes.request = Some(request);
                    notes.missing = Some(field);
                }
                Err(Stop::Unsupported(_) | Stop::Failed) => {}
            }
            return Err(Stop::Failed);
        }
        visitor.visit_map(self.step::<V>(request)?.among([name, "."], fields)?)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: Names,
        visitor: V,
    ) -> Filled<V::Value> {
        visitor.visit_enum(
            self.step::<V>(Request::Enum(name, variants))?.among([name, "::"], variants)?,
        )
    }
}

/// The way from a value to one of its parts.
struct Step<'a> {
    inner: Probe<'a>,
    /// The number of items before the part.
    position: usize,
    /// The name of the part, if it is a field or a variant.
    name: Option<&'static str>,
}

impl<'de> Step<'_> {
    fn among(self, owner: [&'static str; 2], names: Names) -> Filled<Self> {
        let name = *names.get(self.position).ok_or(Stop::Failed)?;
        let mut notes = self.inner.notes.borrow_mut();
        notes.place = Some([owner[0], owner[1], name]);
        notes.part = None;
        Ok(Self { name: Some(name), position: 0, ..self })
    }

    fn next<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Filled<S::Value> {
        // A tuple can be entered only from its start.
        if self.position > 0 {
            self.position -= 1;
            return Filler::new(self.inner.attempt).fill(seed);
        }

        // A type that swallows the error must not lead the run on to other parts.
        self.inner.enter(seed).and(Err(Stop::Failed))
    }
}

impl<'de> de::SeqAccess<'de> for Step<'_> {
    type Error = Stop;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Filled<Option<S::Value>> {
        self.next(seed).map(Some)
    }
}

impl<'de> de::MapAccess<'de> for Step<'_> {
    type Error = Stop;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Filled<Option<S::Value>> {
        match self.name {
            Some(name) => seed.deserialize(BorrowedStrDeserializer::new(name)).map(Some),
            None => self.next(seed).map(Some),
        }
    }

    fn next_key<K: Deserialize<'de>>(&mut self) -> Filled<Option<K>> {
        match self.name {
            Some(name) => self.inner.identify(name).map(Some),
            // The holder stays the struct with `flatten`, whose key has no name that the user knows.
            None if self.position == 0 => K::deserialize(self.inner).and(Err(Stop::Failed)),
            None => self.next_key_seed(PhantomData),
        }
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Filled<S::Value> {
        self.next(seed)
    }

    // Maps call this, so the value is reached even if its key rejects all made-up values.
    fn next_entry_seed<K: DeserializeSeed<'de>, V: DeserializeSeed<'de>>(
        &mut self,
        key: K,
        value: V,
    ) -> Filled<Option<(K::Value, V::Value)>> {
        if self.position == 0 {
            self.next_key_seed(key)?;
        }
        self.inner.enter(value).and(Err(Stop::Failed))
    }
}

impl<'de, 'a> de::EnumAccess<'de> for Step<'a> {
    type Error = Stop;
    type Variant = Probe<'a>;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Filled<(S::Value, Probe<'a>)> {
        let key = seed.deserialize(BorrowedStrDeserializer::new(self.name.unwrap_or_default()))?;
        Ok((key, Probe { variant: self.name, ..self.inner }))
    }

    fn variant<K: Deserialize<'de>>(self) -> Filled<(K, Probe<'a>)> {
        let key = self.inner.identify(self.name.unwrap_or_default())?;
        Ok((key, Probe { variant: self.name, ..self.inner }))
    }
}

impl<'de> de::VariantAccess<'de> for Probe<'_> {
    type Error = Stop;

    fn unit_variant(self) -> Filled<()> {
        Deserialize::deserialize(self)
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Filled<S::Value> {
        Self { variant: None, ..self }.enter(seed)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Filled<V::Value> {
        de::Deserializer::deserialize_tuple(self, length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: Names, visitor: V) -> Filled<V::Value> {
        de::Deserializer::deserialize_struct(
            self,
            self.variant.unwrap_or_default(),
            fields,
            visitor,
        )
    }
}
