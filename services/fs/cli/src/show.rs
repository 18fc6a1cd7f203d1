//! What the master knows, for people or as one JSON object on each line.

use std::fmt::Display;
use std::time::{Duration, UNIX_EPOCH};

use indicatif::HumanBytes;
use serde_json::{Value, json};
use synod_cli::exit::{Exit, Result};
use synod_cli::output::{table, tell};
use synod_cli::say;
use synod_files::{Chunk, Client, Health, Path, Status, Usage};

use crate::About;

/// The end of the year 9999. A client can set any time, but later ones cannot be printed.
const MAX_TIME_MS: u64 = 253_402_300_799_999;

/// A name with its control characters spelled out, so that it can neither break a line nor steer a terminal.
pub(crate) fn one_line(name: impl Display) -> String {
    let spelled =
        |it: char| if it.is_control() { it.escape_debug().to_string() } else { it.into() };
    name.to_string().chars().map(spelled).collect()
}

fn as_json(path: &Path, status: &Status) -> Value {
    json!({
        "path": path.as_str(),
        "type": if status.is_directory() { "directory" } else { "file" },
        "bytes": status.length(),
        "copies": status.layout.map(|layout| layout.copies),
        "chunk_bytes": status.layout.map(|layout| layout.chunk_bytes),
        "owner": status.access.owner,
        "modified_ms": status.modified_ms,
    })
}

fn entry(path: &Path, status: &Status, json: bool) {
    if json {
        return tell(&as_json(path, status));
    }
    let time = UNIX_EPOCH + Duration::from_millis(status.modified_ms.min(MAX_TIME_MS));
    let (time, path) = (humantime::format_rfc3339_seconds(time), one_line(path));
    match status.layout {
        Some(layout) => say!("{:>2}x {:>13}  {time}  {path}", layout.copies, status.size),
        None => say!("dir {:>13}  {time}  {path}", "-"),
    }
}

pub(crate) async fn list(client: &Client, root: Path, recursive: bool, json: bool) -> Result<()> {
    let mut stack = vec![(root.clone(), client.status(&root).await.about(&root)?)];
    while let Some((path, status)) = stack.pop() {
        if path != root || !status.is_directory() {
            entry(&path, &status, json);
        }
        if status.is_directory() && (recursive || path == root) {
            for (name, status) in client.list(&path).await.about(&path)?.into_iter().rev() {
                stack.push((path.join(&name).about(&name)?, status));
            }
        }
    }
    Ok(())
}

pub(crate) async fn status(client: &Client, path: &Path, json: bool) -> Result<()> {
    let status = client.status(path).await.about(path)?;
    let chunks = match status.is_directory() {
        true => Vec::new(),
        false => client.open(path).await.about(path)?.chunks(0..u64::MAX).await.about(path)?,
    };
    if json {
        let chunk = |(offset, Chunk { handle, stamp, length, holders })| json!({ "offset": offset, "bytes": length, "handle": handle.to_string(), "version": stamp.version, "nodes": holders });
        let mut value = as_json(path, &status);
        value["chunks"] = chunks.into_iter().map(chunk).collect();
        tell(&value);
        return Ok(());
    }
    entry(path, &status, false);
    let mut rows = table(&["offset", "bytes", "chunk", "version", "nodes"]);
    for (offset, Chunk { handle, stamp, length, holders }) in &chunks {
        let nodes: Vec<String> = holders.iter().map(|node| node.0.to_string()).collect();
        rows.add_row([offset as &dyn Display, length, handle, &stamp.version.0, &nodes.join(" ")]);
    }
    if !chunks.is_empty() {
        say!("{rows}");
    }
    Ok(())
}

pub(crate) async fn usage(client: &Client, path: &Path, json: bool) -> Result<()> {
    let usage = client.usage(path).await.about(path)?;
    let Usage { directories, files, bytes, bytes_with_copies } = usage;
    let (bytes, with_copies) = (HumanBytes(bytes), HumanBytes(bytes_with_copies));
    match json {
        true => tell(&json!(usage)),
        false => {
            say!("{bytes} ({with_copies} with copies); files: {files}, directories: {directories}");
        }
    }
    Ok(())
}

pub(crate) async fn trash(client: &Client, path: &Path, json: bool) -> Result<()> {
    for deleted in client.trash(path).await.about(path)? {
        entry(&deleted.path, &deleted.status, json);
    }
    Ok(())
}

pub(crate) async fn health(client: &Client, json: bool) -> Result<Exit> {
    let health = client.health().await.about("health")?;
    let Health { chunks, under_replicated, unavailable, ref servers } = health;
    let mut rows = table(&["node", "address", "rack", "state", "chunks", "size", "damaged"]);
    for (id, it) in servers {
        let state = match (it.server.is_up, it.server.is_full) {
            (false, _) => "down",
            (true, true) => "full",
            (true, false) => "up",
        };
        let (address, rack) = (one_line(&it.server.address), one_line(&it.server.rack));
        rows.add_row([
            &id.0 as &dyn Display,
            &address,
            &rack,
            &state,
            &it.chunks,
            &HumanBytes(it.bytes),
            &it.damaged,
        ]);
    }
    match json {
        true => tell(&json!(health)),
        false => say!(
            "{rows}\nchunks: {chunks}, under-replicated: {under_replicated}, unavailable: {unavailable}"
        ),
    }
    Ok(if under_replicated == 0 { Exit::Done } else { Exit::No })
}
