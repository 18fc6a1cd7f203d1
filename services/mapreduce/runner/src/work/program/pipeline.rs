//! Notices a failure in the middle of a shell's pipe, whose exit code is only that of its last stage.
//!
//! `pipefail` is not in every `sh`, and would fail a `grep` without a match. Each stage but the last
//! is therefore wrapped, so that it reports its exit code on standard error:
//!
//! ```text
//!   a | b   ─▶   ( trap 'set -- $?; [ $1 = 0 ] || echo reporter:stage:0:$1 >&2' EXIT; a ) | b
//! ```

use std::ffi::OsString;
use std::path::Path;

use super::shell::find_stages;

const REPORT: &str = "reporter:stage:";
/// The exit code that a shell gives for a program that SIGPIPE has ended.
const READER_IS_GONE: i32 = 128 + 13;

/// A stage that reports its exit code.
pub(super) struct Stage {
    text: String,
    precedes_head: bool,
}

/// Wraps the stages in the arguments of `sh -c SCRIPT`. Returns `None` if they cannot be found.
pub(super) fn watch(arguments: &mut [OsString]) -> Option<Vec<Stage>> {
    let [shell, flag, script, ..] = arguments else { return Some(Vec::new()) };
    let is_shell = Path::new(shell).file_name().is_some_and(|name| name == "sh" || name == "bash");
    let Some(text) = script.to_str().filter(|text| is_shell && flag == "-c" && text.contains('|'))
    else {
        return Some(Vec::new());
    };
    let found = find_stages(text)?;

    // A redirection around a pipe would drop its reports, or mix them with the data. They then go
    // to a copy of standard error. That is not the rule, because a daemon would keep the copy open.
    let redirects = text.contains("2>") || text.contains("&>");
    let can_surround = found.iter().any(|stage| stage.is_nested) || text.contains("exec ");
    let (descriptor, mut wrapped) = if redirects && can_surround || text.contains("|&") {
        let unused = unused_descriptor(text)?;
        (unused, format!("exec {unused}>&2; "))
    } else {
        (2, String::new())
    };

    let mut stages = Vec::new();
    let mut edits = Vec::new();
    for (number, range) in found.into_iter().map(|stage| stage.range).enumerate() {
        let stage = &text[range.clone()];
        // `exec` would replace the shell that has the trap.
        let program = stage.strip_prefix("exec ").filter(|rest| !rest.contains(['<', '>']));
        let program_at = range.end - program.unwrap_or(stage).len();
        let report = format!("set -- $?; [ $1 = 0 ] || echo {REPORT}{number}:$1 >&{descriptor}");
        edits.push((range.start..program_at, format!(" ( trap '{report}' EXIT; ")));
        edits.push((range.end..range.end, " ) ".to_owned()));

        let mut later = text[range.end..].split('|').skip(1);
        let precedes_head = later.any(|later| self::program(later) == "head");
        stages.push(Stage { text: stage.to_owned(), precedes_head });
    }

    // An inner stage is found before the stage around it.
    edits.sort_by_key(|(range, _)| range.start);
    let mut copied = 0;
    for (range, replacement) in edits {
        wrapped.extend([&text[copied..range.start], &replacement]);
        copied = range.end;
    }
    *script = (wrapped + &text[copied..]).into();
    Some(stages)
}

/// A descriptor that no redirection in `script` names. `sh` takes only one digit.
fn unused_descriptor(script: &str) -> Option<u8> {
    (3..=9)
        .rev()
        .find(|number| !["<", ">"].iter().any(|to| script.contains(&format!("{number}{to}"))))
}

/// Removes a stage's report from the end of a line of standard error. Returns the stage's number and
/// exit code. The line may begin with a message that had no line end.
fn take_report(line: &mut Vec<u8>) -> Option<(usize, i32)> {
    let start = memchr::memmem::rfind(line, REPORT.as_bytes())?;
    let (stage, code) =
        str::from_utf8(&line[start + REPORT.len()..]).ok()?.trim_end().split_once(':')?;
    let report = (stage.parse().ok()?, code.parse().ok()?);
    line.truncate(start);
    Some(report)
}

/// The evidence on standard error of how the stages have ended.
#[derive(Default)]
pub(super) struct Reports {
    /// The text and the exit code of the first stage that has failed.
    pub(super) failure: Option<(String, i32)>,
    /// A message about a broken pipe has come since the last report.
    has_broken_pipe: bool,
    /// `grep` or a similar program has printed an error.
    has_search_error: bool,
}

