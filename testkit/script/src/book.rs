//! Script files: blocks of commands, each followed by its expected output.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use synod_consensus::Scripted;

use crate::command::{Command, Line};
use crate::error::{Failure, ScriptError};
use crate::run::Run;

/// Longest script that is read.
const MAX_SCRIPT_BYTES: u64 = 16 << 20;

/// The line between the commands of a block and their output.
const RULE: &str = "----";

/// The output of a block that produced none.
const NOTHING: &str = "ok";

/// The result of running a script.
#[derive(Debug)]
pub struct Played {
    /// The script with its actual output, up to the first failure.
    pub text: String,
    /// The failure that stopped the script, if any.
    pub ended: Result<(), ScriptError>,
}

/// [`compare`], or [`rewrite`] with `SYNOD_REWRITE=1` in the environment.
pub fn check<L: Scripted<Rules: Default>>(path: impl AsRef<Path>) -> Result<(), ScriptError> {
    if std::env::var("SYNOD_REWRITE").is_ok_and(|value| value == "1") {
        rewrite::<L>(path, L::Rules::default())
    } else {
        compare::<L>(path, L::Rules::default())
    }
}

/// Runs a script and compares its output with the output in the file.
pub fn compare<L: Scripted>(path: impl AsRef<Path>, rules: L::Rules) -> Result<(), ScriptError> {
    let path = path.as_ref();
    let text = read(path)?;
    let played = run(path, &text, Run::<L>::new(rules, false), false);
    played.ended?;
    if played.text == text {
        return Ok(());
    }
    let (line, diff) = difference(&text, &played.text);
    Err(ScriptError::Differs { path: path.to_owned(), line, diff })
}

/// Runs a script and writes its output into the file. Its `expect` commands must still hold.
/// Fails with [`ScriptError`], with file and line. The file is then unchanged.
pub fn rewrite<L: Scripted>(path: impl AsRef<Path>, rules: L::Rules) -> Result<(), ScriptError> {
    let path = path.as_ref();
    let text = read(path)?;
    let played = run(path, &text, Run::<L>::new(rules, false), false);
    played.ended?;
    if played.text == text {
        return Ok(());
    }
    std::fs::write(path, played.text)
        .map_err(|source| ScriptError::File { path: path.to_owned(), source })
}

/// Runs a script and ignores the output in the file. `narrates` turns narration on from the start.
/// Fails with [`ScriptError::File`]. Other failures are reported in the returned value.
pub fn play<L: Scripted>(
    path: impl AsRef<Path>,
    rules: L::Rules,
    narrates: bool,
) -> Result<Played, ScriptError> {
    let path = path.as_ref();
    Ok(run(path, &read(path)?, Run::<L>::new(rules, narrates), false))
}

/// Like [`play`], but continues after an expectation that does not hold, so that a run without a
/// safety rule reaches the violation. If there is none, the first such expectation is the failure.
/// Fails with [`ScriptError::File`]. Other failures are reported in the returned value.
pub fn play_on<L: Scripted>(
    path: impl AsRef<Path>,
    rules: L::Rules,
    narrates: bool,
) -> Result<Played, ScriptError> {
    let path = path.as_ref();
    let text = read(path)?;
    let played = run(path, &text, Run::<L>::new(rules, narrates), true);
    Ok(match played.ended {
        Err(ScriptError::Broken { .. }) => played,
        _ => run(path, &text, Run::<L>::new(rules, narrates), false),
    })
}

/// Returns the name in the script's `engine` command, if it starts with one.
pub fn engine(path: impl AsRef<Path>) -> Result<Option<String>, ScriptError> {
    let text = read(path.as_ref())?;
    let first = text.lines().find(|line| !line.trim().is_empty() && !line.starts_with('#'));
    Ok(match first.map(str::parse) {
        Some(Ok(Line { command: Command::Engine(name), .. })) => Some(name),
        _ => None,
    })
}

fn read(path: &Path) -> Result<String, ScriptError> {
    let read = || {
        let mut text = String::new();
        File::open(path)?.take(MAX_SCRIPT_BYTES + 1).read_to_string(&mut text)?;
        if text.len() as u64 > MAX_SCRIPT_BYTES {
            let what = format!("more than {MAX_SCRIPT_BYTES} bytes");
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, what));
        }
        Ok(text)
    };
    read().map_err(|source| ScriptError::File { path: path.to_owned(), source })
}

/// Runs all blocks. With `plays_on`, an expectation that does not hold is only printed.
fn run<L: Scripted>(path: &Path, text: &str, mut run: Run<L>, plays_on: bool) -> Played {
    let mut played = Vec::new();
    let mut ended = Ok(());
    for block in blocks(text) {
        let (lines, end) = perform(&mut run, &block, plays_on);
        played.push(lines.join("\n"));
        if let Err((line, failure)) = end {
            ended = Err(failure.at(path.to_owned(), line));
            break;
        }
    }
    if ended.is_ok() {
        let line = text.lines().count();
        ended = run.finish().map_err(|failure| failure.at(path.to_owned(), line));
    }
    Played { text: format!("{}\n", played.join("\n\n")), ended }
}

/// Runs a block. Returns its text with the actual output, and any failure with its 1-based line
/// number.
fn perform<L: Scripted>(
    run: &mut Run<L>,
    block: &[(usize, &str)],
    plays_on: bool,
) -> (Vec<String>, Result<(), (usize, Failure)>) {
    let mut lines: Vec<String> = block.iter().map(|(_, line)| (*line).to_owned()).collect();
    let commands: Vec<_> = block.iter().filter(|(_, line)| !line.starts_with('#')).collect();
    if commands.is_empty() {
        return (lines, Ok(()));
    }
    let mut output = Vec::new();
    let mut ended = Ok(());
    for (number, line) in commands {
        match run.line(line) {
            Ok(more) => output.extend(more),
            Err(Failure::Unexpected(what)) if plays_on => {
                output.extend(run.narration());
                output.push(format!("Without the rule, the script goes differently: {what}."));
            }
            Err(failure) => {
                ended = Err((*number, failure));
                break;
            }
        }
    }
    output.extend(run.narration());
    let ended = ended.map_err(|(number, failure)| (number, failure.after(&output)));
    lines.push(RULE.to_owned());
    lines.extend(if output.is_empty() { vec![NOTHING.to_owned()] } else { output });
    (lines, ended)
}

/// The comments and commands of each block, with the numbers of their lines, counted from 1.
fn blocks(text: &str) -> Vec<Vec<(usize, &str)>> {
    let lines: Vec<_> = (1..).zip(text.lines().map(str::trim_end)).collect();
    let blocks = lines.split(|(_, line)| line.is_empty()).filter(|block| !block.is_empty());
    let head = |block: &[(usize, _)]| {
        block.iter().copied().take_while(|(_, line)| *line != RULE).collect()
    };
    blocks.map(head).collect()
}

/// Returns the first line that differs, and a diff of the rest of its block.
fn difference(written: &str, played: &str) -> (usize, String) {
    let (old, new): (Vec<_>, Vec<_>) = (written.lines().collect(), played.lines().collect());
    let first = old.iter().zip(&new).take_while(|(old, new)| old == new).count();
    let rest = |lines: &[&str], sign| {
        let block = lines[first..].iter().take_while(|line| !line.is_empty());
        block.map(|line| format!("{sign} {line}\n")).collect::<String>()
    };
    (first + 1, rest(&old, '-') + &rest(&new, '+'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_without_end_is_refused() {
        let refused = engine("/dev/zero").unwrap_err().to_string();
        assert_eq!(refused, "/dev/zero: more than 16777216 bytes");
    }
}
