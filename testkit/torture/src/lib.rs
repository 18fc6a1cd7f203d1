//! Fault injection on clusters of real processes. This crate implements `synod torture`.
//!
//! A run consists of rounds. In each round, clients call all servers while the [nemesis](Kind)
//! injects faults. Each kind of fault runs independently, so faults overlap, but together they stay
//! within what the protocol tolerates. Then all faults are healed. The cluster must recover within
//! a time limit, all nodes must hold the same data, the client history must be linearizable, and
//! watchers must have received every write. The history is then discarded, so that long runs need
//! no more memory than short ones. Only a [`Report`] is kept, from which an interrupted run can
//! resume.
//!
//! | part | purpose |
//! |---|---|
//! | [`Torture`] | runs the rounds |
//! | `round` | one round: load, faults, recovery, checks |
//! | [`Subject`], `service` | the supported services, and the trait that they implement |
//! | `kv`, `store` | the key-value store, the tunable store |
//! | `load`, `verdict` | the clients, and the checks of their history |
//! | `nemesis`, `nodes` | the faults, and the nodes that they may affect |
//! | `cluster`, `disk` | the child processes and their disks |
//! | [`Timeline`], [`Report`] | statistics and faults over time, and the summary |
//!
//! The nodes are children of this process, and reach each other through [`synod_network`]. A run
//! can also attach to an external cluster. Clients and checkers then work as usual, but the only
//! fault is leadership transfer.

mod cluster;
mod disk;
mod error;
mod kv;
mod load;
mod nemesis;
mod nodes;
mod report;
mod round;
mod service;
mod store;
mod target;
mod timeline;
mod torture;
mod verdict;

pub use error::{Error, Result};
pub use nemesis::Kind;
pub use report::{Report, Totals, file, page};
pub use round::Outcome;
pub use service::Subject;
pub use timeline::{Fault, Gap, Record, Second, Timeline};
pub use torture::{Plan, Torture};
pub use verdict::Verdict;
