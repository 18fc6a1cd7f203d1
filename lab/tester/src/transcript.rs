//! The lines that the nodes print in a run, kept to show where two runs of one seed differ.

use crate::Verdict;
use crate::problem::{Problem, clip};

/// Limit on the text that is kept of a run. A later difference is reported without its lines.
const MAX_BYTES: usize = 8 << 20;
/// A long line is shown from this many characters before the difference.
const CONTEXT_CHARS: usize = 120;

#[derive(Debug, Default)]
pub(crate) struct Transcript {
    lines: Vec<Line>,
    size_bytes: usize,
}

#[derive(Debug, PartialEq, Eq)]
struct Line {
    step: usize,
    node: usize,
    text: Vec<u8>,
}

impl Transcript {
    pub(crate) fn push(&mut self, step: usize, node: usize, text: &[u8]) {
        self.size_bytes += text.len();
        if self.size_bytes <= MAX_BYTES {
            self.lines.push(Line { step, node, text: text.to_vec() });
        }
    }

    /// The problem of a program that printed `self` in one run of a seed, and `second` in another.
    pub(crate) fn not_repeatable(&self, second: &Self) -> Box<Problem> {
        let text = "Two runs of one seed differ. A common cause is the order of a hash map or hash \
                    set, which changes from run to run: in Rust, use BTreeMap and BTreeSet. A \
                    program must also take its time and its random numbers from the lab, use no \
                    threads, and forget everything at `start`, global variables too.";
        let mut problem = Problem::new(Verdict::Nondeterministic, "not repeatable", text);

        // Every step ends with `done`, so a missing line also shows as two lines that differ.
        let mut pairs = self.lines.iter().zip(&second.lines);
        if let Some((first, second)) = pairs.find(|(first, second)| first != second) {
            let texts = [first, second].map(|line| String::from_utf8_lossy(&line.text));
            let common = texts[0].chars().zip(texts[1].chars()).take_while(|(a, b)| a == b).count();
            let skipped = common.saturating_sub(CONTEXT_CHARS);
            let describe = |run: &str, line: &Line, text: &str| {
                let rest: String = text.chars().skip(skipped).collect();
                let rest = clip(&rest, 2 * CONTEXT_CHARS);
                let start = if skipped > 0 { "…" } else { "" };
                (line.step, format!("in {run} run, n{} prints {start}{rest}", line.node))
            };
            problem.steps =
                vec![describe("the 1st", first, &texts[0]), describe("the 2nd", second, &texts[1])];
        }
        problem
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_difference_is_shown_even_at_the_end_of_a_long_line() {
        let transcript = |end: &str| {
            let mut transcript = Transcript::default();
            transcript.push(1, 0, b"same");
            transcript.push(2, 1, format!("{}{end}", "é".repeat(1_000)).as_bytes());
            transcript.push(3, 0, end.as_bytes());
            transcript
        };
        let steps = transcript("[1,2]").not_repeatable(&transcript("[2,1]")).steps;
        assert!(steps[0].1.starts_with("in the 1st run, n1 prints …é"), "{steps:?}");
        assert!(steps[0].1.ends_with("é[1,2]") && steps[1].1.ends_with("é[2,1]"), "{steps:?}");
        assert_eq!((steps[0].0, steps[1].0), (2, 2));
    }
}
