//! The text of a guided scenario or an exercise. `docs/learn/teaching.md` has the format.

use serde_json::{Value, json};

/// A scenario or an exercise, split into its header and its body.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scenario {
    pub(crate) name: String,
    /// The number of the first line in the file.
    pub(crate) line: usize,
    /// The system's name. Built-in scenarios leave it empty.
    pub(crate) system: String,
    title: String,
    about: String,
    pub(crate) settings: Vec<String>,
    /// The rule that the scenario's switch removes.
    pub(crate) rule: Option<String>,
    /// The invariant that is broken at the end, or the goal that is missed, unless the scenario's
    /// rule is in force. In an exercise, the student must cause this.
    pub(crate) breaks: Option<String>,
    pub(crate) exercise: Option<Exercise>,
    /// Each line, with its number in the file.
    body: Vec<(usize, String)>,
}

/// The lines that only an exercise has.
#[derive(Clone, Debug, Default)]
pub(crate) struct Exercise {
    /// Conditions that must hold at the end of a solution, each with an optional `> SENTENCE`.
    pub(crate) goals: Vec<String>,
    /// The commands that a solution may not use.
    pub(crate) forbidden: Vec<String>,
    /// The commands of the author's solution. They are never sent to the page.
    pub(crate) answer: Vec<String>,
}

pub(crate) enum Line<'a> {
    Caption(&'a str),
    /// Commands, with the number of their line.
    Commands(usize, &'a str),
}

/// The lines that are neither blank nor comments, each with its number.
pub(crate) fn numbered(text: &str) -> impl Iterator<Item = (usize, &str)> {
    // Some editors begin a file with a byte order mark.
    let lines = (1..).zip(text.trim_start_matches('\u{feff}').lines().map(str::trim));
    lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

/// Splits a line into its first word and the rest.
pub(crate) fn keyword(line: &str) -> (&str, &str) {
    let (word, rest) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
    (word, rest.trim())
}

impl Scenario {
    pub(crate) fn parse<'a>(lines: impl IntoIterator<Item = (usize, &'a str)>) -> Self {
        let mut scenario = Self::default();
        for (number, line) in lines {
            let (word, rest) = keyword(line);
            let words = rest.split_whitespace().map(str::to_owned);
            let is_header = scenario.body.is_empty();
            match (word, &mut scenario.exercise) {
                ("goal", Some(exercise)) => exercise.goals.push(rest.into()),
                ("forbid", Some(exercise)) => exercise.forbidden.extend(words),
                ("answer", Some(exercise)) => exercise.answer.push(rest.into()),
                ("scenario" | "exercise", _) if is_header => {
                    scenario.name = rest.into();
                    scenario.title = rest.into();
                    scenario.line = number;
                    scenario.exercise = (word == "exercise").then(Exercise::default);
                }
                ("system", _) if is_header => scenario.system = rest.into(),
                ("title", _) if is_header => scenario.title = rest.into(),
                ("about", _) if is_header => scenario.about = rest.into(),
                ("settings", _) if is_header => scenario.settings.extend(words),
                ("rule", _) if is_header => {
                    scenario.rule = Some(words.collect::<Vec<_>>().join("_"));
                }
                ("breaks", _) if is_header => scenario.breaks = Some(rest.into()),
                _ => scenario.body.push((number, line.into())),
            }
        }
        scenario
    }

    /// The word that begins this scenario in a file, and selects it in the command `open`.
    pub(crate) fn kind(&self) -> &'static str {
        if self.exercise.is_some() { "exercise" } else { "scenario" }
    }

    /// The lines that count if the scenario's rule is in force, or if it is not.
    pub(crate) fn lines(&self, has_rule: bool) -> impl Iterator<Item = Line<'_>> {
        self.body.iter().filter_map(move |(number, line)| {
            let line = match keyword(line) {
                ("with", rest) => has_rule.then_some(rest)?,
                ("without", rest) => (!has_rule).then_some(rest)?,
                _ => line,
            };
            let caption = line.strip_prefix('>');
            Some(caption.map_or(Line::Commands(*number, line), |text| Line::Caption(text.trim())))
        })
    }

    /// The line that ended the header early, if a line of the header follows it.
    pub(crate) fn stray_line(&self) -> Option<&(usize, String)> {
        let headers = ["system", "title", "about", "settings", "rule", "breaks"];
        let has_late_header = self.body.iter().any(|(_, line)| headers.contains(&keyword(line).0));
        self.body.first().filter(|_| has_late_header)
    }

    pub(crate) fn has_branches(&self) -> bool {
        self.body.iter().any(|(_, line)| matches!(keyword(line).0, "with" | "without"))
    }

    pub(crate) fn to_json(&self) -> Value {
        json!({
            "name": self.name, "title": self.title, "about": self.about, "rule": self.rule,
            "is_own": !self.system.is_empty(),
        })
    }
}
