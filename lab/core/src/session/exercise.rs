//! An exercise: a prepared run that the student continues until a goal holds.
//!
//! The session itself refuses what the exercise forbids. A link that opens is therefore a legal
//! answer, and grading only has to read the state at its end.

use serde_json::{Value, json};
use synod_error::{ErrorMessage, bail};

use super::Session;
use crate::condition::Condition;
use crate::error::Error;
use crate::moves::Move;
use crate::scenario::{Scenario, keyword};

/// The commands of all systems that an exercise can forbid. Each is the first word of a move.
const FAULTS: &[&str] = &[
    "drop",
    "duplicate",
    "delay",
    "fire",
    "crash",
    "restart",
    "pause",
    "hold",
    "partition",
    "isolate",
    "chain",
    "star",
    "cut",
    "set",
];

/// The exercise that is open.
pub(super) struct Task {
    scenario: Scenario,
    /// The paragraphs of the task.
    text: Vec<String>,
    /// Each goal, with the sentence that the student sees.
    goals: Vec<(String, Condition)>,
    forbidden: Vec<String>,
    /// The last step of the preparation. The student cannot go back before it.
    pub(super) first_step: usize,
}

impl Task {
    /// Refuses a move that the exercise forbids.
    pub(super) fn permit(&self, next: &Move) -> Result<(), ErrorMessage> {
        let command = next.to_string();
        let (name, _) = keyword(&command);
        // `timeout` fires the timers of all followers.
        let name = if name == "timeout" && !self.forbidden.iter().any(|own| own == name) {
            "fire"
        } else {
            name
        };
        // `given` writes any log to a disk, which would solve every exercise about logs.
        if name == "given" || self.forbidden.iter().any(|forbidden| forbidden == name) {
            bail!("the exercise {} does not allow `{name}`", self.scenario.name);
        }
        Ok(())
    }
}

impl Session {
    /// Begins an exercise at the end of its preparation, which has been played.
    pub(super) fn begin_exercise(
        &mut self,
        scenario: Scenario,
        text: Vec<String>,
    ) -> Result<(), Error> {
        let exercise = scenario.exercise.clone().unwrap_or_default();
        let actions = self.setup.spec().actions.iter().map(|action| action.name);
        let known: Vec<&str> = FAULTS.iter().copied().chain(actions).collect();
        if let Some(name) = exercise.forbidden.iter().find(|name| !known.contains(&name.as_str())) {
            return Err(format!("`forbid` takes {}, and not {name:?}", known.join(", ")).into());
        }

        let mut goals = Vec::new();
        for goal in exercise.goals {
            let (goal, sentence) = match goal.split_once(" > ") {
                Some((goal, sentence)) => (goal, sentence.trim().trim_end_matches('.').to_owned()),
                None => (goal.as_str(), format!("The condition `{goal}` holds")),
            };
            let words = self.in_own_words("expect", &goal.split_whitespace().collect::<Vec<_>>());
            let words: Vec<&str> = words.iter().map(String::as_str).collect();
            goals.push((sentence, Condition::parse("goal", &words)?));
        }

        let first_step = self.position;
        self.task = Some(Task { scenario, text, goals, forbidden: exercise.forbidden, first_step });
        self.replay(first_step)
    }

    pub(super) fn exercise_json(&self) -> Value {
        let Some(task) = &self.task else { return Value::Null };
        let failure = task.scenario.breaks.iter().map(|name| {
            let is_goal = self.setup.spec().goals.iter().any(|goal| goal.name == name);
            let (noun, verb) = if is_goal { ("goal", "missed") } else { ("invariant", "broken") };
            (format!("The {noun} \"{name}\" is {verb}"), self.failed().contains(&name.as_str()))
        });
        // A goal may name a node that the student has yet to start, so an error means "not yet".
        let goals = task
            .goals
            .iter()
            .map(|(sentence, goal)| (sentence.clone(), goal.mismatch(&*self.cluster) == Ok(None)));
        let checks: Vec<(String, bool)> = failure.chain(goals).collect();

        let mut exercise = task.scenario.to_json();
        exercise["task"] = json!(task.text);
        exercise["forbidden"] = json!(task.forbidden);
        exercise["first_step"] = task.first_step.into();
        exercise["solved"] = checks.iter().all(|(_, holds)| *holds).into();
        exercise["checks"] =
            checks.iter().map(|(text, holds)| json!({ "text": text, "holds": holds })).collect();
        exercise
    }
}
