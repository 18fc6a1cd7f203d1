//! A receiver's place in a stream, which is a chain of transfers with consecutive ids.
//!
//! The sender begins a segment only when all its receivers have confirmed the one before. A receiver
//! that sees a later segment than it expects has therefore been given up.

use std::time::{Duration, Instant};

use synod_error::ErrorMessage;

use super::manifest::{MAX_SEGMENT_BYTES, Manifest, Segment};
use super::output::{Job, Output};
use super::store::{Finish, Store};

/// Minimum silence after which the sender counts as gone. An idle sender sends every second.
const MIN_TIMEOUT: Duration = Duration::from_secs(10);

const GIVEN_UP: &str = "the sender has stopped, or has given up on this receiver";

/// The index of transfer `id` in the stream that began with transfer `first`, if it is part of it.
pub(crate) fn index_in(first: u64, id: u64) -> Option<u32> {
    id.wrapping_sub(first).try_into().ok()
}

/// Describes a stream by its name, with control characters escaped.
fn describe(name: Option<&str>) -> String {
    name.map_or_else(|| "a stream without a name".into(), |name| format!("the stream {name:?}"))
}

/// The one stream that a receiver takes.
pub(crate) struct Chain {
    pub(crate) output: Output,
    /// The name that the stream must have.
    name: Option<String>,
    /// The id of the first transfer, and the latest segment whose manifest has arrived.
    current: Option<(u64, Segment)>,
    /// Number of confirmed segments, and of the bytes in them.
    confirmed: u32,
    pub(crate) bytes: u64,
    last_seen: Instant,
    /// The result, once known.
    pub(crate) outcome: Option<Result<(), ErrorMessage>>,
    /// The transfer whose sender must still learn the result.
    pub(crate) lingers: Option<u64>,
}

impl Chain {
    pub(crate) fn new(output: Output, name: Option<String>) -> Self {
        let last_seen = Instant::now();
        Self {
            output,
            name,
            current: None,
            confirmed: 0,
            bytes: 0,
            last_seen,
            outcome: None,
            lingers: None,
        }
    }

    /// Whether a stream has begun.
    pub(crate) fn has_begun(&self) -> bool {
        self.current.is_some()
    }

    fn index_of(&self, id: u64) -> Option<u32> {
        index_in(self.current?.0, id)
    }

    /// Whether a transfer must stay open although its sender is silent. The stream has its own
    /// timeout, and a closed segment could not be confirmed again.
    pub(crate) fn holds(&self, id: u64) -> bool {
        self.outcome.is_none() && self.index_of(id).is_some()
    }

    /// Handles the offer of a transfer that is not open. Returns whether to join it.
    pub(crate) fn admits(&mut self, id: u64) -> bool {
        if self.index_of(id).is_some_and(|index| index > self.confirmed) {
            self.fail(GIVEN_UP);
        }
        self.outcome.is_none() && (!self.has_begun() || self.index_of(id) == Some(self.confirmed))
    }

    /// Records a control message for a transfer. `is_end` means that its sender has closed it.
    pub(crate) fn saw(&mut self, id: u64, is_end: bool) {
        let Some(index) = self.index_of(id) else { return };
        self.last_seen = Instant::now();
        if is_end && index >= self.confirmed {
            self.fail(GIVEN_UP);
        }
    }

    /// Makes the store for a transfer whose manifest has arrived.
    /// Errors: the reason for refusing the transfer.
    pub(crate) fn open(&mut self, id: u64, manifest: Manifest) -> Result<Store, ErrorMessage> {
        let why = match (manifest.segment(), self.current) {
            // A restarted receiver would otherwise take the next stream for the one that it missed.
            (Some(_), None) if manifest.stream_name() != self.name.as_deref() => &format!(
                "{} was sent, but this receiver expects {}",
                describe(manifest.stream_name()),
                describe(self.name.as_deref()),
            ),
            (Some(segment), None) if segment.index == 0 && self.outcome.is_none() => {
                return Ok(self.begin(id, segment, manifest));
            }
            (Some(segment), Some((first, _))) if self.index_of(id) == Some(self.confirmed) => {
                return Ok(self.begin(first, segment, manifest));
            }
            (_, Some(_)) => return Err("it is receiving another stream".into()),
            (Some(_), None) => "the stream had begun before this receiver joined",
            (None, None) => {
                "files were sent, but this receiver expects a stream: use `synod cast send - < FILE`"
            }
        };
        self.end(id, Err(why.into()));
        Err(why.into())
    }

