//! The log that etcd's flags describe.

use synod_cli::exit::Exit;
use synod_error::{Context, ErrorMessage};
use synod_logging::{Format, Output};

use super::flags::Flags;

/// Starts the log, and writes the warnings about the flags to it.
pub(super) fn start(flags: &Flags) -> Result<(), ErrorMessage> {
    let level = match flags.text("log-level").unwrap_or("info") {
        "panic" | "fatal" => "error",
        level => level,
    };
    let format =
        if flags.text("log-format") == Some("console") { Format::Text } else { Format::Json };
    let mut outputs = Vec::new();
    for name in flags.list("log-outputs") {
        let output = match &*name {
            // systemd puts a unit's standard error into the journal.
            "default" | "stderr" | "systemd/journal" => Output::Stderr,
            "stdout" => Output::Stdout,
            path => Output::File(path.into()),
        };
        if !outputs.contains(&output) {
            outputs.push(output);
        }
    }
    if outputs.is_empty() {
        outputs.push(Output::Stderr);
    }

    synod_logging::exit_on_panic(Exit::Fatal as u8);
    synod_logging::start_with(format, level, &outputs)
        .with_context(|| flags.source("log-outputs"))?;
    flags.warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
    Ok(())
}
