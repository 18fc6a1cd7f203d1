//! Explains what a build without some features lacks, and how to get it.

use std::sync::LazyLock;
use synod_cli::program::shell_word;

/// Whether a feature is built, and its words: `COMMAND`, or `COMMAND ARGUMENT`.
type Row = (bool, &'static [&'static str]);

const SERVICES: &[Row] = synod_host::features!();

const OTHERS: &[Row] = &[
    (cfg!(feature = "ops"), &["backup", "restore", "doctor", "node --check"]),
    (cfg!(feature = "demo"), &["demo"]),
    (cfg!(feature = "standalone"), &["elect", "paxos"]),
    (cfg!(feature = "tools"), &["bench", "check", "explore", "lab", "sim", "swarm", "torture"]),
];

/// Notes begin with the features of these commands. All others follow in the order of their rows.
const NAMED_FIRST: [&str; 6] = ["store", "cache", "fs", "tasks", "certs", "backup"];

static FEATURES: LazyLock<Vec<Feature>> = LazyLock::new(|| {
    let mut features = Vec::from_iter(SERVICES.iter().chain(OTHERS).map(Feature::new));
    features.sort_by_key(|feature| {
        NAMED_FIRST.iter().take_while(|name| !feature.commands.contains(name)).count()
    });
    features
});

/// A Cargo feature of this crate that adds commands, services or flags.
struct Feature {
    is_built: bool,
    commands: Vec<&'static str>,
    /// Services and flags that the feature adds to other commands, with the command.
    arguments: Vec<(&'static str, &'static str)>,
}

impl Feature {
    fn new(&(is_built, words): &Row) -> Self {
        let commands = words.iter().copied().filter(|word| !word.contains(' ')).collect();
        let arguments = words.iter().filter_map(|word| word.split_once(' ')).collect();
        Self { is_built, commands, arguments }
    }

    /// `cargo up` builds every feature that adds arguments to `up` or `node`.
    fn is_in_cargo_up(&self) -> bool {
        !self.arguments.is_empty()
    }
}

/// The message for a word that `command` would accept in a fuller build. `words` are the arguments
/// of the program.
pub(crate) fn explain(command: &str, typed: &str, words: &[&str]) -> Option<String> {
    explain_with(FEATURES.iter().filter(|feature| !feature.is_built), command, typed, words)
}

fn explain_with<'a>(
    mut missing: impl Iterator<Item = &'a Feature>,
    command: &str,
    typed: &str,
    words: &[&str],
) -> Option<String> {
    let is_command = command == "synod";
    let feature = missing.find(|feature| {
        is_command && feature.commands.contains(&typed)
            || feature.arguments.contains(&(command, typed))
    })?;
    let words: Vec<_> = words.iter().map(|word| shell_word(word)).collect();
    // These two have aliases in Cargo, which need no full build.
    if is_command && ["demo", "lab"].contains(&typed) {
        let from_command = words.iter().skip_while(|word| *word != typed);
        // A student's folder is outside the clone, where the alias is unknown.
        let elsewhere = if typed == "lab" {
            " That program is `synod-lab`, which takes the same arguments in any folder."
        } else {
            ""
        };
        return Some(format!(
            "this synod was built without '{typed}'. In the clone, Cargo builds a program for it in \
             a few minutes.{elsewhere} This builds it and runs your command:\n\n  cargo {}",
            from_command.map(String::as_str).collect::<Vec<_>>().join(" ")
        ));
    }
    let engine = if typed == "vm" { " --features vm" } else { "" };
    let mut message = format!(
        "this synod was built without '{typed}'. This builds a full one, which takes about 30 \
         minutes on two cores, and runs your command:\n\n  cargo run --release -p synod{engine} -- {}",
        words.join(" ")
    );
    if is_command && feature.arguments.contains(&("up", typed)) {
        message += "\n\nA cluster that this build runs lacks the service too. Stop it, and start \
                    it again with `cargo up`; it keeps its data.";
    }
    Some(message)
}

/// A line for `--help`, if this build lacks commands.
pub(crate) fn missing_commands_note() -> Option<String> {
    note(FEATURES.iter().filter(|feature| !feature.is_built), "cargo build --release -p synod")
}

/// A line for `synod up`, if this build lacks services.
pub(crate) fn missing_services_note() -> Option<String> {
    let missing = FEATURES.iter().filter(|feature| !feature.is_built && feature.is_in_cargo_up());
    note(missing, "cargo up")
}

fn note<'a>(missing: impl Iterator<Item = &'a Feature>, remedy: &str) -> Option<String> {
    let names: Vec<_> = missing.flat_map(|feature| &feature.commands).copied().collect();
    (!names.is_empty())
        .then(|| format!("Not in this build: {}. `{remedy}` builds them.", names.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The message of a build without any feature.
    fn lean(command: &str, typed: &str, words: &[&str]) -> Option<String> {
        explain_with(FEATURES.iter(), command, typed, words)
    }

    #[test]
    fn a_missing_command_gets_a_hint_that_keeps_the_arguments() {
        let store = lean("synod", "store", &["store", "put", "a", "it's b"]).unwrap();
        assert!(store.contains(r#"-p synod -- store put a "it's b""#), "{store}");
        assert!(store.contains("minutes") && store.contains("lacks the service too"), "{store}");
        let sim = lean("synod", "sim", &["sim", "raft"]).unwrap();
        assert!(sim.contains("built without 'sim'") && sim.ends_with("-- sim raft"), "{sim}");
        assert!(lean("synod", "vm", &["vm"]).unwrap().contains("--features vm"));
        let lab = lean("synod", "lab", &["lab", "--link", "open raft"]).unwrap();
        assert!(lab.ends_with("  cargo lab --link 'open raft'"), "{lab}");
        assert!(lab.contains("`synod-lab`, which takes the same arguments in any folder"), "{lab}");
        assert!(lean("synod", "demo", &["demo", "gfs"]).unwrap().ends_with("  cargo demo gfs"));
        assert_eq!(lean("kv", "check", &["kv", "check"]), None);
    }

    #[test]
    fn a_missing_service_or_flag_gets_the_same_hint() {
        for (command, typed) in [
            ("up", "store"),
            ("up", "fs"),
            ("up", "tasks"),
            ("up", "--secure"),
            ("node", "--check"),
        ] {
            let message = lean(command, typed, &[command, typed]).unwrap();
            assert!(message.ends_with(&format!("-p synod -- {command} {typed}")), "{message}");
        }
    }

    #[test]
    fn a_note_names_what_is_missing() {
        let lean = note(FEATURES.iter(), "cargo up").unwrap();
        assert!(lean.contains("store, cache, fs, tasks") && lean.contains("`cargo up`"), "{lean}");
        assert_eq!(note([].iter(), "cargo up"), None);
    }

    #[test]
    fn the_table_agrees_with_the_commands_of_this_build() {
        let cli = crate::help::command();
        for feature in FEATURES.iter() {
            for name in &feature.commands {
                assert_eq!(cli.find_subcommand(name).is_some(), feature.is_built, "{name}");
            }
        }
    }
}
