//! The parts of backups that come from the node's configuration.

use std::sync::OnceLock;

use synod_lifecycle::ServiceHealth;
use synod_rights::BACKUP;

use super::ScheduleHealth;
use super::format::NodeSettings;

/// Set once, so that all backups of a run have the same settings.
#[derive(Default)]
pub(crate) struct Configured(OnceLock<Values>);

struct Values {
    settings: NodeSettings,
    restored_from: Option<String>,
    schedule: Option<ScheduleHealth>,
}

impl Configured {
    pub(crate) fn set(
        &self,
        settings: NodeSettings,
        restored_from: Option<String>,
        schedule: Option<ScheduleHealth>,
    ) {
        self.0.get_or_init(|| Values { settings, restored_from, schedule });
    }

    /// The report on scheduled backups, under the name that it has among the services.
    pub(crate) fn health(&self) -> Option<(String, ServiceHealth)> {
        let schedule = self.0.get()?.schedule.as_ref()?;
        let mut report = ServiceHealth::default();
        report.health = schedule();
        Some((BACKUP.to_owned(), report))
    }

    pub(crate) fn restored_from(&self) -> Option<String> {
        self.0.get()?.restored_from.clone()
    }

    pub(crate) fn settings(&self) -> Option<&NodeSettings> {
        Some(&self.0.get()?.settings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_configuration_counts() {
        let configured = Configured::default();
        configured.set(NodeSettings::default(), Some("monday".into()), None);
        configured.set(NodeSettings::default(), None, Some(Box::new(Default::default)));
        assert!(configured.restored_from().is_some() && configured.health().is_none());
    }
}
