//! The torture of clusters of real processes: what `synod torture` does.
//!
//! It goes in rounds. In each, clients call all servers while the [nemesis](Kind) strikes, each kind of fault by
//! itself, so that they overlap; what they do together stays within what the protocol survives. Then everything is
//! mended. The cluster must be well within a bound, all nodes must hold the same, one order must explain all that
//! the clients saw, and watchers must have been told of it. What was seen is forgotten after that, so that hours
//! take no more memory than minutes; what remains is a [`Report`], from which a torture that was ended goes on.
//!
//! | part | what it is |
//! |---|---|
//! | [`Torture`] | rounds, one after the other |
//! | `round` | clients at work, faults, repair, judgement |
//! | [`Subject`], `service` | the services, and what one shows to be tortured |
//! | `kv`, `store` | the key-value store, the tunable store |
//! | `load`, `verdict` | its clients, and what is judged of what they saw |
//! | `nemesis`, `nodes` | what goes wrong, and whom it may hit |
//! | `cluster`, `disk` | processes of our own, and what is done to them |
//! | [`Timeline`], [`Report`] | what happened when, and what it comes to |
//!
//! The nodes are children of this process, and reach each other through [`synod_network`]. A cluster that runs elsewhere
//! can be attached to: then clients and judges work as ever, and the only fault is that leadership moves.

mod cluster;
mod disk;
mod error;
mod kv;
mod load;
mod nemesis;
mod nodes;
mod report;
mod round;
mod service;
mod store;
mod target;
mod timeline;
mod torture;
mod verdict;

pub use error::{Error, Result};
pub use nemesis::Kind;
pub use report::{Report, Totals, file, page};
pub use round::Outcome;
pub use service::Subject;
pub use timeline::{Fault, Gap, Record, Second, Timeline};
pub use torture::{Plan, Torture};
pub use verdict::Verdict;
