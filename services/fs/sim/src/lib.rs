//! Simulation of the file system: the master on Raft, with chunk servers and clients.
//!
//! All decisions are made by the code that ships: `synod-fs-namespace`, `synod-fs-chunks` and the state
//! machines of `synod-fs-core`. This crate replaces their sockets, files and clocks. Chunks have 64
//! bytes, and timeouts are shorter than in a real cluster.
//!
//! | module | job |
//! |---|---|
//! | `trial` | [`run`]: the run of one seed |
//! | `master` | the nodes of the simulator, which suffer all faults of the mix |
//! | `world`, `scheduler`, `network` | everything outside these nodes, as async tasks in virtual time |
//! | `client`, `server`, `disk` | drivers for the state machines of clients and chunk servers |
//! | `workload`, `editor`, `operator`, `faults` | reads and writes; truncation; drains and upgrades; crashes and bad disks |
//! | `objects`, `packer` | puts, copies and multipart uploads; packs of small files |
//! | `lockers` | mounts that lock files, take delegations and stall |
//! | `fences` | programs that change one file under the lock of another, on mounts that stall |
//! | `checker` | the invariants |
//! | `scale` | [`repair_lost_disk`]: the master alone, with up to thousands of modelled disks |
//! | `lab` | [`LAB`]: the same servers and client under the control of the lab |

mod checker;
mod client;
mod disk;
mod editor;
mod faults;
mod fences;
mod journal;
mod lab;
mod lockers;
mod master;
mod network;
mod objects;
mod operator;
mod packer;
mod scale;
mod scheduler;
mod server;
mod staging;
#[cfg(test)]
mod tests;
mod trial;
mod workload;
mod world;

pub use lab::LAB;
pub use scale::{RepairTime, repair_lost_disk};
pub use synod_fs_namespace::chunks::{MEANINGS, RULES};
pub use trial::{MIXES, POINTS, TRANSPORTS, run};
