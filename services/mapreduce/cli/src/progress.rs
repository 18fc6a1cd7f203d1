//! A job's progress line, redrawn in place if standard error is a terminal.

use std::collections::BTreeSet;
use std::io::{IsTerminal, Write};
use std::path::Path;

use synod_cli::exit::{Exit, Result};
use synod_cli::note;
use synod_mapreduce_runner::status::{WARNING, duration, size};
use synod_mapreduce_runner::{JobError, Spec, State, Status, store};

use super::hadoop::report::Log;
use super::{failure, print_status};

pub(super) struct Progress {
    is_visible: bool,
    has_begun: bool,
    /// Replaces the progress line if this process was called as Hadoop.
    hadoop_log: Option<Log>,
    /// The attempts that were reported as stalled.
    stalled: BTreeSet<String>,
    has_chosen_reduces: bool,
    has_json_results: bool,
}

impl Progress {
    pub(super) fn new(json: bool) -> Self {
        let is_visible = std::io::stderr().is_terminal() && !json;
        Self {
            is_visible,
            has_begun: false,
            hadoop_log: Log::if_enabled(),
            stalled: BTreeSet::new(),
            has_chosen_reduces: false,
            has_json_results: false,
        }
    }

    /// The progress of a new job.
    pub(super) fn of(spec: &Spec, json: bool) -> Self {
        Self {
            has_chosen_reduces: spec.reduces.is_some(),
            has_json_results: spec.json_results,
            ..Self::new(json)
        }
    }

    /// Names each attempt that has stalled, once.
    fn report_stalls(&mut self, status: &Status) {
        for (index, worker) in status.workers.iter().enumerate() {
            let attempt = worker.attempt.as_ref();
            if attempt.is_some_and(|attempt| {
                status.stalled_ms.contains_key(attempt) && self.stalled.insert(attempt.clone())
            }) {
                if self.is_visible {
                    write!(anstream::stderr(), "\r\x1b[K").ok();
                }
                let worker = crate::show::worker(status, index);
                note!("{WARNING}{worker}; --task-timeout ends tasks that read and print nothing");
            }
        }
    }

    pub(super) fn show(&mut self, status: &Status) {
        self.report_stalls(status);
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
            if let Some(link) = &status.link {
                writeln!(out, "{link}").ok();
            }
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
        // The failure goes where the results do, which is usually a file or another program.
        if self.has_json_results
            && let Err(error) = &status
        {
            note!("error: {error}");
        }
        let status = status.map_err(|error| failure(error).in_json(json))?;
        for (name, count) in &status.counters {
            if (name.starts_with(WARNING) || name == "records left out") && !json {
                let flag = crate::show::place_flag(&status);
                note!("{name}: {count}; `synod job logs {}{flag}` has examples", status.id);
            }
        }
        let numbers = status.output.as_deref().and_then(listed_numbers);
        // Without a choice, the outputs of reduces are either joined or have no common order.
        let may_have_order = self.has_chosen_reduces || status.reduces.tasks == 0;
        if may_have_order && numbers.as_ref().is_some_and(|numbers| !numbers.is_sorted()) {
            note!(
                "{WARNING}the files list out of order, such as mr-out-10 before mr-out-2; \
                 --pad-names gives names that list in order"
            );
        }
        if json {
            print_status(&status);
        } else if let Some(log) = &self.hadoop_log {
            log.end(&status);
        } else if let Some(output) = &status.output {
            let tasks =
                if status.reduces.tasks > 0 { status.reduces.tasks } else { status.maps.tasks };
            let files = numbers.map_or(tasks, |numbers| numbers.len() as u64);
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

/// The numbers of the files `mr-out-N` in the order of their names. `None` if the user may not list
/// the folder.
fn listed_numbers(output: &Path) -> Option<Vec<u32>> {
    let number = |entry: &store::Entry| {
        let name = entry.path.file_name()?.to_str()?.strip_prefix("mr-out-")?;
        name.split('.').next()?.parse().ok()
    };
    Some(store::list(output).ok()?.iter().filter_map(number).collect())
}
