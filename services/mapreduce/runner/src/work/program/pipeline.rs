//! Notices a failure in the middle of a shell's pipe, whose exit code is only that of its last stage.
//!
//! `pipefail` is not in every `sh`, and would fail a `grep` without a match. Each stage but the last
//! is therefore wrapped, so that it reports its exit code on standard error:
//!
//! ```text
//!   a | b   ─▶   ( trap 'echo "reporter:stage:0:$?" >&2' EXIT; a ) | b
//! ```
//!
//! Only pipes at the top level of the command are wrapped. A command with syntax that the scanner
//! does not follow runs unchanged.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt::Write;
use std::ops::Range;
use std::path::Path;

const REPORT: &str = "reporter:stage:";
/// The exit code that a shell gives for a program that SIGPIPE has ended.
const READER_IS_GONE: i32 = 128 + 13;

/// Wraps the stages in the arguments of `sh -c SCRIPT`. Returns the text of each wrapped stage.
pub(super) fn watch(arguments: &mut [OsString]) -> Vec<String> {
    let [shell, flag, script, ..] = arguments else { return Vec::new() };
    let is_shell = Path::new(shell).file_name().is_some_and(|name| name == "sh" || name == "bash");
    let Some(text) = script.to_str().filter(|_| is_shell && flag == "-c") else {
        return Vec::new();
    };

    let (mut wrapped, mut stages, mut copied) = (String::new(), Vec::new(), 0);
    for (number, range) in find_stages(text.as_bytes()).unwrap_or_default().into_iter().enumerate()
    {
        let stage = text[range.clone()].trim_start();
        // `exec` would replace the shell that has the trap.
        let program = stage.strip_prefix("exec ").filter(|rest| !rest.contains(['<', '>']));
        let (before, program) = (&text[copied..range.start], program.unwrap_or(stage));
        write!(wrapped, "{before} ( trap 'echo \"{REPORT}{number}:$?\" >&2' EXIT; {program}\n) ")
            .expect("a string takes any text");
        stages.push(stage.trim_end().to_owned());
        copied = range.end;
    }
    *script = (wrapped + &text[copied..]).into();
    stages
}

/// Removes a stage's report from the end of a line of standard error. Returns the stage's number and
/// exit code. The line may begin with a message that had no line end.
fn take_report(line: &mut Vec<u8>) -> Option<(usize, i32)> {
    let start = memchr::memmem::rfind(line, REPORT.as_bytes())?;
    let (stage, code) =
        str::from_utf8(&line[start + REPORT.len()..]).ok()?.trim_end().split_once(':')?;
    // A number beyond 16 bits comes from a program, and would let the reports grow without bound.
    let report = (stage.parse::<u16>().ok()?.into(), code.parse().ok()?);
    line.truncate(start);
    Some(report)
}

/// The evidence on standard error of how the stages have ended.
#[derive(Default)]
pub(super) struct Reports {
    /// The stages that did not end with 0, by their number.
    ends: BTreeMap<usize, End>,
    /// A message about a broken pipe has come since the last entry of `ends`.
    has_broken_pipe: bool,
    /// `grep` or a similar program has printed an error.
    has_search_error: bool,
}

struct End {
    code: i32,
    has_broken_pipe: bool,
}

impl Reports {
    /// Examines a line of standard error, and removes a stage's report from it.
    pub(super) fn observe(&mut self, line: &mut Vec<u8>) {
        let report = take_report(line);
        let text = String::from_utf8_lossy(line);
        // The last message is that of `xargs`.
        let messages = ["Broken pipe", "EPIPE", "terminated by signal 13"];
        self.has_broken_pipe |= messages.into_iter().any(|message| text.contains(message));
        self.has_search_error |= text.split_once(": ").is_some_and(|(name, message)| {
            is_search(program(name)) && !message.starts_with("warning")
        });

        // A stage's shell keeps its input open until it has reported. The message of the stage
        // before it therefore comes after this report, and cannot excuse this stage.
        if let Some((stage, code)) = report.filter(|(_, code)| *code != 0) {
            let has_broken_pipe = std::mem::take(&mut self.has_broken_pipe);
            self.ends.insert(stage, End { code, has_broken_pipe });
        }
    }

