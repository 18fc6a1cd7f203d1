//! Simulation of the virtual machine: the production relay, replicas and WASI calls, with a guest
//! that is written in Rust and needs no WebAssembly engine.
//!
//! | part | role |
//! |---|---|
//! | [`run`] | the run of one seed: the relay may fail, a replica crashes, and a second fault follows |
//! | [`Cluster`] | a relay and six replicas, also for scripted tests |
//! | [`LAB`] | a relay and its replicas under the control of the lab |
//! | `machine` | a simulated node: the guest's host, the arbiter, and the clients that check answers |
//! | `takeover` | every fifth seed: a guest with its own address, and a model of TCP |
//! | `guest` | the guest, a server whose every answer depends on all earlier ones |

mod cluster;
mod guest;
mod lab;
mod machine;
mod takeover;
mod trial;

pub use cluster::{CONFIG, Cluster, Side};
pub use lab::LAB;
pub use machine::Environment;
pub use synod_vm_core::{MEANINGS, RULES};
pub use trial::{MIXES, POINTS, TRANSPORTS, run};
