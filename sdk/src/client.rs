//! Clients of the services that `synod up` and `synod node` run.
//!
//! Each client is made from a [`Cluster`](crate::Cluster). It finds the right node, and retries
//! wherever that is safe. Create one per program and clone it, because clones share connections.
//!
//! The examples in these modules expect the cluster of `synod up all`. A secure cluster also needs
//! [`Tls`](crate::Tls):
//!
//! ```no_run
//! # fn main() -> std::io::Result<()> {
//! use synod_sdk::{Cluster, Tls, client::store};
//!
//! let tls = Tls::trusting("certs/ca.pem").with_password("ann", "correct horse");
//! let cluster = Cluster::new(["127.0.0.1:7301"]).with_tls(tls)?;
//! let store = store::Client::new(&cluster);
//! # Ok(())
//! # }
//! ```

/// Defines async methods that call those of the same name on the wrapped client.
#[cfg(any(feature = "fs", feature = "kv", feature = "store"))]
macro_rules! delegate {
    ($($(#[$doc:meta])* fn $name:ident($($argument:ident: $type:ty),*) -> $output:ty;)*) => {$(
        $(#[$doc])*
        pub async fn $name(&self, $($argument: $type),*) -> $output {
            self.0.$name($($argument),*).await
        }
    )*};
}

#[cfg(feature = "cache")]
pub mod cache;
#[cfg(feature = "fs")]
pub mod fs;
#[cfg(feature = "jobs")]
pub mod jobs;
#[cfg(feature = "kv")]
pub mod kv;
#[cfg(feature = "store")]
pub mod store;
