//! A service's answers to operator commands.

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt::{self, Display};

use serde::{Deserialize, Serialize};

/// Maximum number of names that one [`Problem`] lists.
pub const MAX_AFFECTED: usize = 20;

/// The condition of one service, as one node sees it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Health {
    /// Shown by `status` and `doctor`, and counted in `/metrics`.
    pub problems: Vec<Problem>,
    /// Shown in `/metrics`.
    pub gauges: Vec<Gauge>,
}

/// The report of a node that finds its cluster by itself, without `synod members add`.
#[derive(Serialize, Deserialize)]
pub struct Placement {
    pub node: u64,
    /// The reason why the node is no member yet.
    pub waits: Option<Problem>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Problem {
    /// A stable name for alert rules, such as `chunks_lost`.
    pub kind: String,
    pub severity: Severity,
    /// A description of the problem. Names a node if the problem is local, but no files, keys or apps.
    pub what: String,
    pub advice: String,
    /// The first [`MAX_AFFECTED`] files, keyspaces or apps. Empty for callers who may not read them.
    pub affected: Vec<String>,
    /// The number of affected files, keyspaces or apps, listed or not.
    pub affected_count: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Severity {
    /// The service works, but is at risk.
    Warning,
    /// Something does not work, or data is unavailable.
    Error,
}

/// A value for `/metrics`, published as `synod_SERVICE_NAME`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Gauge {
    /// Lower-case letters and underscores, with the unit last.
    pub name: String,
    /// One line that describes the value.
    pub help: String,
    pub value: u64,
}

/// The consequences for one service if a node left now. The default means that it may leave.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Departure {
    /// Units of work until the node is drained. Falls while the drain makes progress, and is 0 only
    /// when the node gets nothing new and all it held is elsewhere.
    pub pending: u64,
    /// The pending work in words, such as "12 chunks to copy", and the reason if it is blocked.
    pub progress: String,
    /// Acknowledged data that no other running node has.
    pub losses: Vec<Problem>,
}

/// The disk space that one service uses on one node, outside the replicated log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct DiskUsage {
    pub used_bytes: u64,
    /// The part that the service can give back without losing live data.
    pub reclaimable_bytes: u64,
}

impl Health {
    pub fn gauge(&mut self, name: &str, help: &str, value: u64) {
        self.gauges.push(Gauge { name: name.into(), help: help.into(), value });
    }
}

impl Problem {
    pub fn error(kind: &str, what: impl Display, advice: impl Display) -> Self {
        Self {
            kind: kind.into(),
            severity: Severity::Error,
            what: what.to_string(),
            advice: advice.to_string(),
            affected: Vec::new(),
            affected_count: 0,
        }
    }

    pub fn warning(kind: &str, what: impl Display, advice: impl Display) -> Self {
        Self { severity: Severity::Warning, ..Self::error(kind, what, advice) }
    }

    /// Lists the first of `count` affected files, keyspaces or apps.
    pub fn affecting(self, count: u64, names: impl IntoIterator<Item = impl Display>) -> Self {
        let affected = names.into_iter().take(MAX_AFFECTED).map(|name| name.to_string());
        Self { affected: affected.collect(), affected_count: count, ..self }
    }
}

/// Formats the problem and the affected names, without the advice. Control characters in names are escaped.
impl Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.what)?;
        for (position, name) in self.affected.iter().enumerate() {
            f.write_str(if position == 0 { ": " } else { ", " })?;
            for letter in name.chars() {
                match letter.is_control() {
                    true => write!(f, "{}", letter.escape_default())?,
                    false => write!(f, "{letter}")?,
                }
            }
        }
        match self.affected_count.saturating_sub(self.affected.len() as u64) {
            more if more > 0 && !self.affected.is_empty() => write!(f, " and {more} more"),
            _ => Ok(()),
        }
    }
}

impl Severity {
    /// The label in `/metrics` and in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Warning => "warning",
            Self::Error => "error",
        }
    }
}

impl Departure {
    pub fn new(pending: u64, progress: impl Display, losses: Vec<Problem>) -> Self {
        Self { pending, progress: progress.to_string(), losses }
    }
}

impl DiskUsage {
    pub fn new(used_bytes: u64, reclaimable_bytes: u64) -> Self {
        Self { used_bytes, reclaimable_bytes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_lists_a_bounded_number_of_names_on_one_line() {
        let lost = Problem::error("lost", "files are lost", "restore them");
        assert_eq!(lost.to_string(), "files are lost");
        let two = lost.clone().affecting(2, ["/a\nb", "/ü"]);
        assert_eq!(two.to_string(), "files are lost: /a\\nb, /ü");
        assert!(lost.affecting(100, 0..).to_string().ends_with(", 19 and 80 more"));
    }
}