    /// The first stage of `command` that has failed, with its exit code.
    pub(super) fn failed_stage<'a>(
        &self,
        command: &str,
        stages: &'a [String],
    ) -> Option<(&'a str, i32)> {
        let precedes_head = |stage: &str| {
            let rest = command.split_once(stage).map_or(command, |(_, rest)| rest);
            rest.split('|').skip(1).any(|later| program(later) == "head")
        };
        self.ends.iter().find_map(|(&number, end)| {
            let stage = stages.get(number)?.as_str();
            // Python, Node.js and Java ignore SIGPIPE, and exit with an error when `head` has had
            // enough. They print the same if their reader has crashed, which then fails the pipe.
            let was_cut_off =
                end.code == READER_IS_GONE || end.has_broken_pipe && precedes_head(stage);
            (!was_cut_off && !self.is_answer(stage, end.code)).then_some((stage, end.code))
        })
    }

    /// Whether the exit code only means "no match" or "different".
    fn is_answer(&self, stage: &str, code: i32) -> bool {
        let mut prefixes = stage.split_whitespace().take_while(|word| is_prefix(word));
        let has_xargs = prefixes.any(|word| word == "xargs");
        // `xargs` exits with 123 after any failure of its program, and with 1 after its own.
        let is_negative = if has_xargs { code == 123 && !self.has_search_error } else { code == 1 };
        is_negative && is_search(program(stage))
    }
}

/// Whether this program exits with 1 for "no match" or "different".
fn is_search(name: &str) -> bool {
    name.ends_with("grep") || matches!(name, "rg" | "diff" | "cmp")
}

/// Whether a word may precede the program of a stage.
fn is_prefix(word: &str) -> bool {
    word.contains('=') || word.starts_with('-') || matches!(word, "env" | "command" | "xargs")
}

/// The name of the program that a stage runs.
fn program(stage: &str) -> &str {
    let path = stage.split_whitespace().find(|word| !is_prefix(word)).unwrap_or_default();
    path.rsplit('/').next().unwrap_or_default()
}

/// The stages that are followed by another. `None` for syntax that is not followed.
fn find_stages(script: &[u8]) -> Option<Vec<Range<usize>>> {
    let (mut found, mut pipe) = (Vec::new(), Vec::new());
    // The start of the current stage, and the number of open `{`, `if` and loops.
    let (mut start, mut depth) = (0, 0_usize);
    let (mut at, mut is_command_start) = (0, true);
    while at < script.len() {
        let length = match script[at..] {
            [b' ' | b'\t', ..] => {
                at += 1;
                continue;
            }
            [b'\\', b'\n', ..] => {
                at += 2;
                continue;
            }
            [b'#', ..] => {
                // A comment before a stage is no part of that stage, and does not end its pipe.
                let is_before_stage = depth == 0 && script[start..at].trim_ascii().is_empty();
                at += script[at..].iter().take_while(|byte| **byte != b'\n').count();
                if is_before_stage {
                    start = at;
                }
                continue;
            }
            [b'|', b'&', ..] | [b'&', b'>', ..] => return None,
            [b'|', b'|', ..] | [b'&', b'&', ..] => 2,
            [b'|' | b'&' | b';' | b'\n', ..] => 1,
            _ => {
                let end = word_end(script, at)?;
                let word = &script[at..end];
                match word {
                    _ if !is_command_start => {}
                    b"{" | b"if" | b"while" | b"until" | b"for" => depth += 1,
                    b"}" | b"fi" | b"done" => depth = depth.checked_sub(1)?,
                    b"case" | b"!" | b"[[" | b"function" | b"select" | b"time" => return None,
                    _ => {}
                }
                let leads = matches!(
                    word,
                    b"{" | b"if" | b"while" | b"until" | b"then" | b"do" | b"else" | b"elif"
                );
                // A function's name ends with `()`, and its body follows.
                is_command_start = is_command_start && leads || word.ends_with(b"()");
                at = end;
                continue;
            }
        };
        match &script[at..at + length] {
            _ if depth > 0 => {}
            // A pipe may go on in the next line.
            b"\n" if script[start..at].trim_ascii().is_empty() => {}
            b"|" => pipe.push(start..at),
            // The command handles a failure of this pipe itself.
            b"||" => pipe.clear(),
            _ => found.append(&mut pipe),
        }
        at += length;
        is_command_start = true;
        start = if depth == 0 { at } else { start };
    }
    found.append(&mut pipe);
    (depth == 0).then_some(found)
}

