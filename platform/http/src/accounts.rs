//! The interface through which a protocol with its own login, such as the etcd API, manages users.

use std::pin::Pin;

use synod_rights::{Batch, Digest, Password, Response};
use synod_runtime::Outcome;
use tokio::sync::watch;

/// The future of a method of [`Accounts`].
pub type Pending<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The replicated users and roles, at any node. No method checks permissions.
pub trait Accounts: Send + Sync + 'static {
    /// Follows whether access to keys needs a user, by the state that this node has applied.
    fn enforced(&self) -> watch::Receiver<bool>;

    /// Waits until this node has all changes that were committed before. Returns `false` if it
    /// cannot confirm that soon.
    fn catch_up(&self) -> Pending<'_, bool>;

    /// Proposes changes. When they are done, this node has applied them.
    fn change(&self, batch: &Batch) -> Pending<'_, Outcome<Response>>;

    /// Hashes a new password. Returns `None` if the node is stopping.
    fn hash(&self, password: String) -> Pending<'_, Option<Password>>;

    /// Computes a message authentication code that is equal on every node.
    fn sign(&self, key: &Digest, bytes: &[u8]) -> Digest;
}
