//! Translates a typed name into the name that a tool uses.

use std::fmt;

use crate::{SYSTEMS, System};

/// The lowest Jaro-Winkler similarity of a name that is suggested. Equal names have 1.
const MIN_SIMILARITY: f64 = 0.8;
/// Maximum number of names that are suggested.
const MAX_SUGGESTIONS: usize = 3;

/// A name that does not select exactly one of a tool's entries.
#[derive(Debug)]
pub struct NameError {
    typed: String,
    cause: Cause,
}

#[derive(Debug)]
enum Cause {
    /// The tool's entries that could be meant, each with the title of its system.
    Ambiguous(Vec<(&'static str, &'static str)>),
    /// The system exists, but the tool has no entry for it.
    Absent(&'static System),
    /// The nearest names, best first.
    Misspelled(Vec<&'static str>),
    /// No name is near. The list has all of the tool's entries.
    Unknown(Vec<&'static str>),
}

/// Returns the one of a tool's `entries` that `typed` means. Letter case, hyphens, underscores and
/// spaces are ignored. `entry_of` gives the tool's entry for a system, such as [`System::subject`].
/// Errors: the name is unknown or ambiguous, or the tool lacks that system.
pub fn resolve(
    typed: &str,
    entries: &[&'static str],
    entry_of: fn(&System) -> Option<&'static str>,
) -> Result<&'static str, NameError> {
    // A tool's own names come first, so that no alias can change their meaning.
    let key = normalise(typed);
    if let Some(entry) = entries.iter().find(|entry| normalise(entry) == key) {
        return Ok(entry);
    }

    let offered = |system: &System| entry_of(system).filter(|entry| entries.contains(entry));
    let is_named = |system: &&System| system.names().any(|name| normalise(name) == key);
    let named = Vec::from_iter(SYSTEMS.iter().filter(is_named));
    let choices = named.iter().filter_map(|system| Some((offered(system)?, system.title)));
    let choices = Vec::from_iter(choices);

    let cause = match (&choices[..], named.first()) {
        ([(entry, _)], _) => return Ok(entry),
        ([_, ..], _) => Cause::Ambiguous(choices),
        ([], Some(system)) => Cause::Absent(system),
        ([], None) => {
            // A suggestion must lead somewhere in this tool.
            let systems = SYSTEMS.iter().filter(|system| offered(system).is_some());
            let names = entries.iter().copied().chain(systems.flat_map(System::names));
            match nearest(&key, names) {
                near if near.is_empty() => Cause::Unknown(entries.to_vec()),
                near => Cause::Misspelled(near),
            }
        }
    };
    Err(NameError { typed: typed.to_owned(), cause })
}

/// Whether `typed` is a name of a system, or near one.
pub fn resembles_a_name(typed: &str) -> bool {
    !nearest(&normalise(typed), SYSTEMS.iter().flat_map(System::names)).is_empty()
}

fn normalise(name: &str) -> String {
    name.to_lowercase().replace(['-', '_', ' '], "")
}

/// The names that are most similar to the normalised `key`, best first.
fn nearest(key: &str, names: impl Iterator<Item = &'static str>) -> Vec<&'static str> {
    let scored = names.map(|name| (strsim::jaro_winkler(key, &normalise(name)), name));
    let mut near = Vec::from_iter(scored.filter(|(score, _)| *score >= MIN_SIMILARITY));

    // Ties are ordered by name, which puts the copies of a shared name next to each other.
    near.sort_by(|left, right| right.0.total_cmp(&left.0).then(left.1.cmp(right.1)));
    near.dedup_by_key(|(_, name)| *name);
    near.into_iter().take(MAX_SUGGESTIONS).map(|(_, name)| name).collect()
}

impl fmt::Display for NameError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let typed = &self.typed;
        match &self.cause {
            Cause::Ambiguous(choices) => {
                let choices = choices.iter().map(|(entry, title)| format!("{entry} ({title})"));
                let choices = Vec::from_iter(choices).join(" or ");
                write!(f, "{typed:?} names several systems; choose {choices}")
            }
            Cause::Absent(system) => {
                write!(f, "this command has no system for {typed:?}; see {}", system.page)
            }
            Cause::Misspelled(near) => {
                write!(f, "there is no system {typed:?}; the nearest names: {}", near.join(", "))
            }
            Cause::Unknown(all) => {
                write!(f, "there is no system {typed:?}; there are {}", all.join(", "))
            }
        }
    }
}

impl std::error::Error for NameError {}
