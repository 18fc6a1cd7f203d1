//! The service and the replicated log of each group in a node's directory.

use serde_json::{Value, json};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::outln;
use synod_engine::{GroupId, SmallMap};
use synod_engines::EngineName;
use synod_runtime::{GroupKind, Lock};

/// The named groups of a directory. A directory without any predates named groups, and has only the
/// key-value store on the directory's log.
pub(crate) struct Kinds {
    /// The log of the directory, and of groups that have no name.
    pub(crate) engine: EngineName,
    groups: SmallMap<GroupId, (String, EngineName, bool)>,
}

impl Kinds {
    /// Reads the groups of a locked directory.
    pub(crate) fn of(lock: &Lock) -> Result<Self> {
        let unknown = |name: &str| {
            let what = format!(
                "{} was written by the engine {name:?}, which this program does not include; nothing was \
                 changed",
                lock.dir().display()
            );
            Failure::new(Exit::Data, what)
        };
        let failed = |error| Failure::new(Exit::Data, error);
        let name = lock.read().map_err(failed)?.and_then(|identity| identity.engine);
        let engine = EngineName::read(name.as_deref());
        let engine = engine.ok_or_else(|| unknown(&name.unwrap_or_default()))?;
        let mut groups = SmallMap::new();
        for (group, GroupKind { service, log, is_on, .. }) in lock.groups().map_err(failed)? {
            if log == GroupKind::NO_LOG {
                continue;
            }
            let log = EngineName::named(&log).ok_or_else(|| unknown(&log))?;
            groups.insert(group, (service, log, is_on));
        }
        if groups.is_empty() {
            groups.insert(GroupId(0), ("kv".to_owned(), engine, true));
        }
        Ok(Self { engine, groups })
    }

    /// The log that a group runs on.
    pub(crate) fn engine(&self, group: GroupId) -> EngineName {
        self.groups.get(&group).map_or(self.engine, |(_, engine, _)| *engine)
    }

    /// Prints the groups, if there is more than one.
    pub(crate) fn show(&self) {
        if self.groups.len() > 1 {
            for (group, (service, log, is_on)) in &self.groups {
                let off = if *is_on { "" } else { ", switched off" };
                outln!("{group} is {service} on {log}{off}");
            }
        }
    }

    pub(crate) fn as_json(&self) -> Value {
        let groups = self.groups.iter().map(|(group, (service, log, is_on))| {
            json!({ "group": group.0, "service": service, "log": log.name(), "on": is_on })
        });
        groups.collect()
    }
}