impl Reports {
    /// Examines a line of standard error, and removes a stage's report from it.
    pub(super) fn observe(&mut self, line: &mut Vec<u8>, stages: &[Stage]) {
        let report = take_report(line);
        let text = String::from_utf8_lossy(line);
        // The last message is that of `xargs`.
        let messages = ["Broken pipe", "EPIPE", "terminated by signal 13"];
        self.has_broken_pipe |= messages.into_iter().any(|message| text.contains(message));
        self.has_search_error |= text.split_once(": ").is_some_and(|(name, message)| {
            is_search(program(name)) && !message.starts_with("warning")
        });
        let Some((number, code)) = report else { return };
        let Some(stage) = stages.get(number) else { return };

        // A stage's shell keeps its input open until it has reported. The message of the stage
        // before it therefore comes after this report, and cannot excuse this stage.
        let has_broken_pipe = std::mem::take(&mut self.has_broken_pipe);
        // Python, Node.js and Java ignore SIGPIPE, and exit with an error when `head` has had
        // enough. They print the same if their reader has crashed, which then fails the pipe.
        let was_cut_off = code == READER_IS_GONE || has_broken_pipe && stage.precedes_head;
        if !was_cut_off && !self.is_answer(&stage.text, code) {
            self.failure.get_or_insert_with(|| (stage.text.clone(), code));
        }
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

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Scripts with the stages that must be found. `fail` prints a line, and exits with 3.
    const PORTABLE: &[(&str, &[&str])] = &[
        ("fail | cat|cat", &["fail", "cat"]),
        (
            "echo 'a|b' \"c|$(fail | cat)\" e\\|f | cat",
            &["fail", "echo 'a|b' \"c|$(fail | cat)\" e\\|f"],
        ),
        ("x=1; fail $x 2>&1 | cat && echo b | cat", &["fail $x 2>&1", "echo b"]),
        ("fail | cat || echo b", &["fail"]),
        ("fail |\n cat |\n cat", &["fail", "cat"]),
        (
            "for x in if done; do fail | cat; done | cat",
            &["fail", "for x in if done; do fail | cat; done"],
        ),
        ("set -- a; for x do fail | cat; done", &["fail"]),
        ("{ fail; echo }; } | (fail | cat) | cat", &["{ fail; echo }; }", "fail", "(fail | cat)"]),
        ("f(){ fail | cat; }; g () (fail | cat); f 2>&1; g", &["fail", "fail"]),
        (
            "if ! fail | cat; then :; elif (:) then fail ${x:-a|b} | cat; fi",
            &["fail", "fail ${x:-a|b}"],
        ),
        ("while fail | grep -q b; do :; done", &["fail"]),
        ("exec echo é | cat", &["exec echo é"]),
        (
            "case a in\n b) ;; (a|b) fail | cat;; esac | cat",
            &["fail", "case a in\n b) ;; (a|b) fail | cat;; esac"],
        ),
        ("echo $(case a in a|b) fail | cat\nesac) $((1 | (2 | 4)))", &["fail"]),
        ("echo `fail | cat` \"`fail|cat`\"", &["fail", "fail"]),
        (
            "cat <<E | cat; cat <<-'F'\nit's | $(fail | cat)\nE\n\t$(a | b)\n\tF\nfail | cat",
            &["cat <<E", "fail", "fail"],
        ),
        ("{ fail | cat; } 2>&1 9>/dev/null", &["fail"]),
        ("exec 2>/dev/null; fail | cat", &["fail"]),
        ("set -e; fail | cat; echo b", &["fail"]),
        ("echo a # b | c", &[]),
        ("echo a#b | cat # it's c | d", &["echo a#b"]),
        ("# a | b\nfail | # c\n (cat # )\n) | cat", &["fail", "(cat # )\n)"]),
    ];

    const BASH: &[(&str, &[&str])] = &[
        ("[[ a =~ (a|b) || -n c ]] && fail |& cat", &["fail"]),
        (
            "function f { fail | cat; }; f &>/dev/null; time fail $'\\'|' | cat",
            &["fail", "time fail $'\\'|'"],
        ),
        (
            "for ((i = 0; i < (1 | 2); i++)); do cat <(fail | cat) <<<a | cat; done",
            &["fail", "cat <(fail | cat) <<<a"],
        ),
        ("shopt -s extglob\nx=(a b); fail @(a|b) | cat", &["fail @(a|b)"]),
    ];

    #[test]
    fn a_failed_stage_is_noticed_at_any_depth_and_the_output_stays_the_same() {
        let portable = ["sh", "bash"].map(|shell| (shell, PORTABLE));
        for (shell, cases) in portable.into_iter().chain([("bash", BASH)]) {
            for (script, expected) in cases {
                let whole = format!("fail() {{ (echo a); return 3; }}\n{script}");
                let mut arguments = [shell, "-c", &whole].map(OsString::from);
                let run = |arguments: &[OsString]| {
                    Command::new(shell).args(&arguments[1..]).output().unwrap()
                };
                let plain = run(&arguments);
                let stages = watch(&mut arguments).expect(script);
                assert_eq!(Vec::from_iter(stages.iter().map(|stage| &stage.text)), *expected);

                let wrapped = run(&arguments);
                assert!(plain.status.success() && wrapped.status.success(), "{script}");
                assert_eq!(wrapped.stdout, plain.stdout, "{script}");
                let mut reports = Reports::default();
                for line in wrapped.stderr.split_inclusive(|byte| *byte == b'\n') {
                    reports.observe(&mut line.to_vec(), &stages);
                }
                let code = reports.failure.map(|(_, code)| code);
                assert_eq!(code, script.contains("fail").then_some(3), "{shell}: {script}");
            }
        }
    }

    #[test]
    fn a_command_whose_pipes_cannot_be_found_is_refused() {
        let deep = ["$(", "$((", "\"${", "{ "].map(|opener| opener.repeat(100_000) + "a | b");
        let broken = ["a | 'b", "if a | b", "a | b )", "| a", "`a \\`b | c\\``"];
        for script in deep.iter().map(String::as_str).chain(broken) {
            assert!(watch(&mut ["sh", "-c", script].map(OsString::from)).is_none(), "{script}");
        }
    }
}
