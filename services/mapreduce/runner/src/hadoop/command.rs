//! The value of `-mapper`, `-combiner` or `-reducer`: a class of Hadoop's library, or a command.

/// The classes of Hadoop's library that are built in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Class {
    Identity,
    FieldSelection,
    Aggregate,
}

impl Class {
    pub(crate) fn named(command: &str) -> Option<Self> {
        match command.strip_prefix("org.apache.hadoop.mapred.lib.") {
            Some("IdentityMapper" | "IdentityReducer") => Some(Self::Identity),
            Some("FieldSelectionMapReduce") => Some(Self::FieldSelection),
            Some("aggregate.ValueAggregatorReducer") => Some(Self::Aggregate),
            _ => command.eq_ignore_ascii_case("aggregate").then_some(Self::Aggregate),
        }
    }
}

/// Splits a command into words as Hadoop does. Spaces separate words. Text in single or double quotes
/// is a word of its own. No other character is special, and empty words are dropped.
pub(crate) fn words(command: &str) -> Vec<&str> {
    let (mut words, mut rest) = (Vec::new(), command);
    while let Some(first) = rest.chars().next() {
        let (word, after) = match first {
            '\'' | '"' => rest[1..].split_once(first).unwrap_or((&rest[1..], "")),
            ' ' => ("", &rest[1..]),
            _ => rest.split_at(rest.find(['\'', '"', ' ']).unwrap_or(rest.len())),
        };
        words.extend(Some(word).filter(|word| !word.is_empty()));
        rest = after;
    }
    words
}
