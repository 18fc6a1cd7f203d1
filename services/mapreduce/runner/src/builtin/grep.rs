//! The lines in which a pattern is found.

use regex::bytes::Regex;

use crate::functions::{Emit, Failed, MapReduce, lines};

pub(super) struct Grep {
    pub(super) pattern: Regex,
    pub(super) is_inverted: bool,
}

impl MapReduce for Grep {
    fn map(&mut self, line: &[u8], out: &mut Emit<'_>) -> Result<(), Failed> {
        if self.pattern.is_match(line) != self.is_inverted {
            out.emit(line, "");
        }
        Ok(())
    }

    fn map_lines(&mut self, text: &[u8], out: &mut Emit<'_>) -> Result<(), Failed> {
        if self.is_inverted {
            return lines(text).try_for_each(|line| self.map(line, out));
        }
        // Most lines do not match, and need not be told apart.
        let mut at = 0;
        while let Some(found) = (at < text.len()).then(|| self.pattern.find_at(text, at)).flatten()
        {
            let begin = memchr::memrchr(b'\n', &text[..found.start()]).map_or(0, |end| end + 1);
            let Some(line) = lines(&text[begin..]).next() else { break };
            // A pattern that reaches over the end of a line is not in the line.
            self.map(line, out)?;
            at = begin + line.len() + 1;
        }
        Ok(())
    }
}
