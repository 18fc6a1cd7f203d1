//! Exit codes and limits that `--help` prints below a command's flags, and `-h` leaves out.

use clap::Command;

use crate::commands::DECLARED;

/// The path of a command, and its note.
const NOTES: &[(&str, &str)] = &[
    ("members", "Every change may be repeated: completed steps are skipped."),
    ("doctor", "Warnings leave the exit code 0. docs/operate/troubleshooting.md lists the checks."),
    (
        "restore",
        "Exit codes of backup and restore: 1, --verify found an incomplete backup; 3, no node could give
a backup, or --into is refused; 4, --into failed half-way; 6, the file or directory cannot be used.",
    ),
    (
        "repair",
        "Moves groups.toml and the files of log/ and blobs/ to DIR/damaged-N/, deletes nothing, and gives the
directory a new incarnation. A torn end of the log is no damage. Exit code 1: nothing is damaged; 6:
the directory is in use or is no node's, or a volume is missing or inaccessible.",
    ),
    (
        "elect",
        "JSON events: led (leader, epoch), leaderless, started (epoch, watchdog), stopped (asked, how),
each with node and at_us. With a program they go to standard error. Peers use TCP with raft, paxos
and zab, and UDP otherwise.",
    ),
    ("sim script", "Exit code 9: an expectation or invariant failed; 1: --check found a difference."),
    ("sim canaries", "Exit code 10: a bug was not found."),
    ("explore", "Exit code 9: an invariant broke; 12: a cluster never reached its goal; 14: gave up."),
    (
        "torture",
        "Exit code 9: a violation; 14: no verdict; 12: no recovery; 8: a process exited by itself; 3:
interrupted, or unhealthy at the start; 2: an unsupported flag or fault.",
    ),
    ("check", "Exit code 9: the history is illegal; 14: undecided; 2: the file is no history."),
    (
        "bench kv",
        "Without --rate, each request starts when another ends, so a stall affects few requests. With
--rate, latency counts from the time at which a request was due. If a second Ctrl-C prevents the
cleanup, `synod kv delete bench- --prefix` removes the keys.",
    ),
    ("bench queue", "Uses a queue of its own, `workbench-…`, and empties it at the end."),
    ("bench failover", "Needs a local cluster started by `synod up --restart`."),
    ("paxos propose", "Exit code 4: the outcome was not learned in time; asking again is safe."),
];

/// The program's own notes, and those that services declare.
fn notes() -> impl Iterator<Item = &'static (&'static str, &'static str)> {
    NOTES.iter().chain(DECLARED.iter().flat_map(|service| service.notes))
}

/// Appends each note to the long help of its command, if this build has the command.
pub(super) fn add_notes(cli: Command) -> Command {
    notes().fold(cli, |cli, (path, note)| add(cli, path, note))
}

fn add(command: Command, path: &str, note: &str) -> Command {
    if path.is_empty() {
        let before = command.get_after_long_help().or(command.get_after_help());
        let before = before.map(|text| format!("{text}\n\n")).unwrap_or_default();
        return command.after_long_help(before + note);
    }
    let (name, rest) = path.split_once(' ').unwrap_or((path, ""));
    command.mut_subcommands(
        |inner| if inner.get_name() == name { add(inner, rest, note) } else { inner },
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_note_reaches_its_command() {
        let cli = crate::help::command();
        for (path, note) in notes() {
            let command = path.split(' ').try_fold(&cli, Command::find_subcommand);
            let help = command.and_then(Command::get_after_long_help).map(ToString::to_string);
            assert!(help.is_some_and(|help| help.ends_with(note)), "{path}");
        }
    }
}
