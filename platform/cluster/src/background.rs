//! Starts a `synod up` that outlives this process.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Seek, SeekFrom};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};

use serde::Deserialize;

use crate::event::Event;
use crate::processes::Program;

/// The file that receives the events, one JSON object per line.
const LOG_FILE: &str = "up.log";

/// A line that `synod up --json` prints.
#[derive(Deserialize)]
#[serde(untagged)]
enum Line {
    Event(Event),
    Failure { error: String },
}

/// A `synod up` in the background, and its event stream.
#[derive(Debug)]
pub struct Background {
    process: Child,
    events: BufReader<File>,
    /// The part of the next line read so far.
    line: Vec<u8>,
}

impl Background {
    /// Starts `synod up` for the existing cluster in `dir`.
    /// Fails if its log cannot be written, or the process cannot be started.
    pub fn start(dir: &Path, program: &Program, restart: bool) -> io::Result<Self> {
        use std::os::unix::process::CommandExt;
        let log = dir.join(LOG_FILE);
        let output = crate::layout::open_log(&log)?;
        let mut events = File::open(&log)?;
        events.seek(SeekFrom::End(0))?;
        let process = Command::new(&program.path)
            .args(&program.arguments)
            .args(["up", "--json", "--dir"])
            .arg(dir)
            .args(restart.then_some("--restart"))
            .envs(synod_tls::PlainAccess::current().settings().environment())
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output)
            // A separate process group keeps Ctrl-C from reaching the cluster.
            .process_group(0)
            .spawn()?;
        Ok(Self { process, events: BufReader::new(events), line: Vec::new() })
    }

    /// The exit status, if the process has ended.
    pub fn ended(&mut self) -> io::Result<Option<ExitStatus>> {
        self.process.try_wait()
    }

    /// The next event, if one has been written. `Err` has the failure with which the process ends.
    pub fn next_event(&mut self) -> Option<Result<Event, String>> {
        while self.events.read_until(b'\n', &mut self.line).is_ok() && self.line.ends_with(b"\n") {
            let line = serde_json::from_slice(&self.line);
            self.line.clear();
            match line {
                Ok(Line::Event(event)) => return Some(Ok(event)),
                Ok(Line::Failure { error }) => return Some(Err(error)),
                // Other lines can be skipped: the same information comes as an event.
                Err(_) => {}
            }
        }
        None
    }
}
