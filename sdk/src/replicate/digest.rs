//! Hashes any serializable state, such that equal states have equal hashes on all nodes.
//!
//! The order of a `HashMap` or a `HashSet` differs between processes, and serde does not distinguish a set
//! from a list. The order of the items of every collection is therefore ignored.

use std::fmt::Display;
use std::io::Read;
use std::sync::OnceLock;

use serde::ser::{self, Serialize};
use synod_codec::{Hash, hash_chained};

/// The hash of `value`. `None` if its serialization fails.
pub(crate) fn hash(value: &(impl Serialize + ?Sized)) -> Option<u64> {
    value.serialize(Hasher(0)).ok()
}

/// The hash of this program's file, if that can be read. Another build may represent equal states
/// differently, so only equal programs are compared.
pub(crate) fn program() -> Option<u64> {
    static PROGRAM: OnceLock<Option<u64>> = OnceLock::new();
    *PROGRAM.get_or_init(|| {
        // On Linux, this path names the running program even after an upgrade has replaced its file.
        let mut file = std::fs::File::open(synod_io::process::running_image().ok()?).ok()?;
        let mut hash = Hash::default();
        let mut buffer = vec![0; 1 << 16];
        loop {
            match file.read(&mut buffer).ok()? {
                0 => return Some(hash.finish()),
                read => hash.update(&buffer[..read]),
            }
        }
    })
}

#[derive(Debug, thiserror::Error)]
#[error("the state cannot be serialized")]
struct Failed;

impl ser::Error for Failed {
    fn custom<T: Display>(_: T) -> Self {
        Self
    }
}

type Hashed = Result<u64, Failed>;

/// Continues a hash with one value, or with the fields of one.
#[derive(Clone, Copy)]
struct Hasher(u64);

/// Sums the hashes of a collection's items, each of which continues `before`.
struct Items {
    before: Hasher,
    /// The hash of the last key of a map.
    key: Hasher,
    sum: u64,
}

impl Hasher {
    fn with(self, tag: u32) -> Self {
        Self(hash_chained(self.0, &tag.to_le_bytes()))
    }

    fn items(self) -> Items {
        Items { before: self, key: self, sum: 0 }
    }
}

/// Defines methods of the serializer, each with its parameters, its result and its value.
macro_rules! methods {
    ($hasher:ident: $($name:ident($($parameter:tt: $type:ty),*) -> $result:ty = $value:expr;)*) => {
        $(fn $name(self, $($parameter: $type),*) -> Result<$result, Failed> {
            let $hasher = self;
            Ok($value)
        })*
    };
}

macro_rules! numbers {
    ($($name:ident: $type:ty),*) => {
        methods! { hasher: $($name(value: $type) -> u64 = hash_chained(hasher.0, &value.to_le_bytes());)* }
    };
}

type Name = &'static str;

