//! The static description of a system, and the settings of one run.

use std::time::Duration;

use serde_json::{Map, Value, json};
use synod_engine::{NodeId, Violation, Without};
use synod_error::{ErrorMessage, message};
use synod_sim::{Mix, Plan, Span, Transport};

use crate::adapter::Adapter;
use crate::cluster::Cluster;
use crate::course::Course;
use crate::scenario::{Scenario, keyword, numbered};
use crate::system::System;
use crate::textbook::Textbook;
use crate::words::number;

/// A system in the lab's table. Write one as `Spec { title: …, ..Spec::of::<S>("name") }`.
#[derive(Clone, Copy, Debug)]
pub struct Spec {
    /// The name in commands and on the command line.
    pub name: &'static str,
    /// The tool whose runs this entry opens, as in `open raft from=swarm`. Such an entry is not in
    /// the catalogue, and lacks the settings `seed` and `latency`.
    pub origin: Option<&'static str>,
    /// The name for people.
    pub title: &'static str,
    /// The heading in the menu.
    pub group: &'static str,
    /// One sentence about the system.
    pub about: &'static str,
    /// The name of the page's module that draws the system.
    pub picture: &'static str,
    /// The settings besides `seed`, `latency` and `without`.
    pub settings: &'static [Setting],
    /// The rules that can be removed. The page offers those that a scenario shows to be needed.
    pub rules: &'static [&'static str],
    /// A description of each rule.
    pub meanings: &'static [&'static str],
    /// The name of each invariant in its violations, and the invariant in words.
    pub invariants: &'static [(&'static str, &'static str)],
    /// The liveness goals, which [`System::unmet_goals`] checks.
    pub goals: &'static [Goal],
    /// The paper, its names, and the differences from it.
    pub textbook: &'static Textbook,
    /// The actions that the page offers.
    pub actions: &'static [Action],
    /// The text of each guided scenario and of each exercise.
    pub scenarios: &'static [&'static str],
    /// The default for the usual delay of a message.
    pub latency_ms: u64,
    /// Builds the system and starts its nodes.
    pub open: fn(&Setup) -> Result<Box<dyn Cluster>, String>,
}

impl Spec {
    /// The entry of the system `S`, without settings, rules, actions and scenarios.
    pub const fn of<S: System + 'static>(name: &'static str) -> Self {
        Self::opened_by(name, |setup| Ok(Adapter::<S>::open(setup)?))
    }

    /// Like [`of`](Self::of), for a cluster that this function builds.
    pub const fn opened_by(
        name: &'static str,
        open: fn(&Setup) -> Result<Box<dyn Cluster>, String>,
    ) -> Self {
        Self {
            name,
            origin: None,
            title: name,
            group: "",
            about: "",
            picture: "nodes",
            settings: &[],
            rules: &[],
            meanings: &[],
            invariants: &[],
            goals: &[],
            textbook: &Textbook::NONE,
            actions: &[],
            scenarios: &[],
            latency_ms: 10,
            open,
        }
    }

    pub fn scenario_names(&self) -> Vec<&'static str> {
        let headers = self.scenarios.iter().flat_map(|text| numbered(text).next());
        let headers = headers.map(|(_, line)| keyword(line));
        headers.filter(|(kind, _)| *kind == "scenario").map(|(_, name)| name).collect()
    }

    pub(crate) fn parsed_scenarios(&self) -> impl Iterator<Item = Scenario> {
        self.scenarios.iter().map(|text| Scenario::parse(numbered(text)))
    }

    /// The names of all invariants and goals.
    pub(crate) fn checks(&self) -> impl Iterator<Item = &'static str> {
        let invariants = self.invariants.iter().map(|(name, _)| *name);
        invariants.chain(self.goals.iter().map(|goal| goal.name))
    }

    fn all_settings(&self) -> impl Iterator<Item = Setting> {
        let common = [
            Setting::number("latency", "Message delay (ms)", 0, 1_000, self.latency_ms),
            Setting::number("seed", "Seed", 0, 999_999, 0),
        ];
        let is_own = self.origin.is_none();
        self.settings.iter().copied().chain(common.into_iter().filter(move |_| is_own))
    }

    pub(crate) fn to_json(self, course: &Course) -> Value {
        let all = course.all_of(&self);
        let rules = self.rules.iter().zip(self.meanings).map(|(name, meaning)| {
            let shown = all.iter().find(|scenario| scenario.rule.as_deref() == Some(name));
            let breaks = shown.and_then(|scenario| scenario.breaks.as_deref());
            let is_liveness = self.goals.iter().any(|goal| Some(goal.name) == breaks);
            json!({
                "name": name,
                "meaning": meaning.trim(),
                "scenario": shown.map(|scenario| &scenario.name),
                "kind": if is_liveness { "liveness" } else { "safety" },
            })
        });
        let of_kind = |kind| -> Value {
            all.iter().filter(|scenario| scenario.kind() == kind).map(Scenario::to_json).collect()
        };
        json!({
            "name": self.name,
            "title": self.title,
            "group": self.group,
            "about": self.about,
            "picture": self.picture,
            "settings": self.all_settings().map(Setting::to_json).collect::<Value>(),
            "rules": rules.collect::<Value>(),
            "actions": self.actions.iter().copied().map(Action::to_json).collect::<Value>(),
            "scenarios": of_kind("scenario"),
            "exercises": of_kind("exercise"),
        })
    }
}

