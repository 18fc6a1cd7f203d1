//! A session: one system, the timeline of its moves, and a position on that timeline.
//!
//! The cluster always has the state at the position. Going back builds a new cluster and repeats
//! the moves. Only the last steps before the position are narrated, which keeps a replay fast.

mod exercise;
mod goals;
mod guide;
mod link;
mod names;
mod state;
mod story;

use std::time::Duration;

use serde_json::Value;
use synod_engine::{NodeId, SmallMap, Violation};
use synod_error::ErrorMessage;
use synod_sim::Verdict;

use crate::cluster::{Cluster, Outcome};
use crate::command::Command;
use crate::control::{Control, Stepper};
use crate::course::Course;
use crate::error::Error;
use crate::moves::Move;
use crate::spec::{Setup, Spec};
use crate::words::{MAX_CLOCK, MAX_TIME};
use exercise::Task;
use goals::GoalHistory;
use guide::Guide;
use story::{STORY_STEPS, Story};

/// Limit on the length of a timeline.
pub(crate) const MAX_STEPS: usize = 100_000;
/// Limit on the steps that one request performs, including replays.
pub(crate) const MAX_WORK: usize = 4 * MAX_STEPS;
/// Limit on the steps of `next` outside a scenario.
const MAX_ROUTINE_STEPS: usize = 300;

pub(crate) struct Session {
    setup: Setup,
    /// The command that opened this session.
    opening: String,
    cluster: Box<dyn Cluster>,
    steps: Vec<Step>,
    /// The number of steps that the cluster has performed.
    position: usize,
    /// The number of steps that a scenario or a recording provided, and that remain.
    provided: usize,
    /// Whether the user has left the provided steps.
    has_left: bool,
    /// The first violation of each invariant, with its step.
    broken: Vec<(usize, Violation)>,
    goals: GoalHistory,
    story: Story,
    guide: Option<Guide>,
    task: Option<Task>,
    /// The view of each node at the last `state`, and the different view before that.
    views: SmallMap<NodeId, (Value, Value)>,
    /// The panic of the step that would follow the last one.
    halted: Option<String>,
    /// Whether new steps are narrated.
    narrates: bool,
    /// The number of steps that the current request may still perform.
    pub(crate) work_left: usize,
}

struct Step {
    at: Duration,
    /// Whether time was moved forward to `at` by a command, and not by the move itself.
    sets_clock: bool,
    performed: Move,
    /// The sentence of the user's move, if any.
    action: Option<String>,
    /// The time after the move.
    end: Duration,
}

impl Session {
    /// Opens a system. `words` are settings and, optionally, `scenario=NAME` or `exercise=NAME`.
    pub(crate) fn open(
        spec: Spec,
        course: &Course,
        words: &[&str],
        work_left: usize,
    ) -> Result<Self, Error> {
        let origin = spec.origin.map(|origin| format!("from={origin}"));
        let opening = ["open", spec.name].into_iter().chain(origin.as_deref());
        let opening: Vec<&str> = opening.chain(words.iter().copied()).collect();
        let scenario = guide::choose(spec.name, course.all_of(&spec), words)?;
        let preset = scenario.iter().flat_map(|scenario| &scenario.settings).map(String::as_str);
        let is_setting =
            |word: &&str| !word.starts_with("scenario=") && !word.starts_with("exercise=");
        let settings: Vec<&str> = preset.chain(words.iter().copied().filter(is_setting)).collect();
        let setup = Setup::parse(spec, &settings)?;
        let cluster =
            Verdict::guard(|| (spec.open)(&setup)).map_err(|panic| panic.to_string())??;
        let mut session = Self {
            setup,
            opening: opening.join(" "),
            cluster,
            steps: Vec::new(),
            position: 0,
            provided: 0,
            has_left: false,
            broken: Vec::new(),
            goals: GoalHistory::default(),
            story: Story::default(),
            guide: None,
            task: None,
            views: SmallMap::new(),
            halted: None,
            narrates: true,
            work_left,
        };
        let outcome = session.cluster.take_outcome();
        session.note_new_step(None, outcome);
        if let Some(scenario) = scenario {
            session.play(scenario)?;
        } else if session.is_recorded() {
            session.narrates = false;
            while session.forward()? {}
            session.narrates = true;
            session.provided = session.position;
            session.replay(session.position)?;
        }
        Ok(session)
    }

