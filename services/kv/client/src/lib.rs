//! The clerk: what a program uses to talk to a replicated key-value cluster.
//!
//! A [`Clerk`] finds the leader by itself, sends each command again under the same number until it
//! is answered, and keeps many calls under way over one connection. Every call ends in one of three
//! ways, however often nodes crash and leaders change meanwhile:
//!
//! | the call returns | what happened |
//! |---|---|
//! | `Ok` | it took effect, once |
//! | [`WriteError::NotDone`] | it did not take effect and never will |
//! | [`WriteError::Unknown`] | it took effect once, or will, or never: read to find out |
//!
//! A read that fails changed nothing, so [`ReadError`] has one shape.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use synod_clerk::{Clerk, Options};
//!
//! let clerk = Clerk::connect(["127.0.0.1:7101", "127.0.0.1:7102"], Options::default()).await?;
//! let revision = clerk.put("colour", "green").await?;
//! let entry = clerk.get("colour").await?.expect("it was just put");
//! assert_eq!((&entry.value[..], entry.mod_revision), (&b"green"[..], revision));
//! clerk.close().await;
//! # Ok(())
//! # }
//! ```
//!
//! **How.** All clones of a clerk share one driver task with one connection. Calls
//! reach it through a bounded channel and are written in batches; each waits for its own answer.
//! Dropping the future of a call abandons it: it may still take effect, and the clerk goes on.
//!
//! **Exactly once.** Writes go through a session, opened before the first of them. The store keeps
//! the answer to each number until the clerk acknowledges it, so a copy of a command is answered like
//! the first. A number counts as acknowledged only when its fate is known or nobody waits for it.
//! When the store has ended the session (the process was suspended beyond the lease), a write of
//! which no copy was ever sent unanswered moves to a new session; the others are unknown.
//!
//! **Watches and stale reads** go through a second driver, whose connection is to any node; it is made
//! when it is first needed. A [`Watcher`] is told every event once and in order, whatever breaks; the
//! clerk resumes it at another server from the revision that it was told last.
//!
//! **TLS and users.** A clerk connects, for as long as it lives, by the [`Connector`](synod_tls::Connector) that is
//! current when it is made. A call that its user has no right to ends as [`Reason::BadRequest`], which names the right.
//!
//! Reading order: [`clerk`](Clerk), `call`, `session`, `route`, `search`, `connection`, `desk`, `driver`; [`watch`](Watcher), `watching`;
//! for operators `operator`, [`survey`], [`Nodes`], [`Operator`]; for people [`script`].

mod admin;
mod call;
mod clerk;
mod connection;
mod delete;
mod desk;
mod driver;
mod error;
mod members;
mod nodes;
mod operator;
mod options;
mod route;
pub mod script;
mod search;
mod services;
mod session;
mod survey;
mod table;
mod watch;
mod watching;

pub use admin::ask_admin;
pub use clerk::{Changes, Clerk, Range, Reads, Swap};
pub use connection::OpenError;
pub use delete::{Deleted, NotAllDeleted};
pub use error::{ConnectError, ReadError, Reason, Trouble, WriteError};
pub use members::{Joining, NotOperated, Operator};
pub use nodes::{Node, Nodes, State};
pub use operator::{Operated, leader_of, look, operate, status_of};
pub use options::Options;
pub use services::Service;
pub use survey::{Surveyed, survey};
pub use synod_kv::message::{
    Action, Answer, Compare, Done, Entry, Event, Expect, Query, Relation, Revision, Span, Target,
    Txn, TxnDone,
};
pub use synod_kv::wire::{Filter, NodeReport, Operation, ServiceReport};
pub use watch::{Happened, WatchError, WatchOptions, Watcher};
