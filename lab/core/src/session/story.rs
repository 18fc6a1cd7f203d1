//! The narration and the events of the last steps.

use std::collections::VecDeque;
use std::time::Duration;

use serde_json::{Value, json};
use synod_engine::Violation;
use synod_sim::EntryKind;

use super::state::millis;
use crate::cluster::{Cluster, Event, Outcome};
use crate::textbook::Textbook;
use crate::words::node;

/// The number of steps that are narrated. Of older steps, only the user's actions are reported.
pub(super) const STORY_STEPS: usize = 1_000;
/// The number of steps that a state reports with their events, also if they are routine.
const RECENT_STEPS: usize = 100;
/// Limit on the lines about older steps in a state.
const MAX_OLDER_LINES: usize = 100;
/// Limit on the events in a state.
const MAX_EVENTS: usize = 400;
const MAX_TEXT_CHARS: usize = 300;

#[derive(Default)]
pub(super) struct Story(VecDeque<Chapter>);

/// The description of one step.
struct Chapter {
    step: usize,
    at: Duration,
    text: String,
    is_notable: bool,
    /// The sentence of the user's move, if any.
    action: Option<String>,
    events: Vec<Event>,
    violations: Vec<String>,
}

impl Story {
    pub(super) fn add(
        &mut self,
        cluster: &dyn Cluster,
        textbook: &Textbook,
        step: usize,
        action: Option<String>,
        outcome: Outcome,
        broken: &[&Violation],
    ) {
        let Outcome { mut events, sentences, is_notable, .. } = outcome;
        events.retain(|event| {
            !matches!(event.entry.kind, EntryKind::Violated | EntryKind::TaskStarted)
        });
        let violations: Vec<String> = broken
            .iter()
            .map(|Violation { invariant, detail }| {
                with_labels(&format!("The invariant \"{invariant}\" is broken: {detail}."), cluster)
            })
            .collect();
        let mut text: Vec<String> = action.iter().cloned().chain(sentences).collect();
        if text.is_empty() {
            text.push(if step == 0 { "All nodes have started.".into() } else { routine(&events) });
        }
        let text = text
            .iter()
            .chain(&violations)
            .map(|sentence| textbook.reword(with_labels(sentence, cluster)));
        let is_fault = events.first().is_some_and(|event| event.entry.kind == EntryKind::Started);
        while self.0.front().is_some_and(|oldest| oldest.step + STORY_STEPS <= step) {
            self.0.pop_front();
        }
        self.0.push_back(Chapter {
            step,
            at: cluster.now(),
            text: text.collect::<Vec<_>>().join(" "),
            is_notable: is_notable || is_fault || action.is_some() || !broken.is_empty(),
            action: action.map(|sentence| textbook.reword(with_labels(&sentence, cluster))),
            events,
            violations,
        });
    }

    pub(super) fn last_text(&self) -> &str {
        self.0.back().map_or("", |chapter| &chapter.text)
    }

    pub(super) fn is_notable(&self, step: usize) -> bool {
        self.0.back().is_some_and(|chapter| chapter.step == step && chapter.is_notable)
    }

    /// The last notable step before `step`, or the oldest one that is kept.
    pub(super) fn notable_before(&self, step: usize) -> usize {
        let notable = self.0.iter().rfind(|chapter| chapter.step < step && chapter.is_notable);
        notable.or(self.0.front()).map_or(0, |chapter| chapter.step)
    }

    /// `actions` are those before the narrated steps, newest first, each with its step and time.
    pub(super) fn to_json(
        &self,
        actions: impl Iterator<Item = (usize, Duration, String)>,
    ) -> Value {
        let line = |step: usize, at: Duration, text: &str, is_notable: bool| json!({ "step": step, "time": millis(at), "text": text, "notable": is_notable });
        let of_chapter =
            |chapter: &Chapter| line(chapter.step, chapter.at, &chapter.text, chapter.is_notable);

        let recent = self.0.iter().rev().take(RECENT_STEPS).map(of_chapter);
        let notable = self.0.iter().rev().skip(RECENT_STEPS).filter(|chapter| chapter.is_notable);
        let actions = actions.map(|(step, at, text)| line(step, at, &text, true));
        let older = notable.map(of_chapter).chain(actions).take(MAX_OLDER_LINES);
        let mut lines: Vec<Value> = recent.chain(older).collect();
        lines.reverse();
        lines.into()
    }

