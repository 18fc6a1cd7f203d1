//! The catalogue of the classic systems: their names, pages, demos and sources.
//!
//! A system has one name in the demos, the lab, the simulator and the manual. [`resolve`] also finds
//! it by its name in the literature, such as Dynamo for `quorums`. The lab's start page and the
//! README's table show the same rows, [`SYSTEMS`].
//!
//! The rows are plain text, so a program can look a system up without linking the lab or a
//! simulator. The tests of each tool check that its entries exist.

mod demos;
mod names;
mod systems;

pub use demos::{Build, demo_list, find_demo};
pub use names::{NameError, resembles_a_name, resolve};
pub use systems::SYSTEMS;

/// A classic system. Paths are relative to the root of the repository.
#[derive(Debug)]
#[non_exhaustive]
pub struct System {
    /// The system's name in every tool, which no other row has.
    pub name: &'static str,
    /// Further names. One that several rows share is ambiguous.
    pub aliases: &'static [&'static str],
    /// The name for people.
    pub title: &'static str,
    /// The page that explains the system, with an optional anchor.
    pub page: &'static str,
    /// The smallest program that can play the system's demo.
    pub build: Build,
    /// The systems of the lab, each with the scenario to play first. Variants follow the row's own.
    pub lab: &'static [(&'static str, &'static str)],
    /// The subjects of `synod sim` and `synod swarm`. Variants follow the row's own. A system that is
    /// simulated as a part of others lists those.
    pub subjects: &'static [&'static str],
    /// The source file to read first.
    pub source: &'static str,
}

impl System {
    /// The system that the lab opens for this row.
    pub fn lab_system(&self) -> Option<&'static str> {
        self.lab.first().map(|(system, _)| *system)
    }

    /// The subject that the simulator runs for this row.
    pub fn subject(&self) -> Option<&'static str> {
        self.subjects.first().copied()
    }

    /// All names of the system, including those in the tools.
    fn names(&self) -> impl Iterator<Item = &'static str> {
        let in_lab = self.lab.iter().map(|(system, _)| *system);
        let others = self.aliases.iter().chain(self.subjects).copied();
        [self.name].into_iter().chain(others).chain(in_lab)
    }
}
