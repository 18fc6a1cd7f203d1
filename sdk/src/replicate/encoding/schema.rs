//! The description of the values that a type reads, and whether it reads all values of another.

use std::collections::BTreeSet;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::writer::ALIAS;
use super::{Mismatch, postcard};

/// A position among the shapes of a schema.
pub(super) type ShapeId = usize;
/// An id whose shape is opaque in every schema.
pub(super) const NO_SHAPE: ShapeId = usize::MAX;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Schema {
    fingerprint: u64,
    /// The first is that of the type itself.
    shapes: Vec<Shape>,
    /// Each [`Note`] follows the id of its shape. Both are texts, because the field is stored.
    /// Release 0.1.5 has stored aliases here, which match no id.
    notes: Vec<(String, String)>,
}

/// A fact about a shape that is no part of the fingerprint, by which stored values name their type.
#[derive(Clone, Copy, Debug)]
pub(super) enum Note {
    /// A list that drops duplicates, and has an order of its own.
    Set,
    /// Any other list, or bytes.
    Sequence,
    /// A struct whose fields are known exactly, because its `Deserialize` numbers them as a derived one does.
    Derived,
}

impl Note {
    fn text(self) -> &'static str {
        match self {
            Self::Set => "set",
            Self::Sequence => "sequence",
            Self::Derived => "derived",
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Shape {
    /// Tracing has not reached this part, or its type takes any value.
    Opaque,
    Unit,
    Bool,
    Integer {
        bits: u32,
        is_signed: bool,
    },
    F32,
    F64,
    Char,
    Text,
    Bytes,
    Option(ShapeId),
    Newtype(ShapeId),
    List(ShapeId),
    Map(ShapeId, ShapeId),
    Tuple(Vec<ShapeId>),
    Struct(String, Vec<Member>),
    Enum(String, Vec<Member>),
}

/// A field or a variant.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Member {
    /// The part's name and its aliases.
    pub(super) names: Vec<String>,
    pub(super) shape: ShapeId,
    /// Whether it is a field that is known to have no default.
    pub(super) is_required: bool,
}

impl Member {
    pub(super) fn name(&self) -> &str {
        self.names.first().map_or("", String::as_str)
    }

    pub(super) fn is_named(&self, written: &str) -> bool {
        written.split(ALIAS).any(|name| self.names.iter().any(|own| own == name))
    }

    fn matches(&self, other: &Self) -> bool {
        other.names.iter().any(|name| self.is_named(name))
    }
}

/// The part that a written name selects. The writer's own name comes first, and wins over its aliases.
pub(super) fn part_named<'a>(parts: &'a [Member], written: &str) -> Option<&'a Member> {
    written.split(ALIAS).find_map(|name| parts.iter().find(|part| part.is_named(name)))
}

impl Schema {
    pub(crate) fn of<T: DeserializeOwned>() -> Self {
        super::trace::of::<T>().schema.clone()
    }

    pub(super) fn new(shapes: Vec<Shape>, notes: &[(ShapeId, Note)]) -> Self {
        let notes = notes.iter().map(|(id, note)| (id.to_string(), note.text().into())).collect();
        Self { fingerprint: synod_codec::hash(&postcard(&shapes)), shapes, notes }
    }

    pub(crate) fn fingerprint(&self) -> u64 {
        self.fingerprint
    }

    /// The id of the shape that is encoded for `id`. A newtype is encoded as its contents.
    fn resolve(&self, mut id: ShapeId) -> ShapeId {
        for _ in 0..self.shapes.len() {
            match self.shapes.get(id) {
                Some(Shape::Newtype(inner)) => id = *inner,
                _ => return id,
            }
        }
        NO_SHAPE
    }

    pub(super) fn shape(&self, id: ShapeId) -> &Shape {
        self.shapes.get(self.resolve(id)).unwrap_or(&Shape::Opaque)
    }

    pub(super) fn has(&self, id: ShapeId, note: Note) -> bool {
        let id = Ok(self.resolve(id));
        self.notes.iter().any(|(of, text)| text == note.text() && of.parse() == id)
    }

