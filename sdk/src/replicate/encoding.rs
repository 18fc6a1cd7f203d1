//! Encodes the user's values with the names of their fields and variants, so that a changed type
//! reads them rightly or not at all. Everything here is part of the stored format.
//!
//! A value is a byte for its [`Form`], the version of its type, and a body.
//!
//! | file | job |
//! |---|---|
//! | `writer`, `reader` | the body with names |
//! | `schema` | the description of a type, and whether one type reads another |
//! | `trace` | gets that description, and sample values, from a type's `Deserialize` |
//! | `positional` | gives names to the postcard that earlier releases have stored |
//! | `check` | whether a schema reads a value with names, and a hash of that value |

mod check;
pub(crate) mod positional;
mod reader;
mod schema;
#[cfg(test)]
mod tests;
mod trace;
mod writer;

use std::any::type_name;
use std::fmt::{self, Display};
use std::io;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::digest::hash;
use reader::Reader;
pub(crate) use reader::Unknown;
pub(crate) use schema::Schema;
use writer::Writer;

const NAMED: u8 = 1;
const POSITIONAL: u8 = 2;
const UNSUPPORTED: &str = "types that call `deserialize_any` are not supported, which includes `flatten`, \
    `untagged`, and `tag` unless it has `content` and no variant has named fields";
const LOSSY: &str = "the copy does not equal the original; store each field that has `#[serde(skip)]`, \
    or rebuild it in `Deserialize`, and let no conversion drop a part";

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
    /// Postcard, with the fingerprint of its type. Only release 0.1.5 writes this.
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
        let form = if self.has_names() { Form::Named } else { Form::Unnamed };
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

    pub(crate) fn has_names(&self) -> bool {
        matches!(self.form, Form::Named)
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
            Form::Positional(written) if written != trace::of::<T>().schema.fingerprint() => {
                Err(changed_type())
            }
            Form::Positional(_) | Form::Unnamed => {
                synod_codec::decode(self.body).map_err(Mismatch::new)
            }
        };
        read.map_err(|error| error.within(type_name::<T>))
    }

    /// Checks that a program with this schema reads the value.
    pub(crate) fn check(&self, schema: &Schema) -> Result<(), Mismatch> {
        match self.form {
            Form::Named => self.hash(schema).map(drop),
            Form::Positional(written) if written == schema.fingerprint() => Ok(()),
            Form::Positional(_) | Form::Unnamed => Err(changed_type()),
        }
    }

    /// The hash of a value with names. The order within a set or a map does not count.
    pub(crate) fn hash(&self, schema: &Schema) -> Result<u64, Mismatch> {
        check::value(schema, 0, &mut Reader::new(self.body, Unknown::Refuse))
    }
}

fn changed_type() -> Mismatch {
    Mismatch::new("the type has changed, and its value was encoded without names")
}

/// Encodes a value with names, if it comes back as it is and fits `max_bytes`.
pub(crate) fn encode<T: Serialize + DeserializeOwned>(
    value: &T,
    version: u32,
    max_bytes: usize,
) -> Result<Bytes, Mismatch> {
    encode_with_copy(value, version, max_bytes).map(|(bytes, _)| bytes)
}

/// Like [`encode`], but also finds a loss that `Serialize` does not show.
pub(crate) fn encode_state<T: Serialize + DeserializeOwned + PartialEq>(
    state: &T,
    version: u32,
) -> Result<Bytes, Mismatch> {
    let (bytes, copy) = encode_with_copy(state, version, usize::MAX)?;

    // A state with a NaN equals no copy, and neither do two of its copies equal each other.
    if copy != *state && copy == Stored::parse(&bytes)?.read::<T>(Unknown::Refuse)? {
        return Err(Mismatch::new(LOSSY).within(type_name::<T>));
    }
    Ok(bytes)
}

fn encode_with_copy<T: Serialize + DeserializeOwned>(
    value: &T,
    version: u32,
    max_bytes: usize,
) -> Result<(Bytes, T), Mismatch> {
    let mut writer = Writer::new(&trace::of::<T>().schema, version);
    value.serialize(&mut writer)?;
    if writer.out.len() > max_bytes {
        return Err(Mismatch::new(format!("it exceeds the limit of {} MiB", max_bytes >> 20)));
    }
    let copy = read_back(value, &mut writer)?;
    Ok((exact(writer.out), copy))
}

/// Checks that the bytes of `writer` are read as `value`. `T` has no `PartialEq`, so the value that is
/// read is written again, and then returned.
fn read_back<T: Serialize + DeserializeOwned>(
    value: &T,
    writer: &mut Writer<'_>,
) -> Result<T, Mismatch> {
    if let Some(lost) = writer.lost_field.take() {
        return Err(lost);
    }
    let stored = Stored::parse(&writer.out)?;
    let copy: T = stored.read(Unknown::Refuse)?;
    let end = writer.out.len();
    let start = end - stored.body.len();

    // The copy follows in the same buffer, which saves each write some allocations.
    let variant_sum = writer.variant_sum;
    writer.append(&copy)?;
    let (first, second) = writer.out[start..].split_at(end - start);

    // Equal hash tables are written in different orders, which the slower digest ignores.
    if (first == second && variant_sum == writer.variant_sum) || hash(value) == hash(&copy) {
        writer.out.truncate(end);
        return Ok(copy);
    }

    // A third pass stops in the field that has the first difference.
    let equal_bytes = first.iter().zip(second).take_while(|(left, right)| left == right).count();
    writer.out.truncate(end);
    writer.stop_at = end + equal_bytes;
    let place = writer.append(&copy).err().and_then(|stop| stop.0.place);
    Err(Mismatch::at(place, "the value changes when it is read back").within(type_name::<T>))
}

/// Refuses a type that has values which [`encode`] refuses, as far as that shows without real values.
pub(crate) fn check_type<T: Serialize + DeserializeOwned>() -> Result<(), Mismatch> {
    let traced = trace::of::<T>();
    if let Some(unsupported) = &traced.unsupported {
        return Err(unsupported.clone());
    }
    trace::try_samples(|value: T| {
        // `Serialize` may reject a made-up value that the program never has.
        let mut writer = Writer::new(&traced.schema, 0);
        match value.serialize(&mut writer) {
            Ok(()) => read_back(&value, &mut writer).map(drop),
            Err(_) => Ok(()),
        }
    })
}

/// Encodes a value with postcard, as the SDK does with its own types.
pub(crate) fn postcard(value: &impl Serialize) -> Bytes {
    exact(synod_codec::to_vec(value))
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
pub(crate) struct Mismatch(Box<Details>);

/// The details are boxed, so that each step of the reader and the writer returns a small result.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Details {
    what: String,
    /// The innermost type, with its field or variant.
    place: Option<String>,
}

impl Mismatch {
    pub(crate) fn new(what: impl Display) -> Self {
        Self::at(None, what)
    }

    fn at(place: Option<String>, what: impl Display) -> Self {
        Self(Box::new(Details { what: what.to_string(), place }))
    }

    pub(crate) fn within<P: Display>(mut self, place: impl FnOnce() -> P) -> Self {
        self.0.place.get_or_insert_with(|| place().to_string());
        self
    }
}

impl Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0.place {
            Some(place) => write!(f, "`{place}`: {}", self.0.what),
            None => f.write_str(&self.0.what),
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