/// The end of the word at `at`, which includes its quotes, parentheses and redirections.
fn word_end(script: &[u8], mut at: usize) -> Option<usize> {
    loop {
        at = match script[at..] {
            [] | [b' ' | b'\t' | b'\n' | b'|' | b'&' | b';', ..] => return Some(at),
            [b'<' | b'>', b'&' | b'|', ..] => at + 2,
            _ => skip(script, at, false)?,
        };
    }
}

/// The offset after the character, quotation or substitution at `at`.
fn skip(script: &[u8], at: usize, is_quoted: bool) -> Option<usize> {
    let until = |mut at: usize, closer: u8, is_quoted: bool| {
        while *script.get(at)? != closer {
            at = skip(script, at, is_quoted)?;
        }
        Some(at + 1)
    };
    match script[at..] {
        [b'\\', _, ..] => Some(at + 2),
        [b'`', ..] => Some(at + 2 + memchr::memchr(b'`', &script[at + 1..])?),
        [b'$', b'(', ..] => until(at + 2, b')', false),
        [b'$', b'{', ..] => until(at + 2, b'}', is_quoted),
        _ if is_quoted => Some(at + 1),
        [b'\'', ..] => Some(at + 2 + memchr::memchr(b'\'', &script[at + 1..])?),
        [b'"', ..] => until(at + 1, b'"', true),
        [b'(', ..] => until(at + 1, b')', false),
        // Here-documents, comments, `$'…'` and the patterns of `case` have rules of their own.
        [b'<', b'<', ..] | [b' ' | b'\n', b'#', ..] | [b'$', b'\'', ..] | [b')', ..] => None,
        _ => Some(at + 1),
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn the_stages_of_top_level_pipes_are_found_and_the_output_stays_the_same() {
        let cases: [(&str, &[&str]); 17] = [
            ("echo a | cat|cat", &["echo a", "cat"]),
            (
                "echo 'a|b' \"c|$(echo \"d|\" | cat)\" e\\|f | cat",
                &["echo 'a|b' \"c|$(echo \"d|\" | cat)\" e\\|f"],
            ),
            ("x=1; echo $x 2>&1 | cat && echo b | cat", &["echo $x 2>&1", "echo b"]),
            ("echo a | cat || echo b", &[]),
            ("echo a |\n cat |\n cat", &["echo a", "cat"]),
            (
                "for x in if done; do echo $x | cat; done | cat",
                &["for x in if done; do echo $x | cat; done"],
            ),
            ("{ echo a; echo }; } | (cat | cat) | cat", &["{ echo a; echo }; }", "(cat | cat)"]),
            ("f() { echo a | cat; }; f | cat", &["f"]),
            ("if true; then echo ${x:-a|b}; fi | cat", &["if true; then echo ${x:-a|b}; fi"]),
            ("exec echo é | cat", &["exec echo é"]),
            ("case a in a|b) echo c;; esac | cat", &[]),
            ("echo $(case a in a|b) echo c;; esac) | cat", &[]),
            ("cat <<E | cat\na | b\nE", &[]),
            ("echo a # b | c", &[]),
            ("echo a#b | cat # it's c | d", &["echo a#b"]),
            ("# a | b\necho a | # c\n cat | cat", &["echo a", "cat"]),
            ("{ # it's }\n echo a; } | cat", &["{ # it's }\n echo a; }"]),
        ];
        for (script, expected) in cases {
            let mut arguments = ["sh", "-c", script].map(OsString::from);
            let run =
                |arguments: &[OsString]| Command::new("sh").args(&arguments[1..]).output().unwrap();
            let plain = run(&arguments);
            assert_eq!(watch(&mut arguments), expected, "{script}");

            let wrapped = run(&arguments);
            assert_eq!((wrapped.status, wrapped.stdout), (plain.status, plain.stdout), "{script}");
            let lines = wrapped.stderr.split_inclusive(|byte| *byte == b'\n');
            let reports = lines.filter_map(|line| take_report(&mut line.to_vec()));
            assert_eq!(reports.count(), expected.len(), "{script}");
        }
    }
}
