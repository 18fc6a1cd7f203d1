//! The client of a node's client port: [`Operator`] for the list of members, and [`KvClient`] for keys.
//! The platform needs both, for example to found a service. Programs use `synod-sdk`.
//!
//! A [`KvClient`] finds the leader, resends each command under the same number until it is answered,
//! and pipelines calls over one connection. Despite crashes and leader changes, every write ends in
//! one of three ways:
//!
//! | the call returns | meaning |
//! |---|---|
//! | `Ok` | the write took effect once |
//! | [`WriteError::NotDone`] | the write did not take effect and never will |
//! | [`WriteError::Unknown`] | the write may take or have taken effect, at most once: read to find out |
//!
//! A failed read changes nothing, so [`ReadError`] has no such distinction.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use synod_client::{KvClient, Options};
//!
//! let kv = KvClient::connect(["127.0.0.1:7101", "127.0.0.1:7102"], Options::default()).await?;
//! let revision = kv.put("colour", "green").await?;
//! let entry = kv.get("colour").await?.expect("it was just put");
//! assert_eq!((&entry.value[..], entry.mod_revision), (&b"green"[..], revision));
//! kv.close().await;
//! # Ok(())
//! # }
//! ```
//!
//! **Design.** All clones of a client share one driver task with one connection. Calls reach the
//! driver through a channel and are written in batches; each waits for its own reply.
//! Dropping a call's future abandons the call. It may still take effect, and the client stays
//! usable.
//!
//! A semaphore bounds the number of pending calls.
//!
//! **Exactly once.** Writes use a session, which is opened before the first write. The store caches
//! the response to each number until the client acknowledges it, so a retry gets the original
//! response. The client acknowledges a number only when its outcome is known or the call is
//! abandoned. If the session has expired (the process was suspended beyond the lease), writes
//! without an unanswered copy move to a new session. The others end as unknown.
//!
//! **Watches and stale reads** use a second driver, which connects to any node on first use. A
//! [`Watcher`] receives every event once and in order. After a failure, the client resumes the watch
//! at another server from the last delivered revision.
//!
//! **Leases, locks and old revisions.** A [`Lease`] is renewed in the background, and a [`Lock`] is
//! built on one. [`KvClient::execute`] and [`KvClient::evaluate`] take any request of the [`mvcc`] model,
//! such as a nested transaction.
//!
//! **TLS and users.** A client always uses the [`Connector`](synod_tls::Connector) that was current
//! at its creation. A call without permission fails with [`Reason::Denied`], which names the
//! missing permission.
//!
//! Reading order: [`kv`](KvClient), `call`, `session`, `route`, `search`, `connection`, `calls`,
//! `driver`; [`watch`](Watcher), `watching`; for operators `operator`, [`survey`], [`Nodes`],
//! [`Operator`].

mod admin;
mod call;
mod calls;
mod connection;
mod crashes;
mod delete;
mod driver;
mod error;
mod kv;
mod leaders;
mod lease;
mod lineage;
mod lock;
mod members;
mod nodes;
mod operator;
mod options;
mod route;
mod search;
mod seen;
mod services;
mod session;
mod survey;
mod table;
mod watch;
mod watching;
pub mod wire;

pub use admin::ask_admin;
pub use connection::OpenError;
pub use delete::{Deleted, NotAllDeleted};
pub use error::{ConnectError, ReadError, Reason, RequestError, Trouble, WriteError};
pub use kv::{Changes, KvClient, Range, Reads, Swap};
pub use lease::{Granted, Lease, Lost};
pub use lock::{Lock, LockError};
pub use members::{Joining, NotOperated, Operator, Visibility};
pub use nodes::{Node, Nodes, State};
pub use operator::{Operated, leader_of, look, operate, status_of};
pub use options::Options;
pub use services::Service;
pub use survey::{Surveyed, survey};
pub use synod_api::message::{
    Action, Answer, Compare, Done, Entry, Event, Expect, Query, Relation, Revision, Span, Target,
    Txn, TxnDone,
};
pub use synod_api::mvcc;
pub use synod_api::wire::{Filter, NodeReport, Operation, ServiceReport};
pub use watch::{Happened, WatchError, WatchOptions, Watcher};