    /// Parses a command, which may use the names that the page shows.
    pub(crate) fn parse(&self, name: &str, words: &[&str]) -> Result<Command, ErrorMessage> {
        let words = self.in_own_words(name, words);
        Command::parse(name, &words.iter().map(String::as_str).collect::<Vec<_>>())
    }

    pub(crate) fn spec(&self) -> &Spec {
        self.setup.spec()
    }

    pub(crate) fn run(&mut self, command: &Command) -> Result<(), Error> {
        if self.cluster.now() > MAX_CLOCK - 2 * MAX_TIME && matches!(command, Command::Control(_)) {
            return Err(
                "the run has reached its limit of virtual time; go back, or start again".into()
            );
        }
        let bounded = |count: u64| count.min(MAX_STEPS as u64 + 1) as usize;
        match command {
            Command::State => {}
            Command::Control(Control::Step(count)) => self.step(bounded(*count))?,
            Command::Back(count) => self.goto(self.position.saturating_sub(bounded(*count)))?,
            Command::Goto(step) if bounded(*step) > self.steps.len() => {
                return Err(format!("the last step is {}", self.steps.len()).into());
            }
            Command::Goto(step) => self.goto(bounded(*step))?,
            Command::Next => self.next()?,
            Command::Previous => self.previous()?,
            Command::Caption(caption) => self.goto_caption(bounded(*caption))?,
            Command::Leave => {
                self.branch();
                self.has_left |= !self.is_recorded();
            }
            Command::Control(control) => control.run(self)?,
        }
        self.follow_position();
        Ok(())
    }

    /// A value that differs after any change of the run or of the position.
    pub(crate) fn version(&self) -> impl PartialEq + use<> {
        let caption = self.guide.as_ref().map(|guide| guide.current);
        (self.work_left, self.steps.len(), self.cluster.now(), caption, self.has_left)
    }

    fn is_recorded(&self) -> bool {
        self.cluster.rewound().is_some()
    }

    fn step(&mut self, count: usize) -> Result<(), Error> {
        let narrates = self.narrates;
        let mut result = Ok(true);
        for left in (0..count).rev() {
            self.narrates = narrates && left < STORY_STEPS;
            if left == 0 && narrates && self.views.is_empty() {
                self.refresh_views();
            }
            result = self.forward();
            if result != Ok(true) {
                break;
            }
        }
        self.narrates = narrates;
        match result? {
            // The run ended before the steps that would have been narrated.
            false if count > STORY_STEPS => self.replay(self.position),
            _ => Ok(()),
        }
    }

    fn next_notable(&mut self) -> Result<(), Error> {
        for _ in 0..MAX_ROUTINE_STEPS {
            if !self.forward()? || self.story.is_notable(self.position) {
                break;
            }
        }
        Ok(())
    }

    fn goto(&mut self, target: usize) -> Result<(), Error> {
        let target = target.max(self.task.as_ref().map_or(0, |task| task.first_step));
        if target > self.position { self.repeat_until(target) } else { self.replay(target) }
    }

    /// Builds a new cluster, and repeats the steps up to `target`.
    fn replay(&mut self, target: usize) -> Result<(), Error> {
        self.cluster = match self.cluster.rewound() {
            Some(cluster) => cluster,
            None => (self.setup.spec().open)(&self.setup)?,
        };
        (self.position, self.story) = (0, Story::default());
        self.views.clear();
        self.spend()?;
        let outcome = self.cluster.take_outcome();
        self.narrate(None, outcome);
        self.repeat_until(target)
    }

    fn repeat_until(&mut self, target: usize) -> Result<(), Error> {
        while self.position < target {
            if self.position + 1 == target {
                self.views.clear();
                self.refresh_views();
            }
            self.repeat(self.position + STORY_STEPS >= target)?;
        }
        Ok(())
    }

    /// Performs the next step of the timeline again.
    fn repeat(&mut self, narrates: bool) -> Result<(), Error> {
        self.spend()?;
        let step = &self.steps[self.position];
        self.cluster.narrate(narrates);
        self.cluster.advance_to(step.at);
        let sentence = self.cluster.perform(&step.performed)?;
        let outcome = self.cluster.take_outcome();
        self.position += 1;
        if narrates {
            self.narrate(sentence, outcome);
        }
        Ok(())
    }

    fn spend(&mut self) -> Result<(), Error> {
        let too_much = || format!("a request may take at most {MAX_WORK} steps, including replays");
        self.work_left = self.work_left.checked_sub(1).ok_or_else(too_much)?;
        Ok(())
    }

