//! `synod kv`: operations on keys, transactions (in the syntax of `script`),
//! watches, leases and locks.
//!
//! [`status`] is both `synod kv status` and `synod status`. `etcd` is the program under the name `etcd`.

use std::io::ErrorKind;
use std::time::Duration;

use bytes::Bytes;
use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::{bytes_as_json, print_json, write_bytes, write_raw};
use synod_cli::{input, note, outln};
use synod_client::mvcc::{self, KeyValue, LeaseId, NO_LEASE, Output, Put, Write};
use synod_client::{
    Deleted, Entry, Expect, KvClient, Reason, RequestError, Span, Swap, WriteError,
};
use synod_kv_core::limits::{MAX_KEY_BYTES, MAX_PAIR_BYTES, MAX_VALUE_BYTES};
use synod_kv_core::message::Rejected;

use args::{ExpectArgs, Keys, KvArgs, Operation};
pub use declaration::COMMANDS;
use listing::Format;
use status::StatusArgs;

mod args;
mod declaration;
#[cfg(feature = "etcd")]
pub mod etcd;
mod history;
#[cfg(feature = "etcd")]
mod import;
#[cfg(feature = "kit")]
pub mod kit;
mod lease;
mod listing;
mod lock;
mod script;
pub mod status;
mod survival;
mod txn;
mod watch;

async fn run(args: KvArgs) -> Result<Exit> {
    let KvArgs { cluster, mut operation } = args;
    if matches!(operation, Operation::Status) {
        return status::run(StatusArgs { ready: false, cluster }).await;
    }
    let json = cluster.json;
    #[cfg(feature = "etcd")]
    if let Operation::Import(args) = &operation {
        return import::run(args, &cluster).await.map_err(|failure| failure.in_json(json));
    }
    let work = async {
        // Input is read first, so that bad input fails before connecting and slow input does not
        // count against the timeout.
        operation.read_input()?;
        let kv = cluster.target()?.connect().await?;
        let exit = operate(&kv, operation, json).await;
        if exit.is_ok() {
            kv.close().await;
        }
        exit
    };
    work.await.map_err(|failure: Failure| failure.in_json(json))
}

impl Operation {
    /// Reads the input that the command line refers to.
    fn read_input(&mut self) -> Result<()> {
        match self {
            Self::Put { value, .. } => {
                read_value(value, MAX_PAIR_BYTES, RequestError::Store(mvcc::Error::TooLarge))?;
            }
            Self::Append { value, .. } | Self::Cas { value, .. } => {
                let rejected = Rejected::ValueSize { max_bytes: MAX_VALUE_BYTES as u64 };
                read_value(
                    value,
                    MAX_VALUE_BYTES,
                    WriteError::NotDone(Reason::Rejected(rejected)),
                )?;
            }
            Self::Txn { file, txn, .. } => *txn = txn::read(file)?,
            Self::Get { .. }
            | Self::Delete { .. }
            | Self::Range { .. }
            | Self::Keys { .. }
            | Self::Watch(_)
            | Self::Lease(_)
            | Self::Lock(_)
            | Self::Compact { .. }
            | Self::History { .. }
            | Self::Status => {}
            #[cfg(feature = "etcd")]
            Self::Import(_) => {}
        }
        Ok(())
    }
}

/// Replaces the value `-` with standard input, of at most `max_bytes`.
fn read_value(value: &mut Bytes, max_bytes: usize, too_large: impl Into<Failure>) -> Result<()> {
    if value != "-" {
        input::warn_of_file_reference(value);
        return Ok(());
    }
    match input::stdin(max_bytes) {
        Ok(bytes) => {
            *value = bytes.into();
            Ok(())
        }
        Err(error) if error.kind() == ErrorKind::FileTooLarge => Err(too_large.into()),
        Err(error) => {
            Err(Failure::usage(format!("cannot read the value: {error}; nothing was changed")))
        }
    }
}

async fn operate(kv: &KvClient, operation: Operation, json: bool) -> Result<Exit> {
    match operation {
        Operation::Get { keys, raw, limit, keys_only, reads, escape } => {
            let kv = kv.with_reads(reads.into());
            let key = match keys.keys() {
                Keys::One(key) => key,
                Keys::Prefix(prefix) => {
                    let format = Format { keys_only, escape, json };
                    let count = listing::prefix(&kv, prefix, reads.revision, limit, format).await?;
                    return Ok(if count > 0 { Exit::Done } else { Exit::No });
                }
            };
            // Only JSON shows the lease.
            let needs_mvcc =
                reads.revision.is_some() || key.len() > MAX_KEY_BYTES || json && !key.is_empty();
            let found = if needs_mvcc {
                kv.get_at(key.clone(), reads.revision.unwrap_or(0)).await?
            } else {
                let entry = kv.get(key.clone()).await?;
                entry.map(|entry| KeyValue::new(key.clone().into(), entry, NO_LEASE))
            };
            match &found {
                Some(found) if raw => write_raw(found.value()),
                Some(found) if escape.escape => escape.print(&[found.value()]),
                _ => return Ok(show_entry(&key, found.as_ref(), json)),
            }
            Ok(Exit::Done)
        }
        Operation::Put { key, value, ttl, lease } => put(kv, key, value, ttl, lease, json).await,
        Operation::Append { key, value } => Ok(show_revision(kv.append(key, value).await?, json)),
        Operation::Delete { keys, absent } => match keys.keys() {
            Keys::Prefix(prefix) => delete_all(kv, prefix, absent.if_exists, json).await,
            Keys::One(key) => match delete(kv, key.clone()).await? {
                Some(revision) => Ok(show_revision(revision, json)),
                None if absent.if_exists => absent.apply(Err(not_found(&key)), json),
                None => Ok(show_entry(&key, None, json)),
            },
        },
        Operation::Cas { key, value, expect } => cas(kv, key, expected(expect), value, json).await,
        Operation::Txn { txn, escape, .. } => txn::run(kv, txn, escape, json).await,
        Operation::Watch(args) => watch::run(kv, args, json).await,
        Operation::Lease(command) => lease::run(kv, command, json).await,
        Operation::Lock(args) => lock::run(kv, args, json).await,
        Operation::Compact { revision } => compact(kv, revision, json).await,
        Operation::History { limit } => history::run(kv, limit, json).await,
        Operation::Range { start, end, prefix, limit, keys_only, reads, escape } => {
            let (kv, format) = (kv.with_reads(reads.into()), Format { keys_only, escape, json });
            listing::range(&kv, prefix.keys(start), end, reads.revision, limit, format).await
        }
        Operation::Keys { start, prefix, limit, reads, escape } => {
            let (Keys::One(prefix) | Keys::Prefix(prefix)) = prefix.keys(start);
            let format = Format { keys_only: true, escape, json };
            listing::keys(&kv.with_reads(reads.into()), prefix, reads.revision, limit, format).await
        }
        #[cfg(feature = "etcd")]
        Operation::Import(_) => unreachable!("`run` imports with a client of its own"),
        Operation::Status => unreachable!("`run` shows the status without a client"),
    }
}

