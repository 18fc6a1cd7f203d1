//! Command output: human-readable tables, and one JSON value per line for programs.

use std::borrow::Cow;
use std::io::{IsTerminal, Write};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::ValueEnum;
use comfy_table::{Attribute, Cell, Table, presets};
use serde_json::{Value, json};
use synod_logging::{BackgroundWriter, Format};

use crate::backlog;
use crate::exit::{Exit, Failure, Result};

/// The format of log lines.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum LogFormat {
    Text,
    Json,
}

impl LogFormat {
    /// The name used on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::Text => "text",
            Self::Json => "json",
        }
    }
}

/// Creates a table with these headings. It has borders only on a terminal.
pub fn table(headings: &[&str]) -> Table {
    let mut table = Table::new();
    if std::io::stdout().is_terminal() {
        table.load_style(presets::UTF8_HORIZONTAL_ONLY);
    } else {
        table.load_style(presets::NOTHING);
    }
    table.set_header(
        headings.iter().map(|heading| Cell::new(heading).add_attribute(Attribute::Bold)),
    );
    table
}

/// Prints a line to standard output. Colours are kept only on a terminal.
#[macro_export]
macro_rules! outln {
    ($($arguments:tt)*) => { $crate::output::write_line(format_args!($($arguments)*)) };
}

/// Prints a line to standard error. Write errors are ignored.
#[macro_export]
macro_rules! note {
    ($($arguments:tt)*) => { $crate::output::write_note(format_args!($($arguments)*)) };
}

/// Confirms a change that prints no result. Only a terminal gets the line, so scripts stay silent.
pub fn confirm(line: std::fmt::Arguments<'_>) {
    if std::io::stderr().is_terminal() {
        write_note(line);
    }
}

/// A number with a noun whose plural ends in s: `1 file`, `2 files`.
pub fn counted(count: impl std::fmt::Display, noun: &str) -> String {
    let count = count.to_string();
    format!("{count} {noun}{}", if count == "1" { "" } else { "s" })
}

pub fn print_json(value: &Value) {
    write_line(format_args!("{}", as_text(value)));
}

/// Serializes JSON, and also escapes the control characters that JSON allows but terminals
/// interpret.
pub fn as_text(value: &Value) -> String {
    let text = value.to_string();
    match text.contains(char::is_control) {
        true => text
            .chars()
            .map(|character| match character.is_control() {
                true => format!("\\u{:04x}", character as u32),
                false => character.into(),
            })
            .collect(),
        false => text,
    }
}

/// Whether any output could not be written.
static IS_LOST: AtomicBool = AtomicBool::new(false);

/// The background writer of standard output, for commands that must not block on it.
static BACKGROUND: OnceLock<BackgroundWriter> = OnceLock::new();

/// Time to wait at exit for the background writer.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Makes later lines to standard output non-blocking, for commands that other processes depend on.
pub fn make_nonblocking() -> Result<()> {
    let write = |lines: &[u8]| {
        let result = backlog::write(&mut anstream::stdout().lock(), lines);
        let kind = result.as_ref().err().map(std::io::Error::kind);
        record_result(result);
        kind.map_or(Ok(lines.len()), |kind| Err(kind.into()))
    };
    let writer = BackgroundWriter::start("output", write).map_err(|error| cannot_start(&error))?;
    BACKGROUND.get_or_init(|| writer);
    Ok(())
}

/// Starts logging to standard error at `level`, unless SYNOD_LOG overrides it. From then on, a panic
/// in any thread or task ends the process with [`Exit::Fatal`].
pub fn start_logging(format: LogFormat, level: &str) -> Result<()> {
    let format = match format {
        LogFormat::Text => Format::Text,
        LogFormat::Json => Format::Json,
    };
    synod_logging::exit_on_panic(Exit::Fatal as u8);
    synod_logging::start(format, level).map_err(|error| cannot_start(&error))
}

/// The failure for a basic resource, such as a thread, that the system refused.
pub fn cannot_start(error: &std::io::Error) -> Failure {
    Failure::new(Exit::Fatal, format!("cannot start: {error}"))
}

