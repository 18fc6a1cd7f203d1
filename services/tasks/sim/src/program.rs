//! The programs that simulated apps run. An app's `json` names its program.

use synod_tasks_core::{AppSpec, UpdateSettings};

use crate::app;

/// The behaviour of a task with a health check.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Program {
    /// Passes its check soon after its start.
    Good,
    /// Fails soon after its start.
    Crashing,
    /// Runs, but never passes its check.
    Hanging,
}

impl Program {
    /// An app of this program. Different `build`s are different versions.
    pub fn app(self, name: &str, instances: u32, build: u64) -> AppSpec {
        let json = format!(r#"{{"program":"{self:?}","build":{build}}}"#).into();
        AppSpec { json, ..app(name, instances) }
    }

    /// The program of a `TaskInfo`; `None` for a task without a health check.
    pub(crate) fn of(json: &str) -> Option<Self> {
        let name = json.strip_prefix(r#"{"program":""#)?.split('"').next()?;
        [Self::Good, Self::Crashing, Self::Hanging]
            .into_iter()
            .find(|program| format!("{program:?}") == name)
    }
}

/// Update settings with times that suit a simulation.
pub fn settings(parallel: u32, max_unavailable: u32) -> UpdateSettings {
    let mut settings = UpdateSettings::default();
    (settings.parallel, settings.max_unavailable) = (parallel, max_unavailable);
    (settings.min_healthy_ms, settings.deadline_ms, settings.unlist_ms) = (300, 6_000, 600);
    settings
}
