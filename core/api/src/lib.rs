//! The requests and replies of a node's client port.
//!
//! Every node has this port. One protocol carries the list of members, the status of all services,
//! the requests of operators, and the keys of the cluster's first group. `synod-client` is its
//! client. `synod-kv-core` applies the commands, and `synod-kv-server` serves the port.
//!
//! | module | contents |
//! |---|---|
//! | [`wire`] | the frames between clients and servers |
//! | [`message`] | commands, queries and responses about keys |
//! | [`mvcc`] | requests with leases, old revisions and nested transactions, as in etcd |
//! | [`limits`] | the limits, which are part of the commands' semantics |
//!
//! `synod-sdk` exports some of these types. Their hidden items are for `synod-kv-core` only.

#![no_std]

extern crate alloc;

pub mod limits;
pub mod message;
pub mod mvcc;
pub mod wire;
