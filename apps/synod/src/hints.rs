//! Names the right command or flag in the error for a wrong guess.
//!
//! `table` knows the habits of other tools. Everything else is found in the definitions of the
//! commands. A guess is never run, since the other tool's command may differ in a detail that
//! loses data. The parser's own suggestions are dropped, because they name hidden commands.

mod line;
mod table;
#[cfg(all(test, feature = "default"))]
mod tests;

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, Error, ErrorKind};
use clap::{Arg, Command};
use synod_cli::program::shell_word;

use crate::{arguments, features, help, units};
use line::{Line, visible};
use table::Advice;

/// Maximum number of corrections of one command line. `hdfs dfs -ls` needs two.
const MAX_CORRECTIONS: u8 = 3;

/// Replaces the tips of the parser's error. `args` is the whole command line.
pub(crate) fn improve(error: Error, args: &[OsString]) -> Error {
    let words = Vec::from_iter(args.iter().skip(1).map(|word| word.to_string_lossy()));
    let words = Vec::from_iter(words.iter().map(|word| &**word));
    let cli = help::command();
    let mut error = refuse_false_help(error, &cli, &words);

    let invalid_value = text(&error, ContextKind::InvalidValue);
    if let Some(typed) = unknown_word(&error).or(invalid_value) {
        let line = Line::until(&cli, &words, Some(typed));
        if let Some(what) = features::explain(line.command().get_name(), typed, &words) {
            return Error::raw(error.kind(), what + "\n");
        }
    }

    let tips = tips(&error, &cli, &words, MAX_CORRECTIONS);
    if !tips.is_empty() {
        error.remove(ContextKind::SuggestedSubcommand);
        error.remove(ContextKind::SuggestedArg);
        let tips = ContextValue::StyledStrs(tips.into_iter().map(Into::into).collect());
        error.insert(ContextKind::Suggested, tips);
    }
    error
}

/// The parser reads Consul's `-http-addr` as `-h`. It would print the help and report success.
fn refuse_false_help(error: Error, cli: &Command, words: &[&str]) -> Error {
    let asks = words.iter().any(|word| ["-h", "-help", "--help", "help"].contains(word));
    match words.iter().find(|word| word.starts_with("-h")) {
        Some(word) if error.kind() == ErrorKind::DisplayHelp && !asks => {
            let mut error = Error::new(ErrorKind::UnknownArgument).with_cmd(cli);
            error.insert(ContextKind::InvalidArg, ContextValue::String((*word).to_owned()));
            error
        }
        _ => error,
    }
}

fn text(error: &Error, kind: ContextKind) -> Option<&str> {
    match error.get(kind)? {
        ContextValue::String(text) => Some(text),
        _ => None,
    }
}

/// The command, argument or flag that the parser does not know.
fn unknown_word(error: &Error) -> Option<&str> {
    match error.kind() {
        ErrorKind::UnknownArgument => text(error, ContextKind::InvalidArg),
        _ => text(error, ContextKind::InvalidSubcommand),
    }
}

/// The tips for an error. `corrections` is the number of corrections that may still be tried.
fn tips(error: &Error, cli: &Command, words: &[&str], corrections: u8) -> Vec<String> {
    let general = |case| table::for_case(&Line::until(cli, words, None), case);
    match (unknown_word(error), error.kind()) {
        (Some(typed), _) if typed.starts_with('-') && typed.len() > 1 => {
            flag_tips(cli, words, typed, corrections)
        }
        (Some(typed), _) => word_tips(&Line::until(cli, words, Some(typed)), corrections),
        (None, ErrorKind::MissingRequiredArgument) => Vec::from_iter(general("<missing>")),
        (None, ErrorKind::ValueValidation | ErrorKind::InvalidValue) => {
            let is_flag =
                text(error, ContextKind::InvalidArg).is_some_and(|name| name.starts_with('-'));
            Vec::from_iter(if is_flag { units::tip(error) } else { general("<invalid>") })
        }
        (None, _) => Vec::new(),
    }
}

/// The tips for an unknown command, or for an argument too many.
fn word_tips(line: &Line<'_>, corrections: u8) -> Vec<String> {
    if let Some(tips) = known_word_tips(line, corrections) {
        return tips;
    }
    let command = line.command();
    let name = line.unknown().to_lowercase();

    // `synod get` lacks its service.
    let owners = visible(command).filter(|outer| visible_named(outer, &name).is_some());
    let owners = Vec::from_iter(owners.map(|outer| line.path_with(outer.get_name())));
    if let [owner] = &owners[..] {
        return correct(line, &format!("{owner} {name}"), line.end..line.end + 1, corrections);
    }

    let mut tips = Vec::new();
    let is_close = |inner: &&Command| {
        inner.get_all_aliases().chain([inner.get_name()]).any(|known| is_similar(&name, known))
    };
    let mut close = Vec::from_iter(owners.iter().map(|owner| format!("{owner} {name}")));
    if close.is_empty() {
        close.extend(
            visible(command).filter(is_close).map(|inner| line.path_with(inner.get_name())),
        );
    }
    tips.extend(question(close.iter().map(|path| format!("synod {path}"))));

    let (before, after) = line.words.split_at(line.end);
    if let Some(advice) = table::for_case(line, "<extra>") {
        tips.push(advice);
    } else if after.contains(&"--") {
        // The program is in its place, so a second `--` would make the stray word the program.
        let named = typed(&[before, &["--name"], after].concat());
        tips.extend(question(line.flags().any(|flag| flag == "name").then_some(named).into_iter()));
    } else if command.get_positionals().any(Arg::is_last_set) {
        tips.push(format!(
            "the program follows `--`: `{}`",
            typed(&[before, &["--"], after].concat())
        ));
    }
    // The list of all top-level commands is long, so it is the last resort.
    if command.has_subcommands() && (!line.is_root() || tips.is_empty()) {
        let names = Vec::from_iter(visible(command).map(Command::get_name));
        tips.push(format!("the commands of '{}' are: {}", line.path(), names.join(", ")));
    }
    tips
}

