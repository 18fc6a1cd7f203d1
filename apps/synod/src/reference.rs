//! Generates docs/reference/cli.md from the definitions of the commands.

use std::collections::BTreeMap;

use clap::builder::{PossibleValue, StyledStr};
use clap::{Arg, Command};
use synod_cli::exit::CODES;

use crate::help;

/// The hand-written start of the page.
const HEAD: &str = include_str!("reference_head.txt");

/// Maximum number of flags of neighbouring commands that a command names again.
const MAX_REPEATED: usize = 8;

/// Maximum number of flags of a subcommand that is a list item, if flags are described or only named.
const MAX_ITEM_FLAGS: usize = 6;
const MAX_BRIEF_ITEM_FLAGS: usize = 20;

/// The beginnings of the descriptions of flags that the head of the page explains.
const EXPLAINED: [&str; 5] = [
    "Exit with code 0 if it does not exist",
    "Exit with code 1 if it does not exist",
    "Succeed if there is no such",
    "Exit with 1 if there is no such",
    "Escape newlines",
];

/// Phrases that only repeat the head of the page or the name of a flag.
const REDUNDANT: [&str; 6] = [
    "; - is standard input",
    "; exit code 1 if there is none",
    ". Exit code 1 if there is none",
    ", in milliseconds",
    "; `-` reads it from standard input",
    "; `-` is standard input",
];

/// The commands whose notes define a syntax that no guide has.
const WITH_SYNTAX: [&str; 2] = ["txn", "node"];

/// The text of the page.
pub(crate) fn page() -> String {
    let cli = help::command();
    let codes = CODES.lines().skip(1).collect::<Vec<_>>().join("\n");
    let mut page =
        Page { text: HEAD.replace("{codes}", &codes), described: BTreeMap::new(), is_brief: false };
    for (title, commands) in help::groups(&cli) {
        page.paragraph(&format!("## {title}"));
        page.is_brief = title == help::TEST_TOOLS;
        for command in commands {
            page.section("###", command.get_name(), command);
        }
    }
    page.text
}

struct Page {
    text: String,
    /// The flags that the page has described, and the command of each.
    described: BTreeMap<String, String>,
    /// Whether arguments are only named, and notes left out. The guides of the test tools explain them.
    is_brief: bool,
}

impl Page {
    fn paragraph(&mut self, text: &str) {
        if !text.is_empty() {
            self.text += &format!("\n{}\n", text.trim_end());
        }
    }

    /// Describes a command under a heading. Subcommands with few flags become list items.
    fn section(&mut self, level: &str, path: &str, command: &Command) {
        self.paragraph(&format!("{level} synod {path}"));
        let usage = match command.get_positionals().next() {
            Some(_) => format!("`{}`: ", usage(command)),
            None => String::new(),
        };
        let (named, described) = self.arguments(command, "");
        self.paragraph(&format!("{usage}{}{named}", about(command)));
        self.paragraph(&described);

        let visible = command.get_subcommands().filter(|inner| !inner.is_hide_set());
        // `job run count` is another spelling of `job count`.
        let visible = visible.filter(|_| path != "job run");
        let (large, small): (Vec<_>, Vec<_>) = visible.partition(|inner| self.needs_section(inner));
        let mut list = String::new();
        for inner in small {
            let (named, described) = self.arguments(inner, "  ");
            list += &format!("- `{}`: {}{named}\n{described}", self::usage(inner), about(inner));
        }
        self.paragraph(&list);
        self.paragraph(&self.notes(command));
        for inner in large {
            self.section("####", &format!("{path} {}", inner.get_name()), inner);
        }
    }

    /// Returns a sentence with the arguments that need no new description, and a list of the others.
    fn arguments(&mut self, command: &Command, indent: &str) -> (String, String) {
        let (mut list, mut named, mut sources) = (String::new(), Vec::new(), Vec::new());
        let mut explained = Vec::new();
        for argument in listed(command) {
            let item = format!("- `{}`: {}", name(argument), description(argument));
            let is_explained = EXPLAINED.iter().any(|start| help_of(argument).starts_with(start));
            match (self.described.get(&item), argument.get_long()) {
                _ if self.is_brief && argument.is_positional() => {
                    let values = values(argument);
                    list.extend(
                        values.map(|all| format!("{indent}- `{}`: {all}\n", name(argument))),
                    );
                }
                _ if self.is_brief || is_explained => {
                    explained.push(format!("`{}`", name(argument)));
                }
                (Some(source), Some(long)) => {
                    named.push(format!("`--{long}`"));
                    sources.extend(Some(source.clone()).filter(|new| !sources.contains(new)));
                }
                (Some(_), None) => {}
                (None, _) => {
                    list += &format!("{indent}{}\n", item.trim_end_matches([':', ' ']));
                    self.described.insert(item, format!("`{}`", command.get_name()));
                }
            }
        }

        if named.len() > MAX_REPEATED {
            named = vec![format!("{} flags of {}", named.len(), sources.join(" and "))];
        }
        named.extend(explained);
        let opening = if self.is_brief { "Flags:" } else { "Also" };
        let sentence = format!(". {opening} {}", named.join(", "));
        (if named.is_empty() { String::new() } else { sentence }, list)
    }

