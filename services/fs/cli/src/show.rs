//! `health`, and the formatting that several commands share.

use std::fmt::Display;
use std::time::Duration;

use indicatif::HumanBytes;
use serde_json::{Value, json};
use synod_cli::exit::{Exit, Result};
use synod_cli::output::{print_json, table};
use synod_cli::{note, outln};
use synod_fs_client::disks::Space;
use synod_fs_client::{Affected, Client, Error, Health};

use crate::About;

/// Time limit for the optional details of a command's output.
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

/// Waits for optional details of a command's output, and prints a note if they do not arrive.
pub(crate) async fn details<T>(
    what: &str,
    query: impl Future<Output = std::result::Result<T, Error>>,
) -> Option<T> {
    let why = match tokio::time::timeout(DETAILS_TIMEOUT, query).await {
        Ok(Ok(answer)) => return Some(answer),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the nodes are busy".into(),
    };
    note!("{what} cannot be shown: {why}");
    None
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
    let unaccounted = details("the unaccounted chunks", client.unaccounted()).await;
    if json {
        let mut value = json!(health);
        value["unaccounted"] = json!(unaccounted);
        (value["lost_files"], value["under_replicated_files"]) = (json!(lost), json!(short));
        print_json(&value);
    } else {
        // Only the states of disks need this query.
        let space = match health.servers.keys().any(|id| synod_fs_client::disks::is_disk(*id)) {
            true => details("the state of the disks", client.space()).await,
            false => None,
        };
        servers(&health, &space.unwrap_or_default());
        files("lost", &lost, usize::MAX);
        files("under-replicated", &short, 10);
        crate::release::list(&unaccounted.unwrap_or_default());
        outln!(
            "chunks: {chunks}, under-replicated: {under_replicated}, unavailable: {unavailable}"
        );
    }
    Ok(if under_replicated == 0 { Exit::Done } else { Exit::No })
}

fn servers(health: &Health, space: &Space) {
    let mut rows = table(&["node", "address", "rack", "state", "chunks", "size", "damaged"]);
    for (id, node) in &health.servers {
        let state = node.server.state(space.servers.get(id).map(|found| found.state));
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
