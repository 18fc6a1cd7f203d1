//! Plays a guided scenario, and moves between its captions.

use serde_json::{Value, json};

use super::Session;
use crate::command::{Command, split};
use crate::error::Error;
use crate::scenario::{Line, Scenario};
use crate::spec::Spec;

/// A scenario that has been played to its end.
pub(super) struct Guide {
    scenario: Scenario,
    /// Each caption, with the step at which its commands end.
    captions: Vec<(&'static str, usize)>,
    /// The index of the caption that is shown.
    pub(super) current: usize,
}

/// Finds the scenario that `words` name, if any. Returns it with its settings and the other words.
pub(super) fn choose<'a>(
    spec: &Spec,
    words: &[&'a str],
) -> Result<(Option<Scenario>, Vec<&'a str>), String> {
    let value = |prefix| words.iter().rev().find_map(|word| word.strip_prefix(prefix));
    let others = words.iter().copied().filter(|word| !word.starts_with("scenario="));
    let Some(name) = value("scenario=") else { return Ok((None, others.collect())) };
    let Some(scenario) = spec.parsed_scenarios().find(|scenario| scenario.name == name) else {
        let names = spec.scenario_names().join(", ");
        return Err(format!("there is no scenario {name:?}; {} has {names}", spec.name));
    };
    if let Some(rule) = value("without=").filter(|rule| scenario.rule != Some(rule)) {
        return Err(format!("the scenario {name} has no switch for the rule {rule}"));
    }
    let settings = scenario.settings.iter().copied().chain(others).collect();
    Ok((Some(scenario), settings))
}

impl Session {
    /// Puts all steps of a scenario on the timeline, and goes to its first caption.
    pub(super) fn play(&mut self, scenario: Scenario) -> Result<(), Error> {
        let mut captions: Vec<(&str, usize)> = Vec::new();
        self.narrates = false;
        for line in scenario.lines(self.setup.values()["without"].is_null()) {
            match line {
                Line::Caption(text) => captions.push((text, 0)),
                Line::Commands(text) => {
                    let run =
                        |(name, words): (&str, Vec<&str>)| self.run(&Command::parse(name, &words)?);
                    split(text).try_for_each(run).map_err(|error| Error {
                        message: format!("scenario {}, at `{text}`: {error}", scenario.name),
                        ..error
                    })?;
                }
            }
            if let Some((_, end)) = captions.last_mut() {
                *end = self.position;
            }
        }
        self.narrates = true;
        self.provided = self.steps.len();
        let first = captions.first().ok_or("the scenario has no caption")?.1;
        self.guide = Some(Guide { scenario, captions, current: 0 });
        self.replay(first)
    }

    /// The guide, unless the user has left it.
    fn followed(&self) -> Option<&Guide> {
        self.guide.as_ref().filter(|_| !self.has_left)
    }

    /// The number of the caption that is shown, if the position is at its end.
    pub(super) fn reached_caption(&self) -> Option<usize> {
        let guide = self.followed()?;
        (guide.captions[guide.current].1 == self.position).then_some(guide.current + 1)
    }

    /// Goes to a caption, counted from 1, or to the last one.
    pub(super) fn goto_caption(&mut self, number: usize) -> Result<(), Error> {
        let guide = self.followed().ok_or("no scenario is being followed; open one")?;
        let index = number.clamp(1, guide.captions.len()) - 1;
        let step = guide.captions[index].1;
        if step != self.position {
            self.goto(step)?;
        }
        self.guide.iter_mut().for_each(|guide| guide.current = index);
        Ok(())
    }

    pub(super) fn next(&mut self) -> Result<(), Error> {
        match self.followed().map(|guide| (guide.current + 1, &guide.captions)) {
            Some((shown, captions)) if self.position < captions[shown - 1].1 => {
                self.goto_caption(shown)
            }
            Some((shown, captions)) if shown < captions.len() => self.goto_caption(shown + 1),
            _ => self.next_notable(),
        }
    }

    pub(super) fn previous(&mut self) -> Result<(), Error> {
        match self.followed().map(|guide| (guide.current, guide.captions[guide.current].1)) {
            Some((current, end)) if self.position > end => self.goto_caption(current + 1),
            Some((current, _)) => self.goto_caption(current),
            None => self.goto(self.story.notable_before(self.position)),
        }
    }

    /// Shows the caption whose commands include the step at the position.
    pub(super) fn follow_position(&mut self) {
        let position = self.position.min(self.provided);
        if let Some(Guide { captions, current, .. }) = &mut self.guide
            && captions[*current].1 != position
        {
            *current = captions.partition_point(|(_, end)| *end < position).min(captions.len() - 1);
        }
    }

    pub(super) fn guide_json(&self) -> Value {
        let Some(guide) = &self.guide else { return Value::Null };
        let captions =
            guide.captions.iter().map(|(text, step)| json!({ "text": text, "step": step }));
        let mut scenario = guide.scenario.to_json();
        scenario["captions"] = captions.collect();
        scenario["caption"] = (guide.current + 1).into();
        scenario["following"] = self.followed().is_some().into();
        scenario
    }
}
