//! A teacher's file of scenarios and exercises.

use synod_error::{ErrorMessage, bail, message};

use crate::lab::Lab;
use crate::scenario::{Scenario, keyword, numbered};
use crate::spec::Spec;
use crate::verify::check_outcomes;

/// Scenarios and exercises that are added to the built-in ones. The default has none.
#[derive(Clone, Debug, Default)]
pub struct Course {
    pub(crate) scenarios: Vec<Scenario>,
    /// The file without its comments and answers.
    handout: String,
}

/// A mistake in a course's file.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
#[error("line {line}: {message}")]
pub struct CourseError {
    /// The line of the mistake, or the first line of its scenario, counted from 1.
    pub line: usize,
    pub message: String,
}

impl Course {
    /// Parses a file, and checks its headers against `specs`. Nothing is played.
    /// Errors: the first mistake.
    pub fn parse(text: &str, specs: &[Spec]) -> Result<Self, CourseError> {
        let lines: Vec<_> = numbered(text).collect();
        let begins = |line: &str| matches!(keyword(line).0, "scenario" | "exercise");
        let mut course = Self::default();
        for block in lines.chunk_by(|_, (_, next)| !begins(next)) {
            let (line, first) = block[0];
            if !begins(first) {
                let message = "begin with `scenario NAME` or `exercise NAME`".into();
                return Err(CourseError { line, message });
            }

            let scenario = Scenario::parse(block.iter().copied());
            if let Some((line, text)) = scenario.stray_line() {
                let message =
                    format!("`{text}` is no header line, but the header goes on below it");
                return Err(CourseError { line: *line, message });
            }
            course
                .admit(&scenario, specs)
                .map_err(|why| CourseError { line, message: why.into() })?;
            course.scenarios.push(scenario);

            // Comments are left out too, because they may describe an answer.
            for (_, line) in block.iter().filter(|(_, line)| keyword(line).0 != "answer") {
                course.handout.extend([line, "\n"]);
            }
            course.handout.push('\n');
        }
        Ok(course)
    }

    /// Plays each scenario with and without its rule, and each exercise with its answer.
    /// Fails with the first scenario or answer whose outcome differs from its header.
    pub fn check(&self, specs: &[Spec]) -> Result<(), CourseError> {
        let mut lab = Lab::with_course(specs.to_vec(), self.clone());
        for scenario in &self.scenarios {
            check_outcomes(&mut lab, &scenario.system, scenario)
                .map_err(|why| CourseError { line: scenario.line, message: why.into() })?;
        }
        Ok(())
    }

    /// The text for students: the file without its comments and answers.
    pub fn handout(&self) -> &str {
        &self.handout
    }

    /// The names of the exercises, in the order of the file.
    pub fn exercises(&self) -> impl Iterator<Item = &str> {
        let exercises = self.scenarios.iter().filter(|scenario| scenario.exercise.is_some());
        exercises.map(|scenario| scenario.name.as_str())
    }

    /// The names of the exercises without an answer. Nothing shows that these can be solved.
    pub fn unchecked(&self) -> impl Iterator<Item = &str> {
        let lacks_answer = |scenario: &&Scenario| {
            scenario.exercise.as_ref().is_some_and(|exercise| exercise.answer.is_empty())
        };
        self.scenarios.iter().filter(lacks_answer).map(|scenario| scenario.name.as_str())
    }

    /// Whether the course has neither a scenario nor an exercise.
    pub fn is_empty(&self) -> bool {
        self.scenarios.is_empty()
    }

    /// The course's scenarios and exercises of one system, followed by the built-in ones.
    pub(crate) fn all_of(&self, spec: &Spec) -> Vec<Scenario> {
        let is_of_spec = |own: &&Scenario| own.system == spec.name && spec.origin.is_none();
        self.scenarios.iter().filter(is_of_spec).cloned().chain(spec.parsed_scenarios()).collect()
    }

    /// Checks the header of a scenario that is to be added.
    fn admit(&self, scenario: &Scenario, specs: &[Spec]) -> Result<(), ErrorMessage> {
        let Scenario { name, system, .. } = scenario;
        if name.is_empty() || !name.chars().all(|c| c.is_alphanumeric() || "-_.".contains(c)) {
            bail!("the name {name:?} must be one word of letters, digits, - _ and .");
        }

        let listed = || specs.iter().filter(|spec| spec.origin.is_none());
        let Some(spec) = listed().find(|spec| spec.name == system) else {
            let names = listed().map(|spec| spec.name).collect::<Vec<_>>().join(", ");
            bail!("{name} needs a line `system NAME`, with one of {names}");
        };

        // Grades name an exercise without its system, so that name must be unique in the lab.
        let rivals = listed().filter(|other| scenario.exercise.is_some() || other.name == system);
        let mut rivals = rivals.flat_map(|other| self.all_of(other));
        if rivals.any(|other| other.name == *name && other.kind() == scenario.kind()) {
            bail!("the {} {name} exists already; choose another name", scenario.kind());
        }

        if let Some(breaks) = &scenario.breaks
            && !spec.checks().any(|known| known == breaks)
        {
            let names = spec.checks().collect::<Vec<_>>().join("; ");
            bail!("{system} has no invariant or goal {breaks:?}; it has: {names}");
        }
        match (&scenario.exercise, &scenario.rule) {
            (Some(_), Some(rule)) => {
                Err(message!("an exercise has no switch; write `settings without={rule}`"))
            }
            (_, None) if scenario.has_branches() => {
                Err("lines that begin with `with` or `without` need a line `rule NAME`".into())
            }
            (Some(exercise), _) if exercise.goals.is_empty() && scenario.breaks.is_none() => {
                Err("an exercise needs a line `breaks NAME` or `goal CONDITION`".into())
            }
            (None, Some(_)) if scenario.breaks.is_none() => {
                Err("a scenario with a rule needs a line `breaks NAME`: what turns red".into())
            }
            _ => Ok(()),
        }
    }
}
