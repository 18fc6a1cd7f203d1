//! Measures how long writes take to commit.

use std::time::{Duration, Instant};

use synod_consensus::Event;
use synod_engine::Token;

/// Times one write of a group at a time, so that the clock is read per batch and not per write.
#[derive(Default)]
pub(crate) struct CommitTimer {
    running: Option<(Token, Instant)>,
}

impl CommitTimer {
    /// Starts timing this write, unless another one is being timed.
    pub(crate) fn proposed(&mut self, token: Token) {
        self.running.get_or_insert_with(|| (token, Instant::now()));
    }

    /// Returns the elapsed time if `event` commits the timed write.
    pub(crate) fn observe(&mut self, event: &Event) -> Option<Duration> {
        let (timed, start) = self.running?;
        match event {
            Event::Committed { own, .. } if own.iter().any(|(_, token)| *token == timed) => {
                self.running = None;
                return Some(start.elapsed());
            }
            Event::Refused { token, .. } | Event::Unknown { token } if *token == timed => {
                self.running = None;
            }
            _ => {}
        }
        None
    }
}