    /// The text below a command's flags. Examples and other indented blocks are left to the guides.
    fn notes(&self, command: &Command) -> String {
        let text = command.get_after_long_help().or(command.get_after_help());
        let text = text.filter(|_| !self.is_brief).map(ToString::to_string).unwrap_or_default();
        let is_example = |line: &str| {
            line.starts_with("Example") || line.starts_with("  ") && line.contains("synod ")
        };
        let parts = text.split("\n\n").filter(|part| !part.lines().any(is_example));
        let paragraphs = parts.filter_map(|part| match part.contains("\n  ") {
            true if !WITH_SYNTAX.contains(&command.get_name()) => None,
            true => Some(format!("```text\n{}\n```", part.trim_end())),
            false => Some(prose(part)),
        });
        paragraphs.collect::<Vec<_>>().join("\n\n")
    }

    fn needs_section(&self, command: &Command) -> bool {
        let max_flags = if self.is_brief { MAX_BRIEF_ITEM_FLAGS } else { MAX_ITEM_FLAGS };
        command.has_subcommands()
            || !self.notes(command).is_empty()
            || listed(command).filter(|argument| !argument.is_positional()).count() > max_flags
    }
}

/// The arguments that need more than the head of the page and the usage line.
fn listed(command: &Command) -> impl Iterator<Item = &Arg> {
    command.get_arguments().filter(|argument| {
        let help = help_of(argument);
        let is_shared = match argument.get_long() {
            Some("timeout" | "help") => true,
            Some("json") => help.starts_with("Print") && help.contains("JSON"),
            Some("cluster") => help.starts_with("A cluster.toml"),
            Some("timeout-ms") => help.starts_with("Maximum time to wait for the cluster"),
            Some(_) => false,
            // A short description adds nothing to the usage line.
            None if argument.is_positional() => {
                help.split(' ').count() <= 8 && values(argument).is_none()
            }
            None => false,
        };
        !argument.is_hide_set() && !is_shared
    })
}

fn usage(command: &Command) -> String {
    let names: Vec<_> = command.get_name_and_visible_aliases();
    let positionals = command.get_positionals().filter(|argument| !argument.is_hide_set());
    positionals.fold(names.join("|"), |usage, argument| {
        let dots =
            if matches!(argument.get_action(), clap::ArgAction::Append) { "…" } else { "" };
        match argument.is_required_set() {
            true => format!("{usage} {}{dots}", name(argument)),
            false => format!("{usage} [{}{dots}]", name(argument)),
        }
    })
}

fn name(argument: &Arg) -> String {
    let value = argument.get_value_names().and_then(<[_]>::first).map(ToString::to_string);
    let value = value.unwrap_or_else(|| argument.get_id().as_str().to_uppercase());
    let short = argument.get_short().map(|short| format!("-{short}"));
    let long = argument.get_long().map(|long| format!("--{long}"));
    let flag = short.into_iter().chain(long).collect::<Vec<_>>().join("|");
    let value = match argument
        .get_default_values()
        .first()
        .filter(|default| !flag.is_empty() && !default.is_empty())
    {
        Some(default) => default.to_string_lossy().into_owned(),
        None if argument
            .get_long()
            .is_some_and(|long| long.replace('-', "_").to_uppercase() == value) =>
        {
            "…".into()
        }
        None => value,
    };
    match (flag.is_empty(), argument.get_action().takes_values()) {
        (true, _) => value,
        (false, true) if argument.get_long().is_none() => format!("{flag} {value}"),
        (false, true) => format!("{flag}={value}"),
        (false, false) => flag,
    }
}

fn about(command: &Command) -> String {
    prose(&shortened(command.get_about()))
}

fn shortened(text: Option<&StyledStr>) -> String {
    let text = text.map(ToString::to_string).unwrap_or_default();
    REDUNDANT.iter().fold(text, |text, phrase| text.replace(phrase, ""))
}

fn help_of(argument: &Arg) -> String {
    let mut text = shortened(argument.get_help());
    // Later sentences are details, unless they give the default.
    if let Some((first, _)) = text.split_once(". ").filter(|(_, rest)| !rest.contains("default")) {
        text.truncate(first.len());
    }
    text
}

/// The values that an argument may have, if it has a list of them.
fn values(argument: &Arg) -> Option<String> {
    let values = argument.get_possible_values();
    let values = values.iter().filter(|value| !value.is_hide_set()).map(PossibleValue::get_name);
    let values: Vec<_> = values.collect();
    let is_shown = !values.is_empty() && !argument.is_hide_possible_values_set();
    is_shown.then(|| format!("`{}`", values.join("|")))
}

fn description(argument: &Arg) -> String {
    let mut text = help_of(argument);
    if !argument.get_action().takes_values() {
        return prose(&text);
    }
    if let Some(values) = values(argument) {
        text += &format!(" ({values})");
    }
    if let Some(default) =
        argument.get_default_values().first().filter(|_| argument.is_positional())
    {
        text += &format!(" [default: {}]", default.to_string_lossy());
    }
    if let Some(variable) = argument.get_env() {
        text += &format!(" [env: {}]", variable.to_string_lossy());
    }
    prose(&text)
}

/// Joins lines, and escapes what Markdown would interpret outside code spans.
fn prose(text: &str) -> String {
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let parts = text.split('`').enumerate().map(|(index, part)| match index % 2 {
        0 => part.replace('<', r"\<").replace('*', r"\*"),
        _ => part.to_owned(),
    });
    parts.collect::<Vec<_>>().join("`")
}
