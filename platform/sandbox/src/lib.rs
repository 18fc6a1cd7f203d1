//! Confines the programs of users, for the services that run them. Only Linux is supported. On other
//! systems the crate compiles, and its calls fail or find nothing.
//!
//! | module | contents |
//! |---|---|
//! | [`isolation`] | runs a program as a user of its own, in namespaces of its own |
//! | [`descendants`] | measures, ends and reaps all that this process has started |
//! | [`cgroups`], [`memory`] | limits by the kernel; the memory of a process, for limits by sampling |
//! | [`shell`] | the shell that passes all variables on |
//! | [`process`], [`system`] | the machine's processes; system calls that std lacks |

pub mod cgroups;
pub mod descendants;
pub mod isolation;
pub mod memory;
pub mod process;
pub mod shell;
pub mod system;

/// The environment variables that the programs of users inherit from a server.
pub const INHERITED_VARIABLES: [&str; 6] = ["PATH", "HOME", "USER", "LANG", "TZ", "TMPDIR"];
