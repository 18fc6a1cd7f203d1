//! `synod kv`: operations on keys, transactions (in the syntax of [`synod_clerk::script`]), and
//! watches.

use std::io::ErrorKind;

use bytes::Bytes;
use serde_json::json;
use synod_clerk::{Clerk, Deleted, Entry, Expect, Range, Reads, Reason, Span, Swap, WriteError};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::{bytes_as_json, print_json, write_bytes, write_raw};
use synod_cli::{input, note, outln};
use synod_kv::limits::{MAX_RANGE_ENTRIES, MAX_VALUE_BYTES};
use synod_kv::message::Rejected;

use crate::cli::KvArgs;

pub(crate) use args::Operation;
use args::{ExpectArgs, Keys, Level};

mod args;
mod txn;
mod watch;

pub(crate) async fn run(args: KvArgs) -> Result<Exit> {
    let KvArgs { cluster, mut operation } = args;
    let json = cluster.json;
    let work = async {
        // Input is read first, so that bad input fails before connecting and slow input does not
        // count against the timeout.
        operation.read_input()?;
        let clerk = cluster.target()?.connect().await?;
        let exit = operate(&clerk, operation, json).await;
        if exit.is_ok() {
            clerk.close().await;
        }
        exit
    };
    work.await.map_err(|failure: Failure| failure.in_json(json))
}

impl Operation {
    /// Reads the input that the command line refers to.
    fn read_input(&mut self) -> Result<()> {
        match self {
            Self::Put { value, .. } | Self::Append { value, .. } | Self::Cas { value, .. } => {
                if value == "-" {
                    *value = read_value()?;
                }
            }
            Self::Txn { file, txn } => *txn = txn::read(file)?,
            Self::Get { .. } | Self::Delete { .. } | Self::Range { .. } | Self::Watch(_) => {}
        }
        Ok(())
    }
}

/// Reads a value from standard input, up to the maximum size of a value.
fn read_value() -> Result<Bytes> {
    match input::stdin(MAX_VALUE_BYTES) {
        Ok(bytes) => Ok(bytes.into()),
        Err(error) if error.kind() == ErrorKind::FileTooLarge => {
            let rejected = Rejected::ValueSize { max_bytes: MAX_VALUE_BYTES as u64 };
            Err(WriteError::NotDone(Reason::Rejected(rejected)).into())
        }
        Err(error) => {
            Err(Failure::usage(format!("cannot read the value: {error}; nothing was changed")))
        }
    }
}

async fn operate(clerk: &Clerk, operation: Operation, json: bool) -> Result<Exit> {
    match operation {
        Operation::Get { keys, raw, reads } => {
            let clerk = clerk.with_reads(reads.into());
            let key = match keys.keys() {
                Keys::One(key) => key,
                Keys::Prefix(prefix) => return show_all(&clerk, prefix.into(), json).await,
            };
            let entry = clerk.get(key.clone()).await?;
            match &entry {
                Some(entry) if raw => write_raw(&entry.value),
                _ => return Ok(show_entry(&key, entry.as_ref(), json)),
            }
            Ok(Exit::Done)
        }
        Operation::Put { key, value } => Ok(show_revision(clerk.put(key, value).await?, json)),
        Operation::Append { key, value } => {
            Ok(show_revision(clerk.append(key, value).await?, json))
        }
        Operation::Delete { keys } => match keys.keys() {
            Keys::Prefix(prefix) => delete_all(clerk, prefix, json).await,
            Keys::One(key) => Ok(match clerk.delete(key.clone()).await? {
                Some(revision) => show_revision(revision, json),
                None => show_entry(&key, None, json),
            }),
        },
        Operation::Cas { key, value, expect } => {
            let swap = clerk.cas(key.clone(), expected(expect), value).await?;
            Ok(match swap {
                Swap::Stored { revision } => show_revision(revision, json),
                Swap::Differs { revision } => show_difference(&key, revision, json),
            })
        }
        Operation::Txn { txn, .. } => txn::run(clerk, txn, json).await,
        Operation::Watch(args) => watch::run(clerk, args, json).await,
        Operation::Range { start, end, prefix, limit, reads } => {
            let (start, end) = match prefix.keys(start) {
                Keys::One(start) => (start.into(), end.map(Bytes::from)),
                Keys::Prefix(prefix) => bounds(prefix.into()),
            };
            let range = clerk.with_reads(reads.into()).range(start, end, limit).await?;
            show_range(&range, json);
            if range.more {
                note!(
                    "there are more keys: --limit or the maximum size of a reply was reached; \
                     continue from the last key"
                );
            }
            Ok(Exit::Done)
        }
    }
}

