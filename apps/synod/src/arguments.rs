//! Reorders command-line arguments for the parser, and adds hints for unknown commands.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, Error, ErrorKind};
use clap::{Arg, Command};

use crate::features;

/// Flags that may also precede the command's name, as with etcdctl and kubectl. The second field
/// says whether a value follows.
const MOVABLE_FLAGS: [(&str, bool); 5] = [
    ("--cluster", true),
    ("--timeout", true),
    ("--timeout-ms", true),
    ("--json", false),
    ("--json-objects", false),
];

/// Makes `--json-objects` another name for `--json` in `command` and all commands below it.
pub(crate) fn add_json_objects(command: Command) -> Command {
    let add =
        |flag: Arg| if flag.get_long() == Some("json") { flag.alias("json-objects") } else { flag };
    command.mut_args(add).mut_subcommands(add_json_objects)
}

/// Whether `flag` is among the words before `--`.
pub(crate) fn has_flag(words: &[OsString], flag: &str) -> bool {
    words.iter().take_while(|word| *word != "--").any(|word| word == flag)
}

/// Moves flags that precede the name of their command behind it.
pub(crate) fn reorder(words: impl IntoIterator<Item = OsString>, cli: &Command) -> Vec<OsString> {
    let mut words = words.into_iter();
    let mut ordered: Vec<_> = words.next().into_iter().collect();
    let mut early = Vec::new();
    let mut command = cli;
    while command.has_subcommands() {
        let Some(word) = words.next() else { break };
        let text = word.to_string_lossy().into_owned();
        if let Some((_, takes_value)) = MOVABLE_FLAGS.iter().find(|(flag, _)| is(&text, flag)) {
            early.push(word);
            early.extend((*takes_value && !text.contains('=')).then(|| words.next()).flatten());
            continue;
        }
        if command.find_subcommand("run").is_some_and(|run| takes(run, &text)) {
            ordered.extend(["run".into(), word]);
            break;
        }
        ordered.push(word);
        if let Some(next) = command.find_subcommand(&text) {
            command = next;
        } else if let Some(name) = text.strip_prefix("--") {
            let flag = cli.get_arguments().find(|flag| flag.get_long() == Some(name));
            let takes_value = flag.is_some_and(|flag| flag.get_action().takes_values());
            ordered.extend(takes_value.then(|| words.next()).flatten());
        } else {
            break;
        }
    }
    ordered.extend(early);
    ordered.extend(words);
    ordered
}

/// Whether `name` is a possible value of a positional argument: `synod sim raft` means `synod sim
/// run raft`.
fn takes(command: &Command, name: &str) -> bool {
    let mut names = command.get_positionals().flat_map(Arg::get_possible_values);
    names.any(|known| known.matches(name, false))
}

fn is(word: &str, flag: &str) -> bool {
    word.strip_prefix(flag).is_some_and(|rest| rest.is_empty() || rest.starts_with('='))
}

/// Improves the error for an unknown word in `words`, the whole command line. Explains that this
/// build lacks a feature, suggests `synod kv get` for `synod get`, or lists a service's commands.
pub(crate) fn add_hint(error: &mut Error, cli: &Command, words: &[OsString]) {
    let words: Vec<_> = words.iter().skip(1).map(|word| word.to_string_lossy()).collect();
    let words: Vec<&str> = words.iter().map(AsRef::as_ref).collect();
    let context = match error.kind() {
        ErrorKind::InvalidSubcommand => ContextKind::InvalidSubcommand,
        ErrorKind::InvalidValue => ContextKind::InvalidValue,
        ErrorKind::UnknownArgument => ContextKind::InvalidArg,
        _ => return,
    };
    let Some(ContextValue::String(typed)) = error.get(context).cloned() else { return };
    let before = words.iter().take_while(|word| **word != typed);
    let parent = before.fold(cli, |command, word| command.find_subcommand(word).unwrap_or(command));
    if let Some(what) = features::explain(parent.get_name(), &typed, &words) {
        *error = Error::raw(error.kind(), what + "\n");
    } else if error.kind() == ErrorKind::InvalidSubcommand {
        match std::ptr::eq(parent, cli) {
            true => suggest_services(error, cli, &typed),
            false => list_commands(error, parent),
        }
    }
}

/// Adds the services that have a command `typed` to the parser's own suggestions.
fn suggest_services(error: &mut Error, cli: &Command, typed: &str) {
    let mut suggestions = match error.get(ContextKind::SuggestedSubcommand) {
        Some(ContextValue::Strings(similar)) => similar.clone(),
        _ => Vec::new(),
    };
    suggestions.extend(cli.get_subcommands().filter_map(|outer| {
        let inner = outer.find_subcommand(typed)?;
        Some(format!("{} {}", outer.get_name(), inner.get_name()))
    }));
    // etcdctl's word for a backup.
    if typed == "snapshot" && cli.find_subcommand("backup").is_some() {
        suggestions.insert(0, "backup".into());
    }
    if !suggestions.is_empty() {
        error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(suggestions));
    }
}

fn list_commands(error: &mut Error, parent: &Command) {
    let visible = parent.get_subcommands().filter(|command| !command.is_hide_set());
    let names: Vec<_> = visible.map(Command::get_name).collect();
    let tip = format!("the commands of '{}' are: {}", parent.get_name(), names.join(", "));
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::cli::Cli;

    fn ordered(typed: &str) -> String {
        let words = typed.split(' ').map(OsString::from);
        let words = reorder(words, &Cli::command());
        words.join(" ".as_ref()).into_string().unwrap()
    }

    #[test]
    fn flags_before_a_command_go_behind_its_name() {
        for (typed, expected) in [
            ("synod --cluster F kv get k", "synod kv get --cluster F k"),
            ("synod --cluster=F --json kv get k", "synod kv get --cluster=F --json k"),
            ("synod --json status", "synod status --json"),
            (
                "synod --log-format json --json bench --timeout-ms 7 kv",
                "synod --log-format json bench kv --json --timeout-ms 7",
            ),
            ("synod kv get k --json", "synod kv get k --json"),
            ("synod kv put --json k -- --json", "synod kv put --json k -- --json"),
            ("synod --json frobnicate x", "synod frobnicate --json x"),
            ("synod --cluster", "synod --cluster"),
            ("synod sim raft --seed 7", "synod sim run raft --seed 7"),
            ("synod sim --json zab", "synod sim run zab --json"),
            ("synod sim run raft", "synod sim run raft"),
        ] {
            assert_eq!(ordered(typed), expected);
        }
    }

    #[test]
    fn a_subcommand_without_its_command_is_recognised() {
        let message = |typed: &str| {
            let mut error = Cli::command().try_get_matches_from(["synod", typed]).unwrap_err();
            add_hint(&mut error, &Cli::command(), &["synod".into(), typed.into()]);
            error.to_string()
        };
        assert!(message("get").contains("'kv get'"), "{}", message("get"));
        assert!(message("add").contains("'members add'"), "{}", message("add"));
        assert!(message("snapshot").contains("'backup'"), "{}", message("snapshot"));
        assert!(!message("frobnicate").contains("frobnicate'\n\n  tip"));
    }
}
