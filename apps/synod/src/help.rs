//! The top-level `--help`, which lists the commands in groups.

use std::fmt::Write;

use anstyle::Style;
use clap::{Command, CommandFactory};
use synod_cli::exit::CODES;

use crate::cli::Cli;
use crate::{arguments, features, timeout};

mod notes;

/// The heading of the simulators, checkers and benchmarks.
pub(crate) const TEST_TOOLS: &str = "Test and measure";

/// The headings of `--help` and of the reference page, with their commands in order.
const GROUPS: [(&str, &[&str]); 5] = [
    ("Start here", &["up", "status", "ui", "down"]),
    ("Use a service", &["kv", "store", "cache", "fs", "queue", "tasks", "job"]),
    (
        "Operate a cluster",
        &[
            "node",
            "members",
            "doctor",
            "log",
            "backup",
            "restore",
            "certs",
            "users",
            "roles",
            "repair",
            "recover",
            "completions",
        ],
    ),
    ("Tools that need no cluster", &["elect", "gossip", "cast", "chat", "vm"]),
    (TEST_TOOLS, &["lab", "sim", "swarm", "explore", "torture", "check", "bench", "paxos"]),
];

const MORE: &str = "`synod COMMAND --help` describes a command.";

/// The definition of the whole command line.
pub(crate) fn command() -> Command {
    let cli = notes::add_notes(timeout::add_flag(arguments::add_json_objects(Cli::command())));
    let (heading, name) = (Style::new().bold().underline(), Style::new().bold());
    let mut list = String::new();
    for (title, commands) in groups(&cli) {
        writeln!(list, "{heading}{title}:{heading:#}").expect("a string accepts all text");
        for command in commands {
            writeln!(list, "  {name}{:13}{name:#}{}", command.get_name(), summary(command))
                .expect("a string accepts all text");
        }
        list.push('\n');
    }
    let missing = features::missing_commands_note().map(|note| note + "\n\n").unwrap_or_default();
    let template = format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{list}{heading}Options:{heading:#}\n\
         {{options}}{{after-help}}"
    );
    cli.help_template(template)
        .after_help(format!("{missing}{MORE} `synod --help` lists the exit codes."))
        .after_long_help(format!("{missing}{MORE}\n\n{CODES}"))
}

/// The visible commands of `cli` by group. Empty groups are left out.
pub(crate) fn groups(cli: &Command) -> Vec<(&'static str, Vec<&Command>)> {
    let named = |name: &&str| cli.get_subcommands().find(|command| command.get_name() == *name);
    let mut groups: Vec<(_, Vec<_>)> = GROUPS
        .iter()
        .map(|(title, names)| (*title, names.iter().filter_map(named).collect()))
        .collect();
    let is_grouped = |name| GROUPS.iter().any(|(_, names)| names.contains(&name));
    let others = cli.get_subcommands().filter(|command| !is_grouped(command.get_name()));
    groups.push(("Other", others.filter(|command| !command.is_hide_set()).collect()));
    groups.retain(|(_, commands)| !commands.is_empty());
    groups
}

/// A command's description up to its first semicolon or colon, so that it fits on a line.
fn summary(command: &Command) -> String {
    let about = command.get_about().map(ToString::to_string).unwrap_or_default();
    about.split([';', ':']).next().unwrap_or_default().to_owned()
}
