//! The findings of checks, and how they are printed.

use std::fmt::Display;

use serde::Serialize;
use synod_cli::outln;

/// Something that an operator should know.
#[derive(Debug, Serialize)]
pub(crate) struct Finding {
    pub(crate) level: Level,
    /// The observed condition and its location.
    pub(crate) what: String,
    /// The recommended action.
    pub(crate) advice: String,
}

/// The severity of a finding.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Level {
    /// The cluster works, but is at risk.
    Warning,
    /// Something does not work.
    Problem,
}

impl Finding {
    pub(crate) fn warning(what: impl Display, advice: &str) -> Self {
        Self { level: Level::Warning, what: what.to_string(), advice: advice.to_owned() }
    }

    pub(crate) fn problem(what: impl Display, advice: &str) -> Self {
        Self { level: Level::Problem, ..Self::warning(what, advice) }
    }

    pub(crate) fn is_problem(&self) -> bool {
        self.level == Level::Problem
    }
}

/// Prints the findings of the named check.
pub(crate) fn show(check: &str, findings: &[Finding]) {
    if findings.is_empty() {
        outln!("ok       {check}");
    }
    for finding in findings {
        let level = if finding.is_problem() { "PROBLEM" } else { "warning" };
        // The text may quote a node or a file.
        let what = finding.what.replace(char::is_control, " ");
        outln!("{level}  {check}: {what}\n         {}", finding.advice);
    }
}

/// Warns about an even number of voters.
pub(crate) fn voters(count: usize) -> Option<Finding> {
    (count > 0 && count.is_multiple_of(2)).then(|| {
        let what = format!("{count} voters survive no more failures than {}", count - 1);
        Finding::warning(what, "have an odd number: three survive one failure, five two")
    })
}
