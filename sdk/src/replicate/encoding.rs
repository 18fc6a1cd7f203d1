//! Encodes the user's values with the names of their fields and variants, so that a changed type
//! reads them rightly or not at all. Everything here is part of the stored format.
//!
//! A value is a byte for its [`Form`], the version of its type, and a body.
//!
//! | file | job |
//! |---|---|
//! | `writer`, `reader` | the body with names |
//! | `schema` | the description of a type, and whether one type reads another |
//! | `trace` | gets that description from a type's `Deserialize` |
//! | `positional` | gives names to the postcard that earlier releases have stored |
//! | `check` | whether a schema reads a value with names |

mod check;
pub(crate) mod positional;
mod reader;
mod schema;
#[cfg(test)]
mod tests;
mod trace;
mod writer;

use std::fmt::{self, Display};
use std::io;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use reader::Reader;
pub(crate) use reader::Unknown;
pub(crate) use schema::Schema;
use writer::Writer;

const NAMED: u8 = 1;
const POSITIONAL: u8 = 2;
const UNSUPPORTED: &str = "`flatten`, `tag`, `untagged` and values of any type are not supported";

/// A state or a command that an earlier version of your program has encoded.
#[derive(Clone, Copy, Debug)]
pub struct Stored<'a> {
    version: u32,
    form: Form,
    body: &'a [u8],
}

#[derive(Clone, Copy, Debug)]
enum Form {
    Named,
    /// Postcard, with the fingerprint of its type. It serves values that cannot be read with names.
    Positional(u64),
    /// Postcard from an earlier release, which has no header.
    Unnamed,
}

impl<'a> Stored<'a> {
    /// The version of the type that was encoded.
    #[must_use]
    pub fn version(&self) -> u32 {
        self.version
    }

    /// Decodes the value as `T`, your copy of the type of that version.
    ///
    /// # Errors
    /// If the value has a field or a variant that `T` lacks, or is of another type.
    pub fn decode<T: DeserializeOwned>(&self) -> io::Result<T> {
        // The copy may have another name, and so another fingerprint. The version vouches for it.
        let form = if matches!(self.form, Form::Named) { Form::Named } else { Form::Unnamed };
        Self { form, ..*self }.read(Unknown::Refuse).map_err(io::Error::other)
    }

    pub(crate) fn parse(bytes: &'a [u8]) -> Result<Self, Mismatch> {
        let mut reader = Reader::new(bytes, Unknown::Refuse);
        let form = reader.byte()?;
        let version = u32::try_from(reader.varint()?).map_err(Mismatch::new)?;
        let form = match form {
            NAMED => Form::Named,
            POSITIONAL => Form::Positional(u64::from_le_bytes(reader.array()?)),
            other => return Err(Mismatch::new(format!("the encoding {other} is unknown"))),
        };
        Ok(Self { version, form, body: reader.rest() })
    }

    pub(crate) fn unnamed(body: &'a [u8]) -> Self {
        Self { version: 0, form: Form::Unnamed, body }
    }

    pub(crate) fn read<T: DeserializeOwned>(&self, unknown: Unknown) -> Result<T, Mismatch> {
        let read = match self.form {
            Form::Named => {
                let mut reader = Reader::new(self.body, unknown);
                T::deserialize(&mut reader).and_then(|value| reader.finish().map(|()| value))
            }
            Form::Positional(written) if written != trace::fingerprint::<T>() => {
                Err(changed_type())
            }
            Form::Positional(_) => synod_codec::decode(self.body)
                .map_err(|_| Mismatch::new(format!("the value is invalid; {UNSUPPORTED}"))),
            Form::Unnamed => synod_codec::decode(self.body).map_err(Mismatch::new),
        };
        read.map_err(|error| error.within(std::any::type_name::<T>))
    }

    /// Checks that a program with this schema reads the value.
    pub(crate) fn check(&self, schema: &Schema) -> Result<(), Mismatch> {
        match self.form {
            Form::Named => check::check(schema, self.body),
            Form::Positional(written) if written == schema.fingerprint() => Ok(()),
            Form::Positional(_) | Form::Unnamed => Err(changed_type()),
        }
    }
}

