//! Reorders command-line arguments for the parser, and adds hints for unknown commands.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, Error, ErrorKind};
use clap::{Arg, Command};

/// Flags that may also precede the command's name, as with etcdctl and kubectl. The second field
/// says whether a value follows.
const MOVABLE_FLAGS: [(&str, bool); 3] =
    [("--cluster", true), ("--timeout-ms", true), ("--json", false)];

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

/// Commands that a program built without the default features does not have.
const OPTIONAL: &[&str] = &[
    "backup", "bench", "cast", "certs", "chat", "check", "doctor", "elect", "explore", "fs",
    "gossip", "job", "paxos", "restore", "roles", "sim", "store", "swarm", "tasks", "torture",
    "users", "vm", "watchdog",
];

/// Improves the error for an unknown command. Suggests `synod kv get` for `synod get`, or explains
/// that this build lacks the command.
pub(crate) fn add_hint(error: &mut Error, cli: &Command) {
    if error.kind() != ErrorKind::InvalidSubcommand {
        return;
    }
    let Some(ContextValue::String(typed)) = error.get(ContextKind::InvalidSubcommand) else {
        return;
    };
    if typed == "vm" && cli.find_subcommand(typed).is_none() {
        let what = "this synod was built without 'vm'; to install one with a WebAssembly engine: \
            cargo install --locked --path apps/synod --features vm\n";
        *error = Error::raw(ErrorKind::InvalidSubcommand, what);
        return;
    }
    if OPTIONAL.contains(&typed.as_str()) && cli.find_subcommand(typed).is_none() {
        let what = format!(
            "this synod was built without '{typed}'; to run one with the default features: cargo run \
             --release -p synod -- {typed}\n"
        );
        *error = Error::raw(ErrorKind::InvalidSubcommand, what);
        return;
    }
    let expected = cli.get_subcommands().filter_map(|outer| {
        let inner = outer.find_subcommand(typed)?;
        Some(format!("{} {}", outer.get_name(), inner.get_name()))
    });
    let expected: Vec<_> = expected.collect();
    if !expected.is_empty() {
        error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(expected));
    }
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
            add_hint(&mut error, &Cli::command());
            error.to_string()
        };
        assert!(message("get").contains("'kv get'"), "{}", message("get"));
        assert!(message("add").contains("'members add'"), "{}", message("add"));
        assert!(!message("frobnicate").contains("frobnicate'\n\n  tip"));
    }

    #[test]
    fn a_missing_feature_is_explained() {
        let lean = Command::new("synod").subcommand(Command::new("up"));
        let mut error = lean.clone().try_get_matches_from(["synod", "sim"]).unwrap_err();
        add_hint(&mut error, &lean);
        assert!(error.to_string().contains("built without 'sim'"), "{error}");
    }

    #[test]
    fn every_command_serves_or_is_known_to_be_optional() {
        let cli = Cli::command();
        let names = cli.get_subcommands().map(Command::get_name);
        let rest: Vec<_> = names.filter(|name| !OPTIONAL.contains(name)).collect();
        let serving = "up down node kv queue members status log repair recover version completions";
        assert_eq!(rest.join(" "), serving);
    }
}
