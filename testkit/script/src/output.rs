//! The output of a script without narration: one line for each record, message, task and event.

use synod_consensus::{Event, Scripted, Task};
use synod_engine::Violation;
use synod_lab::log::command_text;
use synod_sim::Entry;

pub(crate) struct OutputLine {
    pub(crate) text: String,
    /// Whether the line is an event for a local user.
    pub(crate) to_user: bool,
}

/// Adds the lines of a journal to `output`, up to its first violation.
pub(crate) fn describe<L: Scripted>(
    journal: &[Entry<L>],
    output: &mut Vec<OutputLine>,
) -> Result<(), Violation> {
    for (position, entry) in journal.iter().enumerate() {
        let text = match entry {
            Entry::Violated(violation) => return Err(violation.clone()),
            Entry::Wrote { node, record } => format!("{node} writes {record}"),
            Entry::Sent { id, from, to, message } => match journal.get(position + 1) {
                Some(Entry::Lost { id: lost, .. }) if lost == id => {
                    format!("{from} -> {to} {message} (lost)")
                }
                _ => format!("{from} -> {to} {message}"),
            },
            Entry::TaskStarted { node, task: Task::Snapshot } => format!("{node} begins snapshot"),
            Entry::TaskStarted { node, .. } => format!("{node} reads old log"),
            Entry::Emitted { node, event } => format!("{node} {}", describe_event(event)),
            _ => continue,
        };
        output.push(OutputLine { text, to_user: matches!(entry, Entry::Emitted { .. }) });
    }
    Ok(())
}

fn describe_event(event: &Event) -> String {
    match event {
        Event::Committed { batch, own } => {
            let entry = |(index, payload)| {
                let command = command_text(payload).unwrap_or_else(|| "no-op".to_owned());
                match own.iter().find(|(at, _)| *at == index) {
                    Some((_, token)) => format!("{command} ({token})"),
                    None => command,
                }
            };
            let entries: Vec<String> = batch.iter().map(entry).collect();
            format!("committed {batch}: {}", entries.join(", "))
        }
        Event::ReadReady { index, tokens } => {
            let tokens: Vec<String> = tokens.iter().map(ToString::to_string).collect();
            format!("ready at {index}: {}", tokens.join(", "))
        }
        Event::Install(_)
        | Event::Refused { .. }
        | Event::Unknown { .. }
        | Event::Transferred { .. }
        | Event::Members(_) => event.to_string(),
        Event::Leadership { .. } => format!("is {event}"),
    }
}
