//! The types of values. Hashes, sets, sorted sets and streams all map names to bytes, which lets
//! effects, copies and undo treat them alike.

use std::borrow::Cow;

use crate::entry::{Entry, allocated};
use crate::list::List;
use crate::packed::Packed;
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
    Hash(Fields<'a>),
    List(&'a List),
    Set(Fields<'a>),
    Sorted(&'a SortedSet),
    Stream(&'a Stream),
}

/// The fields of a hash, a set or a sorted set.
#[derive(Clone, Copy)]
pub(crate) enum Fields<'a> {
    Table(&'a Table),
    Packed(Packed<'a>),
}

/// A name with its value. A packed set stores integers without their text.
pub(crate) type Field<'a> = (Cow<'a, [u8]>, &'a [u8]);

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
            Self::Hash(fields) => Value::Hash(Fields::Table(fields)),
            Self::List(list) => Value::List(list),
            Self::Set(members) => Value::Set(Fields::Table(members)),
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
            Self::Hash(fields) | Self::Set(fields) => fields.len(),
            Self::List(list) => list.len(),
            Self::Sorted(set) => set.len(),
            Self::Stream(stream) => stream.record_count(),
        }
    }

    pub(crate) fn fields(self) -> Option<Fields<'a>> {
        match self {
            Self::Hash(fields) | Self::Set(fields) => Some(fields),
            Self::Sorted(set) => Some(Fields::Table(&set.scores)),
            Self::Text(_) | Self::List(_) | Self::Stream(_) => None,
        }
    }

    pub(crate) fn field(self, hasher: &Hasher, name: &[u8]) -> Option<Cow<'a, [u8]>> {
        match self {
            Self::Stream(stream) => stream.record(name),
            _ => self.fields()?.get(hasher, name).map(Cow::Borrowed),
        }
    }

    /// Passes each field, or each record of a stream, to `visit` with its value.
    pub(crate) fn for_each_field(self, mut visit: impl FnMut(&[u8], &[u8])) {
        if let Self::Stream(stream) = self {
            stream.visit_records(None, |path, value| {
                visit(path, value);
                true
            });
        } else if let Some(fields) = self.fields() {
            fields.for_each(visit);
        }
    }
}

fn field_of(entry: &Entry) -> Field<'_> {
    (Cow::Borrowed(entry.key()), entry.field_value())
}

/// One of two iterators.
enum Either<L, R> {
    Left(L),
    Right(R),
}

impl<L: Iterator, R: Iterator<Item = L::Item>> Iterator for Either<L, R> {
    type Item = L::Item;

    #[inline]
    fn next(&mut self) -> Option<L::Item> {
        match self {
            Self::Left(left) => left.next(),
            Self::Right(right) => right.next(),
        }
    }
}

impl<'a> Fields<'a> {
    pub(crate) fn len(self) -> usize {
        match self {
            Self::Table(table) => table.len(),
            Self::Packed(packed) => packed.len(),
        }
    }

    pub(crate) fn get(self, hasher: &Hasher, name: &[u8]) -> Option<&'a [u8]> {
        match self {
            Self::Table(table) => table.field(hasher, name),
            Self::Packed(packed) => packed.get(name),
        }
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = Field<'a>> {
        match self {
            Self::Table(table) => Either::Left(table.iter().map(field_of)),
            Self::Packed(packed) => Either::Right(packed.iter()),
        }
    }

    /// A faster form of [`Self::iter`].
    pub(crate) fn for_each(self, mut visit: impl FnMut(&[u8], &[u8])) {
        match self {
            Self::Table(table) => {
                table.iter().for_each(|entry| visit(entry.key(), entry.field_value()));
            }
            Self::Packed(packed) => packed.iter().for_each(|(name, value)| visit(&name, value)),
        }
    }

    /// Like [`Table::scan`]. A packed value is a single bucket, whatever the cursor.
    pub(crate) fn scan(self, cursor: u32) -> (impl Iterator<Item = Field<'a>>, u32) {
        match self {
            Self::Table(table) => {
                let (entries, next) = table.scan(cursor);
                (Either::Left(entries.map(field_of)), next)
            }
            Self::Packed(packed) => (Either::Right(packed.iter()), 0),
        }
    }

    /// Random fields without end. `below` draws a number below its argument.
    pub(crate) fn draws(self, below: impl Fn(usize) -> usize) -> impl Iterator<Item = Field<'a>> {
        match self {
            Self::Table(table) => {
                Either::Left(std::iter::repeat_with(move || field_of(table.random(&below))))
            }
            Self::Packed(packed) => {
                let all = Vec::from_iter(packed.stored());
                Either::Right(std::iter::repeat_with(move || packed.decode(all[below(all.len())])))
            }
        }
    }
}
