//! A cluster of processes on this machine, for programs, tests and benchmarks that need one: what `synod up` runs.
//!
//! ```no_run
//! use synod_cluster::{Local, Program, Wish};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! // Three nodes with Raft beneath them. The same directory starts them again with their data.
//! let wish = Wish { port: Some(0), ..Wish::default() };
//! let mut cluster = Local::start("target/cluster".as_ref(), &wish, Program::from("synod"))?;
//! let leader = cluster.ready().await;
//! println!("node {leader} leads, clients go to {}", cluster.described.nodes[0].client);
//! cluster.nodes.stop().await;
//! # Ok(())
//! # }
//! ```
//!
//! # In its directory
//!
//! | file | what it is |
//! |---|---|
//! | `cluster.toml` | who the nodes are, for clients ([`config::Cluster`]) |
//! | `nodeN.toml` | all that a node is told ([`config::Node`]) |
//! | `nodeN.log`, `nodeN.log.1` | what it tells; the older part once that is long |
//! | `nodeN/` | its data |
//! | `up.lock` | which process runs them ([`hold`](mod@hold)) |
//!
//! Read on: [`config`], [`layout`], [`hold`](mod@hold), [`processes`], [`sign`] (how commands find the cluster that
//! runs), [`ports`]; for the node itself [`listening`], [`distance`], [`founding`] and [`notify`].

mod background;
pub mod config;
pub mod distance;
mod error;
pub mod founding;
pub mod hold;
pub mod layout;
pub mod lifecycle;
pub mod listening;
mod local;
pub mod notify;
pub mod ports;
pub mod processes;
pub mod sign;

pub use background::Background;
pub use error::{Error, Kind, Result};
pub use layout::Wish;
pub use local::Local;
pub use processes::Program;
