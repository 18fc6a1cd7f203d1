//! `put`, `get`, `ttl`, `delete`, `scan` and `keys`. Values go to standard output, and consistency
//! caveats to standard error.

use std::ffi::OsString;

use futures_util::future::join_all;
use serde_json::{Value, json};
use synod_cli::absent::AbsentArgs;
use synod_cli::exit::Exit;
use synod_cli::output::{bytes_as_json, print_json, write_bytes, write_raw};
use synod_cli::{note, outln};
use synod_store_client::{Client, Deadline, Entry, Error, Guarantee, Operation};

use crate::args::{Keys, ReadArgs, TuningArgs, WriteArgs};

/// The number of calls that fit into one request.
const PARALLEL_DELETES: usize = 64;

pub(crate) fn bytes(typed: OsString) -> bytes::Bytes {
    typed.into_encoded_bytes().into()
}

fn tuned(store: &Client, args: &TuningArgs) -> Client {
    store.keyspace(&args.keyspace).tuned(args.tuning())
}

pub(crate) async fn write(
    store: &Client,
    key: OsString,
    args: WriteArgs,
    value: Option<OsString>,
    json: bool,
) -> Result<Exit, Error> {
    let done = if value.is_some() { "written" } else { "deleted" };
    let put = Operation::Put { key: bytes(key), value: value.map(bytes), context: args.context };
    let guarantee = tuned(store, &args.tuning).perform(put).await?.guarantee;
    match guarantee.caveat() {
        caveat if json => {
            print_json(&json!({ "guarantee": guarantee.to_string(), "caveat": caveat }));
        }
        Some(caveat) => outln!("{done} ({guarantee}: {caveat})"),
        None => outln!("{done}"),
    }
    Ok(Exit::Done)
}

pub(crate) async fn delete(
    store: &Client,
    keys: Keys,
    args: WriteArgs,
    absent: AbsentArgs,
    json: bool,
) -> Result<Exit, Error> {
    let tuned = tuned(store, &args.tuning);
    let prefix = match keys {
        Keys::One(key) => {
            if absent.must_exist && tuned.get(bytes(key.clone())).await?.values.is_empty() {
                return Ok(not_found(json!({}), json));
            }
            return write(store, key, args, None, json).await;
        }
        Keys::Prefix(prefix) => prefix,
    };
    if prefix.is_empty() {
        return Err(Error::Invalid("an empty prefix would delete all keys; name a prefix".into()));
    }
    if args.context.is_some() {
        return Err(Error::Invalid("--context is for one key, not for --prefix".into()));
    }
    let mut count = 0;
    match delete_prefix(&tuned, bytes(prefix.clone()), &mut count).await {
        Err(Error::Invalid(why) | Error::Unavailable(why) | Error::Unknown(why)) if count > 0 => {
            return Err(Error::Unknown(format!("after {count} keys were deleted: {why}")));
        }
        result => result?,
    }
    match count {
        _ if json => print_json(&json!({ "deleted": count })),
        0 if absent.if_exists => {}
        0 => note!("no key begins with {prefix:?}"),
        _ => outln!("{count} deleted"),
    }
    Ok(if count > 0 || absent.if_exists { Exit::Done } else { Exit::No })
}

/// Deletes the values that a scan finds, and counts their keys. Values written meanwhile survive.
async fn delete_prefix(store: &Client, prefix: bytes::Bytes, count: &mut u64) -> Result<(), Error> {
    let mut cursor = Some(0);
    while let Some(position) = cursor {
        let page = store.scan(prefix.clone(), position).await?;
        for batch in page.entries.chunks(PARALLEL_DELETES) {
            let deletes = batch.iter().map(|Entry { key, context, .. }| {
                let (key, context) = (key.clone(), Some(context.clone()));
                store.perform(Operation::Put { key, value: None, context })
            });
            let results = join_all(deletes).await;
            *count += results.iter().flatten().count() as u64;
            // An unknown outcome must not be hidden by another call's refusal.
            let errors = results.into_iter().filter_map(Result::err);
            errors.max_by_key(|error| matches!(error, Error::Unknown(_))).map_or(Ok(()), Err)?;
        }
        cursor = page.cursor;
    }
    Ok(())
}

/// Reports an absent key. `fields` are printed with the error in JSON.
fn not_found(mut fields: Value, json: bool) -> Exit {
    const MESSAGE: &str = "there is no such key";
    if json {
        (fields["error"], fields["kind"]) = (MESSAGE.into(), "no".into());
        print_json(&fields);
    } else {
        note!("{MESSAGE}");
    }
    Exit::No
}

