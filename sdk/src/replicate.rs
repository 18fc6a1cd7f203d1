//! Your own state machine, replicated by Raft, Multi-Paxos or ZAB.
//!
//! Implement [`Service`] or [`DiskService`], start a [`Node`] on each machine, [found](Node::found) the group once,
//! and call it through a [`Client`].
//! The client follows redirects and retries. The nodes recognise a repeated command, so that it
//! takes effect once, also across leader changes, snapshots and restarts.
//!
//! ```
// The prefix hides the header of the file, which would keep this doctest from being merged.
#![doc = concat!("# // ", include_str!("../examples/tickets.rs"))]
//! ```
//!
//! # Types that can be stored
//!
//! A value comes back as it went in, or is refused. Each is read back and compared before it is stored or sent.
//! [`Node::start`] tries your types with made-up values, and names one that fails.
//! Serde's `flatten`, `untagged`, `skip_serializing` and most uses of `tag` are refused, and so is a type that calls
//! `deserialize_any`.
//!
//! The state is also compared with its snapshot by `PartialEq`, which shows a field with `skip`, and a conversion that
//! drops a part. A new group checks that before each of its first commands, and [refuses](crate::ErrorKind::Refused)
//! them while the two differ. Later, such a snapshot is discarded and reported as a [problem](Status::problem), and the
//! log grows until writes are refused. The log keeps all data: call [`Node::shutdown`], and start a program that
//! only corrects the type, and keeps its version.
//!
//! # Changing types
//!
//! Any change of the state's type needs a higher [`Service::state_version`], so that it takes effect on all nodes at
//! one index. So does another `Default`, and another effect of an old command.
//!
//! Values are stored and sent with the names of their fields and variants. These changes need no migration, and
//! in a command no new version:
//!
//! - another order of fields or variants, or another name for a type;
//! - a new field that is an `Option` or has `#[serde(default)]`;
//! - a new variant, or a wider integer;
//! - a new name for a field or a variant, with the old one as its `#[serde(alias)]`.
//!
//! For any other change, write [`Service::migrate_state`], or raise [`Service::command_version`] and write
//! [`Service::migrate_command`]. Otherwise [`Node::start`] refuses the directory, and names
//! the type. It cannot see a change that keeps names and types, such as another unit, or two swapped numbers
//! in a tuple.
//!
//! No node ignores a field or a variant that it lacks. A command that has one is [refused](crate::ErrorKind::Refused)
//! until every member reads it, and so is a command of a later version.
//! A client does ignore the new fields of a result, and follows its aliases.
//!
//! A value from release 0.1.4 or earlier has no names. It is read by the types with which 0.1.5 or a later release
//! first started in the directory. Release 0.1.5 stored a value without names if they did not fit, or if `Serialize`
//! and `Deserialize` disagreed on them. Such a value is read only by an unchanged `Deserialize`, or by a migration.
//!
//! # Comparison of replicas
//!
//! Nodes that run the same program file compare their states every hour. One that differs from a
//! majority logs an error, and takes over that majority's state. It keeps its old state in a file, which
//! [`Status::problem`] names until you remove it. If no majority agrees, all nodes
//! keep serving, and report that in [`Node::disputed_with`]. Responses are not compared, nor is the
//! order of the items of a collection. See [`Config::compare_interval_ms`].
//!
//! # Limits
//!
//! An encoded command or query has at most 1 MiB, and a result 8 MiB.
//!
//! Each concurrent write of a client has a session, in which the nodes keep its last response. They
//! keep 16,384 sessions and 64 MiB of responses, and drop the least recently used beyond that.
//! If a write's response is lost on its way and then dropped, the write is not repeated, and fails as
//! [unknown](crate::ErrorKind::Unknown).

mod backup;
mod client;
mod config;
mod connections;
mod defaults;
mod description;
mod digest;
mod directory;
mod disk;
mod disk_service;
pub(crate) mod encoding;
pub(crate) mod machine;
pub(crate) mod messages;
mod node;
mod readers;
mod recovery;
mod replica;
mod server;
pub(crate) mod service;
pub(crate) mod sessions;
mod shutdown;
pub(crate) mod snapshot;
mod standby;
mod start;
mod status;
mod survey;
mod upgrade;
mod wire;

pub use client::Client;
pub use config::{Config, Log};
pub use disk_service::{DiskService, Progress};
pub use encoding::Stored;
pub use messages::Messages;
pub use node::Node;
pub use service::Service;
pub use status::{Member, Role, Status, Watch};

/// Runs the programs of the guide as tests.
#[cfg(doctest)]
#[doc = include_str!("../../docs/use/rust-service.md")]
struct Guide;
