//! A `synod up` that goes on when this process ends.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Seek, SeekFrom};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};

use serde_json::Value;

use crate::processes::Program;

/// Where it tells what happens, an object a line.
const LOG_FILE: &str = "up.log";

/// A `synod up` that was started, and what it tells.
#[derive(Debug)]
pub struct Background {
    process: Child,
    events: BufReader<File>,
    /// What there is of the next one.
    line: Vec<u8>,
}

impl Background {
    /// Starts one for the cluster in `dir`, whose files are there.
    ///
    /// # Errors
    /// If what it tells cannot be written, or the system starts no process.
    pub fn start(dir: &Path, program: &Program, restart: bool) -> io::Result<Self> {
        use std::os::unix::process::CommandExt;
        let log = dir.join(LOG_FILE);
        let said = crate::layout::open_log(&log)?;
        let mut events = File::open(&log)?;
        events.seek(SeekFrom::End(0))?;
        let process = Command::new(&program.path)
            .args(&program.arguments)
            .args(["up", "--json", "--dir"])
            .arg(dir)
            .args(restart.then_some("--restart"))
            .stdin(Stdio::null())
            .stdout(said.try_clone()?)
            .stderr(said)
            // Ctrl-C is for this process.
            .process_group(0)
            .spawn()?;
        Ok(Self { process, events: BufReader::new(events), line: Vec::new() })
    }

    /// How it ended, if it has.
    ///
    /// # Errors
    /// What the system says.
    pub fn ended(&mut self) -> io::Result<Option<ExitStatus>> {
        self.process.try_wait()
    }

    /// What it told next, if that is there by now.
    pub fn next_event(&mut self) -> Option<Value> {
        while self.events.read_until(b'\n', &mut self.line).is_ok() && self.line.ends_with(b"\n") {
            let event = serde_json::from_slice(&self.line);
            self.line.clear();
            // What it says to people it says to programs too.
            if let Ok(event) = event {
                return Some(event);
            }
        }
        None
    }
}
