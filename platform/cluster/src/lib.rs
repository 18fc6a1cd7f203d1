//! A cluster of processes on this machine, as `synod up` runs it. Tests that inject faults
//! use a [`Testbed`].
//!
//! ```no_run
//! use synod_cluster::{Local, LocalOptions, Program};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! // Three nodes with Raft beneath them. The same directory starts them again with their data.
//! let options = LocalOptions { port: Some(0), ..LocalOptions::default() };
//! let mut cluster = Local::start("target/cluster".as_ref(), &options, &[], Program::from("synod"))?;
//! let leader = cluster.ready().await;
//! println!("node {leader} leads, clients go to {}", cluster.described.nodes[0].client);
//! cluster.nodes.stop().await;
//! # Ok(())
//! # }
//! ```
//!
//! # Files in the cluster's directory
//!
//! | file | contents |
//! |---|---|
//! | `cluster.toml` | the list of nodes, for clients ([`config::Cluster`]) |
//! | `nodeN.toml` | a node's configuration ([`config::Node`]) |
//! | `nodeN.log`, `nodeN.log.1` | its log, and the rotated older part |
//! | `nodeN/` | its data |
//! | `up.lock` | the process that runs the nodes ([`lock`]) |
//! | `nodeN.start` | a request to that process to start the node again ([`running`]) |
//!
//! Read on: [`config`], [`layout`], [`lock`], [`processes`], [`discovery`], [`ports`]; for the node
//! itself [`listening`], [`distance`], [`founding`] and [`notify`].

mod background;
pub mod config;
pub mod directory;
pub mod discovery;
pub mod distance;
mod error;
pub mod event;
pub mod founding;
pub mod gate;
pub mod layout;
pub mod lifecycle;
pub mod listening;
mod local;
pub mod lock;
pub mod notify;
pub mod ports;
pub mod processes;
pub mod rejoin;
mod removed;
pub mod running;
pub mod secured;

pub use background::Background;
pub use error::{Error, Kind, Result};
pub use layout::LocalOptions;
pub use local::{Links, Local, Process, Testbed};
pub use processes::Program;
