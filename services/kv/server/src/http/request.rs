//! Parses an HTTP request into an operation. Keys are bytes, so a text-based parser would not do.

use std::collections::BTreeMap;
use std::str::FromStr;

use axum::http::header::{HeaderName, IF_MATCH, IF_NONE_MATCH};
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method, StatusCode};
use bytes::Bytes;
use percent_encoding::percent_decode_str;
use synod_client::Reads;
use synod_kv_core::limits::{MAX_KEY_BYTES, MAX_RANGE_ENTRIES};
use synod_kv_core::message::{Compare, Rejected, Relation, Revision, Span, Target};
use synod_kv_core::mvcc::LeaseId;
use synod_kv_core::wire::{Filter, Watch};

use super::browse::{Browse, Selection};
use super::leases::Listing;
use super::range::{Range, Shape, decode_cursor};
use super::response::Refusal;

#[derive(PartialEq, Debug)]
pub(super) enum Operation {
    Get { key: Bytes, reads: Reads, conditions: Conditions },
    Put { key: Bytes, conditions: Conditions },
    Delete { key: Bytes, conditions: Conditions },
    DeletePrefix(Bytes),
    Range(Range),
    Leases(Listing),
    Revoke(LeaseId),
    Watch(Watch),
}

/// The headers `If-Match` and `If-None-Match`.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub(super) struct Conditions {
    pub(super) if_match: Option<Tag>,
    pub(super) if_none_match: Option<Tag>,
}

/// An entity tag in a condition. A key's tag is its modification revision.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum Tag {
    Any,
    Revision(Revision),
}

/// Parses a request whose path names `key`, still percent-encoded. The key is empty for `/kv`.
pub(super) fn parse(key: &str, head: &Parts) -> Result<Operation, Refusal> {
    let mut parameters = Parameters::parse(head.uri.query().unwrap_or_default())?;
    // Browsers remove the segments `.` and `..` from paths, so a parameter can name the key too.
    let key = if key.is_empty() { parameters.bytes("key") } else { Some(decode(key)) };
    if key.as_ref().is_some_and(|key| !(1..=MAX_KEY_BYTES).contains(&key.len())) {
        return Err(key_size());
    }
    let conditions = Conditions {
        if_match: Tag::parse(&head.headers, &IF_MATCH)?,
        if_none_match: Tag::parse(&head.headers, &IF_NONE_MATCH)?,
    };
    let is_read = matches!(head.method, Method::GET | Method::HEAD);
    let is_watch = is_read && parameters.flag("watch")?;
    if (key.is_none() || is_watch) && conditions != Conditions::default() {
        let why = "If-Match and If-None-Match apply only to reading or writing one key";
        return Err(Refusal::invalid(why));
    }
    let operation = match (&head.method, key) {
        (_, key) if is_watch => Operation::Watch(parameters.watch(key)?),
        (_, Some(key)) if is_read => Operation::Get { key, reads: parameters.reads()?, conditions },
        (_, None) if is_read => match parameters.listing()? {
            Some(listing) => Operation::Leases(listing),
            None => Operation::Range(parameters.range()?),
        },
        (&Method::PUT, Some(key)) => Operation::Put { key, conditions },
        (&Method::PUT, None) => return Err(key_size()),
        (&Method::DELETE, Some(key)) => Operation::Delete { key, conditions },
        (&Method::DELETE, None) => match (parameters.key("prefix")?, parameters.lease()?) {
            (Some(prefix), None) if !prefix.is_empty() => Operation::DeletePrefix(prefix),
            (None, Some(lease)) => Operation::Revoke(lease),
            _ => {
                return Err(Refusal::invalid("name a key, a lease, or a prefix that is not empty"));
            }
        },
        (method, _) => {
            let why = format!("{method} is not supported: use GET, PUT or DELETE");
            return Err(Refusal::unchanged(StatusCode::METHOD_NOT_ALLOWED, why));
        }
    };
    parameters.finish().map(|()| operation)
}

