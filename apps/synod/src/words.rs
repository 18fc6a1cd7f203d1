//! Reorders command-line arguments for the parser, and adds hints for unknown commands.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, Error, ErrorKind};
use clap::{Arg, Command};

/// Flags that many commands have, and whether a value follows. They may stand anywhere, as with etcdctl and
/// kubectl: before the command's name, too.
const ANYWHERE: [(&str, bool); 3] =
    [("--cluster", true), ("--timeout-ms", true), ("--json", false)];

/// Moves flags that precede the name of their command behind it.
pub(crate) fn in_order(words: impl IntoIterator<Item = OsString>, cli: &Command) -> Vec<OsString> {
    let mut words = words.into_iter();
    let mut ordered: Vec<_> = words.next().into_iter().collect();
    let mut early = Vec::new();
    let mut command = cli;
    while command.has_subcommands() {
        let Some(word) = words.next() else { break };
        let text = word.to_string_lossy().into_owned();
        if let Some((_, takes_value)) = ANYWHERE.iter().find(|(flag, _)| is(&text, flag)) {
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

/// Whether this is the name of something that a command takes: `synod sim raft` means `synod sim run raft`.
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

/// Names the commands whose subcommand was typed without them: `synod get` means `synod kv get`; or says that this
/// program was built without what was typed.
pub(crate) fn hint(error: &mut Error, cli: &Command) {
    if error.kind() != ErrorKind::InvalidSubcommand {
        return;
    }
    let Some(ContextValue::String(typed)) = error.get(ContextKind::InvalidSubcommand) else {
        return;
    };
    if typed == "vm" && cli.find_subcommand(typed).is_none() {
        let what = "this synod was built to serve, without 'vm'; the whole program, with a WebAssembly engine: cargo \
                    install --locked --path apps/synod --features vm\n";
        *error = Error::raw(ErrorKind::InvalidSubcommand, what);
        return;
    }
    if OPTIONAL.contains(&typed.as_str()) && cli.find_subcommand(typed).is_none() {
        let what = format!(
            "this synod was built to serve, without '{typed}'; the whole program: cargo run --release -p synod -- \
             {typed}\n"
        );
        *error = Error::raw(ErrorKind::InvalidSubcommand, what);
        return;
    }
    let meant = cli.get_subcommands().filter_map(|outer| {
        let inner = outer.find_subcommand(typed)?;
        Some(format!("{} {}", outer.get_name(), inner.get_name()))
    });
    let meant: Vec<_> = meant.collect();
    if !meant.is_empty() {
        error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(meant));
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::cli::Cli;

    fn ordered(typed: &str) -> String {
        let words = typed.split(' ').map(OsString::from);
        let words = in_order(words, &Cli::command());
        words.join(" ".as_ref()).into_string().unwrap()
    }

    #[test]
    fn flags_before_a_command_go_behind_its_name() {
        for (typed, meant) in [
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
            assert_eq!(ordered(typed), meant);
        }
    }

    #[test]
    fn a_subcommand_without_its_command_is_recognised() {
        let hint = |typed: &str| {
            let mut error = Cli::command().try_get_matches_from(["synod", typed]).unwrap_err();
            hint(&mut error, &Cli::command());
            error.to_string()
        };
        assert!(hint("get").contains("'kv get'"), "{}", hint("get"));
        assert!(hint("add").contains("'members add'"), "{}", hint("add"));
        assert!(!hint("frobnicate").contains("frobnicate'\n\n  tip"));
    }

    #[test]
    fn a_program_without_tools_says_how_to_build_one_that_has_them() {
        let lean = Command::new("synod").subcommand(Command::new("up"));
        let mut error = lean.clone().try_get_matches_from(["synod", "sim"]).unwrap_err();
        hint(&mut error, &lean);
        assert!(error.to_string().contains("built to serve, without 'sim'"), "{error}");
    }

    #[test]
    fn every_command_serves_or_is_known_to_be_optional() {
        let cli = Cli::command();
        let names = cli.get_subcommands().map(Command::get_name);
        let rest: Vec<_> = names.filter(|name| !OPTIONAL.contains(name)).collect();
        let serving = "up down node kv members status log repair recover version completions";
        assert_eq!(rest.join(" "), serving);
    }
}
