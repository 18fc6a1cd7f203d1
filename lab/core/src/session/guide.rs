//! Plays a guided scenario, and moves between its captions.

use std::time::Duration;

use serde_json::{Value, json};
use synod_error::{ErrorMessage, bail};

use super::Session;
use crate::command::{Command, split};
use crate::error::Error;
use crate::scenario::{Line, Scenario};

/// A scenario that has been played to its end.
pub(super) struct Guide {
    scenario: Scenario,
    captions: Vec<Caption>,
    /// The index of the caption that is shown.
    pub(super) current: usize,
}

struct Caption {
    text: String,
    /// The step at which the caption's commands end.
    step: usize,
    /// The time at which they end. Idle time after the step can make a goal count as missed.
    time: Duration,
}

/// Finds the scenario or the exercise that `words` name among `all`, which belong to `system`.
pub(super) fn choose(
    system: &str,
    all: Vec<Scenario>,
    words: &[&str],
) -> Result<Option<Scenario>, ErrorMessage> {
    let value =
        |name: &str| words.iter().rev().find_map(|word| word.strip_prefix(name)?.strip_prefix('='));
    let mut kinds = ["exercise", "scenario"].into_iter();
    let Some((kind, name)) = kinds.find_map(|kind| Some((kind, value(kind)?))) else {
        return Ok(None);
    };
    let mut all: Vec<_> = all.into_iter().filter(|scenario| scenario.kind() == kind).collect();
    let Some(position) = all.iter().position(|scenario| scenario.name == name) else {
        let names: Vec<&str> = all.iter().map(|scenario| scenario.name.as_str()).collect();
        let names = if names.is_empty() { "none".into() } else { names.join(", ") };
        bail!("there is no {kind} {name:?}; {system} has {names}");
    };

    let scenario = all.swap_remove(position);
    if scenario.exercise.is_some() && words.len() > 1 {
        bail!("the exercise {name} has fixed settings");
    }
    if let Some(rule) = value("without").filter(|rule| scenario.rule.as_deref() != Some(rule)) {
        bail!("the scenario {name} has no switch for the rule {rule}");
    }
    Ok(Some(scenario))
}

impl Session {
    /// Puts all steps of a scenario on the timeline, and goes to its first caption. An exercise
    /// begins after its last step instead.
    pub(super) fn play(&mut self, scenario: Scenario) -> Result<(), Error> {
        let mut captions: Vec<Caption> = Vec::new();
        self.narrates = false;
        for line in scenario.lines(self.setup.values()["without"].is_null()) {
            match line {
                Line::Caption(text) => {
                    captions.push(Caption { text: text.into(), step: 0, time: Duration::ZERO });
                }
                Line::Commands(number, text) => self.play_line(text).map_err(|error| {
                    let (kind, name) = (scenario.kind(), &scenario.name);
                    let message = format!("{kind} {name}, at `{text}` in line {number}: {error}");
                    Error { message, ..error }
                })?,
            }
            if let Some(caption) = captions.last_mut() {
                caption.step = self.position;
                caption.time = self.cluster.now();
            }
        }
        self.narrates = true;
        self.provided = self.steps.len();

        let no_caption = || format!("{} has no line of text, which begins with >", scenario.name);
        let first = captions.first().ok_or_else(no_caption)?.step;
        if scenario.exercise.is_some() {
            return self.begin_exercise(
                scenario,
                captions.into_iter().map(|caption| caption.text).collect(),
            );
        }
        self.guide = Some(Guide { scenario, captions, current: 0 });
        self.replay(first)?;
        self.goto_caption(1)
    }

    fn play_line(&mut self, text: &str) -> Result<(), Error> {
        for (name, words) in split(text) {
            // Captions are tied to steps, which going back would discard.
            let command @ Command::Control(_) = self.parse(name, &words)? else {
                return Err(format!("a scenario cannot use `{name}`").into());
            };
            self.run(&command)?;
        }
        Ok(())
    }

    /// The guide, unless the user has left it.
    fn followed(&self) -> Option<&Guide> {
        self.guide.as_ref().filter(|_| !self.has_left)
    }

    /// The number of the caption that is shown, if the position is at its end.
    pub(super) fn reached_caption(&self) -> Option<usize> {
        let guide = self.followed()?;
        let Caption { step, time, .. } = guide.captions[guide.current];
        (step == self.position && time <= self.cluster.now()).then_some(guide.current + 1)
    }

    /// Goes to a caption, counted from 1, or to the last one.
    pub(super) fn goto_caption(&mut self, number: usize) -> Result<(), Error> {
        let guide = self.followed().ok_or("no scenario is being followed; open one")?;
        let index = number.clamp(1, guide.captions.len()) - 1;
        let Caption { step, time, .. } = guide.captions[index];
        if step != self.position || time < self.cluster.now() {
            self.goto(step)?;
        }
        self.cluster.advance_to(time);
        self.guide.iter_mut().for_each(|guide| guide.current = index);
        Ok(())
    }

    pub(super) fn next(&mut self) -> Result<(), Error> {
        match self.followed().map(|guide| (guide.current + 1, &guide.captions)) {
            Some((shown, captions)) if self.position < captions[shown - 1].step => {
                self.goto_caption(shown)
            }
            Some((shown, captions)) if shown < captions.len() => self.goto_caption(shown + 1),
            _ => self.next_notable(),
        }
    }

    pub(super) fn previous(&mut self) -> Result<(), Error> {
        match self.followed().map(|guide| (guide.current, guide.captions[guide.current].step)) {
            Some((current, end)) if self.position > end => self.goto_caption(current + 1),
            Some((current, _)) => self.goto_caption(current),
            None => self.goto(self.story.notable_before(self.position)),
        }
    }

    /// Shows the caption whose commands include the step at the position.
    pub(super) fn follow_position(&mut self) {
        let position = self.position.min(self.provided);
        if let Some(Guide { captions, current, .. }) = &mut self.guide
            && captions[*current].step != position
        {
            *current =
                captions.partition_point(|caption| caption.step < position).min(captions.len() - 1);
        }
    }

    pub(super) fn guide_json(&self) -> Value {
        let Some(guide) = &self.guide else { return Value::Null };
        let captions = guide
            .captions
            .iter()
            .map(|Caption { text, step, .. }| json!({ "text": text, "step": step }));
        let mut scenario = guide.scenario.to_json();
        scenario["captions"] = captions.collect();
        scenario["caption"] = (guide.current + 1).into();
        scenario["following"] = self.followed().is_some().into();
        scenario
    }
}
