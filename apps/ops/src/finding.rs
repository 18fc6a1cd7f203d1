//! The findings of checks, and how they are printed.

use std::fmt::Display;

use serde::Serialize;
use synod_cli::outln;
use synod_rights::CLUSTER;

/// Something that an operator should know.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Finding {
    pub(crate) level: Level,
    /// The observed condition and its location.
    pub(crate) what: String,
    pub(crate) advice: String,
    /// The affected service; `cluster` for a finding about nodes or their machines.
    pub(crate) service: String,
    /// The name by which `doctor` relates this finding to others.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) kind: Option<String>,
    /// The kind of the findings that probably cause this one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) cause: Option<&'static str>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Level {
    /// The cluster works, but is at risk.
    Warning,
    /// Something does not work.
    Problem,
}

impl Finding {
    pub(crate) fn warning(what: impl Display, advice: &str) -> Self {
        Self {
            level: Level::Warning,
            what: what.to_string(),
            advice: advice.to_owned(),
            service: CLUSTER.to_owned(),
            kind: None,
            cause: None,
        }
    }

    pub(crate) fn problem(what: impl Display, advice: &str) -> Self {
        Self { level: Level::Problem, ..Self::warning(what, advice) }
    }

    pub(crate) fn is_problem(&self) -> bool {
        self.level == Level::Problem
    }

    pub(crate) fn of_service(self, service: &str) -> Self {
        Self { service: service.to_owned(), ..self }
    }

    pub(crate) fn of_kind(self, kind: &str) -> Self {
        Self { kind: Some(kind.to_owned()), ..self }
    }

    /// The level, the check and the condition, on one line.
    pub(crate) fn headline(&self, check: &str) -> String {
        let level = if self.is_problem() { "PROBLEM" } else { "warning" };
        // The text may quote a node or a file.
        format!("{level}  {check}: {}", self.what.replace(char::is_control, " "))
    }
}

pub(crate) fn show(check: &str, findings: &[Finding]) {
    if findings.is_empty() {
        outln!("ok       {check}");
    }
    for finding in findings {
        outln!("{}\n         {}", finding.headline(check), finding.advice);
    }
}

/// Warns about an even number of voters.
pub(crate) fn voters(count: usize) -> Option<Finding> {
    (count > 0 && count.is_multiple_of(2)).then(|| {
        let what = format!("{count} voters survive no more failures than {}", count - 1);
        Finding::warning(what, "have an odd number: three survive one failure, five two")
    })
}
