//! Exit codes and limits that `--help` prints below a command's flags, and `-h` leaves out.

use clap::Command;

/// The path of a command, and its note.
const NOTES: &[(&str, &str)] = &[
    (
        "kv txn",
        "--prev returns the previous value. Quote a word that has blanks or begins with --; quotes
may contain \\n, \\t, \\\", \\\\ and \\x41.",
    ),
    (
        "kv watch",
        "Prints the revision, put or delete, the key and the value, separated by tabs. In JSON, `event`
is create, change or delete. The loss of a node causes no gap and no repeat.",
    ),
    (
        "fs",
        "Paths are absolute. Exit code 1: the path does not exist, or `health` finds a chunk that lacks
copies; 4: `write` or `append` failed after a part was written.",
    ),
    (
        "tasks",
        "Exit code 1: a task failed, or a name is unknown; 3: an update was rolled back, or a request was
refused; 4: tasks did not start or end in time, and the cluster keeps trying.",
    ),
    (
        "job",
        "Jobs are kept below SYNOD_JOBS, by default synod/jobs in $XDG_STATE_HOME or ~/.local/state.
Intermediate data is in a hidden folder beside the output.",
    ),
    ("members", "Every change may be repeated: completed steps are skipped."),
    ("doctor", "Warnings leave the exit code 0. docs/reference/doctor.md lists the checks."),
    (
        "restore",
        "Exit codes of backup and restore: 1, --verify found an incomplete backup; 3, no node could give
a backup, or --into is refused; 4, --into failed half-way; 6, the file or directory cannot be used.",
    ),
    (
        "repair",
        "Moves log/, blobs/ and groups.toml to DIR/damaged-N/, deletes nothing, and gives the directory a
new incarnation. A torn end of the log is no damage. Exit code 1: nothing is damaged; 6: the
directory is in use, or is no node's.",
    ),
    (
        "elect",
        "JSON events: led (leader, epoch), leaderless, started (epoch, watchdog), stopped (asked, how),
each with node and at_us. With --exec they go to standard error. Peers use TCP with raft, paxos
and zab, and UDP otherwise.",
    ),
    (
        "chat",
        "JSON events: said, earlier, missed, changed, who, slow, refused, report. Exit code 5: joining
failed; 7: the address or number is in use; 9: the order was broken or lines were missed.",
    ),
    ("cast send", "Exit code 3: a receiver lacks something; 5: no receiver was found."),
    (
        "vm",
        "Needs a build with --features vm. `run` exits with 8 if the guest is lost, and `replay` with 15
if it diverges.",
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
    ("bench queue", "Refuses a queue that has tasks, and leaves the queue empty."),
    ("bench failover", "Needs a local cluster started by `synod up --restart`."),
    ("paxos propose", "Exit code 4: the outcome was not learned in time; asking again is safe."),
];

/// Appends each note to the long help of its command, if this build has the command.
pub(super) fn add_notes(cli: Command) -> Command {
    NOTES.iter().fold(cli, |cli, (path, note)| add(cli, path, note))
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
        for (path, note) in NOTES {
            let command = path.split(' ').try_fold(&cli, Command::find_subcommand);
            let help = command.and_then(Command::get_after_long_help).map(ToString::to_string);
            assert!(help.is_some_and(|help| help.ends_with(note)), "{path}");
        }
    }
}
