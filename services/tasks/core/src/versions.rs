//! The earlier versions that an app keeps for rollbacks, and its count from before a restore.
//!
//! Both came with feature level 8. Below it, an app has only the [`Fallback`] of its latest update.

use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::deployment::Fallback;
use crate::{App, AppOptions, AppSpec, Restart, RolloutState, Text};

/// Maximum earlier versions of an app. The rollback of a failed update takes one back, and must
/// leave five.
pub const MAX_KEPT_VERSIONS: usize = 6;

/// A version that has worked, and was replaced.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct KeptVersion {
    pub(crate) definition: Fallback,
    /// The app's owner when the version was replaced.
    pub(crate) owner: Option<Text>,
    /// Whether a rollback has left or skipped the version. Only a request by number returns to it.
    is_rejected: bool,
}

/// The state of an app that came with feature level 8.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Kept {
    /// The version that ran last comes first. No two start the same tasks.
    pub(crate) versions: Vec<KeptVersion>,
    /// The number of instances in the backup, until the restored app is scaled.
    pub(crate) former_instances: Option<u32>,
}

impl App {
    /// The number of instances that the app had before a restore, if it has been stopped since.
    pub fn former_instances(&self) -> Option<u32> {
        self.extras.kept.former_instances
    }

    /// The number of instances that a restored copy of the app should get. A job has none, because
    /// it may have ended after the backup, and must not run twice.
    pub fn instances_to_resume(&self) -> Option<u32> {
        let is_running = self.instances > 0 && !self.is_over() && !self.is_job();
        is_running.then_some(self.instances).or(self.former_instances())
    }

    /// The specifications from which tasks may still be started: the current one, the fallback, and
    /// the first `depth` kept versions.
    pub fn specs(&self, depth: usize) -> impl Iterator<Item = &Arc<AppSpec>> {
        let kept = self.extras.kept.versions.iter().take(depth).map(|kept| &kept.definition);
        let earlier = self.fallback().into_iter().chain(kept).map(|earlier| &earlier.spec);
        [&self.spec].into_iter().chain(earlier)
    }

    /// The owners of the app and of its kept versions.
    pub fn owners(&self) -> impl Iterator<Item = &Text> {
        let kept = self.extras.kept.versions.iter().map(|kept| &kept.owner);
        [&self.options().owner].into_iter().chain(kept).flatten()
    }

    /// The versions that a rollback can name, the latest first.
    pub fn earlier_versions(&self) -> Vec<u32> {
        let versions = self.kept_versions().into_iter().map(|kept| kept.definition.version);
        versions.filter(|version| *version != self.version()).collect()
    }

    /// The version at which a rollback ends if it names none.
    pub fn rollback_version(&self) -> Option<u32> {
        if self.is_in(RolloutState::RollingBack) {
            return Some(self.version());
        }
        if let Some(fallback) = self.fallback().filter(|_| self.is_unproven()) {
            return Some(fallback.version);
        }
        // A version that starts the same tasks as the current one would repair nothing.
        let mut kept = self.kept_versions().into_iter().filter(|kept| !kept.is_rejected);
        let other = kept.find(|kept| !kept.definition.spec.has_same_tasks(&self.spec))?;
        Some(other.definition.version)
    }

    /// The definition of an earlier version, if it is still known.
    pub(crate) fn definition_of(&self, version: u32) -> Option<&Fallback> {
        let kept = self.extras.kept.versions.iter().map(|kept| &kept.definition);
        self.fallback().into_iter().chain(kept).find(|earlier| earlier.version == version)
    }

    /// The kept versions, with the fallback of an update from before feature level 8.
    pub(crate) fn kept_versions(&self) -> Vec<KeptVersion> {
        let mut versions = self.extras.kept.versions.clone();
        let is_known = |spec: &AppSpec| {
            self.spec.has_same_tasks(spec)
                || versions.iter().any(|kept| kept.definition.spec.has_same_tasks(spec))
        };
        if let Some(fallback) = self.fallback().filter(|fallback| !is_known(&fallback.spec)) {
            versions.insert(0, self.keep(fallback.clone()));
        }
        versions
    }

    /// The kept versions once an update to `spec` and `options` has started.
    pub(crate) fn kept_after_update(
        &self,
        spec: &AppSpec,
        options: &AppOptions,
    ) -> Vec<KeptVersion> {
        // A rollback cannot add or remove a schedule, and must not replace or repeat a single run.
        let is_periodic = options.schedule.is_some();
        let will_run_once = spec.restart == Restart::Never && !is_periodic;
        if is_periodic != self.is_periodic() || self.runs_once() || will_run_once {
            return Vec::new();
        }
        let mut versions = self.kept_versions();
        // A restart adds no version, so that restarts cannot push the others out.
        let good = self.last_good_version().filter(|good| !good.spec.has_same_tasks(spec));
        let Some(good) = good else { return versions };

        // An update that interrupts another finds the good version kept already, with its own owner.
        let is_kept = versions.iter().any(|kept| kept.definition.version == good.version);
        if good.version == self.version() || !is_kept {
            add(&mut versions, self.keep(good));
        }
        versions
    }

    /// The kept versions once a rollback to `version` has started.
    pub(crate) fn kept_after_rollback(&self, version: u32) -> Vec<KeptVersion> {
        let mut versions = self.kept_versions();
        if let Some(target) = versions.iter().position(|kept| kept.definition.version == version) {
            versions.remove(target);
            versions[..target].iter_mut().for_each(|skipped| skipped.is_rejected = true);
        }
        // The version that is left stays within reach, so that a mistaken rollback can be undone.
        if !self.is_unproven() {
            add(&mut versions, KeptVersion { is_rejected: true, ..self.keep(self.definition()) });
        }
        versions
    }

    fn keep(&self, definition: Fallback) -> KeptVersion {
        KeptVersion { definition, owner: self.options().owner.clone(), is_rejected: false }
    }
}

fn add(versions: &mut Vec<KeptVersion>, latest: KeptVersion) {
    versions.retain(|kept| !kept.definition.spec.has_same_tasks(&latest.definition.spec));
    versions.insert(0, latest);
    versions.truncate(MAX_KEPT_VERSIONS);
}
