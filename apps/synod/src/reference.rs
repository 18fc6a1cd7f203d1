//! Generates docs/reference/cli.md from the definitions of the commands.

use std::collections::BTreeMap;

use clap::builder::PossibleValue;
use clap::{Arg, Command};
use synod_cli::exit::CODES;

use crate::help;

/// The hand-written start of the page.
const HEAD: &str = include_str!("reference_head.txt");

/// Maximum number of flags of neighbouring commands that a command names again.
const MAX_REPEATED: usize = 8;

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
            page.described.clear();
            page.section("###", command.get_name(), command);
        }
    }
    page.text
}

struct Page {
    text: String,
    /// The flags that the current top-level command has described, and the subcommand of each.
    described: BTreeMap<String, String>,
    /// Whether flags are only named. The guides of the test tools explain theirs.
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
        self.paragraph(&format!("{usage}{}", about(command)));
        let arguments = self.arguments(command, "");
        self.paragraph(&arguments);
        let visible = command.get_subcommands().filter(|inner| !inner.is_hide_set());
        // `job run count` is another spelling of `job count`.
        let visible = visible.filter(|_| path != "job run");
        let (large, small): (Vec<_>, Vec<_>) = visible.partition(|inner| needs_section(inner));
        let mut list = String::new();
        for inner in small {
            list += &format!("- `{}`: {}\n", self::usage(inner), about(inner));
            list += &self.arguments(inner, "  ");
        }
        self.paragraph(&list);
        self.paragraph(&notes(command));
        for inner in large {
            self.section("####", &format!("{path} {}", inner.get_name()), inner);
        }
    }

    /// Lists the arguments. A flag that a neighbouring command has described is not described again.
    fn arguments(&mut self, command: &Command, indent: &str) -> String {
        let (mut list, mut named, mut sources) = (String::new(), Vec::new(), Vec::new());
        for argument in listed(command) {
            if self.is_brief && !argument.is_positional() {
                named.push(format!("`{}`", name(argument)));
                continue;
            }
            let item = format!("- `{}`: {}", name(argument), description(argument));
            match (self.described.get(&item), argument.get_long()) {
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
        match named.len() {
            0 => list,
            _ if self.is_brief => format!("{list}{indent}- {}\n", named.join(", ")),
            1..=MAX_REPEATED => format!("{list}{indent}- also {}\n", named.join(", ")),
            count => format!("{list}{indent}- also {count} flags of {}\n", sources.join(" and ")),
        }
    }
}

/// The text below a command's flags, without example commands: the guides have those.
fn notes(command: &Command) -> String {
    let text = command.get_after_long_help().or(command.get_after_help());
    let text = text.map(ToString::to_string).unwrap_or_default();
    let is_example = |line: &str| {
        line.starts_with("Example") || line.starts_with("  ") && line.contains("synod ")
    };
    let paragraphs = text.split("\n\n").filter(|part| !part.lines().any(is_example));
    let paragraphs =
        paragraphs.map(|part| match part.contains("\n  ") && part.lines().count() > 2 {
            true => format!("```text\n{}\n```", part.trim_end()),
            false => prose(part),
        });
    paragraphs.collect::<Vec<_>>().join("\n\n")
}

fn needs_section(command: &Command) -> bool {
    command.has_subcommands()
        || !notes(command).is_empty()
        || listed(command).filter(|argument| !argument.is_positional()).count() > 6
}

/// The arguments that need more than the head of the page and the usage line.
fn listed(command: &Command) -> impl Iterator<Item = &Arg> {
    command.get_arguments().filter(|argument| {
        let help = argument.get_help().map(ToString::to_string).unwrap_or_default();
        let is_shared = match argument.get_long() {
            Some("timeout") => true,
            Some("json") => help.starts_with("Print") && help.contains("JSON"),
            Some("cluster") => help.starts_with("A cluster.toml"),
            Some("timeout-ms") => help.starts_with("Maximum time to wait for the cluster"),
            Some(_) => false,
            // A short description adds nothing to the usage line.
            None => help.split(' ').count() <= 8 && argument.get_possible_values().is_empty(),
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
    prose(&command.get_about().map(ToString::to_string).unwrap_or_default())
}

fn description(argument: &Arg) -> String {
    let mut text = argument.get_help().map(ToString::to_string).unwrap_or_default();
    // Later sentences are details, unless they give the default.
    if let Some((first, _)) = text.split_once(". ").filter(|(_, rest)| !rest.contains("default")) {
        text.truncate(first.len());
    }
    if !argument.get_action().takes_values() {
        return prose(&text);
    }
    let values = argument.get_possible_values();
    let values = values.iter().filter(|value| !value.is_hide_set()).map(PossibleValue::get_name);
    let values: Vec<_> = values.collect();
    if !values.is_empty() && !argument.is_hide_possible_values_set() {
        text += &format!(" (`{}`)", values.join("|"));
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
