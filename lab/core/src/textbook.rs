//! The relation of a system to its paper: the source, the differences, and the paper's names.

use serde_json::{Map, Value, json};

/// Pairs of a name in the code and the paper's name for the same thing.
type Names = &'static [(&'static str, &'static str)];

/// The paper of a system. The page shows the paper's names, and commands accept both spellings.
#[derive(Clone, Copy, Debug)]
pub struct Textbook {
    source: &'static str,
    url: &'static str,
    differences: &'static [&'static str],
    fields: Names,
    messages: Names,
    timers: Names,
}

impl Textbook {
    /// A system without a paper.
    pub const NONE: Self = Self::new("", "", &[]);

    /// The paper cited as `source`, and one note for each way in which the system differs from it.
    pub const fn new(
        source: &'static str,
        url: &'static str,
        differences: &'static [&'static str],
    ) -> Self {
        Self { source, url, differences, fields: &[], messages: &[], timers: &[] }
    }

    /// Renames fields of a node's view, such as `vote` or `peers.next`. An empty name hides a field.
    pub const fn fields(self, fields: Names) -> Self {
        Self { fields, ..self }
    }

    pub const fn messages(self, messages: Names) -> Self {
        Self { messages, ..self }
    }

    pub const fn timers(self, timers: Names) -> Self {
        Self { timers, ..self }
    }

    /// The code's name for one segment of a path in a condition.
    pub(crate) fn field_named<'a>(&self, word: &'a str) -> &'a str {
        let path = in_code(self.fields, word);
        path.rsplit('.').next().unwrap_or(path)
    }

    pub(crate) fn message_named<'a>(&self, word: &'a str) -> &'a str {
        in_code(self.messages, word)
    }

    pub(crate) fn timer_named<'a>(&self, word: &'a str) -> &'a str {
        in_code(self.timers, word)
    }

    /// Puts the paper's names into phrases such as "the append message" and "the patience timer".
    pub(crate) fn reword(&self, mut sentence: String) -> String {
        for (names, noun) in [(self.messages, "message"), (self.timers, "timer")] {
            for (own, name) in names {
                if sentence.contains(own) {
                    sentence =
                        sentence.replace(&format!("he {own} {noun}"), &format!("he {name} {noun}"));
                }
            }
        }
        sentence
    }

    pub(crate) fn to_json(self) -> Value {
        let table = |names: Names| -> Map<_, _> {
            names.iter().map(|(own, name)| ((*own).into(), (*name).into())).collect()
        };
        json!({
            "source": self.source,
            "url": self.url,
            "differences": self.differences,
            "fields": table(self.fields),
            "messages": table(self.messages),
            "timers": table(self.timers),
        })
    }
}

/// The code's name for `word`. A word that the code uses itself keeps its meaning.
fn in_code(names: Names, word: &str) -> &str {
    let is_own = names.iter().any(|(own, _)| *own == word);
    let spelled = |name: &str| name.replace(' ', "").eq_ignore_ascii_case(word);
    let found = names.iter().find(|(_, name)| !is_own && !name.is_empty() && spelled(name));
    found.map_or(word, |(own, _)| own)
}
