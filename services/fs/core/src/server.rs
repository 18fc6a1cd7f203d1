//! The chunk server's decisions.

pub mod audit;
mod buffers;
mod inventory;
pub mod journal;
pub mod prepare;
pub mod primaries;
pub mod replicas;
pub mod scrub;

pub use buffers::Buffers;
pub use inventory::Inventory;
