//! `set`, `get`, `delete` and `keys`.

use std::ffi::{OsStr, OsString};
use std::time::Duration;

use serde_json::json;
use synod_cache_client::{Client, reply};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::listing::EscapeArgs;
use synod_cli::outln;
use synod_cli::output::{bytes_as_json, print_json, write_bytes, write_raw};

use crate::{read_failure, write_failure};

/// The server's limit on a value.
const MAX_VALUE_BYTES: usize = 64 << 20;

pub(crate) async fn set(
    cache: &Client,
    key: &OsStr,
    value: OsString,
    ttl: Option<Duration>,
    json: bool,
) -> Result<Exit> {
    if ttl.is_some_and(|ttl| ttl.as_millis() == 0) {
        return Err(Failure::usage("--ttl must be at least 1ms; nothing was changed"));
    }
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

pub(crate) async fn get(cache: &Client, key: &OsStr, raw: bool, json: bool) -> Result<Exit> {
    let found = cache.call(&[b"GET", key.as_encoded_bytes()]).await.map_err(read_failure)?;
    let value = reply::bulk(&found).ok_or_else(|| not_found(key))?;
    if json {
        let key = bytes_as_json(key.as_encoded_bytes());
        print_json(&json!({ "key": key, "value": bytes_as_json(value) }));
    } else if raw {
        write_raw(value);
    } else {
        write_bytes(value);
    }
    Ok(Exit::Done)
}

pub(crate) async fn delete(cache: &Client, key: &OsStr, json: bool) -> Result<Exit> {
    let count = cache.call(&[b"DEL", key.as_encoded_bytes()]).await.map_err(write_failure)?;
    match reply::integer(&count) {
        Some(0) => Err(not_found(key)),
        _ => Ok(report("deleted", key, json)),
    }
}

pub(crate) async fn list(
    cache: &Client,
    pattern: &OsStr,
    mut limit: usize,
    escape: EscapeArgs,
    json: bool,
) -> Result<Exit> {
    let mut cursor = b"0".to_vec();
    loop {
        let args = [b"SCAN", &cursor[..], b"MATCH", pattern.as_encoded_bytes(), b"COUNT", b"1000"];
        let page = cache.call(&args).await.map_err(read_failure)?;
        let mut fields = reply::elements(&page);
        cursor = fields.next().and_then(reply::bulk).unwrap_or(b"0").to_vec();
        for key in fields.flat_map(reply::elements).filter_map(reply::bulk).take(limit) {
            limit -= 1;
            match json {
                true => print_json(&json!({ "key": bytes_as_json(key) })),
                false => escape.print(&[key]),
            }
        }
        if cursor == b"0" || limit == 0 {
            return Ok(Exit::Done);
        }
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
