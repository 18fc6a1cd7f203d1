//! `synod kv txn`: runs a transaction from a file or standard input, and prints its results.

use std::path::Path;

use bytes::Bytes;
use serde_json::{Value, json};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::input::read_text;
use synod_cli::listing::EscapeArgs;
use synod_cli::output::{bytes_as_json, print_json};
use synod_cli::{note, outln};
use synod_client::mvcc::{self, KeyValue, NO_LEASE, Op, Output, Read, Write};
use synod_client::{Done, Entry, KvClient, Txn};

use crate::script;

use super::entry_as_json;
use super::lease::format_id;

#[derive(Debug)]
pub(crate) enum Script {
    /// A transaction that nodes of every release can apply.
    Flat(Txn),
    Nested(mvcc::Txn),
}

impl Default for Script {
    fn default() -> Self {
        Self::Flat(Txn::default())
    }
}

/// Parses the transaction in a file, or on standard input.
pub(super) fn read(file: &Path) -> Result<Script> {
    let text = read_text(file)?;
    let flat = script::parse(&text).map(Script::Flat);
    flat.or_else(|_| script::parse_nested(&text).map(Script::Nested)).map_err(|error| {
        Failure::usage(format!("{}: {error}; nothing was changed", file.display()))
    })
}

pub(super) async fn run(
    kv: &KvClient,
    txn: Script,
    escape: EscapeArgs,
    json: bool,
) -> Result<Exit> {
    let (revision, branch) = match txn {
        Script::Flat(txn) => {
            let done = kv.txn(txn.clone()).await?;
            let actions = if done.succeeded { &txn.success } else { &txn.failure };
            let results = actions.iter().zip(&done.results).map(Step::of_flat).collect();
            (done.revision, Branch { succeeded: done.succeeded, results })
        }
        Script::Nested(txn) => {
            let done = match txn.is_read_only() {
                true => kv.evaluate(Read::Txn(txn.clone())).await?,
                false => kv.execute(Write::Txn(txn.clone())).await?,
            };
            let branch = Branch::of_nested(&txn, done.output);
            let mismatch = || Failure::new(Exit::Unknown, "the reply does not match the request");
            (done.revision, branch.ok_or_else(mismatch)?)
        }
    };
    if json {
        let (succeeded, results) = (branch.succeeded, branch.results_as_json());
        print_json(&json!({ "succeeded": succeeded, "revision": revision, "results": results }));
    } else {
        outln!("{}, revision {revision}", branch.name());
        branch.results.iter().for_each(|step| step.print(escape));
    }
    Ok(if branch.succeeded { Exit::Done } else { Exit::No })
}

/// The branch that a transaction took.
struct Branch {
    succeeded: bool,
    results: Vec<Step>,
}

/// The result of one operation, for both kinds of transaction.
enum Step {
    Put { key: Bytes, prev: Option<Entry> },
    Get { keys: Vec<KeyValue>, more: bool },
    Delete { deleted: u64, prev: Vec<KeyValue> },
    Txn(Branch),
}

impl Branch {
    fn of_nested(txn: &mvcc::Txn, output: Output) -> Option<Self> {
        let Output::Txn { succeeded, results } = output else { return None };
        let ops = if succeeded { &txn.success } else { &txn.failure };
        let results = ops.iter().zip(results).map(|(op, done)| match (op, done.output) {
            (Op::Put(put), Output::Put { prev }) => {
                Some(Step::Put { key: put.key.clone(), prev: prev.as_ref().map(KeyValue::entry) })
            }
            (_, Output::Range(page)) => Some(Step::Get { keys: page.keys, more: page.more }),
            (_, Output::Delete { deleted, prev }) => Some(Step::Delete { deleted, prev }),
            (Op::Txn(nested), output) => Self::of_nested(nested, output).map(Step::Txn),
            _ => None,
        });
        Some(Self { succeeded, results: results.collect::<Option<_>>()? })
    }

    fn name(&self) -> &'static str {
        if self.succeeded { "then" } else { "else" }
    }

    fn results_as_json(&self) -> Vec<Value> {
        self.results.iter().map(Step::as_json).collect()
    }
}

impl Step {
    fn of_flat((action, done): (&synod_client::Action, &Done)) -> Self {
        let keys = |entries: &[(Bytes, Entry)]| {
            entries
                .iter()
                .cloned()
                .map(|(key, entry)| KeyValue::new(key, entry, NO_LEASE))
                .collect()
        };
        match done {
            Done::Put { prev } => {
                let key = match action {
                    synod_client::Action::Put { key, .. } => key.clone(),
                    _ => Bytes::new(),
                };
                Self::Put { key, prev: prev.clone() }
            }
            Done::Get { entries, more } => Self::Get { keys: keys(entries), more: *more },
            Done::Delete { deleted, prev } => Self::Delete { deleted: *deleted, prev: keys(prev) },
        }
    }

    fn print(&self, escape: EscapeArgs) {
        match self {
            Self::Put { key, prev } => {
                escape.print(&[&[b"put ", &key[..]].concat()]);
                if let Some(prev) = prev {
                    escape.print(&[b"was", &prev.value]);
                }
            }
            Self::Get { keys, more } => {
                keys.iter().for_each(|found| escape.print(&[found.key(), found.value()]));
                if *more {
                    note!("there are more keys");
                }
            }
            Self::Delete { deleted, prev } => {
                outln!("deleted {deleted}");
                prev.iter().for_each(|found| escape.print(&[b"was", found.key(), found.value()]));
            }
            Self::Txn(branch) => {
                outln!("{}", branch.name());
                branch.results.iter().for_each(|step| step.print(escape));
                outln!("end");
            }
        }
    }

    fn as_json(&self) -> Value {
        let entries = |keys: &[KeyValue]| keys.iter().map(key_as_json).collect::<Vec<_>>();
        match self {
            Self::Put { prev: None, .. } => json!({ "put": {} }),
            Self::Put { prev: Some(prev), .. } => {
                json!({ "put": { "was": bytes_as_json(&prev.value), "version": prev.version } })
            }
            Self::Get { keys, more } => {
                json!({ "get": { "entries": entries(keys), "more": more } })
            }
            Self::Delete { deleted, prev } => {
                json!({ "delete": { "deleted": deleted, "was": entries(prev) } })
            }
            Self::Txn(branch) => {
                let results = branch.results_as_json();
                json!({ "txn": { "succeeded": branch.succeeded, "results": results } })
            }
        }
    }
}

fn key_as_json(found: &KeyValue) -> Value {
    let mut object = entry_as_json(found.key(), &found.entry());
    if found.lease() != NO_LEASE {
        object["lease"] = format_id(found.lease()).into();
    }
    object
}
