//! The results of all checks, with each finding related to its probable cause.

use std::collections::BTreeMap;

use serde::Serialize;
use synod_cli::usage::Usage;
use synod_http::founding::{BLOCKED, SPLIT};

use super::{CHECKS, Examined, services};
use crate::finding::Finding;

// The kinds of the doctor's own findings. All other kinds are those of the services' problems.
pub(super) const NODE_DOWN: &str = "node_down";
pub(super) const NODE_CUT_OFF: &str = "node_cut_off";
pub(super) const DISK_SCARCE: &str = "disk_scarce";
pub(super) const NO_LEADER: &str = "no_leader";
pub(super) const ELECTION: &str = "election";

/// The kinds of findings that a missing member causes.
const WITHOUT_A_NODE: &[&str] = &[
    NO_LEADER,
    ELECTION,
    super::replicas::NOT_COMPARED,
    "no_report",
    "agents_gone",
    "agents_unreachable",
    "instances_missing",
    "chunk_servers_down",
    "chunks_lost",
    "chunks_under_replicated",
    "keys_unavailable",
    "repair_blocked",
    "cannot_forward",
    "no_replica",
    "shard_down",
];

/// Each kind of cause with the kinds of its effects, the most basic cause first.
///
/// A kind that is missing here is a finding of its own.
const CAUSES: &[(&str, &[&str])] = &[
    (SPLIT, &[NODE_CUT_OFF]),
    (SPLIT, WITHOUT_A_NODE),
    (BLOCKED, &[NODE_CUT_OFF]),
    (BLOCKED, WITHOUT_A_NODE),
    (NODE_DOWN, WITHOUT_A_NODE),
    (NODE_CUT_OFF, WITHOUT_A_NODE),
    (
        DISK_SCARCE,
        &["disk_low", "disk_full", "no_room", "no_space", "agents_refusing", "workers_full"],
    ),
    ("disks_down", &["chunks_lost", "chunks_under_replicated"]),
    ("agents_unreachable", &["instances_missing"]),
];

/// The result of one check: a line of `synod doctor --json`.
#[derive(Serialize)]
pub(super) struct Checked<'a> {
    check: &'a str,
    findings: Vec<Finding>,
    /// The use of resources by node, in the check `cluster`.
    #[serde(skip_serializing_if = "Option::is_none")]
    usage: Option<BTreeMap<u64, Usage<'a>>>,
}

/// The results of the checks, in the order in which they are shown.
pub(super) struct Report<'a> {
    pub(super) checks: Vec<Checked<'a>>,
}

impl<'a> Report<'a> {
    /// Runs all checks except the `skipped` ones.
    pub(super) fn new(examined: &'a Examined, skipped: &[&str]) -> Self {
        let own = CHECKS.iter().filter(|(name, _)| !skipped.contains(name));
        let own = own.map(|(name, check)| (*name, check(examined)));
        let all = own.chain(services::problems(examined));
        let checks = all.map(|(check, findings)| {
            let usage = (check == services::CLUSTER).then(|| examined.usage());
            Checked { check, findings, usage }
        });

        let mut report = Self { checks: checks.collect() };
        for (cause, effects) in CAUSES {
            report.attribute(cause, effects);
        }

        // The usual advice, to recover or replace, would give up data that is only out of sight.
        for finding in report.checks.iter_mut().flat_map(|checked| &mut checked.findings) {
            if matches!(finding.cause, Some(SPLIT | BLOCKED)) {
                finding.advice = "check again when all nodes run with their volumes".into();
            }
        }
        report
    }

    /// Marks the findings that those of the kind `cause` explain.
    fn attribute(&mut self, cause: &'static str, effects: &[&str]) {
        let Some(level) = self.causes(cause).map(|finding| finding.level).max() else { return };
        for finding in self.checks.iter_mut().flat_map(|checked| &mut checked.findings) {
            let is_effect = finding.kind.as_deref().is_some_and(|kind| effects.contains(&kind));
            // A problem must not hide below a warning, such as that of a planned restart.
            if is_effect && finding.level <= level {
                finding.cause.get_or_insert(cause);
            }
        }
    }

    /// All findings, each with the name of its check.
    fn findings(&self) -> impl Iterator<Item = (&str, &Finding)> {
        self.checks
            .iter()
            .flat_map(|checked| checked.findings.iter().map(|finding| (checked.check, finding)))
    }

    /// The findings of this kind that are not effects themselves.
    fn causes(&self, kind: &str) -> impl Iterator<Item = &Finding> {
        let findings = self.findings().map(|(_, finding)| finding);
        findings
            .filter(move |finding| finding.cause.is_none() && finding.kind.as_deref() == Some(kind))
    }

    pub(super) fn has_problem(&self) -> bool {
        self.findings().any(|(_, finding)| finding.is_problem())
    }

    /// The report for a terminal. A check whose findings are all effects has no line of its own.
    pub(super) fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for Checked { check, findings, .. } in &self.checks {
            if findings.is_empty() {
                lines.push(format!("ok       {check}"));
            }
            for finding in findings.iter().filter(|finding| finding.cause.is_none()) {
                lines.push(finding.headline(check));
                lines.push(format!("         {}", finding.advice));

                // Two dead nodes share their effects, which follow the last of them.
                let Some(kind) = &finding.kind else { continue };
                if self.causes(kind).last().is_some_and(|last| std::ptr::eq(last, finding)) {
                    lines.extend(self.effect_lines(kind));
                }
            }
        }
        lines
    }

    fn effect_lines(&self, cause: &str) -> Vec<String> {
        let effects = self.findings().filter(|(_, finding)| finding.cause == Some(cause));
        let mut effects = effects.peekable();
        let mut lines = Vec::from_iter(effects.peek().map(|_| "         probable effects:".into()));
        while let Some((check, effect)) = effects.next() {
            lines.push(format!("           {}", effect.headline(check)));

            // A problem may need more than the cause's advice, if the node is lost for good. Without
            // a majority every service has the same advice, which is printed once.
            let is_repeated = effects.peek().is_some_and(|(_, next)| next.advice == effect.advice);
            if effect.is_problem() && !is_repeated {
                lines.push(format!("                    {}", effect.advice));
            }
        }
        lines
    }
}
