//! The reasons for which a run fails or ends early.

use std::io;

use crate::Verdict;

/// Why a program failed a test.
#[derive(Clone, Debug)]
pub(crate) struct Problem {
    pub(crate) verdict: Verdict,
    /// The kind of problem in a few words. Shrinking keeps it the same.
    pub(crate) name: &'static str,
    pub(crate) text: String,
    /// The operations that prove the problem, by their index in the history, each with a remark.
    pub(crate) operations: Vec<(usize, String)>,
    /// The steps that prove the problem, each with a description.
    pub(crate) steps: Vec<(usize, String)>,
    /// The last lines that the node wrote to standard error.
    pub(crate) log: Vec<String>,
}

impl Problem {
    pub(crate) fn new(verdict: Verdict, name: &'static str, text: impl Into<String>) -> Box<Self> {
        let text = text.into();
        Box::new(Self { verdict, name, text, operations: vec![], steps: vec![], log: vec![] })
    }

    /// A safety violation that these operations prove.
    pub(crate) fn violation(
        name: &'static str,
        text: impl Into<String>,
        operations: impl IntoIterator<Item = usize>,
    ) -> Box<Self> {
        let mut problem = Self::new(Verdict::Violation, name, text);
        problem.operations = operations.into_iter().map(|index| (index, String::new())).collect();
        problem
    }

    /// Whether the program may only have been too slow. The named violations are found by reads
    /// after the recovery time.
    pub(crate) fn rests_on_deadline(&self) -> bool {
        let names = [
            "the program hangs",
            "not available enough",
            "lost value",
            "lost message",
            "wrong sum",
        ];
        self.verdict == Verdict::Stalled || names.contains(&self.name)
    }

    /// A program that does not follow the protocol.
    pub(crate) fn program(name: &'static str, text: impl Into<String>) -> Box<Self> {
        Self::new(Verdict::BrokenProgram, name, text)
    }
}

/// Why a run ended before its checks.
#[derive(Debug)]
pub(crate) enum Stop {
    Problem(Box<Problem>),
    /// A run in real time found a program that asks for virtual time.
    WantsVirtualTime,
    /// A run in virtual time found a program that does not ask for it.
    RealTimeOnly,
    /// The run reached the number of steps that the shrinker allows.
    StepLimit,
    /// A directed schedule ends early. Its history is still checked.
    Missed,
    Interrupted,
    Io(io::Error),
}

impl From<Box<Problem>> for Stop {
    fn from(problem: Box<Problem>) -> Self {
        Self::Problem(problem)
    }
}

impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

/// Shortens a text of the tested program, and replaces the control characters in it.
pub(crate) fn clip(text: &str, max_chars: usize) -> String {
    let printable = |character: char| if character.is_control() { ' ' } else { character };
    let mut characters = text.chars();
    let mut clipped: String = characters.by_ref().take(max_chars).map(printable).collect();
    if characters.next().is_some() {
        clipped.push('…');
    }
    clipped
}