impl ser::Serializer for Hasher {
    type Ok = u64;
    type Error = Failed;
    type SerializeSeq = Items;
    type SerializeMap = Items;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    numbers!(serialize_i8: i8, serialize_i16: i16, serialize_i32: i32, serialize_i64: i64);
    numbers!(serialize_u8: u8, serialize_u16: u16, serialize_u32: u32, serialize_u64: u64);
    numbers!(serialize_i128: i128, serialize_u128: u128, serialize_f32: f32, serialize_f64: f64);
    methods! { hasher:
        serialize_bool(value: bool) -> u64 = hasher.with(value.into()).0;
        serialize_char(value: char) -> u64 = hasher.with(value.into()).0;
        serialize_str(value: &str) -> u64 = hash_chained(hasher.0, value.as_bytes());
        serialize_bytes(value: &[u8]) -> u64 = hash_chained(hasher.0, value);
        serialize_none() -> u64 = hasher.with(0).0;
        serialize_unit() -> u64 = hasher.0;
        serialize_unit_struct(_: Name) -> u64 = hasher.0;
        serialize_unit_variant(_: Name, variant: u32, _: Name) -> u64 = hasher.with(variant).0;
        serialize_seq(_: Option<usize>) -> Items = hasher.items();
        serialize_map(_: Option<usize>) -> Items = hasher.items();
        serialize_tuple(_: usize) -> Self = hasher;
        serialize_tuple_struct(_: Name, _: usize) -> Self = hasher;
        serialize_struct(_: Name, _: usize) -> Self = hasher;
        serialize_tuple_variant(_: Name, variant: u32, _: Name, _: usize) -> Self = hasher.with(variant);
        serialize_struct_variant(_: Name, variant: u32, _: Name, _: usize) -> Self = hasher.with(variant);
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Hashed {
        value.serialize(self.with(1))
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: Name, value: &T) -> Hashed {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: Name,
        variant: u32,
        _: Name,
        value: &T,
    ) -> Hashed {
        value.serialize(self.with(variant))
    }

    /// As in snapshots.
    fn is_human_readable(&self) -> bool {
        false
    }
}

/// Implements the traits for values with fields, whose order is fixed.
macro_rules! fields {
    ($($trait:ident: $method:ident($($name:ty)?)),*) => {
        $(impl ser::$trait for Hasher {
            type Ok = u64;
            type Error = Failed;

            fn $method<T: Serialize + ?Sized>(&mut self, $(_: $name,)? value: &T) -> Result<(), Failed> {
                self.0 = value.serialize(*self)?;
                Ok(())
            }

            fn end(self) -> Hashed {
                Ok(self.0)
            }
        })*
    };
}

fields!(
    SerializeTuple: serialize_element(),
    SerializeTupleStruct: serialize_field(),
    SerializeTupleVariant: serialize_field(),
    SerializeStruct: serialize_field(Name),
    SerializeStructVariant: serialize_field(Name)
);

impl ser::SerializeSeq for Items {
    type Ok = u64;
    type Error = Failed;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Failed> {
        self.sum = self.sum.wrapping_add(value.serialize(self.key)?);
        Ok(())
    }

    fn end(self) -> Hashed {
        Ok(hash_chained(self.before.0, &self.sum.to_le_bytes()))
    }
}

impl ser::SerializeMap for Items {
    type Ok = u64;
    type Error = Failed;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Failed> {
        self.key = Hasher(key.serialize(self.before)?);
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Failed> {
        ser::SerializeSeq::serialize_element(self, value)
    }

    fn end(self) -> Hashed {
        ser::SerializeSeq::end(self)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeSet, HashMap, HashSet};

    use super::*;

    #[derive(serde::Serialize, Clone)]
    enum Value {
        Empty,
        Text(String),
        Pair(u8, u8),
        Set { members: HashSet<u32>, limit: Option<u64> },
    }

    #[test]
    fn hash_tables_with_the_same_items_have_the_same_hash() {
        let state = || -> HashMap<u32, Value> {
            (0..50)
                .map(|key| (key, Value::Set { members: (0..key).collect(), limit: None }))
                .collect()
        };
        let encoded = |state| crate::replicate::encoding::postcard(&state);
        assert_ne!(encoded(state()), encoded(state()), "their orders differ");
        assert_eq!(hash(&state()).unwrap(), hash(&state()).unwrap());
    }

    #[test]
    fn every_value_counts_with_its_place() {
        let set = |members: &[u32], limit| Value::Set {
            members: members.iter().copied().collect(),
            limit,
        };
        let values = [
            Value::Empty,
            Value::Text("a".into()),
            Value::Text("b".into()),
            Value::Pair(1, 2),
            Value::Pair(2, 1),
            set(&[], None),
            set(&[], Some(0)),
            set(&[1, 4], None),
            set(&[2, 3], None),
        ];
        let pairs =
            values.iter().flat_map(|first| values.iter().map(move |second| [first, second]));
        let hashes = pairs.map(|[first, second]| hash(&HashMap::from([(1, first), (2, second)])));
        assert_eq!(BTreeSet::from_iter(hashes).len(), values.len() * values.len());
    }
}
