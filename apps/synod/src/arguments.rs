//! Reorders command-line arguments for the parser.

use std::ffi::OsString;

use clap::{Arg, Command};

use crate::hints::is_similar;

/// Flags that may also precede the command's name, as with etcdctl and kubectl. The second field
/// says whether a value follows.
const MOVABLE_FLAGS: [(&str, bool); 4] =
    [("--cluster", true), ("--timeout", true), ("--timeout-ms", true), ("--json", false)];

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
        if is_subject(command, &text) {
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

/// Whether `command` is `sim`, and `word` is meant as the subject of its subcommand `run`: `synod sim
/// raft` means `synod sim run raft`.
fn is_subject(command: &Command, word: &str) -> bool {
    let run = command.find_subcommand("run").filter(|_| command.get_name() == "sim");
    let Some(run) = run.filter(|_| !word.starts_with('-')) else { return false };
    let mut subjects = run.get_positionals().flat_map(Arg::get_possible_values);
    if subjects.any(|subject| subject.matches(word, true)) {
        return true;
    }

    // `run` resolves another name of a system, or suggests the nearest ones. A subcommand keeps its
    // meaning, and a misspelled one its tip.
    let word = word.to_lowercase();
    let is_subcommand = command.get_subcommands().any(|inner| is_similar(&word, inner.get_name()));
    !is_subcommand && synod_catalogue::resembles_a_name(&word)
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
            ("synod sim Queue", "synod sim run Queue"),
            ("synod sim Mesos", "synod sim run Mesos"),
            ("synod sim dinamo", "synod sim run dinamo"),
            ("synod sim mit", "synod sim mit"),
            ("synod sim election", "synod sim election"),
            ("synod sim list", "synod sim list"),
            ("synod job mesos", "synod job mesos"),
        ] {
            assert_eq!(ordered(typed), expected);
        }
    }
}
