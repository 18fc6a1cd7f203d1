//! Reads lines from standard input on a separate thread, so that the chat never blocks on it.

use std::io::{BufRead, Read};

use synod_cli::exit::Result;
use synod_cli::note;
use synod_cli::output::cannot_start;
use tokio::sync::mpsc;

/// Maximum length of a line. A longer one ends the input.
const MAX_LINE_BYTES: u64 = 1 << 20;

/// The lines of standard input.
pub(super) struct Lines(mpsc::Receiver<String>);

impl Lines {
    /// Reads standard input from now on.
    pub(super) fn read() -> Result<Self> {
        let (sender, lines) = mpsc::channel(16);
        let reader = std::thread::Builder::new().name("lines".into());
        reader.spawn(move || read(&sender)).map_err(|error| cannot_start(&error))?;
        Ok(Self(lines))
    }

    /// The next line without its line ending, or `None` at the end of input.
    pub(super) async fn next(&mut self) -> Option<String> {
        self.0.recv().await
    }
}

fn read(sender: &mpsc::Sender<String>) {
    let mut input = std::io::stdin().lock();
    loop {
        let mut line = Vec::new();
        match input.by_ref().take(MAX_LINE_BYTES + 1).read_until(b'\n', &mut line) {
            Ok(0) => return,
            Ok(length) if length as u64 > MAX_LINE_BYTES => {
                note!(
                    "a line is longer than {MAX_LINE_BYTES} bytes; the rest of the input is ignored"
                );
                return;
            }
            Ok(_) => {}
            Err(error) => {
                note!("standard input cannot be read any further: {error}");
                return;
            }
        }
        let line = String::from_utf8_lossy(&line);
        let line = line.trim_end_matches(['\r', '\n']).to_owned();
        if sender.blocking_send(line).is_err() {
            return;
        }
    }
}
