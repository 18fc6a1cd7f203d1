//! Checks that a type reads a value with names, by the type's schema alone.

use super::Mismatch;
use super::reader::{Reader, Unknown, unknown};
use super::schema::{Part, Schema, Shape, ShapeId};
use super::writer::{tag, zigzag};

type Checked = Result<(), Mismatch>;

pub(super) fn check(schema: &Schema, body: &[u8]) -> Checked {
    value(schema, 0, &mut Reader::new(body, Unknown::Refuse))
}

fn value(schema: &Schema, id: ShapeId, input: &mut Reader<'_>) -> Checked {
    input.nested(|input| shape(schema, schema.shape(id), input))
}

fn shape(schema: &Schema, shape: &Shape, input: &mut Reader<'_>) -> Checked {
    match shape {
        // Tracing has not reached this part, so only the member itself can judge it.
        Shape::Opaque => input.skip()?,
        Shape::Newtype(_) => return Err(Mismatch::new("the type cannot be traced")),
        Shape::Unit => drop(input.expect(&[tag::UNIT], "empty")?),
        Shape::Bool => drop(input.expect(&[tag::FALSE, tag::TRUE], "a bool")?),
        Shape::Integer { bits, is_signed } => {
            // In zigzag order, a signed number takes as many bits as in its type.
            let number = if *is_signed { zigzag(input.integer()?) } else { input.integer()? };
            if u128::BITS - number.leading_zeros() > *bits {
                return Err(Mismatch::new("the value is not in the range of its type"));
            }
        }
        Shape::F32 => {
            input.expect(&[tag::F32], "an f32")?;
            input.array::<4>()?;
        }
        Shape::F64 => {
            input.expect(&[tag::F64], "an f64")?;
            input.array::<8>()?;
        }
        Shape::Char => drop(input.text()?.parse::<char>().map_err(Mismatch::new)?),
        Shape::Text => drop(input.text()?),
        Shape::Bytes => {
            input.expect(&[tag::BYTES], "a string of bytes")?;
            input.sized()?;
        }
        Shape::Option(inner) => {
            if input.expect(&[tag::NONE, tag::SOME], "an option")? == 1 {
                value(schema, *inner, input)?;
            }
        }
        Shape::List(item) => {
            input.begin_list()?;
            while input.has_item()? {
                value(schema, *item, input)?;
            }
        }
        Shape::Map(key, item) => {
            input.expect(&[tag::MAP], "a map")?;
            while input.has_item()? {
                value(schema, *key, input)?;
                value(schema, *item, input)?;
            }
        }
        Shape::Tuple(items) => tuple(schema, items, input)?,
        Shape::Struct(name, known) => {
            fields(schema, known, input).map_err(|error| error.within(|| name))?;
        }
        Shape::Enum(name, variants) => {
            let variant = input.variant().map_err(|error| error.within(|| name))?;
            let Some(known) = variants.iter().find(|known| known.is_named(variant)) else {
                return Err(unknown("variant", variant).within(|| name));
            };
            value(schema, known.shape, input)
                .map_err(|error| error.within(|| format!("{name}::{variant}")))?;
        }
    }
    Ok(())
}

fn tuple(schema: &Schema, items: &[ShapeId], input: &mut Reader<'_>) -> Checked {
    let other_length = || Err(Mismatch::new("the tuple has another length"));
    input.begin_list()?;
    for item in items {
        if !input.has_item()? {
            return other_length();
        }
        value(schema, *item, input)?;
    }
    if input.has_item()? { other_length() } else { Ok(()) }
}

fn fields(schema: &Schema, fields: &[Part], input: &mut Reader<'_>) -> Checked {
    input.expect(&[tag::STRUCT], "a struct")?;
    let mut missing = Vec::from_iter(fields.iter().filter(|field| field.is_required));
    while let Some(name) = input.name()? {
        let Some(field) = fields.iter().find(|field| field.is_named(name)) else {
            return Err(unknown("field", name));
        };
        value(schema, field.shape, input)?;
        missing.retain(|field| !field.is_named(name));
    }
    match missing.first() {
        Some(field) => Err(Mismatch::new(format!("the field `{}` is missing", field.name()))),
        None => Ok(()),
    }
}
