//! Simulation of the key-value store on every replicated log. These runs also test the logs.
//!
//! A run is sound if the log's invariants held after every step, every duplicate got the original's
//! response, the cluster recovered after the faults, the client history is linearizable, and
//! watchers received the correct events.
//!
//! | part | role |
//! |---|---|
//! | [`subject`] | the runs on one log |
//! | `clients`, `lanes`, `watchers`, `stale` | clients with sessions, watches and stale reads |
//! | `history`, `operation` | the clients' calls, as the checker takes them |
//! | `leases`, [`lease_checker`] | the clients of the mix `leases`, and their checks |
//! | `rejoin` | runs in which damaged nodes rejoin |
//! | [`lab_tests`] | the tests of MIT's course on distributed systems |

mod clients;
mod history;
pub mod lab_tests;
mod lanes;
pub mod lease_checker;
mod leases;
mod operation;
pub mod rejoin;
mod stale;
mod trial;
mod watchers;

pub use clients::Clients;
pub use trial::{Cluster, SUBJECTS, cluster, subject};
