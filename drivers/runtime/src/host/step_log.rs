//! Logs an engine's inputs and effects, in the format of the simulator's trace.
//!
//! Messages, records, requests and events are logged at level `debug`. Level `trace` adds timer
//! changes and applied indexes. When disabled, logging costs one comparison per step.

use std::fmt::{self, Write};

use synod_engine::{Effect, Engine, GroupId, Input, Position};
use tracing::field::display;
use tracing::{Level, debug, enabled, trace};

/// The log target by which `synod log` recognises a step.
const TARGET: &str = "synod_runtime::steps";

/// Maximum length of a logged item. Client commands can be very long.
const MAX_CHARS: usize = 200;

/// Logs an input. `group` is set if the node hosts several groups.
#[inline]
pub(crate) fn log_input<E: Engine>(group: Option<GroupId>, input: &Input<E>) {
    if !enabled!(target: TARGET, Level::DEBUG) {
        return;
    }
    let group = group.map(display);
    match input {
        Input::Flush => {}
        Input::Applied(_) => trace!(target: TARGET, group, "{input}"),
        Input::Start
        | Input::Message { .. }
        | Input::Timer(_)
        | Input::Request { .. }
        | Input::Cancel(_)
        | Input::Link { .. }
        | Input::TaskDone { .. } => debug!(target: TARGET, group, "{}", Brief(input)),
    }
}

#[inline]
pub(crate) fn log_effects<E: Engine>(group: Option<GroupId>, effects: &[Effect<E>]) {
    if !enabled!(target: TARGET, Level::DEBUG) {
        return;
    }
    for effect in effects {
        let group = group.map(display);
        match effect {
            Effect::SetTimer { .. } | Effect::CancelTimer(_) => {
                trace!(target: TARGET, group, "    {effect}");
            }
            Effect::Persist(_)
            | Effect::Send { .. }
            | Effect::StartTask { .. }
            | Effect::AbortTask(_)
            | Effect::Emit { .. } => debug!(target: TARGET, group, "    {}", Brief(effect)),
        }
    }
}

#[inline]
pub(crate) fn durable(group: Option<GroupId>, position: Position) {
    debug!(target: TARGET, group = group.map(display), "durable up to {}", position.0);
}

/// Displays a value cut to `MAX_CHARS`. The rest is not even formatted.
struct Brief<T>(T);

impl<T: fmt::Display> fmt::Display for Brief<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut beginning = Beginning { of: f, room: MAX_CHARS, is_cut: false };
        match write!(beginning, "{}", self.0) {
            Err(_) if beginning.is_cut => f.write_str("…"),
            written => written,
        }
    }
}

/// A writer that fails after `room` characters.
struct Beginning<'a, 'b> {
    of: &'a mut fmt::Formatter<'b>,
    room: usize,
    is_cut: bool,
}

impl Write for Beginning<'_, '_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        if let Some((end, _)) = text.char_indices().nth(self.room) {
            self.is_cut = true;
            self.of.write_str(&text[..end])?;
            return Err(fmt::Error);
        }
        self.room -= text.chars().count();
        self.of.write_str(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_values_are_truncated() {
        assert_eq!(Brief("short").to_string(), "short");
        let full = "ü".repeat(MAX_CHARS);
        assert_eq!(Brief(&full).to_string(), full);
        assert_eq!(Brief(format_args!("{full}{}", 1)).to_string(), format!("{full}…"));
    }
}
