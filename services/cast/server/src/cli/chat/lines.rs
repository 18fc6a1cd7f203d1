//! Reads lines from standard input on a separate thread, so that the chat never blocks on it.

use std::io::{self, BufRead, Read};

use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::cannot_start;
use tokio::sync::mpsc;

/// Maximum length of a line. A longer one ends the input.
const MAX_LINE_BYTES: u64 = 1 << 20;

/// The lines of standard input.
pub(super) struct Lines {
    lines: mpsc::Receiver<io::Result<String>>,
    /// The error that has ended the input early.
    error: Option<io::Error>,
}

impl Lines {
    /// Reads standard input from now on.
    pub(super) fn read() -> Result<Self> {
        let (sender, lines) = mpsc::channel(16);
        let reader = std::thread::Builder::new().name("lines".into());
        reader.spawn(move || read(&sender)).map_err(|error| cannot_start(&error))?;
        Ok(Self { lines, error: None })
    }

    /// The next line without its line ending, or `None` at the end of input.
    pub(super) async fn next(&mut self) -> Option<String> {
        self.lines.recv().await?.map_err(|error| self.error = Some(error)).ok()
    }

    /// Fails if an error has ended the input.
    pub(super) fn finish(self) -> Result<()> {
        let Some(error) = self.error else { return Ok(()) };
        Err(Failure::new(Exit::NotDone, format!("the rest of the input was not sent: {error}")))
    }
}

fn read(sender: &mpsc::Sender<io::Result<String>>) {
    let mut input = io::stdin().lock();
    loop {
        let mut line = Vec::new();
        let line = match input.by_ref().take(MAX_LINE_BYTES + 1).read_until(b'\n', &mut line) {
            Ok(0) => return,
            Ok(length) if length as u64 > MAX_LINE_BYTES => {
                Err(io::Error::other(format!("a line is longer than {MAX_LINE_BYTES} bytes")))
            }
            Ok(_) => Ok(String::from_utf8_lossy(&line).trim_end_matches(['\r', '\n']).to_owned()),
            Err(error) => Err(error),
        };
        let is_last = line.is_err();
        if sender.blocking_send(line).is_err() || is_last {
            return;
        }
    }
}
