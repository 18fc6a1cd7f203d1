//! Fault injection on clusters of real processes. This crate implements `synod torture`.
//!
//! A run consists of rounds. In each round, clients call all servers while the [nemesis](Kind)
//! injects faults. Each kind of fault runs independently, so faults overlap, but together they stay
//! within what the protocol tolerates. Then all faults are healed. The service must recover within
//! a time limit, and the client history must agree with the service's guarantees. The history is then discarded, so that long runs need
//! no more memory than short ones. Only a [`Report`] is kept, from which an interrupted run can
//! resume.
//!
//! | part | purpose |
//! |---|---|
//! | [`Torture`] | runs the rounds |
//! | `round` | one round: load, faults, recovery, checks |
//! | [`Subject`], `service` | the supported services, and the trait that they implement |
//! | `kv`, `store`, `cache`, `fs`, `tasks`, `job`, `vm` | the workload, special faults and checker of each service |
//! | `load`, `verdict` | the clients, and the checks of their history |
//! | `nemesis`, `nodes` | the faults, and the nodes that they may affect |
//! | `cluster`, `disk` | the node processes and their disks |
//! | `program`, `descendant` | commands of `synod`, and the processes that these start |
//! | [`Timeline`], [`Report`] | statistics and faults over time, and the summary |
//!
//! The nodes are children of this process, and reach each other through [`synod_network`]. A run
//! can also attach to an external cluster. Clients and checkers then work as usual, but the only
//! fault is leadership transfer. Jobs and virtual machines run without nodes.

mod cache;
mod cluster;
mod deprecated;
mod descendant;
mod disk;
mod error;
mod fs;
mod job;
mod kv;
mod load;
mod nemesis;
mod nodes;
mod program;
mod report;
mod round;
mod service;
mod store;
mod subject;
mod target;
mod tasks;
mod timeline;
mod torture;
mod verdict;
mod vm;

pub use error::{Error, Result};
pub use nemesis::Kind;
pub use report::{Report, Totals, file, page};
pub use round::Outcome;
pub use subject::Subject;
pub use timeline::{Fault, Gap, Record, Second, Timeline};
pub use torture::{Plan, Torture};
pub use verdict::Verdict;
