//! Lenient parsing of responses. A get's result may be a bare value, and `null` means no such key.

use std::fmt;

use bytes::Bytes;
use serde::Deserialize;
use serde::de::value::{MapAccessDeserializer, StrDeserializer};
use serde::de::{Deserializer, Error, MapAccess, Visitor};
use serde_json::Value;

use super::Output;
use crate::text;

#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum LenientOutput {
    Value(#[serde(deserialize_with = "found")] Found),
    Written {
        #[serde(default)]
        revision: Option<u64>,
    },
    Absent,
    Differs,
}

const FOUND: &str =
    "what was found: text, a number, null, {\"hex\":\"ff\"} or {\"value\":\"1\",\"revision\":7}";

#[derive(Deserialize)]
#[serde(untagged)]
enum Found {
    Entry(Entry),
    Value(#[serde(with = "text::option")] Option<Bytes>),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    #[serde(with = "text::option")]
    value: Option<Bytes>,
    #[serde(default)]
    revision: Option<u64>,
}

/// Parses a get's result. Rejects arrays, which serde would accept as the fields of an `Entry`.
fn found<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Found, D::Error> {
    let found = Value::deserialize(deserializer)?;
    let refuse = || D::Error::custom(format!("{found} is not {FOUND}"));
    if found.is_array() {
        return Err(refuse());
    }
    Found::deserialize(&found).map_err(|_| refuse())
}

impl<'de> Deserialize<'de> for Output {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Answer)
    }
}

struct Answer;

impl<'de> Visitor<'de> for Answer {
    type Value = Output;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "an answer, as {{\"value\":\"1\"}}, {{\"written\":{{}}}}, \"absent\", \"differs\" or null"
        )
    }

    fn visit_unit<E>(self) -> Result<Output, E> {
        Ok(Output::Value { value: None, revision: None })
    }

    fn visit_str<E: Error>(self, word: &str) -> Result<Output, E> {
        LenientOutput::deserialize(StrDeserializer::new(word)).map(Into::into)
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Output, A::Error> {
        LenientOutput::deserialize(MapAccessDeserializer::new(map)).map(Into::into)
    }
}

impl From<LenientOutput> for Output {
    fn from(output: LenientOutput) -> Self {
        match output {
            LenientOutput::Value(Found::Entry(Entry { value, revision })) => {
                Self::Value { value, revision }
            }
            LenientOutput::Value(Found::Value(value)) => Self::Value { value, revision: None },
            LenientOutput::Written { revision } => Self::Written { revision },
            LenientOutput::Absent => Self::Absent,
            LenientOutput::Differs => Self::Differs,
        }
    }
}
