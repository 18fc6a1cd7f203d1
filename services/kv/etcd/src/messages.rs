//! The messages of etcd 3.5's API. Names and field numbers are those of its `.proto` files, where
//! each field is documented.
//!
//! Each message has a [`Schema`], from which the gateway converts between JSON and protobuf.

#[macro_use]
mod schema;

mod auth;
mod cluster;
mod concurrency;
mod health;
mod kv;
mod lease;
mod watch;

pub use auth::*;
pub use cluster::*;
pub use concurrency::*;
pub use health::*;
pub use kv::*;
pub use lease::*;
pub use schema::{Cardinality, Field, Kind, Message, Rpc, Schema};
pub use watch::*;
