//! Discovery, failure detection and small shared facts, by gossip over UDP.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use synod_sdk::coordinate::gossip::{Config, Mesh};
//!
//! let db = Mesh::join(Config::new("db")).await?;
//! db.set("port", "5432").await?;
//!
//! let web = Mesh::join(Config { seeds: vec![db.address()], ..Config::new("web") }).await?;
//! let mut watch = web.watch().await?;
//! while !watch.next().await?.facts.contains_key("port") {}
//! web.leave().await?;
//! # Ok(())
//! # }
//! ```

pub use synod_gossip_server::{Config, Error, Health, KeyFile, Member, Mesh, Options, Watch};
