//! A service that recovers from a lost majority, from the manual of 0.1.5.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_sdk::replicate::{Config, Node, Role, Service};

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Sum(u64);

impl Service for Sum {
    type Command = u64;
    type Response = ();
    type Query = ();
    type Answer = u64;
    fn apply(&mut self, number: u64) { self.0 += number }
    fn read(&self, _: ()) -> u64 { self.0 }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let dir = tempfile::tempdir()?;
    let timeout = Duration::from_secs(30);
    let peers = [(1, "127.0.0.1:17621"), (2, "127.0.0.1:17622"), (3, "127.0.0.1:17623")];
    let config = |id: u64| Config::new("sum", id, peers[..id as usize].to_vec(), dir.path().join(id.to_string()));

    Node::found(&config(1))?;
    let first = Node::start::<Sum>(&config(1))?;
    let client = first.client::<Sum>(timeout);
    client.write(7).await?;

    let mut others = Vec::new();
    for (id, address) in &peers[1..] {
        let mut config = config(*id);
        config.joins = true;
        others.push(Node::start::<Sum>(&config)?);
        client.add_member(address).await?;
    }
    assert_eq!(first.status().members.len(), 3);
    first.backup(dir.path().join("sum.backup")).await?;

    // Two nodes are lost for good. The survivor goes on alone.
    drop(others);
    first.shutdown().await?;
    Node::recover(&config(1))?;
    let survivor = Node::start::<Sum>(&config(1))?;
    let mut watch = survivor.watch();
    while watch.next().await.ok_or("the node has stopped")?.role != Role::Leader {}
    assert_eq!(survivor.client::<Sum>(timeout).read(()).await?, 7);

    // All nodes are lost. The backup starts a new group.
    drop(survivor);
    std::fs::remove_dir_all(dir.path().join("1"))?;
    Node::restore(&config(1), dir.path().join("sum.backup"))?;
    let restored = Node::start::<Sum>(&config(1))?;
    assert_eq!(restored.client::<Sum>(timeout).read(()).await?, 7);
    Ok(())
}
