//! Prints the master's metadata, as text or as one JSON object per line.

use std::fmt::Display;
use std::time::Duration;

use indicatif::HumanBytes;
use serde_json::{Value, json};
use synod_cli::exit::{Exit, Result};
use synod_cli::output::{print_json, table};
use synod_cli::{note, outln};
use synod_files::{Affected, Chunk, Client, Error, Health, Path, Status};

use crate::About;

/// Time limit for the queries that nodes of an older version do not answer.
const DETAILS_TIMEOUT: Duration = Duration::from_secs(5);

/// Escapes the control characters of a name, so that it cannot break a line or affect a terminal.
pub(crate) fn one_line(name: impl Display) -> String {
    let escape = |c: char| if c.is_control() { c.escape_debug().to_string() } else { c.into() };
    name.to_string().chars().map(escape).collect()
}

/// Prints the result of a change, which only JSON output has.
pub(crate) fn done(json: bool, result: &Value) {
    if json {
        print_json(result);
    }
}

/// Formats a size in bytes, or with a unit.
pub(crate) fn size(bytes: u64, is_human: bool) -> String {
    if is_human { HumanBytes(bytes).to_string() } else { bytes.to_string() }
}

fn as_json(path: &Path, status: &Status) -> Value {
    json!({
        "path": path.as_str(),
        "type": if status.is_directory() { "directory" } else { "file" },
        "bytes": status.length(),
        "copies": status.layout.map(|layout| layout.copies),
        "chunk_bytes": status.layout.map(|layout| layout.chunk_bytes),
        "owner": status.access.owner,
        "group": status.access.group,
        "mode": format!("{:o}", status.access.mode),
        "modified_ms": status.modified_ms,
    })
}

pub(crate) fn entry(path: &Path, status: &Status, is_human: bool, json: bool) {
    if json {
        return print_json(&as_json(path, status));
    }
    let time = Duration::from_millis(status.modified_ms);
    let (time, path) = (synod_io::clock::format(time), one_line(path));
    match status.layout {
        Some(layout) => {
            outln!("{:>2}x {:>13}  {time}  {path}", layout.copies, size(status.size, is_human));
        }
        None => outln!("dir {:>13}  {time}  {path}", "-"),
    }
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
        print_json(&value);
        return Ok(());
    }
    entry(path, &status, false, false);
    let mut rows = table(&["offset", "bytes", "chunk", "version", "nodes"]);
    for (offset, Chunk { handle, stamp, length, holders }) in &chunks {
        let nodes: Vec<String> = holders.iter().map(|node| node.0.to_string()).collect();
        rows.add_row([offset as &dyn Display, length, handle, &stamp.version.0, &nodes.join(" ")]);
    }
    if !chunks.is_empty() {
        outln!("{rows}");
    }
    Ok(())
}

/// Waits for optional details of a command's output, and prints a note if they do not arrive.
pub(crate) async fn details<T>(
    what: &str,
    query: impl Future<Output = std::result::Result<T, Error>>,
) -> Option<T> {
    let why = match tokio::time::timeout(DETAILS_TIMEOUT, query).await {
        Ok(Ok(answer)) => return Some(answer),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the nodes are busy, or not upgraded yet".into(),
    };
    note!("{what} cannot be shown: {why}");
    None
}

pub(crate) async fn trash(client: &Client, path: &Path, json: bool) -> Result<()> {
    for deleted in client.trash(path).await.about(path)? {
        entry(&deleted.path, &deleted.status, false, json);
    }
    Ok(())
}

pub(crate) async fn health(client: &Client, json: bool) -> Result<Exit> {
    let health = client.health().await.about("health")?;
    let survey = match health.under_replicated {
        0 => None,
        _ => details("the affected files", client.survey()).await,
    };
    let (health, lost, short) = match survey {
        Some(survey) => (survey.health, survey.lost, survey.under_replicated),
        None => (health, Affected::default(), Affected::default()),
    };
    let Health { chunks, under_replicated, unavailable, .. } = health;
    if json {
        let mut value = json!(health);
        (value["lost_files"], value["under_replicated_files"]) = (json!(lost), json!(short));
        print_json(&value);
    } else {
        servers(&health);
        files("lost", &lost, usize::MAX);
        files("under-replicated", &short, 10);
        outln!(
            "chunks: {chunks}, under-replicated: {under_replicated}, unavailable: {unavailable}"
        );
    }
    Ok(if under_replicated == 0 { Exit::Done } else { Exit::No })
}

fn servers(health: &Health) {
    let mut rows = table(&["node", "address", "rack", "state", "chunks", "size", "damaged"]);
    for (id, node) in &health.servers {
        let state = match (node.server.is_up, node.server.is_full) {
            (false, _) => "down",
            (true, true) => "full",
            (true, false) => "up",
        };
        let (address, rack) = (one_line(&node.server.address), one_line(&node.server.rack));
        rows.add_row([
            &id.0 as &dyn Display,
            &address,
            &rack,
            &state,
            &node.chunks,
            &HumanBytes(node.bytes),
            &node.damaged,
        ]);
    }
    outln!("{rows}");
}

fn files(label: &str, affected: &Affected, max_lines: usize) {
    let shown = &affected.paths[..affected.paths.len().min(max_lines)];
    shown.iter().for_each(|path| outln!("{label}: {}", one_line(path)));
    match affected.files.saturating_sub(shown.len() as u64) {
        0 => {}
        more => outln!("{label}: {more} more files"),
    }
}
