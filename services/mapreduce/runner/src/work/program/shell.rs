//! Finds the stages of the pipes in a command of `sh` or `bash`, at any depth.
//!
//! The scanner follows the grammar only as far as it decides where a stage begins and ends.

use std::ops::Range;

/// The deepest nesting that is followed. It bounds the scanner's stack.
const MAX_DEPTH: usize = 64;

/// A stage that is followed by another.
pub(super) struct Stage {
    pub(super) range: Range<usize>,
    /// Whether the pipe is inside a compound command or a substitution.
    pub(super) is_nested: bool,
}

/// Returns `None` if `script` has a syntax error, or syntax that is not followed.
pub(super) fn find_stages(script: &str) -> Option<Vec<Stage>> {
    let mut scanner = Scanner { script: script.as_bytes(), ..Scanner::default() };
    scanner.list(b"")?;
    Some(scanner.stages)
}

#[derive(Default)]
struct Scanner<'a> {
    script: &'a [u8],
    at: usize,
    depth: usize,
    is_in_backticks: bool,
    /// The here-documents whose bodies begin in the next line.
    documents: Vec<HereDocument<'a>>,
    stages: Vec<Stage>,
}

struct HereDocument<'a> {
    /// The delimiter as it is written, with its quotes.
    delimiter: &'a [u8],
    strips_tabs: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Quoting {
    Unquoted,
    Double,
}

