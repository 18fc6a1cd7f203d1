//! Gives every command the other usual names of its verb, so that no service has to list them.

use clap::Command;

/// Names that mean the same. A command that has one of them gets the others as hidden aliases.
pub(crate) const SYNONYMS: &[&[&str]] = &[
    &["list", "ls"],
    &["delete", "del", "rm", "remove"],
    &["show", "describe", "inspect"],
    &["add", "create"],
    &["logs", "log"],
    &["members", "member"],
    &["users", "user"],
    &["roles", "role"],
    &["certs", "cert"],
    &["keyspace", "keyspaces"],
    &["completions", "completion"],
];

/// Adds the synonyms to `command` and all commands below it.
pub(crate) fn add(command: Command) -> Command {
    // A name that a neighbouring command has keeps its meaning.
    let is_free = |name: &&str| command.find_subcommand(name).is_none();
    let mut additions = Vec::new();
    for names in SYNONYMS {
        let Some(owner) = names.iter().find_map(|name| command.find_subcommand(name)) else {
            continue;
        };
        let owner = owner.get_name().to_owned();
        additions.push((owner, Vec::from_iter(names.iter().copied().filter(is_free))));
    }

    command.mut_subcommands(|inner| {
        let own = additions.iter().filter(|(owner, _)| owner == inner.get_name());
        let aliases = Vec::from_iter(own.flat_map(|(_, names)| names).copied());
        add(inner.aliases(aliases))
    })
}