    fn begin(&mut self, first: u64, segment: Segment, manifest: Manifest) -> Store {
        (self.current, self.last_seen) = (Some((first, segment)), Instant::now());
        // A buffer that grew with its segments could be copied, or get twice the size.
        let mut buffer = self.output.spare();
        buffer.reserve_exact(MAX_SEGMENT_BYTES - buffer.len());
        Store::in_memory(manifest.files, buffer)
    }

    /// Hands a segment that has all its blocks to the output.
    pub(crate) fn write(&self, transfer: u64, job: Finish) {
        let (Finish::Segment { listed, bytes }, Some((_, segment))) = (job, self.current) else {
            unreachable!("only the segments of a stream that has begun have a store");
        };
        self.output.write(Job { transfer, listed, bytes, is_last: segment.is_last });
    }

    /// Records the result for a transfer: the number of its bytes, or the reason for its failure.
    pub(crate) fn finished(&mut self, id: u64, result: Result<u64, ErrorMessage>) {
        let Some((_, segment)) = self.current.filter(|_| self.index_of(id).is_some()) else {
            return;
        };
        match result {
            Ok(bytes) => {
                (self.confirmed, self.bytes) = (self.confirmed + 1, self.bytes + bytes);
                if segment.is_last {
                    self.end(id, Ok(()));
                }
            }
            Err(why) => self.end(id, Err(why)),
        }
    }

    /// Gives up on a sender that has been silent for too long.
    pub(crate) fn tick(&mut self, now: Instant) {
        let Some((_, segment)) = self.current else { return };
        let timeout = Duration::from_secs(segment.timeout_seconds.into()).max(MIN_TIMEOUT);
        if now > self.last_seen + timeout {
            self.fail(&format!("the sender was silent for {} s", timeout.as_secs()));
        }
    }

    fn end(&mut self, id: u64, outcome: Result<(), ErrorMessage>) {
        if self.outcome.is_none() {
            (self.outcome, self.lingers) = (Some(outcome), Some(id));
        }
    }

    fn fail(&mut self, why: &str) {
        self.outcome.get_or_insert_with(|| Err(why.into()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::manifest::Extension;

    /// A chain that has confirmed 5 bytes in the first segment, whose transfer has the highest id.
    fn begun() -> Chain {
        let (finished, _) = tokio::sync::mpsc::unbounded_channel();
        let mut chain =
            Chain::new(Output::start(Box::new(std::io::sink()), finished).unwrap(), None);
        let segment = Segment { index: 0, is_last: false, timeout_seconds: 25 };
        let manifest =
            Manifest { files: Vec::new(), extension: Some(Extension::Segment(segment, None)) };
        assert!(chain.admits(u64::MAX) && chain.open(u64::MAX, manifest).is_ok());
        chain.finished(u64::MAX, Ok(5));
        chain
    }

    #[test]
    fn only_the_next_segment_is_taken_and_a_gap_fails_the_stream() {
        let mut chain = begun();
        assert!(!chain.admits(u64::MAX) && !chain.admits(1 << 40) && chain.admits(0));
        assert_eq!(chain.outcome, None);
        assert!(!chain.admits(1));
        assert_eq!(chain.outcome, Some(Err(GIVEN_UP.into())));
    }

    #[test]
    fn a_silent_sender_fails_the_stream_after_its_own_timeout() {
        let mut chain = begun();
        chain.tick(chain.last_seen + Duration::from_secs(24));
        assert_eq!(chain.outcome, None);
        chain.tick(chain.last_seen + Duration::from_secs(26));
        assert_eq!(chain.outcome, Some(Err("the sender was silent for 25 s".into())));
    }
}
