//! The client of synod's file system.
//!
//! ```no_run
//! use synod_fs_client::{Client, Layout, Options};
//!
//! # async fn example() -> Result<(), synod_fs_client::Error> {
//! let client = Client::new(["127.0.0.1:7301"], Options::default());
//! let path = "/logs/today".parse()?;
//! let file = client.create(&path, Layout::default()).await?;
//! file.append(&["started", "ready"]).await?;
//!
//! let mut records = client.open(&path).await?.records();
//! while let Some(record) = records.next().await? {
//!     println!("{record:?}");
//! }
//! # Ok(())
//! # }
//! ```
//!
//! The HTTP address of any one node will do. The client finds the leader, goes around dead servers and
//! damaged copies, and repeats a request until its time is up. A repeated request takes effect once.
//!
//! [`Client`] has the tree, [`File`] the contents, and [`Session`] the locks. [`wire`] and [`Links`] are the protocol, which chunk
//! servers also speak among themselves. The decisions are made by the state machines of
//! `synod-fs-core`; this crate adds sockets and time.

pub mod buckets;
mod client;
pub mod disks;
mod file;
mod inodes;
mod links;
mod local;
mod lost;
mod packing;
mod pins;
mod read;
mod session;
#[cfg(feature = "s3")]
pub mod sharing;
#[cfg(feature = "s3")]
pub mod signature;
pub mod staging;
#[cfg(test)]
mod tests;
pub mod threads;
pub mod wire;
mod write;

pub use client::{Client, Options, check_visible};
pub use file::File;
pub use links::Links;
pub use local::LocalReplicas;
pub use lost::LossDetector;
pub use read::{Reader, Records};
pub use session::Session;
pub use synod_engine::NodeId;
pub use synod_fs_core::Error;
pub use synod_fs_core::client::{fence, locks};
pub use synod_fs_namespace::chunks::{Chunk, Fault};
pub use synod_fs_namespace::{
    Access, Affected, Attribute, Change, Deleted, Error as Refusal, Health, InodeId, Layout, Path,
    SNAPSHOTS, Server, Status, Survey, Usage, inode, objects, quotas, working,
};
pub use write::Writer;
