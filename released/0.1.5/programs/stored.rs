//! `stored write DIR` fills two services and dies. `stored read DIR` checks that they open whole.
//!
//! One keeps its state in memory, and the other on disk. Each has a snapshot, a log behind it, and a backup.

use std::collections::BTreeMap;
use std::io::{self, Cursor, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs, process};

use serde::{Deserialize, Serialize};
use synod_sdk::replicate::{Config, DiskService, Log, Messages, Node, Progress, Service};

type Failure = Box<dyn std::error::Error>;

const TIMEOUT: Duration = Duration::from_secs(60);
const ITEMS: u64 = 40;

/// A value with most kinds of types that the encoding knows.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
enum Item {
    Empty,
    Note(Option<Option<String>>),
    Pair(i8, u128),
    Order { cents: i64, weight: f64, sign: char, bytes: Vec<u8>, flags: BTreeMap<String, bool> },
}

fn item(number: u64) -> Item {
    match number % 4 {
        0 => Item::Empty,
        1 => Item::Note(Some((number > 20).then(|| format!("note {number}")))),
        2 => Item::Pair(-(number as i8), u128::MAX - u128::from(number)),
        _ => Item::Order {
            cents: -1_000 * number as i64,
            weight: number as f64 / 8.0,
            sign: '€',
            bytes: vec![0, 255, number as u8],
            flags: [("paid".into(), true)].into(),
        },
    }
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct InMemory {
    items: Vec<Item>,
}

impl Service for InMemory {
    type Command = Item;
    type Response = usize;
    type Query = ();
    type Answer = Vec<Item>;

    fn apply(&mut self, item: Item) -> usize {
        self.items.push(item);
        self.items.len()
    }

    fn read(&self, (): ()) -> Vec<Item> {
        self.items.clone()
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Contents {
    items: Vec<Item>,
    applied: u64,
    rows: BTreeMap<u64, Vec<u8>>,
}

struct OnDisk {
    file: PathBuf,
    contents: Contents,
}

impl Messages for OnDisk {
    type Command = Item;
    type Response = usize;
    type Query = ();
    type Answer = Vec<Item>;
}

impl DiskService for OnDisk {
    type View = Contents;

    fn open(dir: &Path) -> io::Result<Self> {
        let file = dir.join("items.json");
        let contents = match file.exists() {
            true => serde_json::from_slice(&fs::read(&file)?)?,
            false => Contents::default(),
        };
        Ok(Self { file, contents })
    }

    fn progress(&self) -> io::Result<Progress> {
        let mut progress = Progress::default();
        progress.applied = self.contents.applied;
        progress.rows = self.contents.rows.clone();
        Ok(progress)
    }

    fn apply(&mut self, item: Item) -> io::Result<usize> {
        self.contents.items.push(item);
        Ok(self.contents.items.len())
    }

    fn commit(&mut self, progress: &Progress) -> io::Result<()> {
        self.contents.applied = progress.applied;
        self.contents.rows.extend(progress.rows.clone());
        self.contents.rows.retain(|_, value| !value.is_empty());
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        fs::write(&self.file, serde_json::to_vec(&self.contents)?)
    }

    fn view(&mut self) -> io::Result<Contents> {
        Ok(self.contents.clone())
    }

    fn read(view: Contents, (): ()) -> io::Result<Vec<Item>> {
        Ok(view.items)
    }

    fn snapshot(view: Contents) -> io::Result<impl Read + 'static> {
        Ok(Cursor::new(serde_json::to_vec(&view)?))
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        self.contents = serde_json::from_reader(snapshot)?;
        self.sync()
    }
}

/// A group of three nodes, with its directories and its backup in `dir`.
struct Group {
    dir: PathBuf,
    log: Log,
    first_port: u64,
    start: fn(&Config) -> io::Result<Node>,
    restore: fn(&Config, PathBuf) -> io::Result<()>,
    /// A text with all that the service stores of these items.
    describe: fn(&[Item]) -> String,
}

impl Group {
    fn config(&self, id: u64, nodes: u64, folder: &str) -> Config {
        let peers = (1..=nodes).map(|id| (id, format!("127.0.0.1:{}", self.first_port + id)));
        let mut config = Config::new("items", id, peers, self.dir.join(folder));
        config.log = self.log;
        config
    }

    fn start_all(&self) -> io::Result<Vec<Node>> {
        (1..=3).map(|id| (self.start)(&self.config(id, 3, &id.to_string()))).collect()
    }

    async fn write(&self) -> Result<Vec<Node>, Failure> {
        Node::found(&self.config(1, 3, "1"))?;
        let nodes = self.start_all()?;
        let client = nodes[0].client::<OnDisk>(TIMEOUT);
        for number in 0..ITEMS {
            client.write(item(number)).await?;
            // The other nodes have only a log.
            if number == ITEMS / 2 {
                nodes[0].snapshot().await?;
            }
        }
        nodes[0].backup(self.dir.join("backup")).await?;
        Ok(nodes)
    }

    async fn read(&self) -> Result<(), Failure> {
        self.check(self.start_all()?).await?;

        let config = self.config(1, 1, "restored");
        (self.restore)(&config, self.dir.join("backup"))?;
        self.check(vec![(self.start)(&config)?]).await
    }

    async fn check(&self, nodes: Vec<Node>) -> Result<(), Failure> {
        let expected = Vec::from_iter((0..ITEMS).map(item));
        for node in &nodes {
            let items = node.client::<OnDisk>(TIMEOUT).read(()).await?;
            assert_eq!((self.describe)(&items), (self.describe)(&expected));
        }
        assert_eq!(nodes[0].client::<OnDisk>(TIMEOUT).write(Item::Empty).await?, expected.len() + 1);
        Ok(())
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Failure> {
    let [_, verb, dir] = &Vec::from_iter(env::args())[..] else { return Err("stored write|read DIR".into()) };
    let in_memory = Group {
        dir: Path::new(dir).join("memory"),
        log: Log::RAFT,
        first_port: 17640,
        start: Node::start::<InMemory>,
        restore: Node::restore,
        describe: |items| format!("{items:?}"),
    };
    let on_disk = Group {
        dir: Path::new(dir).join("disk"),
        first_port: 17650,
        start: Node::start_on_disk::<OnDisk>,
        // The service's own file is JSON, which writes `Some(None)` as it writes `None`.
        describe: |items| serde_json::to_string(items).unwrap(),
        ..in_memory
    };

    if verb == "write" {
        let _running = (in_memory.write().await?, on_disk.write().await?);
        // No node shuts down, as after `kill -9`.
        process::exit(0);
    }
    in_memory.read().await?;
    on_disk.read().await
}
