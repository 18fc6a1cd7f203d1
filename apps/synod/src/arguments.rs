//! Reorders command-line arguments for the parser.

use std::ffi::OsString;

use clap::{Arg, Command};

/// Flags that may also precede the command's name, as with etcdctl and kubectl. The second field
/// says whether a value follows.
const MOVABLE_FLAGS: [(&str, bool); 5] = [
    ("--cluster", true),
    ("--timeout", true),
    ("--timeout-ms", true),
    ("--json", false),
    ("--json-objects", false),
];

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
        // The remaining words belong to a program, which must not get synod's flags.
        if text == "--" || text == "--exec" {
            ordered.append(&mut early);
            ordered.push(word);
            break;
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
            ("synod elect --json --id=1 -- a --json", "synod elect --id=1 --json -- a --json"),
            ("synod --cluster", "synod --cluster"),
            ("synod sim raft --seed 7", "synod sim run raft --seed 7"),
            ("synod sim --json zab", "synod sim run zab --json"),
            ("synod sim run raft", "synod sim run raft"),
        ] {
            assert_eq!(ordered(typed), expected);
        }
    }
}
