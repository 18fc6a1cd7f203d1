//! Simulation of the cluster manager. The production master and agent run in [`synod_sim`], which
//! provides the network, the agents' disks, the clocks and the faults.
//!
//! | module | contents |
//! |---|---|
//! | `trial` | [`run`]: the run of one seed |
//! | `simulation` | [`Simulation`]: a cluster that a test controls step by step |
//! | `lab`, `narrate` | [`LAB`]: a cluster under the control of the lab; its narration |
//! | `node` | the engine of each node: the agent, or only a network endpoint |
//! | `world` | the state around the engines, and the dispatch of their events |
//! | `master` | the master's duties on a replica, and the log |
//! | `machine`, `scheduler` | models of the programs that users bring: executors and schedulers |
//! | `program`, `operator` | the programs of apps, and an operator who updates and drains them |
//! | `unattended` | an app with a volume and a periodic one, with their invariants |
//! | `clients` | connections to the addresses of apps, along routes of any age |
//! | `checker`, `availability` | the invariants of [`synod_tasks_core`] |
//!
//! The log is modelled by its contract: a proposal is committed late, out of order, after the next
//! leader has begun, or never, and a deposed leader learns of its successor late. The logs have
//! their own simulations.

mod availability;
mod checker;
mod clients;
mod clock;
mod lab;
mod machine;
mod master;
mod narrate;
mod node;
mod operator;
mod program;
mod scheduler;
mod simulation;
mod trial;
mod unattended;
mod world;

pub use lab::LAB;
pub use machine::Machine;
pub use node::Connection;
pub use program::{Program, settings};
pub use scheduler::{Framework, Scheduler, executor, task};
pub use simulation::{POLICY, Simulation, app, resources};
pub use synod_tasks_core::{MEANINGS, RULES};
pub use trial::{MIXES, POINTS, TRANSPORTS, run};
pub use world::World;
