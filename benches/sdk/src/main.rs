//! A replicated map, which builds with the SDK of 0.1.6 and with this one.
//!
//!     synod-sdk-bench ADDRESS,... node ID DIR LOG SNAPSHOT_EVERY     node 4 waits to be added
//!     synod-sdk-bench ADDRESS,... add ADDRESS
//!     synod-sdk-bench ADDRESS,... put CLIENTS     writes until its input ends, and prints their number
//!     synod-sdk-bench ADDRESS,... totals          prints the number of writes, and of their bytes

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_sdk::Cluster;
use synod_sdk::replicate::{Client, Config, Log, Node, Service};
use tokio::task::JoinSet;

const KEYS: u64 = 10_000;
const VALUE_BYTES: usize = 100;

#[cfg(not(feature = "second"))]
mod types {
    use super::{Deserialize, Serialize};

    pub type Totals = super::Counts;

    #[derive(Serialize, Deserialize)]
    pub enum Command {
        Put { key: String, value: String },
        Delete { key: String },
    }
}

/// Positions would confuse these fields and variants with those of the first release. The state keeps its type.
#[cfg(feature = "second")]
mod types {
    use super::{Deserialize, Serialize};

    #[derive(Serialize, Deserialize)]
    pub struct Totals {
        #[serde(default)]
        pub errors: u64,
        pub bytes: u64,
        pub writes: u64,
    }

    impl From<super::Counts> for Totals {
        fn from(counts: super::Counts) -> Self {
            Self { errors: 0, bytes: counts.bytes, writes: counts.writes }
        }
    }

    #[derive(Serialize, Deserialize)]
    pub enum Command {
        Delete { key: String },
        Put { value: String, key: String },
    }
}

use types::{Command, Totals};

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Counts {
    pub writes: u64,
    pub bytes: u64,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Map {
    values: BTreeMap<String, String>,
    totals: Counts,
}

impl Service for Map {
    type Command = Command;
    type Response = Totals;
    type Query = ();
    type Answer = Totals;

    fn apply(&mut self, command: Command) -> Totals {
        match command {
            Command::Put { key, value } => {
                self.totals.writes += 1;
                self.totals.bytes += value.len() as u64;
                self.values.insert(key, value);
            }
            Command::Delete { key } => drop(self.values.remove(&key)),
        }
        self.read(())
    }

    fn read(&self, (): ()) -> Totals {
        self.totals.clone().into()
    }
}

async fn put(client: &Client<Map>, clients: usize) -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    static IS_OVER: AtomicBool = AtomicBool::new(false);
    std::thread::spawn(|| {
        std::io::stdin().lines().for_each(drop);
        IS_OVER.store(true, Relaxed);
    });

    let mut writers = JoinSet::new();
    for _ in 0..clients {
        let client = client.clone();
        writers.spawn(async move {
            while !IS_OVER.load(Relaxed) {
                let key = format!("key-{}", NEXT.fetch_add(1, Relaxed) % KEYS);
                let command = Command::Put { key, value: "x".repeat(VALUE_BYTES) };
                let totals = client.write(command).await.unwrap();
                assert_eq!(totals.bytes, totals.writes * VALUE_BYTES as u64);
            }
        });
    }
    writers.join_all().await;
    NEXT.load(Relaxed)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let words = Vec::from_iter(arguments.iter().map(String::as_str));
    let (addresses, words) = words.split_first().ok_or("no addresses")?;
    let cluster = Cluster::new(addresses.split(',')).with_timeout(Duration::from_secs(120));
    let client = Client::<Map>::new("map", &cluster);

    match words {
        ["node", id, dir, log, snapshot_every] => {
            let peers = (1..).zip(addresses.split(','));
            let mut config = Config::new("map", id.parse()?, peers, dir);
            config.joins = *id == "4";
            config.snapshot_every = snapshot_every.parse()?;
            config.log = match *log {
                "raft" => Log::RAFT,
                "paxos" => Log::PAXOS,
                "zab" => Log::ZAB,
                _ => return Err("unknown log".into()),
            };
            return Err(Node::start::<Map>(&config)?.failed().await.into());
        }
        ["add", address] => client.add_member(address).await?,
        ["put", clients] => println!("{}", put(&client, clients.parse()?).await),
        ["totals"] => {
            let totals = client.read(()).await?;
            println!("{} {}", totals.writes, totals.bytes);
        }
        _ => return Err("unknown command".into()),
    }
    Ok(())
}