/// Flushes the output and returns whether any was lost, for example on a full device.
pub fn is_lost() -> bool {
    if let Some(writer) = BACKGROUND.get() {
        writer.finish(FLUSH_TIMEOUT);
        return IS_LOST.load(Ordering::Relaxed);
    }
    let flushed = std::io::stdout().lock().flush();
    record_result(flushed);
    IS_LOST.load(Ordering::Relaxed)
}

/// Records a write error, to be reported at exit without interrupting the command. A closed pipe
/// (`| head`) is not an error.
fn record_result(result: std::io::Result<()>) {
    if result.is_err_and(|error| error.kind() != std::io::ErrorKind::BrokenPipe) {
        IS_LOST.store(true, Ordering::Relaxed);
    }
}

pub fn write_line(line: std::fmt::Arguments<'_>) {
    match BACKGROUND.get() {
        Some(writer) => {
            let line = format!("{line}\n");
            backlog::add(line.len());
            writer.put(line.as_bytes(), false);
        }
        None => record_result(writeln!(anstream::stdout().lock(), "{line}")),
    }
}

/// Writes a line to standard error, through the log's queue if there is one. Errors are ignored.
pub fn write_note(line: std::fmt::Arguments<'_>) {
    let mut line = format!("{line}\n");
    if !std::io::stderr().is_terminal() {
        line = anstream::adapter::strip_str(&line).to_string();
    }
    if !synod_logging::put(&line) {
        anstream::stderr().write_all(line.as_bytes()).ok();
    }
}

/// Writes stored bytes and a newline. Control characters are escaped on a terminal.
pub fn write_bytes(bytes: &[u8]) {
    let bytes = escape_for_terminal(bytes);
    let mut out = std::io::stdout().lock();
    record_result(out.write_all(&bytes).and_then(|()| out.write_all(b"\n")));
}

/// Returns the bytes for standard output, with control characters escaped if it is a terminal.
pub fn escape_for_terminal(bytes: &[u8]) -> Cow<'_, [u8]> {
    match std::io::stdout().is_terminal() {
        true => Cow::Owned(escape_controls(bytes).into_bytes()),
        false => Cow::Borrowed(bytes),
    }
}

/// Escapes invalid UTF-8 and all control characters except newline and tab.
fn escape_controls(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character.is_control() && !matches!(character, '\n' | '\t') {
                true => text.push_str(&format!("\\x{:02x}", character as u32)),
                false => text.push(character),
            }
        }
        chunk.invalid().iter().for_each(|byte| text.push_str(&format!("\\x{byte:02x}")));
    }
    text
}

/// Writes bytes as they are and nothing else.
pub fn write_raw(bytes: &[u8]) {
    record_result(std::io::stdout().lock().write_all(bytes));
}

/// Converts bytes to a JSON string if they are UTF-8, otherwise to `{"hex": "..."}`.
pub fn bytes_as_json(bytes: &[u8]) -> Value {
    match std::str::from_utf8(bytes) {
        Ok(text) => json!(text),
        Err(_) => json!({ "hex": hex::encode(bytes) }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_utf8_is_printed_in_hexadecimal() {
        assert_eq!(bytes_as_json(b"plain"), json!("plain"));
        assert_eq!(bytes_as_json(&[0xff, 0x01]), json!({ "hex": "ff01" }));
    }

    #[test]
    fn only_one_is_singular() {
        assert_eq!(
            [0, 1, 11].map(|count| counted(count, "file")),
            ["0 files", "1 file", "11 files"]
        );
    }

    #[test]
    fn control_characters_are_escaped() {
        let red = "one\ttwo\n\u{1b}[31mred\u{9b}0m\r\u{7f}";
        assert_eq!(escape_controls(red.as_bytes()), "one\ttwo\n\\x1b[31mred\\x9b0m\\x0d\\x7f");
        assert_eq!(escape_controls(b"caf\xc3\xa9 \xff"), "caf\u{e9} \\xff");
        let text = as_text(&json!(red));
        assert!(!text.contains(char::is_control), "{text}");
        assert_eq!(serde_json::from_str::<Value>(&text).unwrap(), json!(red));
    }
}
