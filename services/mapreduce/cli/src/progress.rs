//! A job's progress line, redrawn in place if standard error is a terminal.

use std::io::{IsTerminal, Write};

use synod_cli::exit::{Exit, Result};
use synod_cli::note;
use synod_mapreduce_runner::status::{WARNING, duration, size};
use synod_mapreduce_runner::{JobError, State, Status};

use super::hadoop::report::Log;
use super::{failure, print_status};

pub(super) struct Progress {
    is_visible: bool,
    has_begun: bool,
    /// Replaces the progress line if this process was called as Hadoop.
    hadoop_log: Option<Log>,
}

impl Progress {
    pub(super) fn new(json: bool) -> Self {
        let is_visible = std::io::stderr().is_terminal() && !json;
        Self { is_visible, has_begun: false, hadoop_log: Log::if_enabled() }
    }

    pub(super) fn show(&mut self, status: &Status) {
        if let Some(log) = &mut self.hadoop_log {
            return log.show(status);
        }
        if !self.is_visible || status.elapsed_ms < 500 {
            return;
        }
        let mut out = anstream::stderr().lock();
        if !self.has_begun {
            self.has_begun = true;
            let page = status.page.as_ref().map_or(String::new(), |page| format!(", {page}"));
            writeln!(out, "job {}{page}", status.id).ok();
        }
        if status.state == State::Running {
            write!(out, "\r\x1b[K{}", status.line()).ok();
        } else {
            write!(out, "\r\x1b[K").ok();
        }
        out.flush().ok();
    }

    /// Prints the job's result.
    pub(super) fn end(
        &self,
        status: std::result::Result<Status, JobError>,
        json: bool,
    ) -> Result<Exit> {
        let status = status.map_err(|error| failure(error).in_json(json))?;
        for (name, count) in &status.counters {
            if (name.starts_with(WARNING) || name == "records left out") && !json {
                let flag = crate::show::place_flag(&status);
                note!("{name}: {count}; `synod job logs {}{flag}` has examples", status.id);
            }
        }
        if json {
            print_status(&status);
        } else if let Some(log) = &self.hadoop_log {
            log.end(&status);
        } else if let Some(output) = &status.output {
            let files =
                if status.reduces.tasks > 0 { status.reduces.tasks } else { status.maps.tasks };
            note!(
                "job {}: {} in {}, {}/mr-out-*, after {}",
                status.id,
                size(status.output_bytes),
                synod_cli::output::counted(files, "file"),
                output.display(),
                duration(status.elapsed_ms)
            );
        }
        Ok(Exit::Done)
    }
}