fn changed_type() -> Mismatch {
    Mismatch::new("the type has changed, and its value was encoded without names")
}

/// Encodes a state or a request, with names if its own type reads them and they fit `max_bytes`.
pub(crate) fn encode<T: Serialize + DeserializeOwned>(
    value: &T,
    version: u32,
    max_bytes: usize,
) -> Result<Bytes, Mismatch> {
    encode_named(Writer::new(NAMED, version), value, max_bytes).or_else(|error| {
        let is_readable = |bytes: &Bytes| {
            Stored::parse(bytes).and_then(|stored| stored.read::<T>(Unknown::Refuse)).is_ok()
        };
        encode_positional(value, version, max_bytes).filter(is_readable).ok_or(error)
    })
}

/// Like [`encode`], for a result of the type `schema`. Only the client needs to read it.
pub(crate) fn encode_result<T: Serialize + DeserializeOwned>(
    value: &T,
    schema: &Schema,
    max_bytes: usize,
) -> Option<Bytes> {
    let mut writer = Writer::new(NAMED, 0);
    writer.aliases = schema.aliases();
    encode_named(writer, value, max_bytes).ok().or_else(|| encode_positional(value, 0, max_bytes))
}

fn encode_named<T: Serialize + DeserializeOwned>(
    mut writer: Writer<'_>,
    value: &T,
    max_bytes: usize,
) -> Result<Bytes, Mismatch> {
    value.serialize(&mut writer)?;
    let bytes = writer.finish();
    if bytes.len() > max_bytes {
        return Err(Mismatch::new(format!("it exceeds the limit of {} MiB", max_bytes >> 20)));
    }

    // Earlier releases accepted types whose `Serialize` and `Deserialize` agree only in their order.
    Stored::parse(&bytes)?.read::<T>(Unknown::Refuse)?;
    Ok(exact(bytes))
}

fn encode_positional<T: Serialize + DeserializeOwned>(
    value: &T,
    version: u32,
    max_bytes: usize,
) -> Option<Bytes> {
    let mut bytes = Writer::new(POSITIONAL, version).finish();
    bytes.extend(trace::fingerprint::<T>().to_le_bytes());
    bytes.extend(synod_codec::try_encode(value).filter(|body| body.len() <= max_bytes)?);
    Some(exact(bytes))
}

/// Encodes a value with postcard, as the SDK does with its own types.
pub(crate) fn postcard(value: &impl Serialize) -> Bytes {
    let mut bytes = Vec::new();
    synod_codec::encode(value, &mut bytes);
    exact(bytes)
}

/// Like [`postcard`], for a user's value. `None` unless its type reads the result.
pub(crate) fn unnamed<T: Serialize + DeserializeOwned>(value: &T) -> Option<Bytes> {
    synod_codec::try_encode(value)
        .filter(|bytes| synod_codec::decode::<T>(bytes).is_ok())
        .map(exact)
}

/// The log and the sessions keep these bytes, and account only for their length.
fn exact(bytes: Vec<u8>) -> Bytes {
    bytes.into_boxed_slice().into()
}

/// The reason why a type cannot read a value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Mismatch {
    what: String,
    /// The innermost type, with its field or variant.
    place: Option<String>,
}

impl Mismatch {
    pub(crate) fn new(what: impl Display) -> Self {
        Self { what: what.to_string(), place: None }
    }

    pub(crate) fn within<P: Display>(mut self, place: impl FnOnce() -> P) -> Self {
        self.place.get_or_insert_with(|| place().to_string());
        self
    }
}

impl Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.place {
            Some(place) => write!(f, "`{place}`: {}", self.what),
            None => f.write_str(&self.what),
        }
    }
}

impl std::error::Error for Mismatch {}

impl serde::ser::Error for Mismatch {
    fn custom<T: Display>(what: T) -> Self {
        Self::new(what)
    }
}

impl serde::de::Error for Mismatch {
    fn custom<T: Display>(what: T) -> Self {
        Self::new(what)
    }

    fn missing_field(field: &'static str) -> Self {
        Self::new(format!("the field `{field}` is missing, and has no default"))
    }
}
