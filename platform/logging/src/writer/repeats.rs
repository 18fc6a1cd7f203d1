//! Suppresses repeated lines: the first few are written, then only their count.

use std::collections::HashMap;
use std::time::{Duration, Instant};

/// Number of identical lines written before suppression starts.
const BURST: u64 = 3;

/// Delay before the count of suppressed lines is written. It doubles while they continue.
const PAUSE: Duration = Duration::from_secs(10);
const LONGEST_PAUSE: Duration = Duration::from_secs(600);

/// Maximum number of tracked lines. Others are not suppressed.
const MAX_KNOWN: usize = 256;

/// Recently written lines.
#[derive(Default)]
pub(super) struct Repeats {
    known: HashMap<Vec<u8>, Repeat>,
    /// The timestamp of the last line, as formatted there.
    stamp: Vec<u8>,
}

/// The repeat counts of one line.
struct Repeat {
    until: Instant,
    pause: Duration,
    written: u64,
    suppressed: u64,
}

/// Splits a line into its timestamp and the rest. The timestamp comes first in both text and JSON.
fn split(line: &[u8]) -> (&[u8], &[u8]) {
    let end = if line.starts_with(b"{") { b',' } else { b' ' };
    let end = line.iter().position(|byte| *byte == end).map_or(0, |end| end + 1);
    line.split_at(end)
}

impl Repeats {
    /// Returns whether to write this line now. Otherwise counts it.
    pub(super) fn pass(&mut self, now: Instant, line: &[u8]) -> bool {
        let (stamp, message) = split(line);
        self.stamp.clear();
        self.stamp.extend_from_slice(stamp);
        if let Some(repeat) = self.known.get_mut(message) {
            let is_written = repeat.written < BURST;
            *(if is_written { &mut repeat.written } else { &mut repeat.suppressed }) += 1;
            return is_written;
        }
        if self.known.len() < MAX_KNOWN {
            let first = Repeat { until: now + PAUSE, pause: PAUSE, written: 1, suppressed: 0 };
            self.known.insert(message.to_owned(), first);
        }
        true
    }

    /// Writes the counts that are due, or all if `is_ending`. Forgets lines that stopped repeating.
    pub(super) fn emit_counts(
        &mut self,
        now: Instant,
        is_ending: bool,
        mut emit: impl FnMut(&[u8]),
    ) {
        let Self { known, stamp } = self;
        known.retain(|message, repeat| {
            if now < repeat.until && !is_ending {
                return true;
            }
            let suppressed = std::mem::take(&mut repeat.suppressed);
            if suppressed > 0 {
                emit(&counted(stamp, message, suppressed));
            }
            repeat.pause = LONGEST_PAUSE.min(2 * repeat.pause);
            repeat.until = now + repeat.pause;
            suppressed > 0
        });
    }

    /// The time at which the next count may be due.
    pub(super) fn due(&self) -> Option<Instant> {
        self.known.values().map(|repeat| repeat.until).min()
    }
}

/// Formats the line that reports `times` further repeats of `message`.
fn counted(stamp: &[u8], message: &[u8], times: u64) -> Vec<u8> {
    let message = message.trim_ascii_end();
    let (message, count) = match message.strip_suffix(b"}") {
        Some(open) if stamp.starts_with(b"{") => (open, format!(",\"repeated\":{times}}}\n")),
        Some(_) | None => (message, format!(" ({times} more of these)\n")),
    };
    [stamp, message, count.as_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The output for `line` logged at these seconds. `@` stands for the time.
    fn output(line: &str, seconds: impl IntoIterator<Item = u64>) -> Vec<String> {
        let (start, mut repeats, mut output) = (Instant::now(), Repeats::default(), Vec::new());
        let mut second = 0;
        for next in seconds {
            while second <= next {
                let now = start + Duration::from_secs(second);
                let line = line.replace('@', &second.to_string());
                if second == next && repeats.pass(now, line.as_bytes()) {
                    output.push(line);
                }
                let emit = |line: &[u8]| output.push(String::from_utf8(line.to_vec()).unwrap());
                repeats.emit_counts(now, false, emit);
                second += 1;
            }
        }
        output
    }

    #[test]
    fn repeats_after_the_first_few_are_only_counted() {
        let output = output("@ INFO connected peer=2\n", 0..71);
        let line = |second: u64, more: &str| format!("{second} INFO connected peer=2{more}\n");
        let more = " (8 more of these)";
        let expected = [line(0, ""), line(1, ""), line(2, ""), line(10, more)];
        assert_eq!(output[..4], expected);
        assert_eq!(output[4..], [line(30, " (20 more of these)"), line(70, " (40 more of these)")]);
    }

    #[test]
    fn json_stays_json() {
        let output = output("{\"timestamp\":\"@\",\"message\":\"connected\"}\n", 0..11);
        assert_eq!(output[3], "{\"timestamp\":\"10\",\"message\":\"connected\",\"repeated\":8}\n");
    }

    #[test]
    fn a_line_is_written_again_after_a_quiet_period() {
        let output = output("@ WARN full\n", [0, 1, 2, 3, 15, 200]);
        let line = |second: u64, more: &str| format!("{second} WARN full{more}\n");
        let more = " (1 more of these)";
        assert_eq!(output[3..], [line(3, more), line(15, more), line(200, "")]);
    }
}
