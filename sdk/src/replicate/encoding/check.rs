//! Checks that a type reads a value with names, by the type's schema alone.
//!
//! Each function returns a hash of the value that it has passed.

use synod_codec::{hash, hash_chained};

use super::Mismatch;
use super::reader::{Reader, unknown};
use super::schema::{Member, Note, Schema, Shape, ShapeId, part_named};
use super::writer::{tag, zigzag};

type Checked = Result<u64, Mismatch>;

pub(super) fn value(schema: &Schema, id: ShapeId, input: &mut Reader<'_>) -> Checked {
    input.nested(|input| shape(schema, id, input))
}

fn chain(before: u64, next: u64) -> u64 {
    hash_chained(before, &next.to_le_bytes())
}

fn shape(schema: &Schema, id: ShapeId, input: &mut Reader<'_>) -> Checked {
    let start = input.rest();
    match schema.shape(id) {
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
                return Ok(chain(1, value(schema, *inner, input)?));
            }
        }
        Shape::List(item) => {
            let combine = if schema.has(id, Note::Set) { u64::wrapping_add } else { chain };
            let mut items = 0;
            input.begin_list()?;
            while input.has_item()? {
                items = combine(items, value(schema, *item, input)?);
            }
            return Ok(chain(2, items));
        }
        Shape::Map(key, item) => {
            let mut sum = 0u64;
            input.expect(&[tag::MAP], "a map")?;
            while input.has_item()? {
                let entry = chain(value(schema, *key, input)?, value(schema, *item, input)?);
                sum = sum.wrapping_add(entry);
            }
            return Ok(chain(3, sum));
        }
        Shape::Tuple(items) => return tuple(schema, items, input),
        Shape::Struct(name, known) => {
            return fields(schema, known, input).map_err(|error| error.within(|| name));
        }
        Shape::Enum(name, variants) => {
            let variant = input.variant().map_err(|error| error.within(|| name))?;
            let Some(known) = part_named(variants, variant) else {
                return Err(unknown("variant", variant).within(|| name));
            };
            let contents = value(schema, known.shape, input)
                .map_err(|error| error.within(|| format!("{name}::{variant}")))?;
            return Ok(hash_chained(contents, variant.as_bytes()));
        }
    }
    Ok(hash(&start[..start.len() - input.rest().len()]))
}

fn tuple(schema: &Schema, items: &[ShapeId], input: &mut Reader<'_>) -> Checked {
    let other_length = || Err(Mismatch::new("the tuple has another length"));
    let mut hashed = 0;
    input.begin_list()?;
    for item in items {
        if !input.has_item()? {
            return other_length();
        }
        hashed = chain(hashed, value(schema, *item, input)?);
    }
    if input.has_item()? { other_length() } else { Ok(hashed) }
}

fn fields(schema: &Schema, fields: &[Member], input: &mut Reader<'_>) -> Checked {
    input.expect(&[tag::STRUCT], "a struct")?;
    let mut hashed = 0;

    // The `content` beside a `tag` is opaque, and only some variants require it.
    let is_required =
        |field: &&Member| field.is_required && *schema.shape(field.shape) != Shape::Opaque;
    let mut missing = Vec::from_iter(fields.iter().filter(is_required));
    while let Some(name) = input.name()? {
        let Some(field) = part_named(fields, name) else {
            return Err(unknown("field", name));
        };
        hashed = hash_chained(chain(hashed, value(schema, field.shape, input)?), name.as_bytes());
        missing.retain(|other| !std::ptr::eq(*other, field));
    }
    match missing.first() {
        Some(field) => Err(Mismatch::new(format!("the field `{}` is missing", field.name()))),
        None => Ok(hashed),
    }
}
