//! `set`, `get`, `delete` and `keys`, which `synod redis` and `synod cache` share.

use std::ffi::{OsStr, OsString};
use std::time::Duration;

use clap::Subcommand;
use serde_json::json;
use synod_cli::absent::AbsentArgs;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::listing::EscapeArgs;
use synod_cli::output::{bytes_as_json, print_json, write_bytes, write_raw};
use synod_cli::{note, outln};
use synod_io::duration;
use synod_redis_client::{Client, reply};

use crate::{read_failure, write_failure};

/// The server's limit on a value.
const MAX_VALUE_BYTES: usize = 64 << 20;

/// The characters that have a meaning in a Redis pattern.
const WILDCARDS: &[u8] = br"*?[\";

#[derive(Subcommand, Debug)]
pub(crate) enum KeyCommand {
    /// Write a key
    #[command(visible_alias = "put")]
    Set {
        /// The key
        #[arg(allow_negative_numbers = true)]
        key: OsString,
        /// The value; `-` reads it from standard input
        #[arg(allow_negative_numbers = true)]
        value: OsString,
        /// Delete the key after this time
        #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
        ttl: Option<Duration>,
    },
    /// Print the value of a key, or all strings with a prefix; exit code 1 if there is none
    Get {
        /// The key
        #[arg(allow_negative_numbers = true)]
        key: OsString,
        /// Take KEY as a prefix
        #[arg(long)]
        prefix: bool,
        /// Print the value's bytes and nothing else
        #[arg(long, conflicts_with_all = ["json", "prefix", "escape"])]
        raw: bool,
        #[command(flatten)]
        escape: EscapeArgs,
    },
    /// Delete a key; exit code 1 if there is none
    #[command(visible_aliases = ["del", "rm"])]
    Delete {
        /// The key
        #[arg(allow_negative_numbers = true)]
        key: OsString,
        #[command(flatten)]
        absent: AbsentArgs,
    },
    /// Print keys, in no useful order
    #[command(visible_aliases = ["list", "ls"], alias = "scan")]
    Keys {
        /// Only keys that match this Redis pattern, such as 'session:*'
        #[arg(default_value = "*")]
        pattern: OsString,
        /// Only keys with this prefix
        #[arg(long, conflicts_with = "pattern")]
        prefix: Option<OsString>,
        /// Maximum number of keys
        #[arg(long)]
        limit: Option<usize>,
        #[command(flatten)]
        escape: EscapeArgs,
    },
}

impl KeyCommand {
    pub(crate) async fn run(self, cache: &Client, json: bool) -> Result<Exit> {
        match self {
            Self::Set { key, value, ttl } => set(cache, &key, value, ttl, json).await,
            Self::Get { key, prefix: true, escape, .. } => get_all(cache, &key, escape, json).await,
            Self::Get { key, raw, escape, .. } => get(cache, &key, raw, escape, json).await,
            Self::Delete { key, absent } => absent.apply(delete(cache, &key, json).await, json),
            Self::Keys { pattern, prefix, limit, escape } => {
                let pattern = prefix.as_deref().map_or(pattern.into_encoded_bytes(), pattern_of);
                list(cache, &pattern, limit.unwrap_or(usize::MAX), escape, json).await
            }
        }
    }
}

async fn set(
    cache: &Client,
    key: &OsStr,
    value: OsString,
    ttl: Option<Duration>,
    json: bool,
) -> Result<Exit> {
    if ttl.is_some_and(|ttl| ttl.as_millis() == 0) {
        return Err(Failure::usage("--ttl must be at least 1ms; nothing was changed"));
    }
    synod_cli::input::warn_of_file_reference(value.as_encoded_bytes());
    let value = match value == "-" {
        true => synod_cli::input::stdin(MAX_VALUE_BYTES).map_err(|why| {
            Failure::usage(format!("cannot read the value: {why}; nothing was changed"))
        })?,
        false => value.into_encoded_bytes(),
    };
    let ttl_ms = ttl.map(|ttl| ttl.as_millis().to_string());
    let mut args = vec![b"SET", key.as_encoded_bytes(), &value];
    args.extend(ttl_ms.iter().flat_map(|ttl_ms| [b"PX", ttl_ms.as_bytes()]));
    cache.call(&args).await.map_err(write_failure)?;
    Ok(report("written", key, json))
}

