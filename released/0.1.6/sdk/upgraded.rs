//! `upgraded write DIR` raises the version of a service's state and dies. `upgraded read DIR` checks that it opens whole.

use std::path::Path;
use std::time::Duration;
use std::{env, io, process};

use serde::{Deserialize, Serialize};
use synod_sdk::replicate::{Config, Node, Service, Stored};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Version 0 counts euros, and version 1 cents.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Till<const VERSION: u32> {
    amount: u64,
}

impl<const VERSION: u32> Service for Till<VERSION> {
    type Command = u64;
    type Response = ();
    type Query = ();
    type Answer = u64;

    fn apply(&mut self, amount: u64) {
        self.amount += amount;
    }

    fn read(&self, (): ()) -> u64 {
        self.amount
    }

    fn state_version() -> u32 {
        VERSION
    }

    fn migrate_state(old: Stored<'_>) -> io::Result<Self> {
        Ok(Self { amount: old.decode::<Till<0>>()?.amount * 100 })
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let [_, verb, dir] = &Vec::from_iter(env::args())[..] else { return Err("upgraded write|read DIR".into()) };
    let config = Config::new("till", 1, [(1, "127.0.0.1:17661")], Path::new(dir).join("upgraded"));
    if verb == "write" {
        Node::found(&config)?;
        let node = Node::start::<Till<0>>(&config)?;
        node.client::<Till<0>>(TIMEOUT).write(3).await?;
        node.shutdown().await?;

        let node = Node::start::<Till<1>>(&config)?;
        node.client::<Till<1>>(TIMEOUT).write(5).await?;
        // The node does not shut down, so the entries of the upgrade stay in its log.
        process::exit(0);
    }
    let node = Node::start::<Till<1>>(&config)?;
    assert_eq!(node.client::<Till<1>>(TIMEOUT).read(()).await?, 305);
    Ok(())
}
