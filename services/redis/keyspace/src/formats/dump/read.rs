//! Reads a value in any of its encodings.

use std::collections::HashSet;

use super::input::{Input, require};
use super::packed::{Items, Packing};
use super::{Error, Value, kind, stream};

/// A node of a quicklist that is one large element.
const PLAIN_NODE: u64 = 1;
/// A node of a quicklist that is a listpack.
const PACKED_NODE: u64 = 2;

pub(super) fn value(input: &mut Input<'_>) -> Result<Value, Error> {
    let value = match input.cursor.byte()? {
        kind::TEXT => Value::Text(input.text()?),
        kind::LIST => Value::List(input.repeat(Input::element)?),
        kind::LIST_ZIPLIST => Value::List(unpack(input, Packing::Ziplist)?),
        kind::QUICKLIST_1 => quicklist(input, |input| unpack(input, Packing::Ziplist))?,
        kind::QUICKLIST_2 => quicklist(input, |input| match input.number()? {
            PLAIN_NODE => Ok(vec![input.element()?]),
            PACKED_NODE => unpack(input, Packing::Listpack),
            _ => Err(Error::BadFormat),
        })?,
        kind::SET => Value::Set(input.repeat(Input::element)?),
        kind::SET_INTSET => Value::Set(unpack(input, Packing::Intset)?),
        kind::SET_LISTPACK => Value::Set(unpack(input, Packing::Listpack)?),
        kind::HASH => Value::Hash(input.repeat(|input| Ok((input.element()?, input.element()?)))?),
        kind::HASH_ZIPLIST => Value::Hash(pairs(input, Packing::Ziplist, Ok)?),
        kind::HASH_LISTPACK => Value::Hash(pairs(input, Packing::Listpack, Ok)?),
        kind::SORTED_SET => {
            Value::SortedSet(input.repeat(|input| {
                Ok((input.element()?, f64::from_le_bytes(input.cursor.array()?)))
            })?)
        }
        kind::SORTED_SET_TEXT_SCORES => {
            Value::SortedSet(input.repeat(|input| Ok((input.element()?, text_score(input)?)))?)
        }
        kind::SORTED_SET_ZIPLIST => Value::SortedSet(pairs(input, Packing::Ziplist, parse_score)?),
        kind::SORTED_SET_LISTPACK => {
            Value::SortedSet(pairs(input, Packing::Listpack, parse_score)?)
        }
        version @ (kind::STREAM_1
        | kind::STREAM_2
        | kind::STREAM_3
        | kind::STREAM_4
        | kind::STREAM_5) => Value::Stream(stream::read(input, version)?),
        kind::MODULE_1 | kind::MODULE_2 => return Err(Error::Module),
        kind::FIRST_FIELD_EXPIRY..=kind::LAST_FIELD_EXPIRY => return Err(Error::FieldExpiry),
        other => return Err(Error::UnknownType(other)),
    };
    require(is_valid(&value))?;
    Ok(value)
}

fn is_valid(value: &Value) -> bool {
    match value {
        Value::Text(_) | Value::Stream(_) => true,
        Value::List(items) => !items.is_empty(),
        Value::Set(members) => !members.is_empty() && are_distinct(members, |member| member),
        Value::Hash(fields) => !fields.is_empty() && are_distinct(fields, |(field, _)| field),
        Value::SortedSet(members) => {
            !members.is_empty()
                && are_distinct(members, |(member, _)| member)
                && members.iter().all(|(_, score)| !score.is_nan())
        }
    }
}

pub(super) fn are_distinct<T>(items: &[T], name: impl Fn(&T) -> &Vec<u8>) -> bool {
    let mut names = HashSet::with_capacity(items.len());
    items.iter().all(|item| names.insert(name(item)))
}

fn unpack(input: &mut Input<'_>, packing: Packing) -> Result<Vec<Vec<u8>>, Error> {
    let bytes = input.string()?;
    let mut items = Items::new(packing, &bytes)?;
    let mut elements = Vec::new();
    while items.has_more()? {
        elements.push(input.keep(items.item()?)?);
    }
    Ok(elements)
}

/// Reads a packed collection in which names and their values alternate.
fn pairs<T>(
    input: &mut Input<'_>,
    packing: Packing,
    convert: impl Fn(Vec<u8>) -> Result<T, Error>,
) -> Result<Vec<(Vec<u8>, T)>, Error> {
    let mut elements = unpack(input, packing)?.into_iter();
    let mut pairs = Vec::with_capacity(elements.len() / 2);
    while let Some(name) = elements.next() {
        pairs.push((name, convert(elements.next().ok_or(Error::BadFormat)?)?));
    }
    Ok(pairs)
}

fn quicklist(
    input: &mut Input<'_>,
    read_node: impl Fn(&mut Input<'_>) -> Result<Vec<Vec<u8>>, Error>,
) -> Result<Value, Error> {
    let mut items = Vec::new();
    for _ in 0..input.number()? {
        items.extend(read_node(input)?);
    }
    Ok(Value::List(items))
}

/// Reads a score as a length and digits. The three largest lengths stand for special values.
fn text_score(input: &mut Input<'_>) -> Result<f64, Error> {
    match input.cursor.byte()? {
        253 => Ok(f64::NAN),
        254 => Ok(f64::INFINITY),
        255 => Ok(f64::NEG_INFINITY),
        length => parse_score(input.cursor.take(length.into())?),
    }
}

fn parse_score(text: impl AsRef<[u8]>) -> Result<f64, Error> {
    str::from_utf8(text.as_ref()).ok().and_then(|text| text.parse().ok()).ok_or(Error::BadFormat)
}