fn key_size() -> Refusal {
    Refusal::invalid(Rejected::KeySize { max_bytes: MAX_KEY_BYTES as u64 })
}

fn decode(text: &str) -> Bytes {
    percent_decode_str(text).collect()
}

/// The parameters of a URL. Each is removed when it is used, so that the rest can be refused.
struct Parameters {
    unused: BTreeMap<String, Bytes>,
    /// The names that this request may have.
    known: Vec<&'static str>,
}

impl Parameters {
    fn parse(query: &str) -> Result<Self, Refusal> {
        let mut unused = BTreeMap::new();
        for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
            let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
            if unused.insert(name.to_owned(), decode(&value.replace('+', " "))).is_some() {
                return Err(Refusal::invalid(format!("the parameter {name:?} is given twice")));
            }
        }
        Ok(Self { unused, known: Vec::new() })
    }

    fn finish(self) -> Result<(), Refusal> {
        let Some(name) = self.unused.keys().next() else { return Ok(()) };
        let known = if self.known.is_empty() { "none".into() } else { self.known.join(", ") };
        Err(Refusal::invalid(format!(
            "{name:?} is not a parameter of this request, which takes {known}"
        )))
    }

    fn bytes(&mut self, name: &'static str) -> Option<Bytes> {
        self.known.push(name);
        self.unused.remove(name)
    }

    fn key(&mut self, name: &'static str) -> Result<Option<Bytes>, Refusal> {
        match self.bytes(name) {
            Some(key) if key.len() > MAX_KEY_BYTES => Err(key_size()),
            key => Ok(key),
        }
    }

    /// Converts a parameter with `parse`. `expected` describes the valid values.
    fn value<T>(
        &mut self,
        name: &'static str,
        expected: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, Refusal> {
        let Some(value) = self.bytes(name) else { return Ok(None) };
        let parsed = str::from_utf8(&value).ok().and_then(parse);
        parsed.map(Some).ok_or_else(|| Refusal::invalid(format!("{name} must be {expected}")))
    }

    fn flag(&mut self, name: &'static str) -> Result<bool, Refusal> {
        let parse = |text: &str| match text {
            "" => Some(true),
            text => bool::from_str(&text.to_lowercase()).ok(),
        };
        Ok(self.value(name, "true or false", parse)?.unwrap_or(false))
    }

    fn reads(&mut self) -> Result<Reads, Refusal> {
        Ok(if self.flag("stale")? { Reads::Stale } else { Reads::Linearizable })
    }

    /// The intersection of `prefix` with `start` and `end`.
    fn bounds(&mut self) -> Result<(Bytes, Option<Bytes>), Refusal> {
        let prefix = self.key("prefix")?.unwrap_or_default();
        let end = [super::range::after_prefix(prefix.clone()), self.key("end")?];
        Ok((prefix.max(self.key("start")?.unwrap_or_default()), end.into_iter().flatten().min()))
    }

    fn lease(&mut self) -> Result<Option<LeaseId>, Refusal> {
        let parse = |text: &str| u64::from_str_radix(text, 16).ok().map(u64::cast_signed);
        self.value("lease", "the id of a lease, in hexadecimal digits", parse)
    }

    /// The request for leases or locks, if it is one. A second such parameter remains unused.
    fn listing(&mut self) -> Result<Option<Listing>, Refusal> {
        Ok(match self.lease()? {
            Some(lease) => Some(Listing::Lease(lease)),
            None if self.flag("leases")? => Some(Listing::Leases),
            None => self.flag("locks")?.then_some(Listing::Locks),
        })
    }

    fn selection(&mut self) -> Result<Option<Selection>, Refusal> {
        match (self.bytes("separator"), self.bytes("contains")) {
            (None, None) => Ok(None),
            (Some(text), None) if !text.is_empty() => Ok(Some(Selection::Folders(text))),
            (None, Some(text)) if !text.is_empty() => Ok(Some(Selection::Containing(text))),
            _ => Err(Refusal::invalid("give either separator or contains, and not an empty one")),
        }
    }

    fn range(&mut self) -> Result<Range, Refusal> {
        let prefix_bytes = self.unused.get("prefix").map_or(0, Bytes::len);
        let (mut start, end) = self.bounds()?;
        let reads = self.reads()?;
        if self.flag("count")? {
            return Ok(Range { start, end, reads, shape: Shape::Count });
        }
        let cursor = self.value("cursor", "the cursor of the previous page", decode_cursor)?;
        start = start.max(cursor.unwrap_or_default());
        let limit = self.value("limit", &format!("from 1 to {MAX_RANGE_ENTRIES}"), |text| {
            text.parse().ok().filter(|limit| (1..=MAX_RANGE_ENTRIES).contains(limit))
        })?;
        let limit = limit.unwrap_or(MAX_RANGE_ENTRIES);
        let keys_only = self.flag("keys_only")?;
        let shape = match self.selection()? {
            Some(selection) => Shape::Browse(Browse { selection, prefix_bytes, limit, keys_only }),
            None if keys_only => Shape::Keys(limit),
            None => Shape::Entries(limit),
        };
        Ok(Range { start, end, reads, shape })
    }

    fn watch(&mut self, key: Option<Bytes>) -> Result<Watch, Refusal> {
        let keys = match key {
            Some(key) => Span::One(key),
            None => self.bounds().map(|(start, end)| Span::Range { start, end })?,
        };
        let from = self.value("rev", "a revision", |text| text.parse().ok())?;
        let filter = self.value("only", "put or delete", |text| match text {
            "put" => Some(Filter::Puts),
            "delete" => Some(Filter::Deletes),
            _ => None,
        })?;
        let prev = self.flag("prev")?;
        Ok(Watch { keys, from, seen: 0, filter: filter.unwrap_or_default(), prev })
    }
}

