//! Checks the observed processes against the guarantees of the cluster manager.
//!
//! 1. A task is started at most once, and only for an instance that was requested.
//! 2. Two tasks of one instance never run at the same time.
//! 3. A task ends only if it was killed by a fault or its app was scaled down. It outlives masters,
//!    agents and nodes.
//! 4. After recovery, each app has its requested number of tasks, and no other task runs.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use synod_error::{ErrorMessage, bail};
use synod_kit::torture::Verdict;

/// The events of a round. All times are from one logical clock.
#[derive(Default, Debug, Serialize)]
pub(super) struct History {
    /// In the order of their invocations.
    pub(super) scales: Vec<Scale>,
    /// In the order of their starts.
    pub(super) runs: Vec<Run>,
}

/// A request that sets an app's number of instances.
#[derive(Debug, Serialize)]
pub(super) struct Scale {
    pub(super) app: String,
    pub(super) instances: u64,
    pub(super) invoked: u64,
    /// `None` if the outcome is unknown: the request may take effect at any later time.
    pub(super) acknowledged: Option<u64>,
}

/// The process of a task, as seen in samples.
#[derive(Debug, Serialize)]
pub(super) struct Run {
    /// The task id: `APP.INSTANCE.SERIAL`.
    pub(super) id: String,
    /// The first sample after the start.
    pub(super) started: u64,
    /// The last sample in which the process was alive.
    pub(super) last_alive: Option<u64>,
    /// The first sample after the end.
    pub(super) ended: Option<u64>,
    /// Whether a fault killed the process.
    pub(super) was_killed: bool,
}

impl Run {
    pub(super) fn new(id: &str, started: u64) -> Self {
        Self { id: id.into(), started, last_alive: None, ended: None, was_killed: false }
    }
}

impl History {
    /// The apps for which a request was acknowledged, or a task has started.
    pub(super) fn started_apps(&self) -> BTreeSet<String> {
        let acknowledged = self.scales.iter().filter(|scale| scale.acknowledged.is_some());
        let with_task = self.runs.iter().filter_map(|run| Some(parse_id(&run.id)?.0));
        acknowledged.map(|scale| &*scale.app).chain(with_task).map(str::to_owned).collect()
    }

    fn scales_by_app(&self) -> BTreeMap<&str, Vec<&Scale>> {
        let mut by_app: BTreeMap<&str, Vec<&Scale>> = BTreeMap::new();
        for scale in &self.scales {
            by_app.entry(&scale.app).or_default().push(scale);
        }
        by_app
    }
}

/// Splits a task id into its app and its instance number.
fn parse_id(id: &str) -> Option<(&str, u64)> {
    let mut parts = id.split('.');
    Some((parts.next()?, parts.next()?.parse().ok()?))
}

/// Checks the first three guarantees.
pub(super) fn check(history: &History) -> Result<(), ErrorMessage> {
    let scales = history.scales_by_app();
    let (mut ids, mut latest) = (BTreeSet::new(), BTreeMap::<_, &Run>::new());
    for run in &history.runs {
        let id = &run.id;
        if !ids.insert(id) {
            bail!("task {id} was started twice");
        }
        let (app, instance) = parse_id(id).ok_or_else(|| format!("{id} is not a task id"))?;
        let scales = scales.get(app).map_or(&[][..], Vec::as_slice);
        if !scales.iter().any(|scale| scale.instances > instance && scale.invoked < run.started) {
            bail!("task {id} was started, but its instance was never requested");
        }
        // The previous task of the instance was alive at this time, so this task was launched later.
        let previous = latest.insert((app, instance), run);
        let launched_after = previous.and_then(|previous| previous.last_alive).unwrap_or(0);
        if let Some(previous) = previous.filter(|_| launched_after >= run.started) {
            bail!("the tasks {} and {id} ran at the same time", previous.id);
        }
        let Some(ended) = run.ended.filter(|_| !run.was_killed) else { continue };
        let removes_it = |scale: &&Scale| {
            let is_late_enough = scale.acknowledged.is_none_or(|at| at > launched_after);
            scale.instances <= instance && scale.invoked < ended && is_late_enough
        };
        if !scales.iter().any(removes_it) {
            bail!("task {id} ended, although its instance was still requested");
        }
    }
    Ok(())
}

