//! Parses EDN or JSON values, either consecutive or inside one list.
//!
//! The libraries parse single values. This module handles the text between values and gives both
//! notations one representation.

use std::borrow::Cow;
use std::fmt;

use clojure_reader::edn::{self, Edn};
use clojure_reader::error::Code;
use serde::de::{Deserialize, DeserializeOwned, Deserializer, MapAccess, SeqAccess, Visitor};
use synod_error::ErrorMessage;

use crate::file::ReadError;
use crate::source::Source;

/// Maximum nesting depth. Limited because nested values are parsed recursively.
const MAX_DEPTH: usize = 100;
const TOO_DEEP: &str = "more than 100 brackets are open at once";

/// A value of either notation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Form<'a> {
    Nil,
    /// A number, boolean or character, in a canonical spelling.
    Plain(String),
    Text(Cow<'a, str>),
    /// A keyword, without its colon.
    Word(&'a str),
    List(Vec<Self>),
    Set(Vec<Self>),
    Map(Vec<(Self, Self)>),
}

/// The syntax of a history file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Notation {
    Json,
    Edn,
    /// Lines of words: `0 :invoke :read nil`.
    Lines,
}

impl Notation {
    /// Detects the notation from the first value. Returns `None` if the text has no value.
    pub(crate) fn of(text: &str) -> Option<Self> {
        let first = skip(text);
        let inner = skip(first.trim_start_matches(['[', '(']));
        if inner.trim_start_matches([']', ')']).is_empty() {
            return None;
        }
        if !first.starts_with(['[', '(', '{', '#']) || !inner.starts_with(['{', '#']) {
            return Some(Self::Lines);
        }
        // EDN also allows string keys, but without a following colon.
        let key = skip(&inner[1..]).strip_prefix('"');
        let is_json = key.is_some_and(|key| {
            key.split_once('"').is_some_and(|(_, after)| skip(after).starts_with(':'))
        });
        Some(if is_json || inner.starts_with("{}") { Self::Json } else { Self::Edn })
    }
}

/// Skips leading whitespace, commas and comments.
fn skip(mut text: &str) -> &str {
    loop {
        text = text.trim_start_matches(|it: char| it.is_whitespace() || it == ',');
        let Some(comment) = text.strip_prefix(';') else { return text };
        text = comment.split_once('\n').map_or("", |(_, after)| after);
    }
}

/// A cursor over the top-level values of a text, or over its elements if the text is one list.
#[derive(Clone)]
pub(crate) struct Forms<'a> {
    source: &'a Source,
    notation: Notation,
    rest: &'a str,
    /// The closing bracket of the enclosing list, if any.
    end: Option<char>,
}

impl<'a> Forms<'a> {
    pub(crate) fn new(source: &'a Source, notation: Notation) -> Result<Self, ReadError> {
        if let Some(place) = too_deep(source.text(), notation) {
            return Err(ReadError::at(source.line(place), TOO_DEEP));
        }
        let rest = skip(source.text());
        let end = match rest.chars().next() {
            Some('[') => Some(']'),
            Some('(') => Some(')'),
            _ => None,
        };
        Ok(Self { source, notation, rest: &rest[usize::from(end.is_some())..], end })
    }

    /// Returns the byte offset of the next value, if any.
    pub(crate) fn next_place(&mut self) -> Result<Option<usize>, ReadError> {
        self.rest = skip(self.rest);
        if let Some(end) = self.end
            && let Some(after) = self.rest.strip_prefix(end)
        {
            (self.rest, self.end) = (skip(after), None);
            if !self.rest.is_empty() {
                return Err(self.refuse("text follows the end of the list; move it into the list"));
            }
        }
        if self.rest.is_empty() {
            return match self.end {
                Some(end) => {
                    Err(self.refuse(&format!("the file ends without a {end}: is it cut off?")))
                }
                None => Ok(None),
            };
        }
        Ok(Some(self.place()))
    }

    fn place(&self) -> usize {
        self.source.text().len() - self.rest.len()
    }

    fn refuse(&self, why: &str) -> ReadError {
        ReadError::at(self.source.line(self.place()), why)
    }

    /// Deserializes the next JSON value as `T`.
    pub(crate) fn typed<T: DeserializeOwned>(&mut self) -> Result<T, ReadError> {
        let mut values = serde_json::Deserializer::from_str(self.rest).into_iter::<T>();
        let value = values.next();
        let used = values.byte_offset();
        match value {
            Some(Ok(value)) => {
                self.rest = &self.rest[used..];
                Ok(value)
            }
            Some(Err(error)) => Err(self.json_error(&error)),
            None => Err(self.refuse("a value is missing")),
        }
    }