    pub(super) fn events_json(&self) -> Value {
        let mut newest_first = Vec::new();
        for chapter in self.0.iter().rev().take(RECENT_STEPS) {
            let note =
                |kind: &str, text: &String| json!({ "node": null, "type": kind, "text": text });
            let events = chapter.action.iter().map(|text| note("action", text));
            let events = events.chain(chapter.events.iter().map(event_json));
            let events =
                events.chain(chapter.violations.iter().map(|text| note("violation", text)));
            for mut event in events.rev().take(MAX_EVENTS - newest_first.len()) {
                (event["step"], event["time"]) = (chapter.step.into(), millis(chapter.at).into());
                newest_first.push(event);
            }
        }
        newest_first.into_iter().rev().collect()
    }
}

pub(super) fn shortened(text: &str) -> String {
    match text.char_indices().nth(MAX_TEXT_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.into(),
    }
}

fn event_json(Event { entry, message }: &Event) -> Value {
    let kind = match entry.kind {
        EntryKind::Started => "start",
        EntryKind::Crashed => "crash",
        EntryKind::Wrote => "write",
        EntryKind::Sent => "send",
        EntryKind::Delivered => "receive",
        EntryKind::Lost => "lost",
        EntryKind::Fired => "timer",
        _ => "output",
    };
    let mut event = json!({ "node": entry.node, "type": kind, "text": shortened(&entry.text) });
    if let Some(((id, peer), (kind, sent))) = entry.message.zip(message.as_ref()) {
        (event["message"], event["peer"]) = (format!("m{id}").into(), peer.0.into());
        (event["kind"], event["sent"]) = (kind.clone().into(), millis(*sent).into());
    }
    event
}

/// The sentence of a step that the system does not narrate.
fn routine(events: &[Event]) -> String {
    let Some((node, first)) = events.first().and_then(|event| Some((event.entry.node?, event)))
    else {
        return "A background task ran.".into();
    };
    let text = &first.entry.text;
    match (first.entry.kind, first.entry.message.zip(first.message.as_ref())) {
        (EntryKind::Delivered, Some(((_, peer), (kind, _)))) => {
            format!("{node} received the {kind} message from {peer}.")
        }
        (EntryKind::Lost, Some(((_, peer), (kind, _)))) => {
            format!("The {kind} message from {peer} to {node} was lost.")
        }
        (EntryKind::Sent, Some(((_, peer), (kind, _)))) => {
            format!("{node} sent the {kind} message to {peer}.")
        }
        (EntryKind::Fired, _) if text == "timer" => format!("The timer of {node} fired."),
        (EntryKind::Fired, _) => format!("The {text} timer of {node} fired."),
        (EntryKind::Started, _) => format!("{node} restarted."),
        (EntryKind::Wrote, _) => format!("{node} wrote to its disk."),
        _ => format!("{node} reported: {}.", shortened(text)),
    }
}

/// Replaces words such as `n1` with the labels of their nodes.
pub(super) fn with_labels(sentence: &str, cluster: &dyn Cluster) -> String {
    let mut labelled = String::new();
    for piece in sentence.split_inclusive(|c: char| !c.is_alphanumeric()) {
        let word = piece.trim_end_matches(|c: char| !c.is_alphanumeric());
        let id = word.starts_with('n').then(|| node(word).ok()).flatten();
        let label = id.filter(|id| cluster.require(*id).is_ok()).map(|id| cluster.label(id));
        let Some(label) = label.filter(|label| label != word) else {
            labelled.push_str(piece);
            continue;
        };
        let mut letters = label.chars();
        if labelled.is_empty() {
            labelled.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        }
        labelled.extend([letters.as_str(), &piece[word.len()..]]);
    }
    labelled
}
