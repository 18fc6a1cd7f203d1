//! Injected bugs: a simulation with one safety rule disabled, to show that the checks would find
//! it.

use synod_engine::Without;
use synod_sim::{Plan, Run};

use super::Subject;

/// The safety rule that a simulation disables, if any.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Injected {
    /// No rule is disabled. Servers run this way.
    #[default]
    Nothing,
    /// A rule of the protocol, by its number in [`Subject::rules`].
    Protocol(usize),
    /// A rule of the service on it, by its number in [`Subject::service_rules`].
    Service(usize),
}

impl Injected {
    /// All faults that can be injected in this.
    pub fn all(of: Subject) -> impl Iterator<Item = Self> {
        let protocol = (0..of.rules().len()).map(Self::Protocol);
        protocol.chain((0..of.service_rules().len()).map(Self::Service))
    }

    /// The fault of not keeping the rule called `name`, or none for `nothing`; `None` if there is no
    /// such rule.
    pub fn named(of: Subject, name: &str) -> Option<Self> {
        if name == NOTHING {
            return Some(Self::Nothing);
        }
        Self::all(of).find(|injected| injected.name(of) == name)
    }

    /// The name of the disabled rule.
    pub fn name(self, of: Subject) -> &'static str {
        match self {
            Self::Nothing => NOTHING,
            Self::Protocol(number) => of.rules()[number],
            Self::Service(number) => of.service_rules()[number],
        }
    }

    /// A description of the disabled rule.
    pub fn meaning(self, of: Subject) -> &'static str {
        let meaning = match self {
            Self::Nothing => "",
            Self::Protocol(number) => of.meanings()[number],
            Self::Service(number) => of.service_meanings()[number],
        };
        meaning.trim()
    }

    /// The rules that the protocol keeps, and those that the service on it keeps.
    pub fn rules(self, of: Subject) -> (Without, Without) {
        match self {
            Self::Nothing => (Without::default(), Without::default()),
            Self::Protocol(number) => (without(of.rules(), number), Without::default()),
            Self::Service(number) => (Without::default(), without(of.service_rules(), number)),
        }
    }

    /// Runs `plan` with this fault.
    pub(super) fn run(self, of: Subject, plan: Plan) -> Run {
        match of {
            Subject::Log(engine, service) => {
                let (log_rules, service_rules) = self.rules(of);
                (service.run)(engine, plan, log_rules, service_rules)
            }
            Subject::Alone(trial) if self == Self::Nothing => trial.run(plan),
            Subject::Alone(trial) => trial.run_without(self.rules(of).0, plan),
        }
    }
}

/// All of these rules but the one of this number.
fn without(rules: &[&str], number: usize) -> Without {
    Without::named(rules, &rules[number..=number]).expect("a rule's own name")
}

const NOTHING: &str = "nothing";
