//! Being asked to stop.
//!
//! A command that waits selects on [`Stop`]. One that computes, and has something to tell before it is through,
//! [`listen`]s: the first Ctrl-C ends its work, and what was found so far is told; the second ends the program.

use std::sync::LazyLock;
use std::thread;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

use crate::exit::{Exit, Failure, Result};
use crate::note;

/// The signals that ask a program to stop: Ctrl-C, `kill`, and the end of its terminal.
pub struct Stop([Signal; 3]);

impl Stop {
    /// Hears them from now on.
    pub fn listen() -> Result<Self> {
        let listen = |kind| signal(kind).map_err(|error| cannot_listen(&error));
        let kinds = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()];
        let [interrupt, terminate, hangup] = kinds.map(listen);
        Ok(Self([interrupt?, terminate?, hangup?]))
    }

    /// Waits for the next one.
    pub async fn asked(&mut self) {
        let [interrupt, terminate, hangup] = &mut self.0;
        loop {
            tokio::select! {
                _ = interrupt.recv() => return,
                _ = terminate.recv() => return,
                _ = hangup.recv() => if synod_logging::hang_up() { return },
            }
        }
    }
}

fn cannot_listen(error: &std::io::Error) -> Failure {
    Failure::new(Exit::Fatal, format!("cannot listen for signals: {error}"))
}

/// Waits for SIGTERM or SIGINT, or until the terminal is closed that shows the log. SIGHUP ends nothing from here on,
/// the others do before anybody waits.
pub fn asked_to_stop() -> Result<impl Future<Output = Result<&'static str>>> {
    let listen = |kind| signal(kind).map_err(|error| cannot_listen(&error));
    let mut hangup = listen(SignalKind::hangup())?;
    Ok(async move {
        let mut terminate = listen(SignalKind::terminate())?;
        let mut interrupt = listen(SignalKind::interrupt())?;
        loop {
            tokio::select! {
                _ = terminate.recv() => return Ok("SIGTERM"),
                _ = interrupt.recv() => return Ok("SIGINT"),
                _ = hangup.recv() => if synod_logging::hang_up() { return Ok("SIGHUP") },
            }
        }
    })
}

/// What shells say of a program that Ctrl-C has ended.
const ENDED: i32 = 130;

static ASKED: LazyLock<watch::Sender<bool>> = LazyLock::new(|| watch::Sender::new(false));

/// From now on, the first signal is only a wish.
pub fn listen() -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| cannot_listen(&error))?;
    let entered = runtime.enter();
    let mut stop = Stop::listen()?;
    drop(entered);
    thread::spawn(move || {
        runtime.block_on(async {
            stop.asked().await;
            note!("stopping; Ctrl-C again ends it at once");
            ASKED.send_replace(true);
            stop.asked().await;
            std::process::exit(ENDED);
        });
    });
    Ok(())
}

/// Whether the work is to end.
pub fn is_asked() -> bool {
    *ASKED.borrow()
}

/// True once the work is to end: for those who do it elsewhere.
pub fn wish() -> watch::Receiver<bool> {
    ASKED.subscribe()
}
