//! The text of a guided scenario. The crate's guide describes the format.

use serde_json::{Value, json};

/// A scenario, split into its header and its body.
#[derive(Clone, Default)]
pub(crate) struct Scenario {
    pub(crate) name: &'static str,
    title: &'static str,
    about: &'static str,
    pub(crate) settings: Vec<&'static str>,
    /// The rule that the scenario's switch removes.
    pub(crate) rule: Option<&'static str>,
    /// The invariant that is broken at the end, unless the scenario's rule is in force.
    pub(crate) breaks: Option<&'static str>,
    body: Vec<&'static str>,
}

/// A line of a scenario's body.
pub(crate) enum Line {
    Caption(&'static str),
    Commands(&'static str),
}

impl Scenario {
    pub(crate) fn parse(text: &'static str) -> Self {
        let mut scenario = Self::default();
        let lines = text.lines().map(str::trim);
        for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
            match line.split_once(' ').filter(|_| scenario.body.is_empty()) {
                Some(("scenario", name)) => scenario.name = name,
                Some(("title", title)) => scenario.title = title,
                Some(("about", about)) => scenario.about = about,
                Some(("settings", settings)) => {
                    scenario.settings.extend(settings.split_whitespace());
                }
                Some(("rule", rule)) => scenario.rule = Some(rule),
                Some(("breaks", invariant)) => scenario.breaks = Some(invariant),
                _ => scenario.body.push(line),
            }
        }
        scenario
    }

    /// The lines that count if the scenario's rule is in force, or if it is not.
    pub(crate) fn lines(&self, has_rule: bool) -> impl Iterator<Item = Line> {
        self.body.iter().filter_map(move |line| {
            let line = match line.split_once(' ') {
                Some(("with", rest)) => has_rule.then_some(rest)?,
                Some(("without", rest)) => (!has_rule).then_some(rest)?,
                _ => line,
            };
            let caption = line.trim_start().strip_prefix('>');
            Some(caption.map_or(Line::Commands(line), |text| Line::Caption(text.trim())))
        })
    }

    pub(crate) fn to_json(&self) -> Value {
        json!({ "name": self.name, "title": self.title, "about": self.about, "rule": self.rule })
    }
}
