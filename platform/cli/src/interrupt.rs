//! Handling of stop signals.
//!
//! A command that waits selects on [`Stop`]. A command that computes and has partial results calls
//! [`listen`]. The first Ctrl-C then ends its work and prints the results, and the second ends the
//! program.

use std::io::IsTerminal;
use std::sync::LazyLock;
use std::thread;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

use crate::exit::{Exit, Failure, Result};
use crate::note;

/// The signals that ask a program to stop: Ctrl-C, `kill`, and the end of its terminal.
pub struct Stop([Signal; 3]);

impl Stop {
    /// Installs the signal handlers.
    pub fn listen() -> Result<Self> {
        let kinds = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()];
        let [interrupt, terminate, hangup] = kinds.map(handler);
        Ok(Self([interrupt?, terminate?, hangup?]))
    }

    /// Waits for the next stop signal.
    pub async fn requested(&mut self) {
        let [interrupt, terminate, hangup] = &mut self.0;
        loop {
            tokio::select! {
                _ = interrupt.recv() => return,
                _ = terminate.recv() => return,
                _ = hangup.recv() => if is_terminal_closed() { return },
            }
        }
    }
}

/// Whether standard error was a terminal when the first handler was installed.
static HAD_TERMINAL: LazyLock<bool> = LazyLock::new(|| std::io::stderr().is_terminal());

fn handler(kind: SignalKind) -> Result<Signal> {
    // A terminal that has been closed no longer answers as one.
    LazyLock::force(&HAD_TERMINAL);
    signal(kind).map_err(|error| cannot_listen(&error))
}

/// Handles SIGHUP. Without a terminal, it asks to reopen the log file.
fn is_terminal_closed() -> bool {
    *HAD_TERMINAL || synod_logging::hang_up()
}

fn cannot_listen(error: &std::io::Error) -> Failure {
    Failure::new(Exit::Fatal, format!("cannot listen for signals: {error}"))
}

/// Waits for SIGTERM or SIGINT, or until the terminal that shows the log is closed. SIGHUP is
/// handled from this call on. The other two kill the process until the future is polled.
pub fn stop_signal() -> Result<impl Future<Output = Result<&'static str>>> {
    let mut hangup = handler(SignalKind::hangup())?;
    Ok(async move {
        let mut terminate = handler(SignalKind::terminate())?;
        let mut interrupt = handler(SignalKind::interrupt())?;
        loop {
            tokio::select! {
                _ = terminate.recv() => return Ok("SIGTERM"),
                _ = interrupt.recv() => return Ok("SIGINT"),
                _ = hangup.recv() => if is_terminal_closed() { return Ok("SIGHUP") },
            }
        }
    })
}

/// The shell's exit code for a program ended by Ctrl-C.
const INTERRUPTED_EXIT_CODE: i32 = 130;

static STOP_REQUESTED: LazyLock<watch::Sender<bool>> = LazyLock::new(|| watch::Sender::new(false));

/// Makes the first stop signal a request to finish. The second exits the process.
pub fn listen() -> Result<()> {
    let runtime = synod_io::task::runtime();
    let runtime = runtime.map_err(|error| cannot_listen(&error))?;
    let entered = runtime.enter();
    let mut stop = Stop::listen()?;
    drop(entered);
    thread::spawn(move || {
        runtime.block_on(async {
            stop.requested().await;
            note!("stopping; press Ctrl-C again to exit at once");
            STOP_REQUESTED.send_replace(true);
            stop.requested().await;
            std::process::exit(INTERRUPTED_EXIT_CODE);
        });
    });
    Ok(())
}

/// Whether a stop signal has arrived since [`listen`] was called.
pub fn is_stop_requested() -> bool {
    *STOP_REQUESTED.borrow()
}

/// A receiver that turns true when a stop is requested, for work on other threads.
pub fn stop_receiver() -> watch::Receiver<bool> {
    STOP_REQUESTED.subscribe()
}
