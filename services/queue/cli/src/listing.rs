//! `synod queue status` and `synod queue list`.

use std::num::NonZeroUsize;

use serde_json::{Value, json};
use synod_cli::exit::Result;
use synod_cli::output::{print_json, table};
use synod_cli::{note, outln};
use synod_queue_core::{Answer, Listed, Question, Summary};

use super::args::ListArgs;
use super::client::{Call, Client, unexpected};

const LIMIT: usize = 100;
/// Number of characters that a table shows of a task's texts.
const MAX_CELL_CHARS: usize = 80;

pub(super) async fn status(client: &Client, json: bool) -> Result<()> {
    let summary = match client.read(&client.question(&Question::Status {})).await? {
        Answer::Status(summary) => summary,
        other => return Err(unexpected(other)),
    };
    let Summary { waiting, taken, delayed, dead, .. } = summary;
    let counts = [("waiting", waiting), ("taken", taken), ("delayed", delayed), ("dead", dead)];
    if json {
        print_json(&Value::from_iter(counts));
    } else {
        let parts = Vec::from_iter(counts.iter().map(|(state, tasks)| format!("{tasks} {state}")));
        outln!("{}", parts.join(", "));
    }
    Ok(())
}

pub(super) async fn queues(client: &Client, json: bool) -> Result<()> {
    let queues = match client.read(&Call::list_queues()).await? {
        Answer::Queues(queues) => queues,
        other => return Err(unexpected(other)),
    };
    if json {
        queues.iter().for_each(|queue| print_json(&json!(queue)));
        return Ok(());
    }

    let mut table = table(&["queue", "waiting", "delayed", "taken", "dead", "attempts"]);
    for Summary { name, waiting, delayed, taken, dead, max_attempts, .. } in queues {
        let counts = [waiting, delayed, taken, dead].map(|tasks| tasks.to_string());
        let limit = max_attempts.map_or("no limit".into(), |limit| limit.to_string());
        table.add_row([&[name.to_string()][..], &counts, &[limit]].concat());
    }
    outln!("{table}");
    Ok(())
}

pub(super) async fn tasks(client: &Client, args: &ListArgs, json: bool) -> Result<()> {
    let mut table = table(&["task", "state", "failures", "last failure", "work"]);
    let mut remaining = args.limit.map_or(LIMIT, usize::from);
    let mut after = args.after.unwrap_or(0);
    let mut has_more = true;
    while has_more && remaining > 0 {
        let page =
            Question::List { state: args.only.state(), after, limit: NonZeroUsize::new(remaining) };
        let tasks;
        (tasks, has_more) = match client.read(&client.question(&page)).await? {
            Answer::Page { tasks, more } => (tasks, more),
            other => return Err(unexpected(other)),
        };
        remaining = remaining.saturating_sub(tasks.len());
        for listed in tasks {
            after = listed.task;
            if json {
                print_json(&json!(listed));
            } else {
                table.add_row(row(&listed));
            }
        }
    }

    if !json {
        outln!("{table}");
    }
    if has_more {
        note!("more tasks follow; continue with --after {after}, or raise --limit");
    }
    Ok(())
}

fn row(listed: &Listed) -> [String; 5] {
    [
        listed.task.to_string(),
        listed.state.name().into(),
        listed.failures.to_string(),
        cell(listed.reason.as_deref().unwrap_or_default()),
        cell(&listed.work),
    ]
}

/// The start of a user's text, on one line and without characters that a terminal interprets.
fn cell(text: &str) -> String {
    let mut cell = String::new();
    let mut characters = text.chars();
    for character in characters.by_ref().take(MAX_CELL_CHARS) {
        match character.is_control() {
            true => cell.extend(character.escape_debug()),
            false => cell.push(character),
        }
    }
    cell.extend(characters.next().map(|_| '…'));
    cell
}
