//! `synod kv txn`: a transaction from a file or standard input, and what it did.

use std::path::Path;

use serde_json::{Value, json};
use synod_clerk::{Action, Clerk, Done, Txn, TxnDone, script};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::input::read_text;
use synod_cli::listing::EscapeArgs;
use synod_cli::output::{bytes_as_json, print_json};
use synod_cli::{note, outln};

use super::entry_as_json;

pub(super) async fn run(clerk: &Clerk, txn: Txn, escape: EscapeArgs, json: bool) -> Result<Exit> {
    let branches = (txn.success.clone(), txn.failure.clone());
    let done = clerk.txn(txn).await?;
    let actions = if done.succeeded { branches.0 } else { branches.1 };
    if json {
        print_json(&as_json(&done));
    } else {
        show(&done, &actions, escape);
    }
    Ok(if done.succeeded { Exit::Done } else { Exit::No })
}

/// The transaction that is written in a file, or on standard input.
pub(super) fn read(file: &Path) -> Result<Txn> {
    script::parse(&read_text(file)?).map_err(|error| {
        Failure::usage(format!("{}: {error}; nothing was changed", file.display()))
    })
}

fn show(done: &TxnDone, actions: &[Action], escape: EscapeArgs) {
    let branch = if done.succeeded { "then" } else { "else" };
    outln!("{branch}, revision {}", done.revision);
    for (action, result) in actions.iter().zip(&done.results) {
        match (action, result) {
            (Action::Put { key, .. }, Done::Put { prev }) => {
                escape.print(&[&[b"put ", &key[..]].concat()]);
                if let Some(prev) = prev {
                    escape.print(&[b"was", &prev.value]);
                }
            }
            (_, Done::Put { .. }) => {}
            (_, Done::Get { entries, more }) => {
                for (key, entry) in entries {
                    escape.print(&[key, &entry.value]);
                }
                if *more {
                    note!("there are more keys");
                }
            }
            (_, Done::Delete { deleted, prev }) => {
                outln!("deleted {deleted}");
                for (key, entry) in prev {
                    escape.print(&[b"was", key, &entry.value]);
                }
            }
        }
    }
}

fn as_json(done: &TxnDone) -> Value {
    let entries = |entries: &[(bytes::Bytes, synod_clerk::Entry)]| -> Vec<Value> {
        entries.iter().map(|(key, entry)| entry_as_json(key, entry)).collect()
    };
    let results = done.results.iter().map(|result| match result {
        Done::Put { prev: None } => json!({ "put": {} }),
        Done::Put { prev: Some(prev) } => {
            json!({ "put": { "was": bytes_as_json(&prev.value), "version": prev.version } })
        }
        Done::Get { entries: found, more } => {
            json!({ "get": { "entries": entries(found), "more": more } })
        }
        Done::Delete { deleted, prev } => {
            json!({ "delete": { "deleted": deleted, "was": entries(prev) } })
        }
    });
    json!({
        "succeeded": done.succeeded,
        "revision": done.revision,
        "results": results.collect::<Vec<_>>(),
    })
}