/// Checks the fourth guarantee against the master's `counts` of instances, and the ids that it has
/// `reported` as running. A failure counts only if it lasts.
pub(super) fn check_convergence(
    history: &History,
    counts: &BTreeMap<&str, u64>,
    reported: &BTreeSet<&str>,
) -> Result<(), Verdict> {
    let alive = history.runs.iter().filter(|run| run.ended.is_none());
    let alive: BTreeSet<&str> = alive.map(|run| &*run.id).collect();
    for (name, scales) in history.scales_by_app() {
        let count = counts.get(name).copied();
        // The last acknowledged request decides, unless one with an unknown outcome came after it.
        let last = scales.iter().rfind(|scale| scale.acknowledged.is_some());
        let mut unknown = scales.iter().filter(|scale| scale.acknowledged.is_none());
        let requested = last.map(|scale| scale.instances);
        if count != requested && !unknown.any(|scale| Some(scale.instances) == count) {
            let what = format!("{name} has {count:?} instances, but {requested:?} were requested");
            return Err(Verdict::Violation(what));
        }
        let of_app = |id: &&&str| parse_id(id).is_some_and(|(app, _)| app == name);
        let (alive, reported): (Vec<_>, Vec<_>) =
            (alive.iter().filter(of_app).collect(), reported.iter().filter(of_app).collect());
        let count = count.unwrap_or(0);
        let what = format!(
            "{name} needs {count} tasks; the running processes are {alive:?}, and the master \
             reports {reported:?}"
        );
        if alive.iter().any(|id| parse_id(id).is_some_and(|(_, instance)| instance >= count)) {
            return Err(Verdict::Violation(format!("a task is left over: {what}")));
        }
        if alive.len() as u64 != count || alive != reported {
            return Err(Verdict::Stalled(what));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A run that is alive from the sample `from` until the sample `until`, or until the end.
    fn run(id: &str, from: u64, until: Option<u64>) -> Run {
        let ended = until.map(|until| until + 1);
        Run { last_alive: until.or(Some(99)), ended, ..Run::new(id, from) }
    }

    /// An app that has two instances from time 1, one from time 20, and two from time 30.
    fn history(runs: Vec<Run>) -> History {
        let scales = [(1, 2), (20, 1), (30, 2)].map(|(invoked, instances)| Scale {
            app: "web".into(),
            instances,
            invoked,
            acknowledged: Some(invoked + 1),
        });
        History { scales: scales.into(), runs }
    }

    #[test]
    fn repeated_overlapping_unrequested_and_lost_tasks_are_found() {
        let error = |runs| check(&history(runs)).err().map(String::from).unwrap_or_default();
        let first = || run("web.1.2", 5, Some(25));
        assert_eq!(error(vec![run("web.0.1", 5, None), first(), run("web.1.3", 35, None)]), "");
        assert_eq!(error(vec![Run { was_killed: true, ..run("web.0.1", 5, Some(9)) }]), "");
        assert!(error(vec![first(), run("web.1.2", 35, None)]).contains("started twice"));
        assert!(error(vec![first(), run("web.1.3", 25, None)]).contains("at the same time"));
        assert!(error(vec![run("web.2.1", 5, None)]).contains("never requested"));
        for lost in [
            vec![run("web.0.1", 5, Some(25))],
            vec![run("web.1.2", 5, Some(10))],
            vec![first(), run("web.1.3", 35, Some(40))],
        ] {
            assert!(error(lost).contains("still requested"));
        }
    }

    #[test]
    fn missing_and_leftover_tasks_and_lost_requests_are_found() {
        let verdict = |instances: u64, alive: &[&str], reported: &[&str]| {
            let history = history(alive.iter().map(|id| run(id, 5, None)).collect());
            let (counts, reported) =
                ([("web", instances)].into(), reported.iter().copied().collect());
            check_convergence(&history, &counts, &reported).err().unwrap_or(Verdict::Ok).word()
        };
        let ids = ["web.0.1", "web.1.2", "web.2.3"];
        assert_eq!(verdict(2, &ids[..2], &ids[..2]), "ok");
        assert_eq!(verdict(2, &ids[..1], &ids[..2]), "stalled");
        assert_eq!(verdict(2, &ids[..2], &ids[..1]), "stalled");
        assert_eq!(verdict(2, &ids, &ids[..2]), "violation");
        assert_eq!(verdict(1, &ids[..1], &ids[..1]), "violation");
    }
}
