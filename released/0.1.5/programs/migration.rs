//! A service that migrates its state, from the manual of 0.1.5.

use std::io;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_sdk::replicate::{Config, Node, Service, Stored};

/// The first release counts euros.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Euros { euros: u64 }

impl Service for Euros {
    type Command = u64;
    type Response = ();
    type Query = ();
    type Answer = u64;
    fn apply(&mut self, euros: u64) { self.euros += euros }
    fn read(&self, _: ()) -> u64 { self.euros }
}

/// The second counts cents.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Cents { cents: u64 }

impl Service for Cents {
    type Command = u64;
    type Response = ();
    type Query = ();
    type Answer = u64;
    fn apply(&mut self, cents: u64) { self.cents += cents }
    fn read(&self, _: ()) -> u64 { self.cents }

    // Both versions are 0 by default. `old.version()` tells several earlier ones apart.
    fn state_version() -> u32 { 1 }
    fn migrate_state(old: Stored<'_>) -> io::Result<Self> {
        Ok(Self { cents: old.decode::<Euros>()?.euros * 100 })
    }

    fn command_version() -> u32 { 1 }
    fn migrate_command(old: Stored<'_>) -> io::Result<u64> {
        Ok(old.decode::<u64>()? * 100)
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let dir = tempfile::tempdir()?;
    let config = Config::new("till", 1, [(1, "127.0.0.1:17611")], dir.path());
    let timeout = Duration::from_secs(30);

    Node::found(&config)?;
    let node = Node::start::<Euros>(&config)?;
    node.client::<Euros>(timeout).write(3).await?;
    node.shutdown().await?;

    let node = Node::start::<Cents>(&config)?;
    assert_eq!(node.client::<Cents>(timeout).read(()).await?, 300);
    Ok(())
}
