//! Basic Paxos (the single-decree synod) on sockets and disks. The nodes agree on one value,
//! permanently, and report each step.
//!
//! ```no_run
//! use synod_paxos_server::console::{Answer, Question, ask_any};
//! use synod_paxos_server::{Config, Node, Peers, Value};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let peers = [(1, "127.0.0.1:7041"), (2, "127.0.0.1:7042"), (3, "127.0.0.1:7043")];
//! let peers = Peers::find(&peers.map(|(id, place)| (id, place.to_owned())))?;
//! // One node of three; each keeps what it has promised in a directory of its own.
//! let (node, _seen) = Node::start(&Config::new(1, peers.clone(), "decree/node1")).await?;
//!
//! // A client may ask any node. Once a value is chosen, every proposal returns that value.
//! let question = Question::Propose(Value("red".into()));
//! let (_, mut channel) = ask_any(peers.addresses, &question).await?;
//! loop {
//!     if let Answer::Chosen(value) = channel.receive().await? {
//!         println!("{value}");
//!         break;
//!     }
//! }
//! node.shutdown().await;
//! # Ok(())
//! # }
//! ```
//!
//! Nodes exchange datagrams on the same port on which they serve console requests over TCP. The
//! nodes decide only once, so each data directory belongs to one decision.
//!
//! Read on: `node`, [`console`] (the protocol for CLI commands), [`seen`] (the events that a node
//! reports), `observer`.

pub mod cli;
mod config;
pub mod console;
mod node;
mod observer;
pub mod seen;

pub use config::{Config, Error, Way};
pub use node::Node;
pub use synod_paxos::basic::Value;
pub use synod_runtime::solo::Peers;
