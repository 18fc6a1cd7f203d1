//! The client's decisions. A chunk server is also a client of the master and of other servers.

mod backoff;
pub mod fence;
pub mod holders;
pub mod locks;
pub mod master;
mod peers;
pub mod read;
mod sessions;
pub mod staging;
pub mod write;

pub use peers::{Peers, host_of};
pub use sessions::Sessions;