/// The tips for a command in another spelling, such as `GET` or `-ls`, or for one in the table.
fn known_word_tips(line: &Line<'_>, corrections: u8) -> Option<Vec<String>> {
    let name = line.unknown().trim_start_matches('-').to_lowercase();
    if visible_named(line.command(), &name).is_some() {
        return Some(correct(line, &line.path_with(&name), line.end..line.end + 1, corrections));
    }
    Some(match table::for_words(line)? {
        (Advice::Command(command), replaced) => correct(line, command, replaced, corrections),
        (Advice::Text(text), _) => vec![text.to_owned()],
    })
}

/// Suggests the command line with `command` in place of its own command and the words `replaced`.
/// Only a line that parses is shown whole.
fn correct(
    line: &Line<'_>,
    command: &str,
    replaced: std::ops::Range<usize>,
    corrections: u8,
) -> Vec<String> {
    let words = Vec::from_iter(command.split(' ').chain(line.arguments_without(replaced)));
    let args = ["synod"].iter().chain(&words).map(OsString::from);
    let args = arguments::reorder(args, line.root());
    match crate::parse(line.root().clone(), &args) {
        Err(error) if error.use_stderr() => {
            let mut all = vec![format!("the command is `synod {command}`")];
            if let Some(corrections) = corrections.checked_sub(1) {
                all.extend(tips(&error, line.root(), &words, corrections));
            }
            all
        }
        _ => Vec::from_iter(question([typed(&words)].into_iter())),
    }
}

/// The tips for an unknown flag. Of a word such as `-recurse`, the parser reports only one letter.
fn flag_tips(cli: &Command, words: &[&str], reported: &str, corrections: u8) -> Vec<String> {
    let letter = reported.trim_start_matches('-');
    let is_exact = |word: &&str| word.split('=').next() == Some(reported) || *word == reported;
    let has_letter = |word: &&str| {
        word.strip_prefix('-').is_some_and(|rest| !rest.starts_with('-') && rest.contains(letter))
    };
    let all = || words.iter().copied().take_while(|word| *word != "--");
    let word = all().find(is_exact).or_else(|| all().find(has_letter)).unwrap_or(reported);
    let name = word.trim_start_matches('-').split('=').next().unwrap_or_default();

    let line = Line::until(cli, words, None);
    let flags = Vec::from_iter(line.flags());
    if flags.contains(&name) {
        return vec![format!("write `--{name}` with two dashes, after `{}`", line.usage())];
    }
    if let Some(advice) = table::for_flag(&line, name) {
        return vec![advice.to_owned()];
    }
    // Hadoop's commands begin with a dash, as in `fs -ls`.
    let before = Line::until(cli, words, Some(word));
    if before.command().has_subcommands()
        && let Some(tips) = known_word_tips(&before, corrections)
    {
        return tips;
    }

    let close = flags.iter().filter(|flag| is_similar(name, flag) || flag.starts_with(name));
    let mut tips = Vec::from_iter(question(close.map(|flag| format!("--{flag}"))));
    if tips.is_empty() {
        let all = Vec::from_iter(flags.iter().map(|flag| format!("--{flag}")));
        tips.push(format!("the flags of '{}' are: {}", line.path(), all.join(", ")));
        if line.command().get_positionals().next().is_some() {
            tips.push("an argument that begins with `-` follows `--`".to_owned());
        }
    }
    tips
}

fn visible_named<'a>(parent: &'a Command, name: &str) -> Option<&'a Command> {
    parent.find_subcommand(name).filter(|command| !command.is_hide_set())
}

/// Whether `typed` is a misspelling, an abbreviation or a longer form of `known`.
pub(crate) fn is_similar(typed: &str, known: &str) -> bool {
    let max_edits = match typed.len() {
        0..3 => return false,
        3..7 => 1,
        _ => 2,
    };
    strsim::osa_distance(typed, known) <= max_edits
        || known.starts_with(typed)
        || known.len() >= 3 && typed.starts_with(known)
}

/// Asks whether one of the candidates was meant, if there is any.
fn question(candidates: impl Iterator<Item = String>) -> Option<String> {
    let quoted = Vec::from_iter(candidates.map(|candidate| format!("`{candidate}`")));
    Some(match quoted.split_last()? {
        (only, []) => format!("did you mean {only}?"),
        (last, others) => format!("did you mean {} or {last}?", others.join(", ")),
    })
}

/// A command line as it is typed into a shell.
fn typed(words: &[&str]) -> String {
    words.iter().fold("synod".to_owned(), |line, word| line + " " + &shell_word(word))
}