async fn get(
    cache: &Client,
    key: &OsStr,
    raw: bool,
    escape: EscapeArgs,
    json: bool,
) -> Result<Exit> {
    let found = cache.call(&[b"GET", key.as_encoded_bytes()]).await.map_err(read_failure)?;
    let value = reply::bulk(&found).ok_or_else(|| not_found(key))?;
    if json {
        let key = bytes_as_json(key.as_encoded_bytes());
        print_json(&json!({ "key": key, "value": bytes_as_json(value) }));
    } else if raw {
        write_raw(value);
    } else if escape.escape {
        escape.print(&[value]);
    } else {
        write_bytes(value);
    }
    Ok(Exit::Done)
}

async fn delete(cache: &Client, key: &OsStr, json: bool) -> Result<Exit> {
    let count = cache.call(&[b"DEL", key.as_encoded_bytes()]).await.map_err(write_failure)?;
    match reply::integer(&count) {
        Some(0) => Err(not_found(key)),
        _ => Ok(report("deleted", key, json)),
    }
}

/// Prints the strings whose keys have this prefix. Keys of other types have no single value.
async fn get_all(cache: &Client, prefix: &OsStr, escape: EscapeArgs, json: bool) -> Result<Exit> {
    let mut exit = Exit::No;
    let mut scan = Scan::new(cache, pattern_of(prefix));
    while let Some(keys) = scan.next_page().await? {
        // Unlike GET, MGET answers with nil for a key of another type. Each key gets its own command,
        // because the keys lie in different shards.
        let reads = Vec::from_iter(keys.iter().map(|key| vec![&b"MGET"[..], &key[..]]));
        let replies = cache.pipeline(&reads).await.map_err(read_failure)?;
        for (key, found) in keys.iter().zip(replies) {
            let found = found.map_err(read_failure)?;
            let Some(value) = reply::elements(&found).find_map(reply::bulk) else { continue };
            exit = Exit::Done;
            if json {
                print_json(&json!({ "key": bytes_as_json(key), "value": bytes_as_json(value) }));
            } else {
                escape.print(&[key, value]);
            }
        }
    }
    Ok(exit)
}

async fn list(
    cache: &Client,
    pattern: &[u8],
    mut limit: usize,
    escape: EscapeArgs,
    json: bool,
) -> Result<Exit> {
    let mut is_empty = true;
    let mut scan = Scan::new(cache, pattern.to_vec());
    while let Some(keys) = scan.next_page().await? {
        is_empty &= keys.is_empty();
        for key in keys.iter().take(limit) {
            limit -= 1;
            match json {
                true => print_json(&json!({ "key": bytes_as_json(key) })),
                false => escape.print(&[key]),
            }
        }
        if limit == 0 {
            return Ok(Exit::Done);
        }
    }
    if is_empty && !json && !pattern.iter().any(|byte| WILDCARDS.contains(byte)) {
        note!("no key has exactly this name; --prefix lists the keys that begin with it");
    }
    Ok(Exit::Done)
}

/// The Redis pattern for all keys with this prefix.
fn pattern_of(prefix: &OsStr) -> Vec<u8> {
    let mut pattern = Vec::new();
    for byte in prefix.as_encoded_bytes() {
        pattern.extend(WILDCARDS.contains(byte).then_some(b'\\'));
        pattern.push(*byte);
    }
    pattern.push(b'*');
    pattern
}

/// A walk over the keys that match a pattern.
struct Scan<'a> {
    cache: &'a Client,
    pattern: Vec<u8>,
    /// `None` after the last page.
    cursor: Option<Vec<u8>>,
}

impl<'a> Scan<'a> {
    fn new(cache: &'a Client, pattern: Vec<u8>) -> Self {
        Self { cache, pattern, cursor: Some(b"0".to_vec()) }
    }

    async fn next_page(&mut self) -> Result<Option<Vec<Vec<u8>>>> {
        let Some(cursor) = self.cursor.take() else { return Ok(None) };
        let args = [b"SCAN", &cursor[..], b"MATCH", &self.pattern[..], b"COUNT", b"1000"];
        let page = self.cache.call(&args).await.map_err(read_failure)?;

        let mut fields = reply::elements(&page);
        let next = fields.next().and_then(reply::bulk);
        self.cursor = next.filter(|next| *next != b"0").map(<[u8]>::to_vec);
        let keys = fields.flat_map(reply::elements).filter_map(reply::bulk);
        Ok(Some(keys.map(<[u8]>::to_vec).collect()))
    }
}

fn report(change: &str, key: &OsStr, json: bool) -> Exit {
    match json {
        true => print_json(&json!({ "key": bytes_as_json(key.as_encoded_bytes()), change: true })),
        false => outln!("{change}"),
    }
    Exit::Done
}

fn not_found(key: &OsStr) -> Failure {
    Failure::new(Exit::No, format!("there is no key {key:?}"))
}
