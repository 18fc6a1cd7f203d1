//! Suppresses repeated lines: the first few are written, then only their count.

use std::collections::HashMap;
use std::time::{Duration, Instant};

/// Number of identical lines written before suppression starts.
const AT_ONCE: u64 = 3;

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
    told: u64,
    untold: u64,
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
        let (stamp, what) = split(line);
        self.stamp.clear();
        self.stamp.extend_from_slice(stamp);
        if let Some(repeat) = self.known.get_mut(what) {
            let is_told = repeat.told < AT_ONCE;
            *(if is_told { &mut repeat.told } else { &mut repeat.untold }) += 1;
            return is_told;
        }
        if self.known.len() < MAX_KNOWN {
            let first = Repeat { until: now + PAUSE, pause: PAUSE, told: 1, untold: 0 };
            self.known.insert(what.to_owned(), first);
        }
        true
    }

    /// Writes the counts that are due, or all if `is_ending`. Forgets lines that stopped repeating.
    pub(super) fn tell(&mut self, now: Instant, is_ending: bool, mut tell: impl FnMut(&[u8])) {
        let Self { known, stamp } = self;
        known.retain(|what, repeat| {
            if now < repeat.until && !is_ending {
                return true;
            }
            let untold = std::mem::take(&mut repeat.untold);
            if untold > 0 {
                tell(&counted(stamp, what, untold));
            }
            repeat.pause = LONGEST_PAUSE.min(2 * repeat.pause);
            repeat.until = now + repeat.pause;
            untold > 0
        });
    }

    /// The time at which the next count may be due.
    pub(super) fn due(&self) -> Option<Instant> {
        self.known.values().map(|repeat| repeat.until).min()
    }
}

/// The line that says that `what` came so many `times` more.
fn counted(stamp: &[u8], what: &[u8], times: u64) -> Vec<u8> {
    let what = what.trim_ascii_end();
    let (what, count) = match what.strip_suffix(b"}") {
        Some(open) if stamp.starts_with(b"{") => (open, format!(",\"repeated\":{times}}}\n")),
        Some(_) | None => (what, format!(" ({times} more of these)\n")),
    };
    [stamp, what, count.as_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The output for `line` logged at these seconds. `@` stands for the time.
    fn told(line: &str, seconds: impl IntoIterator<Item = u64>) -> Vec<String> {
        let (start, mut repeats, mut told) = (Instant::now(), Repeats::default(), Vec::new());
        let mut second = 0;
        for next in seconds {
            while second <= next {
                let now = start + Duration::from_secs(second);
                let line = line.replace('@', &second.to_string());
                if second == next && repeats.pass(now, line.as_bytes()) {
                    told.push(line);
                }
                let tell = |line: &[u8]| told.push(String::from_utf8(line.to_vec()).unwrap());
                repeats.tell(now, false, tell);
                second += 1;
            }
        }
        told
    }

    #[test]
    fn of_a_line_that_comes_again_and_again_the_first_few_are_told_and_then_how_many_more() {
        let told = told("@ INFO connected peer=2\n", 0..71);
        let line = |second: u64, more: &str| format!("{second} INFO connected peer=2{more}\n");
        let more = " (8 more of these)";
        let expected = [line(0, ""), line(1, ""), line(2, ""), line(10, more)];
        assert_eq!(told[..4], expected);
        assert_eq!(told[4..], [line(30, " (20 more of these)"), line(70, " (40 more of these)")]);
    }

    #[test]
    fn json_stays_json() {
        let told = told("{\"timestamp\":\"@\",\"message\":\"connected\"}\n", 0..11);
        assert_eq!(told[3], "{\"timestamp\":\"10\",\"message\":\"connected\",\"repeated\":8}\n");
    }

    #[test]
    fn what_has_stopped_is_news_when_it_begins_again() {
        let told = told("@ WARN full\n", [0, 1, 2, 3, 15, 200]);
        let line = |second: u64, more: &str| format!("{second} WARN full{more}\n");
        let more = " (1 more of these)";
        assert_eq!(told[3..], [line(3, more), line(15, more), line(200, "")]);
    }
}
