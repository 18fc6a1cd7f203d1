//! `synod kv watch`: prints changes of keys, one line per event, until interrupted.

use std::io::Write;

use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::listing::EscapeArgs;
use synod_cli::note;
use synod_cli::output::{as_text, bytes_as_json, print_json};
use synod_client::{Event, Filter, KvClient, WatchOptions, Watcher};

use super::args::{Only, WatchArgs};
use super::entry_as_json;

pub(super) async fn run(kv: &KvClient, args: WatchArgs, json: bool) -> Result<Exit> {
    let WatchArgs { keys, rev, prev, only, count, escape } = args;
    let keys = keys.keys().into();
    let filter = match only {
        None => Filter::All,
        Some(Only::Put) => Filter::Puts,
        Some(Only::Delete) => Filter::Deletes,
    };
    let (mut watcher, from) = kv.watch(WatchOptions { keys, from: rev, filter, prev }).await?;
    if json {
        print_json(&json!({ "watching": from }));
    } else {
        note!("watching from revision {from}; Ctrl-C ends it");
    }
    tokio::select! {
        shown = show(&mut watcher, count, escape, json) => shown,
        interrupted = tokio::signal::ctrl_c() => {
            let cannot = |error| Failure::new(Exit::Fatal, format!("cannot listen for signals: {error}"));
            interrupted.map_err(cannot).map(|()| Exit::Done)
        }
    }
}

/// Prints `count` events, or all events without limit.
async fn show(
    watcher: &mut Watcher,
    count: Option<u64>,
    escape: EscapeArgs,
    json: bool,
) -> Result<Exit> {
    let mut left = count.unwrap_or(u64::MAX);
    while left > 0 {
        let event = watcher.next().await?;
        let line = if json {
            format!("{}\n", as_text(&as_json(&event))).into_bytes()
        } else {
            as_line(&event, escape)
        };
        // Flushed per line, because the reader is waiting. The command ends when the reader has
        // gone.
        let mut out = std::io::stdout().lock();
        if out.write_all(&line).and_then(|()| out.flush()).is_err() {
            return Ok(Exit::Done);
        }
        left -= 1;
    }
    Ok(Exit::Done)
}

/// Formats an event as tab-separated fields: revision, kind, key, value and, on request, the
/// previous value.
fn as_line(event: &Event, escape: EscapeArgs) -> Vec<u8> {
    let revision = event.revision().to_string();
    let mut fields: Vec<&[u8]> = match event.entry() {
        Some(entry) => vec![revision.as_bytes(), b"put", event.key(), &entry.value],
        None => vec![revision.as_bytes(), b"delete", event.key()],
    };
    if let Some(prev) = event.prev() {
        fields.extend([b"was", &prev.value[..]]);
    }
    escape.line(&fields)
}

fn as_json(event: &Event) -> serde_json::Value {
    let key = event.key();
    let mut object = match event.entry() {
        Some(entry) => {
            let mut object = entry_as_json(key, entry);
            object["event"] = json!(if event.is_create() { "create" } else { "change" });
            object
        }
        None => json!({
            "event": "delete",
            "key": bytes_as_json(key),
            "mod_revision": event.revision(),
        }),
    };
    if let Some(prev) = event.prev() {
        object["prev"] = entry_as_json(key, prev);
    }
    object
}
