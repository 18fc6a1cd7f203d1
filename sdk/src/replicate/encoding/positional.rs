//! Translates between values with names and postcard, by the schema of the side that uses postcard.
//!
//! Postcard writes fields in their order, and a variant as its position. Lengths and integers of more
//! than one byte are varints.

use bytes::Bytes;

use super::reader::{Reader, Unknown, unknown};
use super::schema::{Part, Schema, Shape, ShapeId};
use super::writer::{Writer, put_bytes, put_varint, tag, zigzag};
use super::{Mismatch, NAMED, exact};

/// Maximum number of items in a list, beyond the bytes that follow. Only empty items take no byte.
const MAX_EMPTY_ITEMS: usize = 1 << 16;

type Translated = Result<(), Mismatch>;

fn opaque() -> Mismatch {
    Mismatch::new("the type cannot be traced, so its values without names cannot be translated")
}

/// Gives names to a value that postcard has encoded. The result has version 0.
pub(crate) fn add_names(schema: &Schema, bytes: &[u8]) -> Result<Bytes, Mismatch> {
    let mut naming = Naming { schema, writer: Writer::new(NAMED, 0) };
    let mut input = Reader::new(bytes, Unknown::Refuse);
    naming.value(0, &mut input)?;
    input.finish().map(|()| exact(naming.writer.finish()))
}

pub(super) fn remove_names(
    schema: &Schema,
    body: &[u8],
    unknown: Unknown,
) -> Result<Vec<u8>, Mismatch> {
    let mut out = Vec::new();
    let mut input = Reader::new(body, unknown);
    Ordering { schema, only_checks: false }.value(0, &mut input, &mut out)?;
    input.finish().map(|()| out)
}

/// Checks that a type with this schema reads a value with names.
pub(super) fn check(schema: &Schema, body: &[u8]) -> Translated {
    let mut input = Reader::new(body, Unknown::Refuse);
    Ordering { schema, only_checks: true }.value(0, &mut input, &mut Vec::new())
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
                writer.begin_list();
                count(input)?.try_for_each(|_| self.value(*item, input))?;
                self.writer.end_list()
            }
            Shape::Tuple(items) => {
                writer.begin_list();
                items.iter().try_for_each(|item| self.value(*item, input))?;
                self.writer.end_list()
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
                    self.writer.name(field.name());
                    self.value(field.shape, input)?;
                }
                self.writer.put(tag::END, &[])
            }
            Shape::Enum(name, variants) => {
                let position = input.length()?;
                let absent = || unknown("variant", &position.to_string()).within(|| name);
                let variant = variants.get(position).ok_or_else(absent)?;
                writer.variant(variant.name());
                self.value(variant.shape, input)
            }
        }
    }
}

struct Ordering<'a> {
    schema: &'a Schema,
    /// Whether the output is dropped. Opaque parts and defaults are then no obstacle.
    only_checks: bool,
}

