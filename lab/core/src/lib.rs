//! Steps any simulation by hand: commands go in, and JSON comes out.
//!
//! The lab's page, script files and the explorer's counterexamples all use these commands. They act
//! on the real [`Sim`](synod_sim::Sim), under [manual control](synod_sim::Sim::control_manually).
//! The crate uses no threads, clock or files, so the same commands give the same trace hash in
//! WebAssembly. The command `help` lists the commands.
//!
//! ```text
//!   text ─▶ Lab ─▶ Command ─▶ Control ─▶ Move ─▶ dyn Cluster ─▶ Adapter<System> ─▶ Sim
//!            │     (back, run)  (settle)  (one step)     └─────▶ a recording of a seeded run
//!            └─ session: the list of moves so far. Going back replays it on a new cluster.
//! ```
//!
//! # Adding a system
//!
//! Implement [`System`]: build the `Sim`, and describe a node as JSON. Then write a [`Spec`] with
//! its settings, actions and scenarios, and test it with [`verify`].
//!
//! # Scenarios
//!
//! ```text
//! scenario figure-8
//! title Figure 8
//! about One sentence for the menu.
//! settings nodes=5
//! rule own_term_commit
//! breaks Leader Completeness
//!
//! given n1 epoch=1 log=1
//! > A caption. It is shown with the state after the commands below it.
//! tick n1 election
//! expect n1 candidate
//! without > A line that starts with `without` counts only if the rule is removed.
//! with > A line that starts with `with` counts only if it is in force.
//! ```
//!
//! `settings`, `rule` and `breaks` are optional. `breaks` names an invariant that is broken at the
//! end, or a goal that is missed, if the rule is removed, or always if there is no rule. Exercises
//! and a teacher's [`Course`] have the same format: see `docs/learn/teaching.md`.

mod adapter;
mod catalogue;
mod cluster;
mod command;
mod condition;
mod control;
mod course;
mod error;
mod grade;
mod help;
mod lab;
pub mod log;
mod moves;
mod recorded;
mod scenario;
mod session;
mod shell;
mod spec;
mod system;
pub mod testing;
mod textbook;
mod verify;
mod words;

pub use adapter::Adapter;
pub use catalogue::Catalogue;
pub use cluster::Cluster;
pub use control::{Control, Stepper};
pub use course::{Course, CourseError};
pub use error::{Error, ErrorKind};
pub use grade::Grade;
pub use lab::{Lab, MAX_REQUEST_BYTES};
pub use moves::Move;
pub use recorded::record;
pub use shell::shell;
pub use spec::{Action, Goal, Setting, Setup, Spec};
pub use system::{SimOf, System};
pub use textbook::Textbook;
pub use verify::verify;
pub use words::{node, number, running, value};