impl Tag {
    /// Parses a header. The quotes are optional, since shells remove them.
    fn parse(headers: &HeaderMap, name: &HeaderName) -> Result<Option<Self>, Refusal> {
        let mut values = headers.get_all(name).iter();
        let Some(value) = values.next() else { return Ok(None) };
        let tag = match value.to_str().unwrap_or_default() {
            _ if values.next().is_some() => None,
            "*" => Some(Self::Any),
            text => text.trim_matches('"').parse().ok().map(Self::Revision),
        };
        let invalid =
            || Refusal::invalid(format!("{name} must be * or one revision, such as \"7\""));
        tag.map(Some).ok_or_else(invalid)
    }

    /// Whether an existing key with this modification revision has the tag.
    pub(super) fn matches(self, revision: Revision) -> bool {
        self == Self::Any || self == Self::Revision(revision)
    }
}

impl Conditions {
    pub(super) fn compares(&self, key: &Bytes) -> Vec<Compare> {
        let compare = |(relation, revision)| Compare {
            keys: Span::One(key.clone()),
            relation,
            target: Target::Modified(revision),
        };
        self.revisions().map(compare).collect()
    }

    /// The conditions on the key's modification revision.
    pub(super) fn revisions(&self) -> impl Iterator<Item = (Relation, Revision)> {
        // An absent key compares as revision 0, and matches no tag.
        let if_match = self.if_match.map(|tag| match tag {
            Tag::Any => (Relation::Greater, 0),
            Tag::Revision(0) => (Relation::Less, 0),
            Tag::Revision(revision) => (Relation::Equal, revision),
        });
        let if_none_match = self.if_none_match.and_then(|tag| match tag {
            Tag::Any => Some((Relation::Equal, 0)),
            Tag::Revision(0) => None,
            Tag::Revision(revision) => Some((Relation::NotEqual, revision)),
        });
        if_match.into_iter().chain(if_none_match)
    }
}
