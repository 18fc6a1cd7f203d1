//! Quotes events as the file spells them, so that users can find them there.

use clojure_reader::edn;
use serde_json::Value;

use super::events::{Kind, words};
use crate::form::{self, Form, Notation};
use crate::source::Source;

/// The fields of one event, as spelled in the file.
struct Fields {
    process: String,
    kind: String,
    function: String,
    key: Option<String>,
    value: Option<String>,
    /// The first element, if the value is a pair.
    first: Option<String>,
}

/// Returns the process and the text of an operation, including its response if there was one.
pub(crate) fn written(
    source: &Source,
    notation: Notation,
    begin: usize,
    end: Option<usize>,
) -> Option<(String, String)> {
    let invocation = Fields::at(source, notation, begin)?;
    let is_ok = |fields: &Fields| Kind::named(&fields.kind) == Some(Kind::Ok);
    let answer = end.and_then(|end| Fields::at(source, notation, end)).filter(is_ok);
    let is_known = answer.is_some();
    let value = answer.and_then(|answer| answer.value).or(invocation.value);
    let words = [Some(invocation.function), invocation.key, value]
        .into_iter()
        .flatten()
        .collect::<Vec<_>>();
    let suffix = if is_known { "" } else { " -> unknown" };
    Some((invocation.process, format!("{}{suffix}", words.join(" "))))
}

/// Returns the key of an event in a history that has keys.
pub(crate) fn key(source: &Source, notation: Notation, offset: usize) -> Option<String> {
    let fields = Fields::at(source, notation, offset)?;
    fields.key.or(fields.first)
}

impl Fields {
    fn at(source: &Source, notation: Notation, offset: usize) -> Option<Self> {
        let text = source.text().get(offset..)?;
        match notation {
            Notation::Edn => {
                let map = Form::of(&edn::read(text).ok()?.0);
                let first = map.field("value").and_then(Form::pair).map(|pair| pair.0.to_string());
                Self::of(|name| Some(map.field(name)?.to_string()), first)
            }
            Notation::Json => {
                let map: Value =
                    serde_json::Deserializer::from_str(text).into_iter().next()?.ok()?;
                let first = map["value"].get(0).map(Value::to_string);
                let field = |name: &str| match map.get(name)? {
                    Value::String(word) if name != "value" && name != "key" => Some(word.clone()),
                    other => Some(other.to_string()),
                };
                Self::of(field, first)
            }
            Notation::Lines => {
                let (process, rest, _) = words(text.lines().next()?.trim())?;
                let mut words = rest.splitn(2, char::is_whitespace);
                let kind = words.next()?.to_owned();
                let (function, value) = words
                    .next()?
                    .trim_start()
                    .split_once(char::is_whitespace)
                    .unwrap_or((rest, ""));
                let value = form::first(value).ok().map(|(value, _)| value);
                let first = value.as_ref().and_then(Form::pair).map(|pair| pair.0.to_string());
                Some(Self {
                    process: process.into(),
                    kind,
                    function: function.into(),
                    key: None,
                    value: value.map(|value| value.to_string()),
                    first,
                })
            }
        }
    }

    fn of(field: impl Fn(&str) -> Option<String>, first: Option<String>) -> Option<Self> {
        Some(Self {
            process: field("process").unwrap_or_else(|| "?".into()),
            kind: field("type")?,
            function: field("f").unwrap_or_default(),
            key: field("key"),
            value: field("value"),
            first,
        })
    }
}
