//! Old names of renamed items, and defaults of old reports.

use crate::torture::{Kind, Timeline, Verdict};

/// The service of a report from before reports named theirs.
pub(super) fn unnamed_service() -> String {
    "kv".into()
}

impl Kind {
    /// The old name of [`Kind::description`].
    #[deprecated(note = "renamed to `description`")]
    #[must_use]
    pub fn words(self) -> &'static str {
        self.description()
    }

    /// The faults that are injected into the key-value store by default.
    #[deprecated(note = "use `Subject::default_faults`")]
    #[must_use]
    pub fn usual() -> Vec<Self> {
        super::subject::NODE_FAULTS.iter().copied().filter(|kind| *kind != Self::Disk).collect()
    }
}

impl Timeline {
    /// The old name of [`Timeline::progress`].
    #[deprecated(note = "renamed to `progress`")]
    #[must_use]
    pub fn glance(&self) -> (u32, Vec<Kind>) {
        self.progress()
    }
}

impl Verdict {
    /// The old name of [`Verdict::details`].
    #[deprecated(note = "renamed to `details`")]
    #[must_use]
    pub fn told(&self) -> &str {
        self.details()
    }
}
