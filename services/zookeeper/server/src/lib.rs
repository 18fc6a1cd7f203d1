//! The server of ZooKeeper's protocol: the sockets, clocks and secrets around the pure
//! [`Server`](synod_zookeeper_core::Server).
//!
//! | module | job |
//! |---|---|
//! | `service`, `settings` | the declaration, and the table `[zookeeper]` |
//! | `replica` | shares the server between the log's apply thread and the connections |
//! | `host`, `connection` | the thread that serves clients, and one client |
//! | `access`, `sasl`, `jaas` | logins and permissions |
//! | `words`, `admin`, `http` | four-letter words; the same over HTTP; the node's routes and lifecycle |
//! | `members`, `adoption` | the list of servers; the data that ZooKeeper has left |

mod access;
mod admin;
mod adoption;
mod connection;
mod host;
mod http;
mod jaas;
mod members;
mod replica;
mod room;
mod sasl;
mod service;
mod settings;
mod words;

pub use service::{DECLARATION, stored_cluster};

/// The service's name in files, routes and permissions.
const NAME: &str = "zookeeper";
