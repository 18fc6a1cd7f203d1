//! Old names of renamed items.

use crate::{Kind, Timeline, Torture, Verdict};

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
        crate::Subject::Kv.default_faults()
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

impl Torture {
    /// The old name of [`Torture::has_next_round`].
    #[deprecated(note = "renamed to `has_next_round`")]
    #[must_use]
    pub fn goes_on(&self) -> bool {
        self.has_next_round()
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
