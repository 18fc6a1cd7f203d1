//! The replicas of a user's service are compared.

use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::sync::{Arc, Mutex};

use serde::{Deserialize, Serialize};
use synod_sdk::Cluster;
use synod_sdk::replicate::{Client, Config, Node, Service};

use crate::group::{TIMEOUT, free_address, until};

/// The replica that takes this stores a wrong value, and keeps it for as long as that state lives.
static FAULT: Mutex<Option<Arc<()>>> = Mutex::new(None);

/// Each replica has another order of the keys, also in its responses.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Squares {
    values: HashMap<u64, u64>,
    #[serde(skip)]
    faults: Vec<Arc<()>>,
}

impl PartialEq for Squares {
    fn eq(&self, other: &Self) -> bool {
        self.values == other.values
    }
}

impl Service for Squares {
    type Command = u64;
    type Response = HashMap<u64, u64>;
    type Query = u64;
    type Answer = u64;

    fn apply(&mut self, key: u64) -> Self::Response {
        let fault = FAULT.lock().unwrap().take();
        self.values.insert(key, key * key + u64::from(fault.is_some()));
        self.faults.extend(fault);
        self.values.clone()
    }

    fn read(&self, key: u64) -> u64 {
        self.values[&key]
    }
}

fn config(id: u64, peers: &BTreeMap<u64, String>, dir: &Path) -> Config {
    let mut config = Config::new("compared", id, peers.clone(), dir.join(id.to_string()));
    config.compare_interval_ms = 100;
    config
}

fn client<S: Service>(peers: &BTreeMap<u64, String>) -> Client<S> {
    Client::new("compared", &Cluster::new(peers.values()).with_timeout(TIMEOUT))
}

#[tokio::test]
async fn a_wrong_value_in_a_hash_map_is_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let peers: BTreeMap<_, _> = (1..=3).map(|id| (id, free_address())).collect();
    Node::found(&config(1, &peers, dir.path())).unwrap();
    let _nodes =
        [1, 2, 3].map(|id| Node::start::<Squares>(&config(id, &peers, dir.path())).unwrap());
    let squares = client::<Squares>(&peers);
    for key in 0..20 {
        squares.write(key).await.unwrap();
    }

    let fault = Arc::new(());
    *FAULT.lock().unwrap() = Some(fault.clone());
    squares.write(20).await.unwrap();
    until(|| (Arc::strong_count(&fault) == 1).then_some(())).await;
    assert_eq!(squares.read(20).await.unwrap(), 400);
}

/// The command `true` gives each replica another value, and `false` gives all the same.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Random(u64);

impl Service for Random {
    type Command = bool;
    type Response = ();
    type Query = ();
    type Answer = ();

    fn apply(&mut self, differs: bool) {
        self.0 = if differs { synod_io::random::u64() } else { 0 };
    }

    fn read(&self, (): ()) {}
}

#[tokio::test]
async fn a_dispute_is_reported_until_it_ends() {
    let dir = tempfile::tempdir().unwrap();
    let peers: BTreeMap<_, _> = (1..=3).map(|id| (id, free_address())).collect();
    Node::found(&config(1, &peers, dir.path())).unwrap();
    let nodes = [1, 2, 3].map(|id| Node::start::<Random>(&config(id, &peers, dir.path())).unwrap());
    let random = client::<Random>(&peers);

    random.write(true).await.unwrap();
    until(|| (nodes[0].disputed_with() == [2, 3]).then_some(())).await;
    random.write(false).await.unwrap();
    until(|| nodes.iter().all(|node| node.disputed_with().is_empty()).then_some(())).await;
}