/// The inclusive start and exclusive end of the keys with this prefix.
fn bounds(prefix: Bytes) -> (Bytes, Option<Bytes>) {
    match Span::prefix(prefix) {
        Span::Range { start, end } => (start, end),
        Span::One(key) => (key, None),
    }
}

/// Deletes all keys with this prefix.
async fn delete_all(clerk: &Clerk, prefix: String, json: bool) -> Result<Exit> {
    if prefix.is_empty() {
        return Err(Failure::usage(
            "an empty prefix would delete all keys; name a prefix; nothing was changed",
        ));
    }
    let Deleted { count, revision } = clerk.delete_prefix(prefix.clone(), |_| {}).await?;
    match revision {
        _ if json => print_json(&json!({ "deleted": count, "revision": revision })),
        Some(revision) => outln!("{count} deleted, revision {revision}"),
        None => note!("no key begins with {prefix:?}"),
    }
    Ok(if count > 0 { Exit::Done } else { Exit::No })
}

/// Prints all keys with this prefix, page by page.
async fn show_all(clerk: &Clerk, prefix: Bytes, json: bool) -> Result<Exit> {
    let (mut start, end) = bounds(prefix);
    let mut exit = Exit::No;
    loop {
        let range = clerk.range(start, end.clone(), MAX_RANGE_ENTRIES as u64).await?;
        show_range(&range, json);
        let Some((last, _)) = range.entries.last() else { return Ok(exit) };
        exit = Exit::Done;
        if !range.more {
            return Ok(exit);
        }
        start = [last, &b"\0"[..]].concat().into();
    }
}

fn show_range(range: &Range, json: bool) {
    for (key, entry) in &range.entries {
        if json {
            print_json(&entry_as_json(key, entry));
        } else {
            write_bytes(&[&key[..], b"\t", &entry.value].concat());
        }
    }
}

fn expected(args: ExpectArgs) -> Expect {
    match args {
        ExpectArgs { expect: Some(value), .. } => Expect::Value(value.into()),
        ExpectArgs { revision: Some(revision), .. } => Expect::Revision(revision),
        ExpectArgs { .. } => Expect::Absent,
    }
}

fn show_revision(revision: u64, json: bool) -> Exit {
    if json {
        print_json(&json!({ "revision": revision }));
    } else {
        outln!("revision {revision}");
    }
    Exit::Done
}

fn show_entry(key: &str, entry: Option<&Entry>, json: bool) -> Exit {
    match entry {
        Some(entry) if json => print_json(&entry_as_json(key.as_bytes(), entry)),
        Some(entry) => write_bytes(&entry.value),
        None if json => print_json(&json!({ "key": key, "value": null })),
        None => note!("there is no key {key:?}"),
    }
    if entry.is_some() { Exit::Done } else { Exit::No }
}

fn show_difference(key: &str, revision: Option<u64>, json: bool) -> Exit {
    match revision {
        _ if json => print_json(&json!({ "swapped": false, "mod_revision": revision })),
        Some(revision) => {
            note!("{key:?} differs: last changed at revision {revision}; not swapped");
        }
        None => note!("there is no key {key:?}; not swapped"),
    }
    Exit::No
}

fn entry_as_json(key: &[u8], entry: &Entry) -> serde_json::Value {
    json!({
        "key": bytes_as_json(key),
        "value": bytes_as_json(&entry.value),
        "create_revision": entry.create_revision,
        "mod_revision": entry.mod_revision,
        "version": entry.version,
    })
}

impl From<Level> for Reads {
    fn from(level: Level) -> Self {
        match level {
            Level::Leader => Self::Linearizable,
            Level::Any => Self::LinearizableAnywhere,
            Level::Stale => Self::Stale,
        }
    }
}
