//! Formats members as text. Values come from other machines, so line breaks and terminal control
//! codes are escaped.

use crate::Member;
use serde_json::json;
use synod_cli::{outln, output};

pub(crate) fn table(members: &[Member]) {
    let mut table = output::table(&["name", "address", "health", "facts"]);
    for member in members {
        table.add_row([
            member.name.clone(),
            member.address.to_string(),
            member.health.to_string(),
            facts(member),
        ]);
    }
    outln!("{table}");
}

pub(crate) fn line(member: &Member, json: bool) {
    outln!("{}", text(member, json));
}

pub(crate) fn text(member: &Member, json: bool) -> String {
    if json {
        return output::as_text(&json!(member));
    }
    format!("{} {} {} {}", member.name, member.address, member.health, facts(member))
        .trim_end()
        .into()
}

fn facts(member: &Member) -> String {
    let facts = member.facts.iter().map(|(key, value)| format!("{key}={}", word(value)));
    facts.collect::<Vec<_>>().join(" ")
}

/// The value as it is if it is one plain word, and quoted otherwise.
pub(crate) fn word(value: &str) -> String {
    let quoted = format!("{value:?}");
    let is_plain = quoted.len() == value.len() + 2 && !value.is_empty() && !value.contains(' ');
    if is_plain { value.into() } else { quoted }
}
