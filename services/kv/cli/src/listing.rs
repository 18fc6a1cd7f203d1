//! Prints many keys: `kv range`, `kv keys` and `kv get --prefix`.

use bytes::Bytes;
use serde_json::json;
use synod_cli::exit::{Exit, Result};
use synod_cli::listing::EscapeArgs;
use synod_cli::note;
use synod_cli::output::{bytes_as_json, print_json};
use synod_client::mvcc::{self, KeyValue};
use synod_client::{Entry, KvClient, Span};
use synod_kv_core::limits::{MAX_KEY_BYTES, MAX_RANGE_ENTRIES};

use super::args::Keys;
use super::entry_as_json;

pub(super) async fn range(
    kv: &KvClient,
    first: Keys,
    end: Option<String>,
    revision: Option<u64>,
    limit: u64,
    format: Format,
) -> Result<Exit> {
    let start = match first {
        Keys::One(start) => start,
        Keys::Prefix(text) => {
            return prefix(kv, text, revision, Some(limit), format).await.map(|_| Exit::Done);
        }
    };
    let is_open = end.is_none();
    let bounds = (start.clone().into(), end.map(Bytes::from));
    let (_, last) = show_range(kv, bounds, revision, limit, format).await?;

    // `kv ls config` looks like the listing of a folder, but does not stop where the prefix ends.
    if is_open && !format.json && last.is_some_and(|last| !last.starts_with(start.as_bytes())) {
        note!("these are the keys from {start:?} on; --prefix shows only those that begin with it");
    }
    Ok(Exit::Done)
}

pub(super) async fn keys(
    kv: &KvClient,
    text: String,
    revision: Option<u64>,
    limit: Option<u64>,
    format: Format,
) -> Result<Exit> {
    let is_pattern = text.ends_with('*');
    if prefix(kv, text, revision, limit, format).await? == 0 && is_pattern {
        note!("the argument is a prefix, not a pattern: leave out the *");
    }
    Ok(Exit::Done)
}

/// Prints the keys with a prefix. Returns their number.
pub(super) async fn prefix(
    kv: &KvClient,
    prefix: String,
    revision: Option<u64>,
    limit: Option<u64>,
    format: Format,
) -> Result<u64> {
    let limit = limit.unwrap_or(u64::MAX);
    let (count, _) = show_range(kv, bounds(prefix.into()), revision, limit, format).await?;
    Ok(count)
}

/// The inclusive start and exclusive end of the keys with this prefix.
fn bounds(prefix: Bytes) -> (Bytes, Option<Bytes>) {
    match Span::prefix(prefix) {
        Span::Range { start, end } => (start, end),
        Span::One(key) => (key, None),
    }
}

#[derive(Clone, Copy)]
pub(super) struct Format {
    pub(super) keys_only: bool,
    pub(super) escape: EscapeArgs,
    pub(super) json: bool,
}

impl Format {
    fn print(self, key: &[u8], entry: &Entry) {
        match (self.json, self.keys_only) {
            (true, true) => print_json(&json!({ "key": bytes_as_json(key) })),
            (true, false) => print_json(&entry_as_json(key, entry)),
            (false, true) => self.escape.print(&[key]),
            (false, false) => self.escape.print(&[key, &entry.value]),
        }
    }
}

/// Prints up to `limit` keys within `bounds`, page by page. Returns their number, and the last one.
async fn show_range(
    kv: &KvClient,
    bounds: (Bytes, Option<Bytes>),
    revision: Option<u64>,
    limit: u64,
    format: Format,
) -> Result<(u64, Option<Bytes>)> {
    let (mut start, end) = bounds;
    let (mut count, mut last) = (0, None);
    loop {
        let page_limit = (limit - count).min(MAX_RANGE_ENTRIES as u64);
        let page = match revision {
            None if start.len() <= MAX_KEY_BYTES => {
                kv.range(start, end.clone(), page_limit).await?
            }
            _ => {
                let range = mvcc::Range {
                    revision: revision.unwrap_or(0),
                    limit: page_limit,
                    keys_only: format.keys_only,
                    ..mvcc::Range::new(Span::Range { start, end: end.clone() })
                };
                let (page, revision) = kv.page(range).await?;
                synod_client::Range { revision, entries: entries(&page.keys), more: page.more }
            }
        };
        page.entries.iter().for_each(|(key, entry)| format.print(key, entry));
        count += page.entries.len() as u64;
        let Some((key, _)) = page.entries.last() else { return Ok((count, last)) };
        last = Some(key.clone());
        if !page.more {
            return Ok((count, last));
        }
        if count >= limit {
            note!("there are more keys than these {count}; raise --limit to see them");
            return Ok((count, last));
        }
        start = [key, &b"\0"[..]].concat().into();
    }
}

fn entries(keys: &[KeyValue]) -> Vec<(Bytes, Entry)> {
    keys.iter().map(|found| (found.key().clone(), found.entry())).collect()
}
