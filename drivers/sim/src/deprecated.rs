//! Former names, kept for programs written against earlier releases.

#![allow(missing_docs, reason = "the notes name the replacements")]

use synod_engine::{Engine, Invariants};

use crate::{App, AppContext, Outside, Rng, Sim, Workload};

#[deprecated(note = "renamed to `AppContext`")]
pub type Desk<'a, E, A> = AppContext<'a, E, A>;

#[deprecated(note = "renamed to `Rng`")]
pub type Dice = Rng;

impl<E: Engine, A: App<E>> AppContext<'_, E, A> {
    #[deprecated(note = "renamed to `start_count`")]
    #[must_use]
    pub fn life(&self) -> u32 {
        self.start_count()
    }

    #[deprecated(note = "renamed to `rng`")]
    pub fn dice(&mut self) -> &mut Rng {
        self.rng()
    }
}

impl<E: Engine, A: App<E>> Outside<'_, E, A> {
    #[deprecated(note = "renamed to `rng`")]
    pub fn dice(&mut self) -> &mut Rng {
        self.rng()
    }
}

impl<E, A, I, W> Sim<E, A, I, W>
where
    E: Engine,
    A: App<E>,
    I: Invariants<E>,
    W: Workload<E, A>,
{
    #[deprecated(note = "renamed to `check_history`")]
    pub fn judge(&mut self) {
        self.check_history();
    }

    #[deprecated(note = "renamed to `narrative`")]
    pub fn story(&mut self, lines: usize) -> Option<String> {
        self.narrative(lines)
    }
}