async fn put(
    kv: &KvClient,
    key: String,
    value: Bytes,
    ttl: Option<Duration>,
    lease: Option<LeaseId>,
    json: bool,
) -> Result<Exit> {
    let is_small = key.len() <= MAX_KEY_BYTES && value.len() <= MAX_VALUE_BYTES;
    let Some(ttl) = ttl else {
        let revision = match lease {
            None if is_small => kv.put(key, value).await?,
            _ => {
                let put = Put::new(key, value).with_lease(lease.unwrap_or(NO_LEASE));
                kv.execute(Write::Put(put)).await?.revision
            }
        };
        return Ok(show_revision(revision, json));
    };
    let granted = kv.grant(ttl).await?;
    let revision = match kv.put_with_lease(key, value, granted.id).await {
        Ok(revision) => revision,
        Err(refused @ RequestError::Store(_)) => {
            // If this fails too, the empty lease expires.
            kv.revoke(granted.id).await.ok();
            return Err(refused.into());
        }
        Err(error) => return Err(error.into()),
    };
    let (lease, ttl_s) = (lease::format_id(granted.id), granted.ttl.as_secs());
    if json {
        print_json(&json!({ "revision": revision, "lease": lease, "ttl_s": ttl_s }));
    } else {
        outln!("revision {revision}, lease {lease} for {ttl_s} s");
    }
    Ok(Exit::Done)
}

async fn cas(kv: &KvClient, key: String, expect: Expect, value: Bytes, json: bool) -> Result<Exit> {
    let swap = kv.cas_keeping_lease(key.clone().into(), expect, value).await?;
    Ok(match swap {
        Swap::Stored { revision } => show_revision(revision, json),
        Swap::Differs { revision } => show_difference(&key, revision, json),
    })
}

/// Deletes one key. Returns the revision, or `None` if the key did not exist.
async fn delete(kv: &KvClient, key: String) -> Result<Option<u64>> {
    if key.len() <= MAX_KEY_BYTES {
        return Ok(kv.delete(key).await?);
    }
    let delete = mvcc::Delete { keys: Span::One(key.into()), prev: false };
    let done = kv.execute(Write::Delete(delete)).await?;
    Ok(matches!(done.output, Output::Delete { deleted: 1, .. }).then_some(done.revision))
}

async fn compact(kv: &KvClient, revision: u64, json: bool) -> Result<Exit> {
    kv.compact(revision).await?;
    if json {
        print_json(&json!({ "compacted": revision }));
    } else {
        outln!("compacted; the oldest readable revision is {revision}");
    }
    Ok(Exit::Done)
}

async fn delete_all(kv: &KvClient, prefix: String, if_exists: bool, json: bool) -> Result<Exit> {
    if prefix.is_empty() {
        return Err(Failure::usage(
            "an empty prefix would delete all keys; name a prefix; nothing was changed",
        ));
    }
    let Deleted { count, revision } = kv.delete_prefix(prefix.clone(), |_| {}).await?;
    match revision {
        _ if json => print_json(&json!({ "deleted": count, "revision": revision })),
        Some(revision) => outln!("{count} deleted, revision {revision}"),
        None if if_exists => {}
        None => note!("no key begins with {prefix:?}"),
    }
    Ok(if count > 0 || if_exists { Exit::Done } else { Exit::No })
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

fn show_entry(key: &str, entry: Option<&KeyValue>, json: bool) -> Exit {
    match entry {
        Some(entry) if json => {
            let mut object = entry_as_json(key.as_bytes(), &entry.entry());
            if entry.lease() != NO_LEASE {
                object["lease"] = lease::format_id(entry.lease()).into();
            }
            print_json(&object);
        }
        Some(entry) => write_bytes(entry.value()),
        None if json => {
            let error = not_found(key).what;
            print_json(&json!({ "key": key, "value": null, "error": error, "kind": "no" }));
        }
        None => note!("{}", not_found(key).what),
    }
    if entry.is_some() { Exit::Done } else { Exit::No }
}

fn not_found(key: &str) -> Failure {
    Failure::new(Exit::No, format!("there is no key {key:?}"))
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
