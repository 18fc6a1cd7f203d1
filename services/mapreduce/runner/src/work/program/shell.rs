//! Finds the stages of the pipes in a command of `sh` or `bash`, at any depth.
//!
//! The scanner follows the grammar only as far as it decides where a stage begins and ends.

use std::ops::Range;

/// The deepest nesting that is followed. It bounds the scanner's stack.
const MAX_DEPTH: usize = 64;

/// A stage that is followed by another.
pub(super) struct Stage {
    pub(super) range: Range<usize>,
    /// The end of the outermost pipe that reads this stage's output.
    pub(super) pipe_end: usize,
    /// Whether the stage is within the single quotes of `sh -c '…'`.
    pub(super) is_quoted: bool,
}

#[derive(Default)]
pub(super) struct Pipes {
    pub(super) stages: Vec<Stage>,
    /// Whether a redirection of standard error may apply to a whole pipe.
    pub(super) is_redirected: bool,
}

fn is_shell(program: &[u8]) -> bool {
    matches!(program.rsplit(|byte| *byte == b'/').next(), Some(b"sh" | b"bash"))
}

/// Whether the word after these words of a command is the script of `sh -c`.
pub(super) fn precede_script(words: &[&[u8]]) -> bool {
    let is_flag = |word: &&[u8]| word.starts_with(b"-") || *word == b"pipefail";
    let Some(shell) = words.iter().rposition(|word| !is_flag(word)) else { return false };
    // Any other program might take these words as text.
    let is_run = shell == 0 || matches!(words[0], b"exec" | b"env" | b"xargs" | b"find");
    is_run && is_shell(words[shell]) && matches!(words, [.., [b'-', .., b'c']])
}

/// Returns `None` if `script` has a syntax error, or syntax that is not followed.
pub(super) fn find_pipes(script: &str) -> Option<Pipes> {
    let mut scanner = Scanner { script: script.as_bytes(), ..Scanner::default() };
    scanner.list(b"")?;
    Some(scanner.pipes)
}

#[derive(Default)]
struct Scanner<'a> {
    script: &'a [u8],
    at: usize,
    depth: usize,
    is_in_backticks: bool,
    /// The here-documents whose bodies begin in the next line.
    documents: Vec<HereDocument<'a>>,
    is_quoted: bool,
    has_function: bool,
    pipes: Pipes,
}