    /// The next value.
    pub(crate) fn form(&mut self) -> Result<Form<'a>, ReadError> {
        if self.notation == Notation::Json {
            let mut values = serde_json::Deserializer::from_str(self.rest).into_iter::<Form<'a>>();
            let value = values.next().unwrap_or(Ok(Form::Nil));
            let used = values.byte_offset();
            let value = value.map_err(|error| self.json_error(&error))?;
            self.rest = &self.rest[used..];
            return Ok(value);
        }
        let (value, rest) = edn::read(self.rest).map_err(|error| self.edn_error(&error))?;
        self.rest = rest;
        Ok(Form::of(&value))
    }

    fn json_error(&self, error: &serde_json::Error) -> ReadError {
        if error.is_eof() {
            return self.refuse(CUT_OFF);
        }
        let why = error.to_string();
        let why = why.rsplit_once(" at line ").map_or(&why[..], |(why, _)| why);
        // Quote the input only for syntax errors. Data errors already name the value.
        let line =
            self.rest.split('\n').nth(error.line().saturating_sub(1)).filter(|_| error.is_syntax());
        let found = line.and_then(|line| line.get(error.column().saturating_sub(1)..));
        let found =
            found.map(|found| format!(", and here is {}", shown(found))).unwrap_or_default();
        self.refuse_below(error.line(), &format!("{why}{found}"))
    }

    fn edn_error(&self, error: &clojure_reader::error::Error) -> ReadError {
        let line = if error.code == Code::UnexpectedEOF { 1 } else { error.line.unwrap_or(1) };
        self.refuse_below(line, &describe_edn_error(&error.code))
    }

    /// Creates an error at `line`, counted from the start of the current value.
    fn refuse_below(&self, line: usize, why: &str) -> ReadError {
        let ReadError { line: begin, why } = self.refuse(why);
        ReadError { line: begin + (line as u64).saturating_sub(1), why }
    }
}

const CUT_OFF: &str = "the file ends within this operation: is it cut off?";

/// Quotes the start of `found` for an error message.
pub(crate) fn shown(found: &str) -> String {
    const SHOWN: usize = 40;
    let begin: String = found.trim().chars().take(SHOWN).collect();
    let more = if begin.len() < found.trim().len() { "…" } else { "" };
    format!("`{begin}{more}`")
}

/// Parses the first EDN value of a line. Returns it with the rest of the line.
pub(crate) fn first(line: &str) -> Result<(Form<'_>, &str), ErrorMessage> {
    if too_deep(line, Notation::Edn).is_some() {
        return Err(TOO_DEEP.into());
    }
    let (value, rest) = edn::read(line).map_err(|error| describe_edn_error(&error.code))?;
    Ok((Form::of(&value), rest))
}

fn describe_edn_error(code: &Code) -> String {
    match code {
        Code::UnexpectedEOF => CUT_OFF.into(),
        Code::UnmatchedDelimiter(bracket) => format!("a {bracket} has no opening bracket"),
        Code::HashMapDuplicateKey => "a map has one key twice".into(),
        Code::SetDuplicateKey => "a set has one value twice".into(),
        Code::InvalidNumber => "this number is invalid".into(),
        other => format!("this is not valid EDN ({other:?})"),
    }
}

/// Returns the byte offset at which nesting exceeds `MAX_DEPTH`, if it does.
fn too_deep(text: &str, notation: Notation) -> Option<usize> {
    let mut depth = 0usize;
    let mut bytes = text.bytes().enumerate();
    while let Some((place, byte)) = bytes.next() {
        match byte {
            b'[' | b'(' | b'{' => depth += 1,
            b']' | b')' | b'}' => depth = depth.saturating_sub(1),
            b'\\' => drop(bytes.next()),
            b';' if notation == Notation::Edn => drop(bytes.find(|(_, byte)| *byte == b'\n')),
            b'"' => {
                while let Some((_, byte)) = bytes.next() {
                    match byte {
                        b'"' => break,
                        b'\\' => drop(bytes.next()),
                        _ => {}
                    }
                }
            }
            _ => {}
        }
        if depth > MAX_DEPTH {
            return Some(place);
        }
    }
    None
}