impl<'a> Scanner<'a> {
    fn rest(&self) -> &'a [u8] {
        &self.script[self.at..]
    }

    fn descend(&mut self) -> Option<()> {
        self.depth += 1;
        (self.depth <= MAX_DEPTH).then_some(())
    }

    /// Scans commands, up to and including `closer`. An empty `closer` is the end of the script.
    fn list(&mut self, closer: &[u8]) -> Option<()> {
        self.descend()?;
        let mut command: Option<Range<usize>> = None;
        let mut expects_keyword = true;
        loop {
            self.skip_blanks();
            let start = self.at;
            let token = self.token()?;
            let is_keyword = std::mem::replace(&mut expects_keyword, true);
            match token {
                b"" | b")" | b"`" if token == closer => break,
                b"" | b")" | b"`" => return None,
                b"|" | b"|&" => {
                    self.stages.push(Stage { range: command.take()?, is_nested: self.depth > 1 });
                    continue;
                }
                b";;" | b";&" | b";;&" | b"\n" | b";" | b"&" | b"&&" | b"||" => {
                    if matches!(token, [b';', _, ..]) {
                        self.pattern()?;
                    }
                    command = None;
                    continue;
                }
                // The header of a function ends with a parenthesis, and its body follows.
                _ if !is_keyword => expects_keyword = token.ends_with(b"()"),
                _ if token == closer => break,
                b"!" | b"then" | b"elif" | b"else" | b"do" => {
                    command = None;
                    continue;
                }
                _ => expects_keyword = self.compound(token)?,
            }
            command.get_or_insert(start..start).end = self.at;
        }
        self.depth -= 1;
        Some(())
    }

    /// Scans the rest of the compound command that `word` opens, if it opens one. Returns whether
    /// the next word can be a keyword.
    fn compound(&mut self, word: &[u8]) -> Option<bool> {
        // The word after these keywords is a name or a value, even if it is spelled as a keyword.
        if matches!(word, b"for" | b"select" | b"function" | b"case") {
            self.skip_blanks();
            self.token()?;
        }
        match word {
            b"{" => self.list(b"}")?,
            b"if" => self.list(b"fi")?,
            b"while" | b"until" | b"for" | b"select" => self.list(b"done")?,
            b"case" => {
                self.skip_lines()?;
                self.token().filter(|word| *word == b"in")?;
                self.pattern()?;
                self.list(b"esac")?;
            }
            b"[[" => self.until(b" ]]", Quoting::Unquoted)?,
            b"function" | b"time" => {}
            _ => return Some(word.starts_with(b"(") || word.ends_with(b"()")),
        }
        Some(true)
    }

    /// Skips the next pattern of a `case`, in which `|` is no pipe.
    fn pattern(&mut self) -> Option<()> {
        self.skip_lines()?;
        match self.rest().strip_prefix(b"esac") {
            Some([] | [b' ' | b'\t' | b'\n' | b';' | b'|' | b'&' | b')' | b'`', ..]) => Some(()),
            _ => self.until(b")", Quoting::Unquoted),
        }
    }

    /// Skips blanks, continued lines and a comment.
    fn skip_blanks(&mut self) {
        loop {
            self.at += match self.rest() {
                [b' ' | b'\t', ..] => 1,
                [b'\\', b'\n', ..] => 2,
                comment @ [b'#', ..] => memchr::memchr(b'\n', comment).unwrap_or(comment.len()),
                _ => return,
            };
        }
    }

    fn skip_lines(&mut self) -> Option<()> {
        self.skip_blanks();
        while self.rest().starts_with(b"\n") {
            self.token()?;
            self.skip_blanks();
        }
        Some(())
    }

    /// Takes an operator or a word. The token is empty at the end of the script.
    fn token(&mut self) -> Option<&'a [u8]> {
        let rest = self.rest();
        let length = match rest {
            [b';', b';', b'&', ..] => 3,
            [b';', b';' | b'&', ..] | [b'|', b'|' | b'&', ..] | [b'&', b'&', ..] => 2,
            [b'&', b'>', ..] => return self.word(),
            [b'|' | b'&' | b';' | b')' | b'\n', ..] => 1,
            [b'`', ..] if self.is_in_backticks => 1,
            _ => return self.word(),
        };
        self.at += length;
        if rest[0] == b'\n' {
            for document in std::mem::take(&mut self.documents) {
                self.body(&document)?;
            }
        }
        Some(&rest[..length])
    }

    /// Takes a word, with its quotes, substitutions and redirections, or a subshell.
    fn word(&mut self) -> Option<&'a [u8]> {
        let start = self.at;
        loop {
            match self.rest() {
                [b'<', b'<', b'<', ..] => self.at += 3,
                [b'<', b'<', ..] => self.here_document()?,
                [b'<' | b'>', b'&' | b'|', ..] | [b'&', b'>', ..] => self.at += 2,
                [] | [b' ' | b'\t' | b'\n' | b'|' | b'&' | b';' | b')', ..] => break,
                [b'`', ..] if self.is_in_backticks => break,
                // In arithmetic and in bash's extended patterns, `|` is no pipe.
                [b'(', b'(', ..] => self.parentheses()?,
                [b'@' | b'?' | b'*' | b'+', b'(', ..] => {
                    self.at += 1;
                    self.parentheses()?;
                }
                [b'(', ..] => {
                    self.at += 1;
                    self.list(b")")?;
                    break;
                }
                _ => self.skip(Quoting::Unquoted)?,
            }
        }
        Some(&self.script[start..self.at])
    }

    fn here_document(&mut self) -> Option<()> {
        let strips_tabs = self.rest().starts_with(b"<<-");
        self.at += 2 + usize::from(strips_tabs);
        self.skip_blanks();

        let start = self.at;
        while self.rest().first().is_some_and(|byte| !b" \t\n|&;<>()".contains(byte)) {
            self.skip(Quoting::Unquoted)?;
        }
        self.documents.push(HereDocument { delimiter: &self.script[start..self.at], strips_tabs });
        Some(())
    }

    /// Skips the body of a here-document, with the line that ends it.
    fn body(&mut self, document: &HereDocument<'_>) -> Option<()> {
        let unquoted = document.delimiter.iter().filter(|byte| !b"'\"\\".contains(byte));
        let delimiter = Vec::from_iter(unquoted.copied());
        // The shell runs the substitutions of a body only if no part of its delimiter is quoted.
        let expands = delimiter.len() == document.delimiter.len();

        while let Some(line) = self.rest().split_inclusive(|byte| *byte == b'\n').next() {
            let tabs = line.iter().take_while(|byte| document.strips_tabs && **byte == b'\t');
            let is_last = line.strip_suffix(b"\n").unwrap_or(line)[tabs.count()..] == delimiter;
            if expands && !is_last && self.rest().contains(&b'\n') {
                self.until(b"\n", Quoting::Double)?;
            } else {
                self.at += line.len();
            }
            if is_last {
                break;
            }
        }
        Some(())
    }

    /// Skips balanced parentheses that hold no commands.
    fn parentheses(&mut self) -> Option<()> {
        self.descend()?;
        let mut open = 0;
        loop {
            match self.rest().first()? {
                b'(' => open += 1,
                b')' => open -= 1,
                _ => {}
            }
            self.skip(Quoting::Unquoted)?;
            if open == 0 {
                self.depth -= 1;
                return Some(());
            }
        }
    }

    /// Skips text up to and including `closer`.
    fn until(&mut self, closer: &[u8], quoting: Quoting) -> Option<()> {
        self.descend()?;
        while !self.rest().starts_with(closer) {
            self.skip(quoting)?;
        }
        self.at += closer.len();
        self.depth -= 1;
        Some(())
    }

    /// Skips one character, quotation or substitution.
    fn skip(&mut self, quoting: Quoting) -> Option<()> {
        let rest = self.rest();
        self.at += usize::from(!rest.is_empty());
        match rest {
            [] => return None,
            // Backticks within backticks are read twice, with other rules for each backslash.
            [b'\\', b'`', ..] | [b'`', ..] if self.is_in_backticks => return None,
            [b'\\', _, ..] => self.at += 1,
            [b'`', ..] => {
                self.is_in_backticks = true;
                self.list(b"`")?;
                self.is_in_backticks = false;
            }
            [b'$', b'(', b'(', ..] => self.parentheses()?,
            [b'$', b'(', ..] => {
                self.at += 1;
                self.list(b")")?;
            }
            [b'$', b'{', ..] => self.until(b"}", quoting)?,
            _ if quoting == Quoting::Double => {}
            [b'"', ..] => self.until(b"\"", Quoting::Double)?,
            [b'\'', ..] => self.at += 1 + memchr::memchr(b'\'', self.rest())?,
            // In bash's `$'…'`, a backslash can escape the quote.
            [b'$', b'\'', ..] => {
                self.at += 1;
                while *self.rest().first()? != b'\'' {
                    self.at += if matches!(self.rest(), [b'\\', _, ..]) { 2 } else { 1 };
                }
                self.at += 1;
            }
            _ => {}
        }
        Some(())
    }
}
