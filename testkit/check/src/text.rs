//! JSON encoding and display of bytes. UTF-8 is encoded as a string, other bytes as `{"hex": "…"}`.
//! A JSON number is read as its digits.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

#[derive(Serialize, Deserialize)]
#[serde(
    untagged,
    expecting = "this is neither text nor a whole number nor bytes, as in {\"hex\":\"ff00\"}"
)]
enum Text {
    Plain(String),
    Number(i64),
    Hex { hex: String },
}

/// Displays bytes in quotes, escaping those that are not printable ASCII.
pub(crate) struct Quoted<'a>(pub(crate) &'a Bytes);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.0.escape_ascii())
    }
}

/// Displays a list of byte strings. Shows only the end of a long list.
pub(crate) struct Listed<'a>(pub(crate) &'a [Bytes]);

impl fmt::Display for Listed<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SHOWN: usize = 10;
        let hidden = self.0.len().saturating_sub(SHOWN);
        write!(f, "[")?;
        if hidden > 0 {
            write!(f, "{hidden} more, ")?;
        }
        for (index, value) in self.0[hidden..].iter().enumerate() {
            let comma = if index > 0 { ", " } else { "" };
            write!(f, "{comma}{}", Quoted(value))?;
        }
        write!(f, "]")
    }
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(pub Bytes);

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", Quoted(&self.0))
    }
}

pub(crate) fn serialize<S: Serializer>(bytes: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
    text(bytes).serialize(serializer)
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
    bytes(Text::deserialize(deserializer)?)
}

pub(crate) mod option {
    use super::{Bytes, Deserialize, Deserializer, Serialize, Serializer, Text, bytes, text};

    pub(crate) fn serialize<S: Serializer>(
        bytes: &Option<Bytes>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        bytes.as_ref().map(text).serialize(serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<Bytes>, D::Error> {
        Option::<Text>::deserialize(deserializer)?.map(bytes).transpose()
    }
}

pub(crate) mod list {
    use super::{Bytes, Deserialize, Deserializer, Serializer, Text, bytes, text};

    pub(crate) fn serialize<S: Serializer>(
        list: &[Bytes],
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(list.iter().map(text))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Vec<Bytes>, D::Error> {
        Vec::<Text>::deserialize(deserializer)?.into_iter().map(bytes).collect()
    }
}

fn text(bytes: &Bytes) -> Text {
    match str::from_utf8(bytes) {
        Ok(text) => Text::Plain(text.into()),
        Err(_) => Text::Hex { hex: hex::encode(bytes) },
    }
}

fn bytes<E: serde::de::Error>(text: Text) -> Result<Bytes, E> {
    let hex = match text {
        Text::Plain(text) => return Ok(text.into()),
        Text::Number(number) => return Ok(number.to_string().into()),
        Text::Hex { hex } => hex,
    };
    hex::decode(hex).map(Into::into).map_err(E::custom)
}