#[derive(Default)]
struct Command<'a> {
    /// `None` before the first word.
    range: Option<Range<usize>>,
    words: Vec<&'a [u8]>,
    /// Whether the next word is an argument, even if it is spelled as a keyword.
    expects_argument: bool,
    /// Whether the command's redirections apply to other commands.
    has_commands: bool,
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
        let mut command = Command::default();
        // The index of the first stage that was found within the current pipe.
        let mut first_stage = self.pipes.stages.len();
        let mut is_in_pipe = false;
        loop {
            self.skip_blanks();
            let start = self.at;
            let token = self.token()?;
            let is_keyword = !command.expects_argument;
            let is_closer = token == closer && (is_keyword || matches!(token, b"" | b")" | b"`"));
            match token {
                _ if is_closer => {}
                b"" | b")" | b"`" => return None,
                b"|" | b"|&" => {
                    let range = std::mem::take(&mut command).range?;
                    let stage = Stage { pipe_end: range.end, range, is_quoted: self.is_quoted };
                    self.pipes.stages.push(stage);
                    self.pipes.is_redirected |= token == b"|&";
                    is_in_pipe = true;
                    continue;
                }
                // A pipe may go on in the next line.
                b"\n" if command.range.is_none() => continue,
                b"\n" | b";" | b"&" | b"&&" | b"||" => {}
                b";;" | b";&" | b";;&" => self.pattern()?,
                b"!" | b"then" | b"elif" | b"else" | b"do" if is_keyword => {}
                _ => {
                    self.extend(&mut command, token)?;
                    command.range.get_or_insert(start..start).end = self.at;
                    continue;
                }
            }

            if std::mem::take(&mut is_in_pipe) {
                self.pipes.stages[first_stage..]
                    .iter_mut()
                    .for_each(|stage| stage.pipe_end = start);
            }
            if is_closer {
                self.depth -= 1;
                return Some(());
            }
            command = Command::default();
            first_stage = self.pipes.stages.len();
        }
    }

    /// Adds the word that was just taken to its command.
    fn extend(&mut self, command: &mut Command<'a>, word: &'a [u8]) -> Option<()> {
        if let [b'\'', script @ .., b'\''] = word
            && precede_script(&command.words)
            && !script.contains(&b'\'')
            && !self.is_in_backticks
        {
            // An inner shell runs the quoted text, so its pipes count too.
            let mut inner = Scanner {
                script: &self.script[..self.at - 1],
                at: self.at - 1 - script.len(),
                is_quoted: true,
                pipes: std::mem::take(&mut self.pipes),
                ..Scanner::default()
            };
            inner.list(b"")?;
            self.pipes = inner.pipes;
            command.has_commands = true;
        }

        // The body of a function follows its empty parentheses.
        let is_header = word == b"function"
            || word.strip_suffix(b")").is_some_and(|rest| rest.trim_ascii_end().ends_with(b"("));
        let is_compound = !command.expects_argument && self.compound(word)?;
        command.expects_argument = !is_compound && !is_header;
        command.has_commands |= is_compound || word == b"exec";
        command.words.push(word);

        // Any command may be a call of a function.
        self.has_function |= is_header;
        let redirects =
            word.starts_with(b"2>") || word.starts_with(b"&>") || word.starts_with(b">&");
        self.pipes.is_redirected |= redirects && (command.has_commands || self.has_function);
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
            b"function" | b"time" | b"-p" => {}
            _ => return Some(word.starts_with(b"(")),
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
            let is_closer =
                matches!(&self.script[start..self.at], b"done" | b"fi" | b"esac" | b"}");
            match self.rest() {
                [b'<' | b'>', ..] if is_closer => break,
                [b'<', b'<', b'<', ..] => self.at += 3,
                [b'<', b'<', ..] => self.here_document()?,
                [b'<' | b'>', b'&' | b'|', ..] | [b'&', b'>', ..] => self.at += 2,
                [] | [b' ' | b'\t' | b'\n' | b'|' | b'&' | b';' | b')', ..] => break,
                [b'`', ..] if self.is_in_backticks => break,
                // Arithmetic, arrays and bash's extended patterns hold no commands.
                rest if is_arithmetic(rest) => self.parentheses()?,
                [first @ (b'=' | b'@' | b'?' | b'*' | b'+' | b'!'), b'(', ..]
                    // Without that option, `!(` begins a negated subshell.
                    if *first != b'!' || memchr::memmem::find(self.script, b"extglob").is_some() =>
                {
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
            // The text in backticks is read twice, and the first reading removes these backslashes.
            [b'\\', b'`' | b'"', ..] | [b'`', ..] if self.is_in_backticks => return None,
            [b'\\', _, ..] => self.at += 1,
            [b'`', ..] => {
                self.is_in_backticks = true;
                self.list(b"`")?;
                self.is_in_backticks = false;
            }
            [b'$', inner @ ..] if is_arithmetic(inner) => self.parentheses()?,
            [b'$', b'[', ..] => self.until(b"]", quoting)?,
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

/// Whether `text` begins with `((…))`, and not with a subshell within other parentheses.
fn is_arithmetic(text: &[u8]) -> bool {
    let Some(inner) = text.strip_prefix(b"((") else { return false };
    let mut open = 1;
    let end = inner.iter().position(|byte| {
        open += i32::from(*byte == b'(') - i32::from(*byte == b')');
        open == 0
    });
    end.is_some_and(|end| inner[end..].starts_with(b"))"))
}