    /// Discards the steps after the position.
    fn branch(&mut self) {
        if !self.is_recorded() {
            self.steps.truncate(self.position);
            self.broken.retain(|(step, _)| *step <= self.position);
            self.goals.discard_after(self.position);
            self.has_left |= self.position < self.provided;
            self.provided = self.provided.min(self.position);
            self.halted = None;
        }
    }

    /// Records the violations of the step at the position, which has not been performed before.
    fn note_new_step(&mut self, sentence: Option<String>, mut outcome: Outcome) {
        // A checker may panic on a state that already breaks an invariant.
        outcome.violations.extend(Verdict::guard(|| self.cluster.check()).unwrap_or_default());
        for violation in outcome.violations.drain(..) {
            if self.broken.iter().all(|(_, known)| known.invariant != violation.invariant) {
                self.broken.push((self.position, violation));
            }
        }
        self.note_goals();
        if self.narrates {
            self.narrate(sentence, outcome);
        }
    }

    fn narrate(&mut self, action: Option<String>, outcome: Outcome) {
        let broken = self.broken.iter().filter(|(step, _)| *step == self.position);
        let broken: Vec<&Violation> = broken.map(|(_, violation)| violation).collect();
        self.story.add(
            &*self.cluster,
            self.setup.spec().textbook,
            self.position,
            action,
            outcome,
            &broken,
        );
    }

    /// The names of the invariants that are broken at the position, and of the missed goals.
    pub(crate) fn failed(&self) -> Vec<&'static str> {
        let broken = self.broken.iter().filter(|(step, _)| *step <= self.position);
        broken.map(|(_, violation)| violation.invariant).chain(self.missed_goals()).collect()
    }
}

impl Stepper for Session {
    fn cluster(&self) -> &dyn Cluster {
        &*self.cluster
    }

    fn perform(&mut self, next: Move) -> Result<(), Error> {
        if self.position == MAX_STEPS {
            return Err(
                format!("a run has at most {MAX_STEPS} steps; go back, or start again").into()
            );
        }
        if self.is_recorded() && self.position < self.steps.len() {
            return Err("a recorded run can be stepped, but not changed".into());
        }
        if let Some(task) = &self.task {
            task.permit(&next)?;
        }
        if let Move::Set(name, value) = &next {
            self.setup.parse_live(name, value)?;
        }
        let before = self.cluster.now();
        self.cluster.narrate(self.narrates);
        let sentence = match Verdict::guard(|| self.cluster.perform(&next)) {
            Ok(performed) => performed?,
            Err(panic) => {
                self.replay(self.position)?;
                self.cluster.advance_to(before);
                let message = format!("the protocol cannot continue from this state: it {panic}");
                self.halted = (self.position == self.steps.len()).then(|| message.clone());
                return Err(message.into());
            }
        };
        self.branch();
        let (end, last_end) = (self.cluster.now(), self.steps.last().map(|step| step.end));
        let at = if matches!(next, Move::Due | Move::Deliver(_)) { end } else { before };
        let sets_clock = at == before && last_end.unwrap_or_default() < before;
        self.steps.push(Step { at, sets_clock, performed: next, action: sentence.clone(), end });
        self.position += 1;
        let outcome = self.cluster.take_outcome();
        self.note_new_step(sentence, outcome);
        self.spend()
    }

    /// Repeats the next step of the timeline, or adds what is due. Returns false if nothing is.
    fn forward(&mut self) -> Result<bool, Error> {
        if self.position < self.steps.len() {
            self.repeat(self.narrates)?;
            return Ok(true);
        }
        if self.halted.is_some() || self.cluster.next_due().is_none() {
            return Ok(false);
        }
        match self.perform(Move::Due) {
            Err(_) if self.halted.is_some() => Ok(false),
            result => result.map(|()| true),
        }
    }

    fn next_time(&self) -> Option<Duration> {
        let due = || self.cluster.next_due().filter(|_| self.halted.is_none());
        self.steps.get(self.position).map(|step| step.at).or_else(due)
    }

    fn advance_to(&mut self, time: Duration) {
        let limit = self.steps.get(self.position).map(|step| step.at);
        match limit {
            Some(limit) if time <= limit => {}
            _ if self.is_recorded() || limit.is_none() && self.halted.is_some() => return,
            Some(_) => self.branch(),
            None => {}
        }
        self.cluster.advance_to(time);
    }
}