    /// Checks that this type reads every value of `old`, as far as both are known.
    pub(crate) fn reads(&self, old: &Self) -> Result<(), Mismatch> {
        Comparison { new: self, old, seen: BTreeSet::new() }.compare(0, 0)
    }
}

struct Comparison<'a> {
    new: &'a Schema,
    old: &'a Schema,
    /// The pairs that were reached. A recursive type reaches one again.
    seen: BTreeSet<(ShapeId, ShapeId)>,
}

impl Comparison<'_> {
    fn compare(&mut self, new: ShapeId, old: ShapeId) -> Result<(), Mismatch> {
        if !self.seen.insert((new, old)) {
            return Ok(());
        }

        // A set drops the duplicates of a list. A list would keep the order of a hash set, which differs by node.
        for (was, is) in [(Note::Sequence, Note::Set), (Note::Set, Note::Sequence)] {
            if self.old.has(old, was) && self.new.has(new, is) {
                return Err(Mismatch::new(format!("a {} has become a {}", was.text(), is.text())));
            }
        }

        let is_byte =
            |schema: &Schema, id| *schema.shape(id) == Shape::Integer { bits: 8, is_signed: false };
        match (self.new.shape(new), self.old.shape(old)) {
            (Shape::Opaque, _) | (_, Shape::Opaque) | (Shape::Text, Shape::Char) => Ok(()),
            (
                Shape::Integer { bits, is_signed },
                Shape::Integer { bits: had, is_signed: was_signed },
            ) if is_signed >= was_signed && bits > had => Ok(()),
            (Shape::Bytes, Shape::List(item)) if is_byte(self.old, *item) => Ok(()),
            (Shape::List(item), Shape::Bytes) if is_byte(self.new, *item) => Ok(()),
            (Shape::Option(new), Shape::Option(old)) | (Shape::List(new), Shape::List(old)) => {
                self.compare(*new, *old)
            }
            (Shape::Map(key, value), Shape::Map(old_key, old_value)) => {
                self.compare(*key, *old_key).and_then(|()| self.compare(*value, *old_value))
            }
            (Shape::Tuple(new), Shape::Tuple(old)) if new.len() == old.len() => {
                new.iter().zip(old).try_for_each(|(new, old)| self.compare(*new, *old))
            }
            // A struct with `flatten` is traced as such a map. Release 0.1.5 started with it, but stored none.
            (Shape::Struct(..), Shape::Map(key, _)) if *self.old.shape(*key) == Shape::Opaque => {
                Ok(())
            }
            (Shape::Struct(name, new), Shape::Struct(_, old)) => {
                self.compare_parts(name, ("field", "."), new, old)
            }
            (Shape::Enum(name, new), Shape::Enum(_, old)) => {
                self.compare_parts(name, ("variant", "::"), new, old)
            }
            (
                new @ (Shape::Unit | Shape::Bool | Shape::Integer { .. } | Shape::F32 | Shape::F64)
                | new @ (Shape::Char | Shape::Text | Shape::Bytes),
                old,
            ) if new == old => Ok(()),
            _ => Err(Mismatch::new("its type has changed")),
        }
    }

    fn compare_parts(
        &mut self,
        owner: &str,
        (kind, separator): (&str, &str),
        new: &[Member],
        old: &[Member],
    ) -> Result<(), Mismatch> {
        let refused = |part: &Member, why| {
            Mismatch::new(format!("the {kind} `{}` {why}", part.name())).within(|| owner)
        };
        for old in old {
            let part = new.iter().find(|part| part.matches(old));
            let part = part.ok_or_else(|| refused(old, "was removed or renamed"))?;
            let compared = self.compare(part.shape, old.shape);
            compared
                .map_err(|error| error.within(|| format!("{owner}{separator}{}", part.name())))?;
        }

        let is_new = |part: &&Member| !old.iter().any(|old| part.matches(old));
        match new.iter().filter(is_new).find(|part| part.is_required) {
            Some(part) => Err(refused(part, "is new, and has no default")),
            None => Ok(()),
        }
    }
}
