//! Prints the progress of a rollout or a drain, and gives up waiting when there is none.

use std::time::Duration;

use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::{note, outln};
use synod_io::duration;
use tokio::time::Instant;

use crate::args::Follow;
use crate::show::text;

/// Time without progress after which the reason is worth printing.
const EXPLAIN_AFTER: Duration = Duration::from_secs(5);

/// The progress of one operation. `Step` is whatever shows progress besides the printed line.
pub(crate) struct Progress<Step> {
    pub(crate) begin: Instant,
    timeout: Duration,
    is_quiet: bool,
    latest: Option<(String, Step)>,
    changed_at: Instant,
    is_explained: bool,
}

impl<Step: PartialEq> Progress<Step> {
    pub(crate) fn new(follow: Follow, is_quiet: bool) -> Self {
        let (begin, timeout) = (Instant::now(), follow.progress_timeout);
        Self { begin, timeout, is_quiet, latest: None, changed_at: begin, is_explained: false }
    }

    /// Whether nothing was reported yet.
    pub(crate) fn is_new(&self) -> bool {
        self.latest.is_none()
    }

    /// Prints `line` if it has changed. Returns whether an explanation is due.
    pub(crate) fn report(&mut self, line: &str, step: Step) -> Result<bool> {
        if !self.is_quiet && self.latest.as_ref().is_none_or(|(latest, _)| latest != line) {
            outln!("{line}");
        }
        let latest = Some((line.to_owned(), step));
        if self.latest != latest {
            (self.latest, self.changed_at) = (latest, Instant::now());
        } else if self.changed_at.elapsed() > self.timeout {
            let time = duration::format(self.timeout);
            let what = format!("no progress for {time}: {line}; the cluster keeps trying");
            return Err(Failure::new(Exit::Unknown, what));
        }
        Ok(!self.is_quiet && !self.is_explained && self.changed_at.elapsed() > EXPLAIN_AFTER)
    }

    pub(crate) fn explain(&mut self, lines: &[String]) {
        self.is_explained = true;
        lines.iter().for_each(|line| note!("{}", text(line)));
    }
}

/// The failure of a command that has lost the master after its request took effect.
pub(crate) fn interrupted(failure: Failure) -> Failure {
    let Failure { what, .. } = failure;
    Failure::new(Exit::Unknown, format!("the request was accepted, but cannot be followed: {what}"))
}
