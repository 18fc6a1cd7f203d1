//! The types of values. Hashes, sets, sorted sets and streams all map names to bytes, which lets
//! effects, copies and undo treat them alike.

use std::ops::Bound;

use crate::entry::allocated;
use crate::list::List;
use crate::sorted::SortedSet;
use crate::stream::Stream;
use crate::table::{Hasher, Table};

/// A value that has allocations of its own.
pub(crate) enum Object {
    Text(Vec<u8>),
    Hash(Table),
    List(List),
    /// The fields have empty values.
    Set(Table),
    Sorted(Box<SortedSet>),
    Stream(Box<Stream>),
}

/// A borrowed value.
#[derive(Clone, Copy)]
pub(crate) enum Value<'a> {
    Text(&'a [u8]),
    Hash(&'a Table),
    List(&'a List),
    Set(&'a Table),
    Sorted(&'a SortedSet),
    Stream(&'a Stream),
}

/// A type of value that has fields. The numbers are stored in effects, and must not change.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shape {
    Hash = 0,
    Set = 1,
    Sorted = 2,
    Stream = 3,
}

impl Shape {
    pub(crate) fn of(number: u64) -> Option<Self> {
        [Self::Hash, Self::Set, Self::Sorted, Self::Stream].into_iter().nth(number.try_into().ok()?)
    }

    pub(crate) fn empty(self) -> Object {
        match self {
            Self::Hash => Object::Hash(Table::default()),
            Self::Set => Object::Set(Table::default()),
            Self::Sorted => Object::Sorted(Box::default()),
            Self::Stream => Object::Stream(Box::default()),
        }
    }
}

impl Object {
    #[inline]
    pub(crate) fn value(&self) -> Value<'_> {
        match self {
            Self::Text(text) => Value::Text(text),
            Self::Hash(fields) => Value::Hash(fields),
            Self::List(list) => Value::List(list),
            Self::Set(members) => Value::Set(members),
            Self::Sorted(set) => Value::Sorted(set),
            Self::Stream(stream) => Value::Stream(stream),
        }
    }

    /// The memory of the contents. Takes constant time.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Text(text) => allocated(text.capacity()),
            Self::Hash(table) | Self::Set(table) => table.bytes(),
            Self::List(list) => list.bytes(),
            Self::Sorted(set) => set.bytes(),
            Self::Stream(stream) => stream.bytes(),
        }
    }

    /// Writes or deletes a field, if the value has fields.
    pub(crate) fn put_field(&mut self, hasher: &Hasher, name: &[u8], value: Option<&[u8]>) {
        match self {
            Self::Text(_) | Self::List(_) => {}
            Self::Hash(table) | Self::Set(table) => drop(table.put_field(hasher, name, value)),
            Self::Sorted(set) => set.put(hasher, name, value),
            Self::Stream(stream) => stream.put(name, value),
        }
    }
}

impl<'a> Value<'a> {
    /// The type, as `TYPE` reports it.
    pub(crate) fn type_name(self) -> &'static str {
        match self {
            Self::Text(_) => "string",
            Self::Hash(_) => "hash",
            Self::List(_) => "list",
            Self::Set(_) => "set",
            Self::Sorted(_) => "zset",
            Self::Stream(_) => "stream",
        }
    }

    pub(crate) fn shape(self) -> Option<Shape> {
        match self {
            Self::Text(_) | Self::List(_) => None,
            Self::Hash(_) => Some(Shape::Hash),
            Self::Set(_) => Some(Shape::Set),
            Self::Sorted(_) => Some(Shape::Sorted),
            Self::Stream(_) => Some(Shape::Stream),
        }
    }

    /// The number of fields or items. A string counts as one.
    pub(crate) fn len(self) -> usize {
        match self {
            Self::Text(_) => 1,
            Self::Hash(table) | Self::Set(table) => table.len(),
            Self::List(list) => list.len(),
            Self::Sorted(set) => set.len(),
            Self::Stream(stream) => stream.records.len(),
        }
    }

    pub(crate) fn table(self) -> Option<&'a Table> {
        match self {
            Self::Hash(table) | Self::Set(table) => Some(table),
            Self::Sorted(set) => Some(&set.scores),
            Self::Text(_) | Self::List(_) | Self::Stream(_) => None,
        }
    }

    pub(crate) fn field(self, hasher: &Hasher, name: &[u8]) -> Option<&'a [u8]> {
        match self {
            Self::Stream(stream) => stream.get(name),
            _ => self.table()?.field(hasher, name),
        }
    }

    /// All fields with their values.
    pub(crate) fn fields(self) -> impl Iterator<Item = [&'a [u8]; 2]> {
        let records = match self {
            Self::Stream(stream) => Some(stream.from(Bound::Unbounded)),
            _ => None,
        };
        let entries = self.table().into_iter().flat_map(Table::iter);
        entries.map(|entry| [entry.key(), entry.field_value()]).chain(records.into_iter().flatten())
    }
}