impl Ordering<'_> {
    fn value(&self, id: ShapeId, input: &mut Reader<'_>, out: &mut Vec<u8>) -> Translated {
        input.nested(|input| self.translate(id, input, out))
    }

    fn translate(&self, id: ShapeId, input: &mut Reader<'_>, out: &mut Vec<u8>) -> Translated {
        match self.schema.shape(id) {
            Shape::Opaque if self.only_checks => input.skip()?,
            Shape::Opaque | Shape::Newtype(_) => return Err(opaque()),
            Shape::Unit => drop(input.expect(&[tag::UNIT], "empty")?),
            Shape::Bool => out.push(input.expect(&[tag::FALSE, tag::TRUE], "a bool")? as u8),
            Shape::Integer { bits, is_signed } => integer(*bits, *is_signed, input, out)?,
            Shape::F32 => {
                input.expect(&[tag::F32], "an f32")?;
                out.extend(input.array::<4>()?);
            }
            Shape::F64 => {
                input.expect(&[tag::F64], "an f64")?;
                out.extend(input.array::<8>()?);
            }
            Shape::Char => {
                let text = input.text()?;
                text.parse::<char>().map_err(Mismatch::new)?;
                put_bytes(out, text.as_bytes());
            }
            Shape::Text => put_bytes(out, input.text()?.as_bytes()),
            Shape::Bytes => {
                input.expect(&[tag::BYTES], "a string of bytes")?;
                put_bytes(out, input.sized()?);
            }
            Shape::Option(inner) => {
                let flag = input.expect(&[tag::NONE, tag::SOME], "an option")?;
                out.push(flag as u8);
                if flag == 1 {
                    self.value(*inner, input, out)?;
                }
            }
            Shape::List(item) => {
                input.begin_list()?;
                self.items(&[*item], input, out)?;
            }
            Shape::Map(key, value) => {
                input.expect(&[tag::MAP], "a map")?;
                self.items(&[*key, *value], input, out)?;
            }
            Shape::Tuple(items) => {
                input.begin_list()?;
                for item in items.iter().map(Some).chain([None]) {
                    if input.has_item()? != item.is_some() {
                        return Err(Mismatch::new("the tuple has another length"));
                    }
                    item.map_or(Ok(()), |item| self.value(*item, input, out))?;
                }
            }
            Shape::Struct(name, fields) => {
                self.fields(fields, input, out).map_err(|error| error.within(|| name))?;
            }
            Shape::Enum(name, variants) => {
                let variant = input.variant().map_err(|error| error.within(|| name))?;
                let position = variants.iter().position(|known| known.is_named(variant));
                let position =
                    position.ok_or_else(|| unknown("variant", variant).within(|| name))?;
                put_varint(out, position as u128);
                let translated = self.value(variants[position].shape, input, out);
                translated.map_err(|error| error.within(|| format!("{name}::{variant}")))?;
            }
        }
        Ok(())
    }

    /// Translates a list or a map, each of whose items has these parts.
    fn items(&self, parts: &[ShapeId], input: &mut Reader<'_>, out: &mut Vec<u8>) -> Translated {
        let mut items = Vec::new();
        let mut count = 0;
        while input.has_item()? {
            parts.iter().try_for_each(|part| self.value(*part, input, &mut items))?;
            count += 1;
        }
        put_varint(out, count);
        out.extend(items);
        Ok(())
    }

    fn fields(&self, fields: &[Part], input: &mut Reader<'_>, out: &mut Vec<u8>) -> Translated {
        input.expect(&[tag::STRUCT], "a struct")?;
        let mut values = vec![None; fields.len()];
        while let Some(name) = input.name()? {
            match fields.iter().position(|field| field.is_named(name)) {
                Some(position) => {
                    self.value(fields[position].shape, input, values[position].insert(Vec::new()))?;
                }
                None if input.unknown == Unknown::Skip => input.skip()?,
                None => return Err(unknown("field", name)),
            }
        }

        for (field, value) in fields.iter().zip(values) {
            match (value, self.schema.shape(field.shape)) {
                (Some(value), _) => out.extend(value),
                (None, _) if self.only_checks && !field.is_required => {}
                (None, Shape::Option(_)) if !field.is_required => out.push(0),
                (None, _) => {
                    return Err(Mismatch::new(format!("the field `{}` is missing", field.name())));
                }
            }
        }
        Ok(())
    }
}

fn integer(bits: u32, is_signed: bool, input: &mut Reader<'_>, out: &mut Vec<u8>) -> Translated {
    // In zigzag order, a signed number takes as many bits as in its type.
    let (number, low_byte) = if is_signed {
        input.integer::<i128>().map(|number| (zigzag(number), number as u8))?
    } else {
        input.integer::<u128>().map(|number| (number, number as u8))?
    };
    if u128::BITS - number.leading_zeros() > bits {
        return Err(Mismatch::new("the value is not in the range of its type"));
    }
    if bits == 8 {
        out.push(low_byte);
    } else {
        put_varint(out, number);
    }
    Ok(())
}
