//! Fault injection on clusters of real processes. This module implements `synod torture`.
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
//! | [`Subject`], [`Driver`], [`Service`] | a service's settings, its part in a run, and its part in a round |
//! | `load`, `verdict` | the clients, and the checks of their history |
//! | `nemesis`, `nodes` | the faults, and the nodes that they may affect |
//! | `cluster`, `disk`, `confinement` | the node processes, their disks and their limits |
//! | `files`, `preload` | the bits that flip; the library that makes syncs hang or fail |
//! | `alarms` | the lines in the nodes' logs that fail a run |
//! | [`Together`], [`tenant`] | several services on one cluster, and their greed |
//! | `program`, `descendant` | commands of `synod`, and the processes that these start |
//! | [`Timeline`], [`Report`] | statistics and faults over time, and the summary |
//!
//! The nodes are children of this process, and reach each other through [`synod_network`]. A run
//! can also attach to an external cluster. Clients and checkers then work as usual, but the only
//! fault is leadership transfer. Some services run without nodes.

mod alarms;
mod cluster;
mod confinement;
mod descendant;
mod disk;
mod error;
mod files;
mod load;
mod metrics;
mod nemesis;
mod nodes;
mod preload;
mod program;
mod report;
mod round;
mod run;
mod service;
mod subject;
mod target;
pub mod tenant;
mod timeline;
mod together;
mod verdict;

pub use cluster::{Cluster, cannot_use};
pub use descendant::{Descendant, Suspension};
pub use error::{Error, Result};
pub use files::{Extent, FileKind};
pub use load::{Load, LoadConfig};
pub use nemesis::{Kind, choose, inject_into_nodes, log_uniform};
pub use nodes::{Nodes, Reservation};
pub use program::{Program, describe_end};
pub use report::{Report, Totals, file, page};
pub use round::Outcome;
pub use run::{NextRound, Plan, START_TIMEOUT, Torture};
pub use service::{FINAL_CLIENT, Service};
pub use subject::{Driver, Flag, Pending, Subject};
pub use target::{POLL_INTERVAL, Target};
pub use timeline::{ActiveFault, Fault, Flips, Gap, Record, Second, Timeline};
pub use together::Together;
pub use verdict::{Checked, Verdict, check_calls, check_history, keep_violation};
