//! All tests of the store, in one program. [`client`] has the shared helpers.

mod client;
mod exactly_once;
mod frozen;
mod history;
mod keys;
mod model;
mod sessions;
mod snapshot;
mod txn;
mod wire;
