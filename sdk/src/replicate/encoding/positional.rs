//! Gives names to a value that postcard has encoded, by the schema of its type.
//!
//! Postcard writes fields in their order, and a variant as its position. Lengths and integers of more
//! than one byte are varints.

use bytes::Bytes;

use super::reader::{Reader, Unknown, unknown};
use super::schema::{Schema, Shape, ShapeId};
use super::writer::{Writer, tag, zigzag};
use super::{Mismatch, exact};

/// Maximum number of items in a list, beyond the bytes that follow. Only empty items take no byte.
const MAX_EMPTY_ITEMS: usize = 1 << 16;

type Translated = Result<(), Mismatch>;

fn opaque() -> Mismatch {
    Mismatch::new("the type cannot be traced, so its values without names cannot be translated")
}

/// Gives names to a value that postcard has encoded. The result has version 0.
pub(crate) fn add_names(schema: &Schema, bytes: &[u8]) -> Result<Bytes, Mismatch> {
    let mut naming = Naming { schema, writer: Writer::new(schema, 0) };
    let mut input = Reader::new(bytes, Unknown::Refuse);
    naming.value(0, &mut input)?;
    input.finish().map(|()| exact(naming.writer.out))
}

struct Naming<'a> {
    schema: &'a Schema,
    writer: Writer<'a>,
}

impl Naming<'_> {
    fn value(&mut self, id: ShapeId, input: &mut Reader<'_>) -> Translated {
        input.nested(|input| self.translate(id, input))
    }

    fn translate(&mut self, id: ShapeId, input: &mut Reader<'_>) -> Translated {
        let writer = &mut self.writer;
        let flag = |input: &mut Reader<'_>| input.expect(&[0, 1], "0 or 1").map(|flag| flag == 1);
        let count = |input: &mut Reader<'_>| match input.length()? {
            count if count <= input.rest().len() + MAX_EMPTY_ITEMS => Ok(0..count),
            _ => Err(Mismatch::new("the value ends early")),
        };
        match self.schema.shape(id) {
            Shape::Opaque | Shape::Newtype(_) => Err(opaque()),
            Shape::Unit => writer.put(tag::UNIT, &[]),
            Shape::Bool => writer.put(if flag(input)? { tag::TRUE } else { tag::FALSE }, &[]),
            Shape::Integer { bits: 8, is_signed: false } => writer.put(tag::BYTE, &[input.byte()?]),
            Shape::Integer { bits: 8, is_signed: true } => {
                writer.number(tag::SIGNED, zigzag(input.byte()?.cast_signed().into()))
            }
            Shape::Integer { is_signed, .. } => {
                writer.number(if *is_signed { tag::SIGNED } else { tag::UNSIGNED }, input.varint()?)
            }
            Shape::F32 => writer.put(tag::F32, &input.array::<4>()?),
            Shape::F64 => writer.put(tag::F64, &input.array::<8>()?),
            Shape::Char | Shape::Text => writer.sized(tag::TEXT, input.sized()?),
            Shape::Bytes => writer.sized(tag::BYTES, input.sized()?),
            Shape::Option(inner) => match flag(input)? {
                true => writer.put(tag::SOME, &[]).and_then(|()| self.value(*inner, input)),
                false => writer.put(tag::NONE, &[]),
            },
            Shape::List(item) => {
                let start = writer.begin_list();
                count(input)?.try_for_each(|_| self.value(*item, input))?;
                self.writer.end_list(start)
            }
            Shape::Tuple(items) => {
                let start = writer.begin_list();
                items.iter().try_for_each(|item| self.value(*item, input))?;
                self.writer.end_list(start)
            }
            Shape::Map(key, value) => {
                writer.put(tag::MAP, &[])?;
                for _ in count(input)? {
                    self.value(*key, input)?;
                    self.value(*value, input)?;
                }
                self.writer.put(tag::END, &[])
            }
            Shape::Struct(_, fields) => {
                writer.put(tag::STRUCT, &[])?;
                for field in fields {
                    self.writer.name(field.name(), None);
                    self.value(field.shape, input)?;
                }
                self.writer.put(tag::END, &[])
            }
            Shape::Enum(name, variants) => {
                let position = input.length()?;
                let absent = || unknown("variant", &position.to_string()).within(|| name);
                let variant = variants.get(position).ok_or_else(absent)?;
                writer.variant(variant.name(), None);
                self.value(variant.shape, input)
            }
        }
    }
}
