//! The system calls that only Linux has. Elsewhere the crate compiles, and refuses to run an agent.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(not(target_os = "linux"))]
mod other;

#[cfg(target_os = "linux")]
pub(crate) use linux::{
    adopt_orphans, cores, mount_passage, page_bytes, punch, set_ids, signal_if,
};
#[cfg(not(target_os = "linux"))]
pub(crate) use other::{
    adopt_orphans, cores, mount_passage, page_bytes, punch, set_ids, signal_if,
};
