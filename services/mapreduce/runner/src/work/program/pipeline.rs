//! Notices a failure in the middle of a shell's pipe, whose exit code is only that of its last stage.
//!
//! `pipefail` is not in every `sh`, and would fail a `grep` without a match. Each stage but the last
//! is therefore wrapped, so that it reports its exit code on standard error:
//!
//! ```text
//!   a | b   ─▶   ( trap 'set -- $?; [ $1 = 0 ] || echo reporter:stage:0:$1 >&2' EXIT; a ) | b
//! ```

use std::ffi::OsString;

use super::shell::{find_pipes, precede_script};

const REPORT: &str = "reporter:stage:";
/// The exit code that a shell gives for a program that SIGPIPE has ended.
const READER_IS_GONE: i32 = 128 + 13;

/// A stage that reports its exit code.
pub(super) struct Stage {
    text: String,
    /// Whether a later stage stops reading when it has had enough, as `head` and `grep -q` do.
    may_be_cut_off: bool,
}

/// Wraps the stages in the arguments of `sh -c SCRIPT`. Returns `None` if that is not possible.
pub(super) fn watch(arguments: &mut [OsString]) -> Option<Vec<Stage>> {
    let words = Vec::from_iter(arguments.iter().map(|word| word.as_encoded_bytes()));
    let position = (1..words.len()).find(|at| precede_script(&words[..*at]));
    let Some(script) = position.map(|at| &mut arguments[at]) else { return Some(Vec::new()) };
    let Some(text) = script.to_str().filter(|text| text.replace("||", "").contains('|')) else {
        return Some(Vec::new());
    };
    let pipes = find_pipes(text)?;

    // A redirection around a pipe would drop its reports, or mix them with the data. They then go
    // to a copy of standard error. That is not the rule, because a daemon would keep the copy open.
    let (descriptor, mut wrapped) = if pipes.is_redirected {
        let unused = unused_descriptor(text)?;
        (unused, format!("exec {unused}>&2; "))
    } else {
        (2, String::new())
    };

    let mut stages = Vec::new();
    let mut insertions = Vec::new();
    for (number, found) in pipes.stages.into_iter().enumerate() {
        let stage = &text[found.range.clone()];
        let report = format!("set -- $?; [ $1 = 0 ] || echo {REPORT}{number}:$1 >&{descriptor}");
        let trap = match found.is_quoted {
            true => format!("trap \"{}\" EXIT;", report.replace('$', "\\$")),
            false => format!("trap '{report}' EXIT;"),
        };
        let (before, after) = wrapper(&trap, stage, text)?;
        insertions.extend([(found.range.start, before), (found.range.end, after.to_owned())]);

        let readers = &text[found.range.end..found.pipe_end];
        let mut words =
            readers.split(|letter: char| letter.is_whitespace() || "|;(){}/".contains(letter));
        let may_be_cut_off = words.any(|word| word == "head" || word == "-q");
        stages.push(Stage { text: stage.to_owned(), may_be_cut_off });
    }

    // An inner stage is found before the stage around it.
    insertions.sort_by_key(|(at, _)| *at);
    let mut copied = 0;
    for (at, insertion) in insertions {
        wrapped.extend([&text[copied..at], &insertion]);
        copied = at;
    }
    *script = (wrapped + &text[copied..]).into();
    Some(stages)
}

/// The text before and after a `stage` of `script`. `None` if it would change the stage's output.
fn wrapper(trap: &str, stage: &str, script: &str) -> Option<(String, &'static str)> {
    // Setting the trap overwrites the exit codes of the command before. Only `$?` can be restored.
    if stage.contains("PIPESTATUS") && !stage.contains('|') {
        return None;
    }
    let prelude = match script.contains("$?") || script.contains("${?") {
        true => format!("synod_status=$?; {trap} (exit $synod_status) && :;"),
        false => trap.to_owned(),
    };

    // `exec` would replace the shell that has the trap, and `trap` the trap itself.
    Some(match stage.contains("exec") || stage.contains("trap") {
        true => (format!(" ( {prelude} ( "), " ) ) "),
        false => (format!(" ( {prelude} "), " ) "),
    })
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
        let was_cut_off = code == READER_IS_GONE || has_broken_pipe && stage.may_be_cut_off;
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
    let is_operand = word.starts_with(|first: char| first == '-' || first.is_ascii_digit());
    is_operand || word.contains('=') || matches!(word, "env" | "command" | "xargs" | "timeout")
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
        ("(exit 4); echo $? | cat; x=$( (fail) | cat)", &["echo $?", "(fail)"]),
        ("((fail) | cat)", &["(fail)"]),
        (
            "f ( ) { fail | cat; }; while read x; do :; done</dev/null|cat; f",
            &["fail", "while read x; do :; done</dev/null"],
        ),
        ("{ trap : EXIT; fail; } | cat", &["{ trap : EXIT; fail; }"]),
        ("exec sh -c 'exit 3' fail 2>/dev/null | cat", &["exec sh -c 'exit 3' fail 2>/dev/null"]),
        ("bash -ec '(exit 3) | cat' fail 2>&1; echo sh -c 'a | b'", &["(exit 3)"]),
        ("echo `echo \\`echo a\\`` || :", &[]),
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
        ("shopt -s extglob\nx=(if b); fail !(*|b) $[1|2] | cat", &["fail !(*|b) $[1|2]"]),
        ("f() { fail | cat; }; f >&/dev/null", &["fail"]),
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
    fn only_a_reader_in_its_own_pipe_can_cut_a_stage_off() {
        for (script, expected) in [
            ("x=$(a | head)", true),
            ("{ a | b; } | (head -1)", true),
            ("if a |\n grep -q x; then :; fi", true),
            ("a | b; c | head", false),
        ] {
            let stages = watch(&mut ["bash", "-e", "-c", script].map(OsString::from)).unwrap();
            assert_eq!(stages[0].may_be_cut_off, expected, "{script}");
        }
    }

    #[test]
    fn a_command_whose_pipes_cannot_be_found_is_refused() {
        let deep = ["$(", "$((", "\"${", "{ "].map(|opener| opener.repeat(100_000) + "a | b");
        let broken =
            ["a | 'b", "if a | b", "a | b )", "| a", "`a \\`b | c\\``", "echo $PIPESTATUS | a"];
        for script in deep.iter().map(String::as_str).chain(broken) {
            assert!(watch(&mut ["sh", "-c", script].map(OsString::from)).is_none(), "{script}");
        }
    }
}