/// A state that a system must reach soon after the last fault.
#[derive(Clone, Copy, Debug)]
pub struct Goal {
    pub(crate) name: &'static str,
    pub(crate) text: &'static str,
    pub(crate) within_ms: u64,
}

impl Goal {
    /// A goal that is missed after `within_ms` without a fault, at the system's usual latency.
    pub const fn new(name: &'static str, text: &'static str, within_ms: u64) -> Self {
        Self { name, text, within_ms }
    }

    /// The report that this goal is not met, for [`System::unmet_goals`].
    pub fn unmet(&self, reason: impl Into<String>) -> Violation {
        Violation { invariant: self.name, detail: reason.into() }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Setting {
    pub(crate) name: &'static str,
    pub(crate) label: &'static str,
    range: Range,
    is_live: bool,
}

#[derive(Clone, Copy, Debug)]
enum Range {
    Number { min: u64, max: u64, default: u64 },
    Choice(&'static [&'static str]),
    Word,
}

impl Setting {
    /// A whole number from `min` to `max`.
    pub const fn number(
        name: &'static str,
        label: &'static str,
        min: u64,
        max: u64,
        default: u64,
    ) -> Self {
        Self { name, label, range: Range::Number { min, max, default }, is_live: false }
    }

    /// One of these words. The first is the default.
    pub const fn choice(
        name: &'static str,
        label: &'static str,
        choices: &'static [&'static str],
    ) -> Self {
        Self { name, label, range: Range::Choice(choices), is_live: false }
    }

    /// Any word, which the system validates itself. The default is empty.
    pub const fn word(name: &'static str) -> Self {
        Self { name, label: name, range: Range::Word, is_live: false }
    }

    /// Lets the command `set` change this setting during a run: see [`System::set`].
    pub const fn live(self) -> Self {
        Self { is_live: true, ..self }
    }

    fn default(self) -> Value {
        match self.range {
            Range::Number { default, .. } => default.into(),
            Range::Choice(choices) => choices[0].into(),
            Range::Word => "".into(),
        }
    }

    fn parse(self, word: &str) -> Result<Value, ErrorMessage> {
        let label = self.label;
        match self.range {
            Range::Number { min, max, .. } => {
                let value = number(word).ok().filter(|value| (min..=max).contains(value));
                value
                    .map(Value::from)
                    .ok_or_else(|| message!("“{label}” must be from {min} to {max}"))
            }
            Range::Choice(choices) if !choices.contains(&word) => {
                Err(message!("“{label}” must be one of {}", choices.join(", ")))
            }
            Range::Choice(_) | Range::Word => Ok(word.into()),
        }
    }

    fn to_json(self) -> Value {
        let mut setting = json!({
            "name": self.name, "label": self.label, "default": self.default(), "live": self.is_live,
        });
        match self.range {
            Range::Number { min, max, .. } => {
                (setting["min"], setting["max"]) = (min.into(), max.into());
            }
            Range::Choice(choices) => setting["choices"] = choices.into(),
            Range::Word => {}
        }
        setting
    }
}

/// An action that the page offers. [`System::act`] performs it.
#[derive(Clone, Copy, Debug)]
pub struct Action {
    pub(crate) name: &'static str,
    pub(crate) label: &'static str,
    pub(crate) is_on_node: bool,
    /// The name and an example of each argument.
    arguments: [Option<(&'static str, &'static str)>; 4],
}