impl<'a> Form<'a> {
    pub(crate) fn of(edn: &Edn<'a>) -> Self {
        let all = |parts: &[Edn<'a>]| parts.iter().map(Self::of).collect();
        match edn {
            Edn::Nil => Self::Nil,
            Edn::Key(word) => Self::Word(word),
            Edn::Str(text) => Self::Text(unescaped(text)),
            Edn::Vector(parts) | Edn::List(parts) => Self::List(all(parts)),
            Edn::Set(parts) => Self::Set(parts.iter().map(Self::of).collect()),
            Edn::Map(fields) => {
                Self::Map(fields.iter().map(|(key, it)| (Self::of(key), Self::of(it))).collect())
            }
            // A record is a tag followed by a map. The tag is ignored.
            Edn::Tagged(_, value) => Self::of(value),
            Edn::Double(number) => Self::number(number.into_inner()),
            other => Self::Plain(other.to_string()),
        }
    }

    /// Formats a number so that equal numbers get the same spelling.
    fn number(number: f64) -> Self {
        const EXACT: f64 = (1u64 << 53) as f64;
        let is_whole = number.fract() == 0.0 && number.abs() <= EXACT;
        Self::Plain(if is_whole { (number as i64).to_string() } else { number.to_string() })
    }

    pub(crate) fn field(&self, name: &str) -> Option<&Self> {
        let Self::Map(fields) = self else { return None };
        fields.iter().find(|(key, _)| key.word() == Some(name)).map(|(_, value)| value)
    }

    /// The text of an EDN keyword or of a string.
    pub(crate) fn word(&self) -> Option<&str> {
        match self {
            Self::Word(word) => Some(word),
            Self::Text(text) => Some(text),
            _ => None,
        }
    }

    /// The elements of a two-element list.
    pub(crate) fn pair(&self) -> Option<(&Self, &Self)> {
        match self {
            Self::List(parts) => match &parts[..] {
                [first, second] => Some((first, second)),
                _ => None,
            },
            _ => None,
        }
    }
}

fn unescaped(text: &str) -> Cow<'_, str> {
    if !text.contains('\\') {
        return text.into();
    }
    let mut plain = String::with_capacity(text.len());
    let mut rest = text.chars();
    while let Some(it) = rest.next() {
        let meant = match it {
            '\\' => match rest.next() {
                Some('n') => '\n',
                Some('t') => '\t',
                Some('r') => '\r',
                Some(other) => other,
                None => break,
            },
            other => other,
        };
        plain.push(meant);
    }
    plain.into()
}

/// Formats the value as EDN.
impl fmt::Display for Form<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |f: &mut fmt::Formatter<'_>, parts: &[Self]| {
            parts.iter().enumerate().try_for_each(|(place, part)| {
                write!(f, "{}{part}", if place > 0 { " " } else { "" })
            })
        };
        match self {
            Self::Nil => write!(f, "nil"),
            Self::Plain(plain) => write!(f, "{plain}"),
            Self::Text(text) => write!(f, "{text:?}"),
            Self::Word(word) => write!(f, ":{word}"),
            Self::List(parts) => {
                write!(f, "[")?;
                list(f, parts)?;
                write!(f, "]")
            }
            Self::Set(parts) => {
                write!(f, "#{{")?;
                list(f, parts)?;
                write!(f, "}}")
            }
            Self::Map(fields) => {
                write!(f, "{{")?;
                for (place, (key, value)) in fields.iter().enumerate() {
                    write!(f, "{}{key} {value}", if place > 0 { ", " } else { "" })?;
                }
                write!(f, "}}")
            }
        }
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for Form<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(OfJson)
    }
}

struct OfJson;

impl<'de> Visitor<'de> for OfJson {
    type Value = Form<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a value")
    }

    fn visit_unit<E>(self) -> Result<Form<'de>, E> {
        Ok(Form::Nil)
    }

    fn visit_bool<E>(self, it: bool) -> Result<Form<'de>, E> {
        Ok(Form::Plain(it.to_string()))
    }

    fn visit_i64<E>(self, it: i64) -> Result<Form<'de>, E> {
        Ok(Form::Plain(it.to_string()))
    }

    fn visit_u64<E>(self, it: u64) -> Result<Form<'de>, E> {
        Ok(Form::Plain(it.to_string()))
    }

    fn visit_f64<E>(self, it: f64) -> Result<Form<'de>, E> {
        Ok(Form::number(it))
    }

    fn visit_borrowed_str<E>(self, it: &'de str) -> Result<Form<'de>, E> {
        Ok(Form::Text(it.into()))
    }

    fn visit_str<E>(self, it: &str) -> Result<Form<'de>, E> {
        Ok(Form::Text(it.to_owned().into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut parts: A) -> Result<Form<'de>, A::Error> {
        let mut list = Vec::new();
        while let Some(part) = parts.next_element()? {
            list.push(part);
        }
        Ok(Form::List(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Form<'de>, A::Error> {
        let mut map = Vec::<(Form<'de>, Form<'de>)>::new();
        while let Some((key, value)) = fields.next_entry()? {
            if map.iter().any(|(other, _)| *other == key) {
                return Err(serde::de::Error::custom(format!("{key} appears twice in one object")));
            }
            map.push((key, value));
        }
        Ok(Form::Map(map))
    }
}