pub(crate) async fn get(
    store: &Client,
    keys: Keys,
    args: &ReadArgs,
    raw: bool,
    json: bool,
) -> Result<Exit, Error> {
    let key = match keys {
        Keys::One(key) => key,
        Keys::Prefix(prefix) => {
            let count = scan(store, prefix, args, None, Show::Entries, json).await?;
            return Ok(if count > 0 { Exit::Done } else { Exit::No });
        }
    };
    let print = |value: &[u8]| match args.escape.escape {
        true => args.escape.print(&[value]),
        false => write_bytes(value),
    };
    let timed = tuned(store, &args.tuning()).perform_timed(Operation::Get(bytes(key))).await?;
    let answer = &timed.answer;
    let Some((entry @ Entry { values, context, .. }, deadlines)) = timed.entries().next() else {
        return Ok(not_found(json!({}), json));
    };
    let siblings =
        format!("{} siblings; a put with --context {context} replaces them", values.len());
    match &values[..] {
        [] => _ = not_found(as_json(entry, deadlines, answer.guarantee), json),
        _ if json => print_json(&as_json(entry, deadlines, answer.guarantee)),
        [value] if raw => write_raw(value),
        [value] => print(value),
        _ if raw => return Err(Error::Unavailable(siblings)),
        _ => {
            values.iter().for_each(|value| print(value));
            note!("{siblings}");
        }
    }
    warn(answer.guarantee, json);
    Ok(if values.is_empty() { Exit::No } else { Exit::Done })
}

/// Prints the remaining time of each value of a key.
pub(crate) async fn ttl(
    store: &Client,
    key: OsString,
    tuning: &TuningArgs,
    json: bool,
) -> Result<Exit, Error> {
    let timed = tuned(store, tuning).perform_timed(Operation::Get(bytes(key))).await?;
    let Some((entry, deadlines @ [_, ..])) = timed.entries().next() else {
        return Ok(not_found(json!({}), json));
    };
    if json {
        let mut fields = json!({ "key": bytes_as_json(&entry.key) });
        add_deadlines(&mut fields, deadlines);
        print_json(&fields);
        return Ok(Exit::Done);
    }
    for deadline in deadlines {
        // Rounded up, so that a value that is still there never shows 0s.
        let left_s = deadline.map(|at| at.remaining_ms.div_ceil(1_000));
        outln!("{}", left_s.map_or_else(|| "never".into(), as_ttl));
    }
    warn(timed.answer.guarantee, json);
    Ok(Exit::Done)
}

/// Formats seconds as one would type them after `--ttl`: `30m`, `6d23h5s`.
pub(crate) fn as_ttl(seconds: u64) -> String {
    let (minutes, hours) = (seconds / 60, seconds / 3_600);
    let parts = [(hours / 24, 'd'), (hours % 24, 'h'), (minutes % 60, 'm'), (seconds % 60, 's')];
    let parts = parts.iter().filter(|(count, unit)| *count > 0 || seconds == 0 && *unit == 's');
    parts.map(|(count, unit)| format!("{count}{unit}")).collect()
}

#[derive(Clone, Copy)]
pub(crate) enum Show {
    Entries,
    Keys,
}

/// Prints up to `limit` keys. Returns their number.
pub(crate) async fn scan(
    store: &Client,
    prefix: OsString,
    args: &ReadArgs,
    limit: Option<usize>,
    show: Show,
    json: bool,
) -> Result<usize, Error> {
    let (store, prefix) = (tuned(store, &args.tuning()), bytes(prefix));
    let limit = limit.unwrap_or(usize::MAX);
    let (mut left, mut cursor) = (limit, 0);
    loop {
        let timed = store.perform_timed(Operation::Scan { prefix: prefix.clone(), cursor }).await?;
        let page = &timed.answer;
        for (entry, deadlines) in timed.entries().take(left) {
            match (show, json) {
                (Show::Keys, true) => print_json(&json!({ "key": bytes_as_json(&entry.key) })),
                (Show::Keys, false) => args.escape.print(&[&entry.key]),
                (Show::Entries, true) => print_json(&as_json(entry, deadlines, page.guarantee)),
                (Show::Entries, false) => {
                    entry.values.iter().for_each(|value| args.escape.print(&[&entry.key, value]));
                }
            }
        }
        left = left.saturating_sub(page.entries.len());
        let Some(next) = page.cursor.filter(|_| left > 0) else {
            warn(page.guarantee, json);
            return Ok(limit - left);
        };
        cursor = next;
    }
}

fn warn(guarantee: Guarantee, json: bool) {
    if let Some(caveat) = guarantee.caveat().filter(|_| !json) {
        note!("{guarantee}: {caveat}");
    }
}

fn as_json(
    Entry { key, values, context }: &Entry,
    deadlines: &[Option<Deadline>],
    guarantee: Guarantee,
) -> Value {
    let values: Value = values.iter().map(|value| bytes_as_json(value)).collect();
    let mut fields = json!({ "key": bytes_as_json(key), "values": values, "context": context, "guarantee": guarantee.to_string() });
    if deadlines.iter().any(Option::is_some) {
        add_deadlines(&mut fields, deadlines);
    }
    fields
}

fn add_deadlines(fields: &mut Value, deadlines: &[Option<Deadline>]) {
    fields["ttl_ms"] =
        deadlines.iter().map(|deadline| deadline.map(|at| at.remaining_ms)).collect();
    fields["expires_ms"] = deadlines.iter().map(|deadline| deadline.map(|at| at.unix_ms)).collect();
}
