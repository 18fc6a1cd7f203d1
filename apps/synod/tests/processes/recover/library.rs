//! `synod recover` on the directory of a program that uses `synod-sdk`.

use std::fs;

use serde::{Deserialize, Serialize};
use synod_sdk::replicate::{Config, Node, Service};

use crate::cluster::{TIMEOUT, run, synod, three_ports};

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Sum(u64);

impl Service for Sum {
    type Command = u64;
    type Response = u64;
    type Query = ();
    type Answer = ();

    fn apply(&mut self, number: u64) -> u64 {
        self.0 += number;
        self.0
    }

    fn read(&self, (): ()) {}
}

async fn add_one(config: &Config) -> u64 {
    let node = Node::start::<Sum>(config).unwrap();
    let sum = node.client::<Sum>(TIMEOUT).write(1).await.unwrap();
    node.shutdown().await.unwrap();
    sum
}

#[tokio::test]
async fn the_directory_of_a_library_is_refused_untouched_or_stays_usable() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let config = Config::new("sum", 1, [(1, format!("127.0.0.1:{}", three_ports()))], &data);
    let recover = || run(synod(dir.path()).args(["recover", "--accept-data-loss", "data"]));
    Node::found(&config).unwrap();
    assert_eq!(add_one(&config).await, 1);

    let identity = fs::read(data.join("identity.toml")).unwrap();
    let refused = recover();
    assert!(refused.code != Some(0) && refused.err.contains("Node::recover"), "{refused:?}");
    assert_eq!(fs::read(data.join("identity.toml")).unwrap(), identity);
    assert_eq!(add_one(&config).await, 2);

    // The releases up to 0.1.4 wrote no such file, so the command cannot recognise their directories.
    fs::remove_file(data.join("service-types")).unwrap();
    assert_eq!(recover().code, Some(0));
    assert_eq!(add_one(&config).await, 3);
}
