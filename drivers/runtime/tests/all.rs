//! Tests of nodes on real sockets, disks and clocks, in one program: each program of its own would compile
//! the whole runtime again. [`late_follower`](late_follower.rs) is apart, since it measures memory.

#![allow(clippy::unwrap_used, reason = "a test that cannot continue has failed")]

mod brief_commands;
mod budget;
mod bulk;
mod compare;
mod disk;
mod duties;
mod faulty_disk;
mod fixed_groups;
mod followers;
mod founding;
mod full_disk;
mod handshake;
mod harness;
mod held_messages;
mod interactive;
mod links;
mod log_with_gossip;
mod many_groups;
mod members;
mod mixed;
mod one_node;
mod operations;
mod panics;
mod raw_peer;
mod repair;
mod slow_install;
mod small_files;
mod solo;
#[cfg(target_os = "linux")]
mod strangers;
mod three_nodes;
mod versions;
mod volumes;
