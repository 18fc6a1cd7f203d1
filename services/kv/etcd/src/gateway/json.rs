//! Converts between JSON and encoded messages, by their schemas.
//!
//! The JSON is that of protobuf's mapping, with the field names of the `.proto` files: 64-bit
//! numbers are strings, bytes are base64, and defaults are omitted. Input may also use camelCase.
//! As in etcd, unknown fields of the input are ignored.

use std::fmt::Write;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use prost::encoding::{WireType, decode_key, decode_varint, encode_key, encode_varint};
use serde_json::Value;
use synod_error::{ErrorMessage, bail};

use crate::messages::{Cardinality, Field, Kind, Schema};

/// Encodes a JSON object as a message. The error says which field is invalid.
pub(super) fn to_message(schema: &Schema, json: &Value) -> Result<Vec<u8>, ErrorMessage> {
    let mut out = Vec::new();
    for (name, value) in json.as_object().ok_or("a message must be a JSON object")? {
        let field = schema.fields().find(|field| is_named(field, name));
        let Some(field) = field.filter(|_| !value.is_null()) else { continue };
        let values = match (field.cardinality, value) {
            (Cardinality::Repeated, Value::Array(values)) => values,
            (Cardinality::Repeated, _) => bail!("{name} must be a list"),
            (Cardinality::Single | Cardinality::Oneof, _) => std::slice::from_ref(value),
        };
        for value in values {
            encode(field, value, &mut out)?;
        }
    }
    Ok(out)
}

fn is_named(field: &Field, name: &str) -> bool {
    let mut follows_underscore = false;
    let camel_case = field.name.chars().filter_map(|letter| {
        let is_capital = std::mem::replace(&mut follows_underscore, letter == '_');
        (letter != '_').then_some(if is_capital { letter.to_ascii_uppercase() } else { letter })
    });
    field.name == name || camel_case.eq(name.chars())
}

fn encode(field: &Field, value: &Value, out: &mut Vec<u8>) -> Result<(), ErrorMessage> {
    let invalid = || format!("invalid value for the field {}", field.name);
    let bytes = match field.kind {
        Kind::Message(schema) => to_message(schema(), value)?,
        Kind::String => value.as_str().ok_or_else(invalid)?.into(),
        Kind::Bytes => value.as_str().and_then(from_base64).ok_or_else(invalid)?,
        kind => {
            encode_key(field.tag, WireType::Varint, out);
            encode_varint(to_varint(kind, value).ok_or_else(invalid)?, out);
            return Ok(());
        }
    };
    encode_key(field.tag, WireType::LengthDelimited, out);
    encode_varint(bytes.len() as u64, out);
    out.extend_from_slice(&bytes);
    Ok(())
}

fn from_base64(text: &str) -> Option<Vec<u8>> {
    let text = text.trim_end_matches('=');
    STANDARD_NO_PAD.decode(text).or_else(|_| URL_SAFE_NO_PAD.decode(text)).ok()
}

fn to_varint(kind: Kind, value: &Value) -> Option<u64> {
    let number = match (kind, value) {
        (Kind::Bool, _) => return value.as_bool().map(u64::from),
        (Kind::Enum(names), Value::String(name)) => {
            return names.iter().position(|known| known == name).map(|index| index as u64);
        }
        (_, Value::String(digits)) => digits.parse().ok()?,
        (_, Value::Number(number)) => number.as_i128().or_else(|| {
            number.as_f64().filter(|float| float.fract() == 0.0).map(|float| float as i128)
        })?,
        _ => return None,
    };
    match kind {
        Kind::Uint64 => u64::try_from(number).ok(),
        Kind::Uint32 => u32::try_from(number).ok().map(u64::from),
        Kind::Enum(_) => i32::try_from(number).ok().map(|number| i64::from(number) as u64),
        _ => i64::try_from(number).ok().map(|number| number as u64),
    }
}

/// Appends a message that this server has encoded. The values of a repeated field are adjacent in
/// such a message, and never packed. Returns `None` for any other bytes.
pub(super) fn write(schema: &Schema, mut bytes: &[u8], out: &mut String) -> Option<()> {
    let end_of = |field: &Field| if field.cardinality == Cardinality::Repeated { "]" } else { "" };
    let mut previous: Option<&Field> = None;
    out.push('{');
    while !bytes.is_empty() {
        let (tag, _) = decode_key(&mut bytes).ok()?;
        let field = schema.fields().find(|field| field.tag == tag)?;
        match previous.replace(field) {
            Some(previous) if previous.tag == tag => out.push(','),
            previous => {
                out.extend(previous.into_iter().flat_map(|previous| [end_of(previous), ","]));
                let start = if field.cardinality == Cardinality::Repeated { "[" } else { "" };
                out.extend(["\"", field.name, "\":", start]);
            }
        }
        write_value(field.kind, &mut bytes, out)?;
    }
    out.extend([previous.map_or("", end_of), "}"]);
    Some(())
}

fn write_value(kind: Kind, bytes: &mut &[u8], out: &mut String) -> Option<()> {
    // This is the value, or else its length.
    let number = decode_varint(bytes).ok()?;
    let mut content = || bytes.split_off(..usize::try_from(number).ok()?);
    match kind {
        Kind::Bool => write!(out, "{}", number != 0),
        Kind::Int64 => write!(out, "\"{}\"", number as i64),
        Kind::Uint64 => write!(out, "\"{number}\""),
        Kind::Uint32 => write!(out, "{number}"),
        Kind::Enum(names) => write!(out, "\"{}\"", names.get(number as usize)?),
        Kind::String => write!(out, "{}", Value::from(str::from_utf8(content()?).ok()?)),
        Kind::Bytes => write!(out, "\"{}\"", STANDARD.encode(content()?)),
        Kind::Message(schema) => return write(schema(), content()?, out),
    }
    .ok()
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use serde_json::json;

    use super::*;
    use crate::messages::{Message, TxnRequest};

    fn round_trip(json: &Value) -> Result<Value, ErrorMessage> {
        let decoded = TxnRequest::decode(&to_message(TxnRequest::schema(), json)?[..]).unwrap();
        let mut text = String::new();
        write(TxnRequest::schema(), &decoded.encode_to_vec(), &mut text).unwrap();
        Ok(serde_json::from_str(&text).unwrap())
    }

    #[test]
    fn every_spelling_gives_the_canonical_json() {
        let input = json!({
            "compare": [{ "target": "MOD", "result": 0, "key": "-_8", "modRevision": 0 }],
            "success": [{ "requestPut": { "key": "YQ==", "lease": -1, "prev_kv": true } }, {}],
            "failure": [{ "request_range": { "limit": 2.0, "revision": "3", "key": null } }],
            "unknown": 1,
        });
        let canonical = json!({
            "compare": [{ "target": "MOD", "key": "+/8=", "mod_revision": "0" }],
            "success": [{ "request_put": { "key": "YQ==", "lease": "-1", "prev_kv": true } }, {}],
            "failure": [{ "request_range": { "limit": "2", "revision": "3" } }],
        });
        assert_eq!(round_trip(&input), Ok(canonical));
    }

    #[test]
    fn an_invalid_value_names_its_field() {
        for (name, value) in [
            ("key", json!("not base64")),
            ("target", json!("COLOUR")),
            ("lease", json!(1.5)),
            ("version", json!("9223372036854775808")),
        ] {
            let error = round_trip(&json!({ "compare": [{ name: value }] })).unwrap_err();
            assert!(error.to_string().ends_with(name), "{error}");
        }
    }
}
