//! `put`, `get`, `delete` and `scan`. Values go to standard output, and consistency caveats to
//! standard error.

use std::ffi::OsString;

use serde_json::{Value, json};
use synod_cli::exit::Exit;
use synod_cli::output::{bytes_as_json, print_json, write_bytes, write_raw};
use synod_cli::{note, outln};
use synod_store_client::{Client, Entry, Error, Guarantee, Operation};

use crate::args::{TuningArgs, WriteArgs};

pub(crate) fn bytes(typed: OsString) -> bytes::Bytes {
    typed.into_encoded_bytes().into()
}

fn tuned(store: &Client, args: &TuningArgs) -> Client {
    store.keyspace(&args.keyspace).tuned(args.tuning())
}

pub(crate) async fn write(
    store: &Client,
    args: WriteArgs,
    value: Option<OsString>,
    json: bool,
) -> Result<Exit, Error> {
    let done = if value.is_some() { "written" } else { "deleted" };
    let put =
        Operation::Put { key: bytes(args.key), value: value.map(bytes), context: args.context };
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

pub(crate) async fn get(
    store: &Client,
    key: OsString,
    args: &TuningArgs,
    raw: bool,
    json: bool,
) -> Result<Exit, Error> {
    let answer = tuned(store, args).perform(Operation::Get(bytes(key))).await?;
    let Some(entry @ Entry { values, context, .. }) = answer.entries.first() else {
        return Ok(Exit::No);
    };
    let siblings =
        format!("{} siblings; a put with --context {context} replaces them", values.len());
    match &values[..] {
        _ if json => print_json(&as_json(entry, answer.guarantee)),
        [] => note!("there is no such key"),
        [value] if raw => write_raw(value),
        [value] => write_bytes(value),
        _ if raw => return Err(Error::Unavailable(siblings)),
        _ => {
            values.iter().for_each(|value| write_bytes(value));
            note!("{siblings}");
        }
    }
    warn(answer.guarantee, json);
    Ok(if values.is_empty() { Exit::No } else { Exit::Done })
}

pub(crate) async fn scan(
    store: &Client,
    prefix: OsString,
    args: &TuningArgs,
    limit: Option<usize>,
    json: bool,
) -> Result<Exit, Error> {
    let (store, prefix) = (tuned(store, args), bytes(prefix));
    let (mut left, mut cursor) = (limit.unwrap_or(usize::MAX), 0);
    loop {
        let page = store.scan(prefix.clone(), cursor).await?;
        for entry in page.entries.iter().take(left) {
            match json {
                true => print_json(&as_json(entry, page.guarantee)),
                false => entry
                    .values
                    .iter()
                    .for_each(|value| write_bytes(&[&entry.key[..], value].join(&b'\t'))),
            }
        }
        left = left.saturating_sub(page.entries.len());
        let Some(next) = page.cursor.filter(|_| left > 0) else {
            warn(page.guarantee, json);
            return Ok(Exit::Done);
        };
        cursor = next;
    }
}

fn warn(guarantee: Guarantee, json: bool) {
    if let Some(caveat) = guarantee.caveat().filter(|_| !json) {
        note!("{guarantee}: {caveat}");
    }
}

fn as_json(Entry { key, values, context }: &Entry, guarantee: Guarantee) -> Value {
    let values: Value = values.iter().map(|value| bytes_as_json(value)).collect();
    json!({ "key": bytes_as_json(key), "values": values, "context": context, "guarantee": guarantee.to_string() })
}