impl Action {
    /// An action whose first word is a node.
    pub const fn on_node(name: &'static str, label: &'static str) -> Self {
        Self { name, label, is_on_node: true, arguments: [None; 4] }
    }

    /// An action on the whole system.
    pub const fn global(name: &'static str, label: &'static str) -> Self {
        Self { is_on_node: false, ..Self::on_node(name, label) }
    }

    /// Adds an argument.
    ///
    /// # Panics
    /// If the action has four arguments already.
    pub const fn with(mut self, argument: &'static str, example: &'static str) -> Self {
        let mut free = 0;
        while self.arguments[free].is_some() {
            free += 1;
        }
        self.arguments[free] = Some((argument, example));
        self
    }

    pub(crate) fn examples(&self) -> impl Iterator<Item = &'static str> {
        self.arguments.iter().flatten().map(|(_, example)| *example)
    }

    fn to_json(self) -> Value {
        let arguments = self.arguments.iter().flatten();
        let arguments =
            arguments.map(|(name, example)| json!({ "name": name, "example": example }));
        json!({
            "name": self.name,
            "label": self.label,
            "on_node": self.is_on_node,
            "arguments": arguments.collect::<Value>(),
        })
    }
}

/// The validated settings of one run.
#[derive(Clone, Debug)]
pub struct Setup {
    spec: Spec,
    values: Map<String, Value>,
    rules: Without,
}

impl Setup {
    /// Parses settings such as `nodes=5`. A later one replaces an earlier one of the same name.
    pub(crate) fn parse(spec: Spec, words: &[&str]) -> Result<Self, ErrorMessage> {
        let defaults = spec.all_settings().map(|setting| (setting.name.into(), setting.default()));
        let mut setup = Self { spec, values: defaults.collect(), rules: Without::default() };
        setup.values.insert("without".into(), Value::Null);
        for word in words {
            let (name, value) =
                word.split_once('=').ok_or_else(|| format!("{word}: a setting is name=value"))?;
            let value = if name == "without" {
                setup.rules = Without::named(spec.rules, &[value]).map_err(|error| {
                    format!("{error}; {} has the rules {}", spec.name, spec.rules.join(", "))
                })?;
                value.into()
            } else {
                setup.setting(name)?.parse(value)?
            };
            setup.values.insert(name.into(), value);
        }
        Ok(setup)
    }

    fn setting(&self, name: &str) -> Result<Setting, ErrorMessage> {
        let setting = self.spec.all_settings().find(|setting| setting.name == name);
        setting.ok_or_else(|| message!("{} has no setting {name:?}", self.spec.name))
    }

    /// Validates the new value of a live setting.
    pub(crate) fn parse_live(&self, name: &str, value: &str) -> Result<Value, ErrorMessage> {
        match self.setting(name)? {
            setting if setting.is_live => setting.parse(value),
            _ => Err(message!("{name} cannot change during a run; give it to open")),
        }
    }

    pub(crate) fn values(&self) -> &Map<String, Value> {
        &self.values
    }

    pub fn spec(&self) -> &Spec {
        &self.spec
    }

    /// The value of a numeric setting.
    ///
    /// # Panics
    /// If the system has no such setting.
    pub fn number(&self, name: &str) -> u64 {
        self.values[name].as_u64().expect("the setting is a number")
    }

    /// The value of a setting that is a word.
    ///
    /// # Panics
    /// If the system has no such setting.
    pub fn choice(&self, name: &str) -> &str {
        self.values[name].as_str().expect("the setting is a word")
    }

    /// The rule that is removed, if any.
    pub fn rules(&self) -> Without {
        self.rules
    }

    /// The seed of all random draws.
    pub fn seed(&self) -> u64 {
        self.values.get("seed").and_then(Value::as_u64).unwrap_or(0)
    }

    /// The nodes from 1 to the setting `nodes`.
    pub fn ids(&self) -> Vec<NodeId> {
        (1..=self.number("nodes")).map(NodeId).collect()
    }

    /// A plan without faults, in which the delay of each link is within 20 % of `latency`.
    pub fn plan(&self, transport: Transport) -> Plan {
        let latency = self.values.get("latency").and_then(Value::as_u64);
        let latency = Duration::from_millis(latency.unwrap_or(0));
        let delay = Span { low: latency * 4 / 5, high: latency * 6 / 5 };
        let mix = Mix { delay, jitter: Span::NONE, ..Mix::CALM };
        Plan { seed: self.seed(), mix, transport, ..Plan::default() }
    }
}
