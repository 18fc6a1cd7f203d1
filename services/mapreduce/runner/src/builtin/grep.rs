//! Prints the lines that match a pattern, with their original bytes.

use super::doubts::Doubts;
use super::pattern::Pattern;
use super::print::Printer;
use crate::functions::{Emit, Failed, MapReduce, lines, without_cr};

pub(super) struct Grep {
    pattern: Pattern,
    is_inverted: bool,
    printer: Printer,
    doubts: Doubts,
    /// Searching many lines at once would miss results: the search is inverted, or the pattern may
    /// be anchored to the whole text.
    needs_single_lines: bool,
    /// The pattern may ask for the end of a line, which a CR would hide.
    may_need_line_end: bool,
}

impl Grep {
    pub(super) fn new(
        pattern: Pattern,
        is_inverted: bool,
        printer: Printer,
        doubts: Doubts,
    ) -> Self {
        let source = pattern.regex.as_str();
        let may_clear_multi_line = source.contains("(?") && source.contains('-');
        let is_anchored = may_clear_multi_line || source.contains(r"\A") || source.contains(r"\z");
        let needs_single_lines = is_inverted || is_anchored;
        let may_need_line_end = source.contains('$');
        Self { pattern, is_inverted, printer, doubts, needs_single_lines, may_need_line_end }
    }
}

impl MapReduce for Grep {
    fn map(&mut self, line: &[u8], out: &mut Emit<'_>) -> Result<(), Failed> {
        let text = self.pattern.searchable(without_cr(line), &mut self.doubts);
        self.doubts.fail(out);
        if self.pattern.regex.is_match(&text) != self.is_inverted {
            self.printer.line(line, out);
        }
        Ok(())
    }

    fn map_lines(&mut self, text: &[u8], out: &mut Emit<'_>) -> Result<(), Failed> {
        let hides_line_end = || self.may_need_line_end && memchr::memchr(b'\r', text).is_some();
        if self.needs_single_lines || hides_line_end() || !self.pattern.can_search(text) {
            return lines(text).try_for_each(|line| self.map(line, out));
        }
        // Most lines do not match, so the text is searched before it is cut into lines.
        let mut at = 0;
        while at < text.len()
            && let Some(found) = self.pattern.regex.find_at(text, at)
        {
            let begin = memchr::memrchr(b'\n', &text[..found.start()]).map_or(0, |end| end + 1);
            let Some(line) = lines(&text[begin..]).next() else { break };
            at = begin + line.len() + 1;
            if found.end() <= begin + without_cr(line).len() {
                self.printer.line(line, out);
                continue;
            }

            // The match spans a line end. Each of its lines is checked alone, because a new search
            // from each line could cover the rest of the text again.
            let last = found.end() - 1;
            at = memchr::memchr(b'\n', &text[last..]).map_or(text.len(), |end| last + end + 1);
            lines(&text[begin..at]).try_for_each(|line| self.map(line, out))?;
        }
        Ok(())
    }
}
